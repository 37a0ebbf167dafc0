"""Keeps the work that is newer than the backup from which the registry was restored.

A framework that the backup lacks becomes an **orphan**. It is in the leader's tables, so its tasks are counted, listed
and found by their clients, but it has no scheduler and no deadline. Only a teardown ends it. Orphans are not stored:
each leader derives them from what the agents report.

A job that the backup has is told of its tasks, since its log lacks the newer ones. Its scheduler adopts them.
earlier_ends.py does the same for the tasks that have ended.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from mesos_actor.actors.actor import Context
from mesos_actor.actors.composition import recovers
from mesos_actor.actors.master_parts.membership.earlier_ends import EarlierEnds
from mesos_actor.actors.master_parts.problems.problem import named
from mesos_actor.actors.master_parts.reconciliation import known, status_of
from mesos_actor.actors.master_parts.state.entries import TaskEntry
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.protocol.ids import FrameworkId, id_error, id_number
from mesos_actor.protocol.messages.agents import RegisterAgent
from mesos_actor.protocol.messages.registry import ClusterRecord, FrameworkRecord, MemberRecord
from mesos_actor.protocol.messages.scheduler import Update
from mesos_actor.protocol.task_state import TERMINAL, Reason, TaskState
from mesos_actor.protocol.validation.rules import framework_error

MAX_ORPHANS = 100_000
"""The most orphans that a leader keeps: running frameworks that the restored backup lacks."""


class Restores(TermPart):
    """The leader's part that keeps the frameworks and tasks that are newer than a restored backup. It does nothing in a
    cluster that was never restored.
    """

    def __init__(self, tables: TermTables, ends: EarlierEnds) -> None:
        super().__init__(tables)
        self.ends = ends
        self._skipped: tuple[tuple[int, int], ...] = ()
        self._next_number = 0

    @recovers(ClusterRecord)
    def cluster_recovered(self, _ctx: Context, record: ClusterRecord) -> None:
        self._skipped = record.skipped_frameworks
        self._next_number = record.next_framework
        self.cluster.finished_release = record.release
        self.cluster.restore.backup_us = record.backup_us
        self.cluster.restore.is_held = record.is_restore_held
        self.cluster.restore.restored_below = max((first for first, _ in record.skipped_frameworks), default=0)

    @recovers(MemberRecord)
    def member_recovered(self, _ctx: Context, record: MemberRecord) -> None:
        self.cluster.restore.founded_us = min(self.cluster.restore.founded_us or record.since_us, record.since_us)

    def keep_orphans(self, ctx: Context, message: RegisterAgent) -> None:
        """Add the agent's frameworks that the restored backup lacks to the leader's tables, as orphans."""
        if not self._skipped:
            return

        cluster = self.cluster
        unknown = {
            name: info
            for name, info in message.frameworks
            if name not in cluster.frameworks and name not in cluster.removed
        }
        for framework_id in self._select_lost(list(unknown)):
            info = unknown[framework_id]
            if (
                id_error(framework_id)
                or framework_error(info, (), info.principal, stored=info)
                or len(cluster.orphans) >= MAX_ORPHANS
            ):
                ctx.warn("orphan_not_kept", framework=framework_id, orphans=len(cluster.orphans))
                continue

            cluster.orphans[framework_id] = cluster.admit_framework(
                FrameworkRecord(framework_id, info, since_us=ctx.now_us)
            )
            cause = f"{info.name} is newer than the restored backup; its tasks run on until it is cancelled"
            self.journal.add(ctx, "framework-disconnected", cause, framework_id=framework_id)

    def _select_lost(self, unknown: list[FrameworkId]) -> list[FrameworkId]:
        """Leave out the frameworks that this registry has removed, and has forgotten since."""
        if not unknown:
            return []

        cluster = self.cluster
        given = {id_number(name) for name in (*cluster.frameworks, *cluster.removed) if name not in cluster.orphans}

        def is_lost(number: int) -> bool:
            if any(first <= number <= last for first, last in self._skipped):
                return True
            # The same backup was restored before, and that cluster has given out the numbers that we do.
            return number in given or (number >= self._next_number and number > highest)

        highest = max(given, default=0)
        return [name for name in unknown if is_lost(id_number(name))]

    def note_unknown_agent(self, ctx: Context, message: RegisterAgent) -> None:
        """Report the work of an unknown agent whose registration is refused. Its launcher keeps the tasks."""
        if self._skipped and message.frameworks:
            jobs = named([info.name for _, info in message.frameworks])
            ctx.warn("agent_not_in_backup", host=message.info.hostname, text=f"tasks of {jobs} run on there, unmanaged")

    def predates_restore(self, task: TaskEntry) -> bool:
        """Whether the cluster was restored from a backup, and the task has run since before that."""
        if not self._skipped:
            return False
        job = self.cluster.frameworks[task.framework_id]
        return task.launched_us < self.cluster.restore.founded_us or self.cluster.restore.holds(job)

    def report_tasks(self, ctx: Context, tasks: Iterable[TaskEntry]) -> None:
        """Notify connected jobs of those `tasks` that have run since before the restore."""
        if not self._skipped:
            return

        for task in tasks:
            job = self.cluster.frameworks[task.framework_id]
            if not (job.job and job.connected and self.predates_restore(task)):
                continue

            status = known(task, ctx.now_us)
            if task.state in TERMINAL:
                if not self.cluster.restore.is_restored_batch(job):
                    continue
                # The agent repeats the end until it is acknowledged. The batch must have adopted the task by then.
                status = status_of(task, TaskState.STAGING, Reason.RECONCILIATION, "", ctx.now_us)
            ctx.send(job.address, Update(task.framework_id, replace(status, predates_restore=True)))
