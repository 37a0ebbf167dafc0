"""Ends the hold that a restore has put on the batches and cron jobs of its backup.

The hold is one flag in the registry, apart from any hold or suspension by a job's owner. A scheduler learns of the flag
when it reads its log, so a release starts the schedulers anew.
"""

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.composition import after_commit
from mesos_actor.actors.master_parts.leader_term import LeaderTerm
from mesos_actor.actors.master_parts.state.entries import FrameworkEntry
from mesos_actor.actors.master_parts.state.registry_client import Operation, request_of
from mesos_actor.features.jobs.hosting.processes import SchedulerProcesses
from mesos_actor.protocol.ids import Address
from mesos_actor.protocol.messages.clients import ReleaseRestored
from mesos_actor.protocol.messages.jobs import is_batch
from mesos_actor.protocol.messages.registry import Committed, EndRestoreHold
from mesos_actor.protocol.senders import Sender


class RestoreRelease:
    """The part of the master that handles ReleaseRestored, which lets the jobs of a restored backup run again."""

    def __init__(self, term: LeaderTerm) -> None:
        self._term = term
        self._cluster = term.cluster
        self._processes = term.extensions.get(SchedulerProcesses)

    @handles(ReleaseRestored, sender=Sender.OPERATOR)
    def on_release(self, ctx: Context, sender: Address, message: ReleaseRestored) -> None:
        command = EndRestoreHold()
        self._term.registry.propose(ctx, command, command, request_of(ctx, sender, message))

    @after_commit(EndRestoreHold)
    def hold_ended(self, ctx: Context, operation: Operation, _committed: Committed) -> None:
        held = list(filter(self._cluster.restore.holds, self._cluster.frameworks.values()))
        self._cluster.restore.is_held = False
        self._cluster.changes.note(("master",))
        for framework in held:
            self._restart_scheduler(ctx, framework)

        ctx.log("restore_released", jobs=len(held), principal=operation.principal)
        self._term.registry.answer_done(ctx, operation)

    def _restart_scheduler(self, ctx: Context, framework: FrameworkEntry) -> None:
        if framework.framework_id in self._processes.assignments:
            self._processes.remove(ctx, framework)
            if framework.connected:
                self._term.frameworks.disconnect(ctx, framework)
            self._processes.add(ctx, framework)
        else:
            self._cluster.wake(framework)

        if is_batch(framework.job):  # it keeps its turn, whichever scheduler starts first
            self._term.offers.await_demand(ctx, framework)
