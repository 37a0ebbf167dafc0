"""The built-in batch scheduler: an ordinary framework that runs one `BatchSpec` to its end."""

import json
from collections.abc import Mapping
from itertools import groupby
from typing import Any

import msgspec
from msgspec.structs import replace

from mesos_actor.features.jobs.batch import handed_waits, mounts
from mesos_actor.features.jobs.batch.checkpoint_waits import describe_wait
from mesos_actor.features.jobs.batch.engine import Engine, changed_spec, split_changes
from mesos_actor.features.jobs.batch.group import BatchGroup
from mesos_actor.features.jobs.batch.handed import HANDED_QUERY_PREFIX
from mesos_actor.features.jobs.batch.identity import identity_of
from mesos_actor.features.jobs.batch.order import UNSEEN
from mesos_actor.features.jobs.batch.records import CHANGES
from mesos_actor.features.jobs.batch.state import NewerAttempt
from mesos_actor.features.jobs.ends import AttemptEnd
from mesos_actor.features.jobs.specs.jobs import BatchSpec
from mesos_actor.features.jobs.summary import is_over
from mesos_actor.protocol import instructions
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import FrameworkId, TaskId, id_number
from mesos_actor.protocol.messages.bounds import MAX_FEW
from mesos_actor.protocol.messages.checkpoints import HANDED_QUERY
from mesos_actor.protocol.messages.clients import QueryResult
from mesos_actor.protocol.messages.jobs import Restore
from mesos_actor.protocol.messages.values import Demand, Status
from mesos_actor.protocol.task_state import CANCELLED, HELD_BY_RESTORE, TaskState
lazy from mesos_actor.protocol.rows.jobs import JobRow

OUTCOME = "outcome"
"""Record key of the batch's outcome, so that a completed batch does not start again when resumed."""

OTHERS = "others"
"""The timer that polls other batches."""
ASK_AGAIN_S = 1.0
"""The interval at which a batch polls the batches that it depends on."""
VOLUMES = "volumes"
"""The timer that polls the hosts of the mounted volumes."""
HANDED = "handed"
"""The timer that asks the leader about handed-on folders that are in doubt."""
START = "start"
"""The timer that waits for the batch's start time."""
MAX_START_TIMER_S = 3_600
"""The longest delay of the timer START. A later start time is waited for in steps."""


def with_changes(spec: dict[str, Any], kept: Mapping[str, bytes]) -> dict[str, Any]:
    """Return a batch's spec, as parsed TOML or JSON, with the changes in its scheduler's records."""
    of_batch, of_groups = split_changes(_read_changes(kept))
    return {**spec, **of_batch, "task": [group | of_groups for group in spec["task"]]}


def _read_changes(kept: Mapping[str, bytes]) -> dict[str, Any]:
    return msgspec.json.decode(kept.get(CHANGES, b"{}"), type=dict[str, Any])


class Batch(Engine):
    """The scheduler that runs a submitted batch, and stops at the batch's end.

    An instance's state is persisted before its launch is sent. So a batch that is restarted with the same state
    directory resumes, and runs no finished instance twice.
    """

    def __init__(self, spec: BatchSpec) -> None:
        super().__init__(spec)
        self.failover_timeout_s = identity_of(spec).failover_timeout_s
        #: Each mounted volume -> its agent; empty while that is not known.
        self._homes = dict.fromkeys(spec.mounted_volumes(), "")
        self._homes_last_round: dict[str, str] = {}
        #: Set by whoever has read the log, before the start.
        self.restore = Restore()
        self._will_ask_about_handed = False

    def on_start(self) -> None:
        changes = _read_changes(self.kept)
        self.spec = changed_spec(self.spec, changes)
        homes = mounts.read_homes(self.kept)
        if homes is not None:
            self._homes = homes.agents
            self.spec = mounts.place_at_homes(self.spec, homes)

        self.priority = self.spec.priority
        self.state = self._make_state(self.kept)
        if "time_limit" in changes:
            self._outdated = list(self.state.running)
        if OUTCOME in self.kept:
            self.state.outcome = self.kept[OUTCOME].decode()

        self._update_pause()
        for group, task_ids in groupby(self.state.running, self.state.group_of):
            if group.spec.gang:
                self._resume_gang(group, list(task_ids))

    def _resume_gang(self, group: BatchGroup, task_ids: list[TaskId]) -> None:
        if all(end is AttemptEnd.FINISHED for end in group.rank_ends.values()):
            self.watch_gang(task_ids, group.start_timeout_s)
        else:
            self.state.unwanted += task_ids  # the process before may not have killed them

    def on_registered(self, framework_id: FrameworkId) -> None:
        if self.state.outcome:
            self._finish()
            return

        if self.state.running:
            self.reconcile(dict(self.state.launched()))
        super().on_registered(framework_id)
        self._ask_about_volumes()
        self._ask_about_others()

    def on_timer(self, name: str) -> None:
        if name == OTHERS:
            self._ask_about_others()
        elif name == VOLUMES:
            self._follow_moves()
            self._ask_about_volumes()
        elif name == HANDED:
            self._ask_about_handed_folders()
        elif name == START:
            self._update_pause()
            self._proceed()
        else:
            super().on_timer(name)

    def on_update(self, status: Status) -> None:
        if status.predates_restore:
            self._apply_earlier_status(status)
        elif self.restore.is_held and status.state is TaskState.UNREACHABLE:
            super().on_update(replace(status, patience_ms=max(1, status.patience_ms)))  # see `_end_wait`
        else:
            super().on_update(status)

    def _finish(self) -> None:
        self.persist(OUTCOME, self.state.outcome.encode())
        super()._finish()

    # -- handed-on folders --------------------------------------------------------------------------------------------

    def _proceed(self) -> None:
        handed = self.state.handed
        if handed.has_news or (handed.doubted and not self._will_ask_about_handed):
            self._will_ask_about_handed = True
            self.set_timer(HANDED, 0)
        super()._proceed()

    def _ask_about_handed_folders(self) -> None:
        for query_id, match in handed_waits.next_questions(self.state, self.roles[0]).items():
            self.query(HANDED_QUERY, match, query_id)
        self._will_ask_about_handed = bool(self.state.handed.doubted)
        if self._will_ask_about_handed:
            self.set_timer(HANDED, ASK_AGAIN_S)

        if self.connected and handed_waits.reopen_lost(self.state, self.now_s):
            self._persist_changes()
            self.state = self._make_state(self.kept)
            self.state.framework_id = self.framework_id
            self._update_pause()
            self._go_on_with_new_state()

    def _go_on_with_new_state(self) -> None:
        if self.state.running:
            self.reconcile(dict(self.state.launched()))
        self._declared = None
        self._proceed()

    # -- after a restore ----------------------------------------------------------------------------------------------

    def lacks_end(self, end: Status) -> bool:
        """Whether an end that an agent remembers has yet to be counted."""
        if self.state.outcome:
            return False
        if end.task_id in self.state.running:
            return self.state.agent_of(end.task_id) in (end.agent_id, "")
        return self._find_adoptable(end.task_id) is not None

    def _find_adoptable(self, task_id: TaskId) -> NewerAttempt | None:
        attempt = self.state.find_newer_attempt(task_id)
        if attempt is not None and not self.restore.is_held and any(map(self._is_live, attempt.replaced)):
            return None  # the instance may have been launched again since the release
        return attempt

    def _is_live(self, task_id: TaskId) -> bool:
        return task_id in self.tasks and self.tasks[task_id].state is not TaskState.UNREACHABLE

    def _apply_earlier_status(self, status: Status) -> None:
        """Apply the status of a task from before the restore, which the log may lack."""
        state = self.state
        attempt = self._find_adoptable(status.task_id)
        if attempt is not None:
            state.adopt(attempt)
            state.unwanted += filter(self._is_live, attempt.replaced)
            self._declared = None
        if status.task_id not in state.running:
            return  # it is left to finish

        if not state.agent_of(status.task_id):
            state.locate(status.task_id, status.agent_id)
        super().on_update(status)

        if attempt is not None and attempt.group.spec.gang and not state.outcome:
            ranks = {task_id: agent for task_id, agent in state.launched() if state.group_of(task_id) is attempt.group}
            self.reconcile(ranks)
            self._resume_gang(attempt.group, list(ranks))
            self._proceed()

    def _end_wait(self, task_id: TaskId) -> None:
        """End the wait for a task's unreachable host, unless a restore holds the batch: the host may return with a
        success.
        """
        if not self.restore.is_held:
            super()._end_wait(task_id)

    # -- waiting for a time, a release or other batches -------------------------------------------------------------

    @property
    def is_held(self) -> bool:
        """Whether the batch's owner or a restore keeps the batch from starting tasks."""
        return self.spec.hold or self.restore.is_held

    def _update_pause(self) -> None:
        ahead_s = self._acting().ctx.wall_clock().ahead_us / 1_000_000
        left_s = self.spec.start_at - (self.now_s + ahead_s)
        self.state.is_paused = self.is_held or left_s > 0 or not all(self._homes.values())
        if left_s > 0:
            self.set_timer(START, min(left_s + 0.001, MAX_START_TIMER_S))  # rounding must not make it early

    def _ask_about_others(self) -> None:
        """Poll the outcomes of the batches that this one depends on, which may take days."""
        awaited = self.state.awaited()
        for framework_id in awaited:
            self.query("frameworks", {"framework_id": framework_id}, operation_id=framework_id)
        if awaited:
            self.set_timer(OTHERS, ASK_AGAIN_S)

    def _ask_about_volumes(self) -> None:
        for number, volume_id in enumerate(self._homes):
            self.query("volumes", {"role": self.roles[0], "prefix": volume_id}, f"{mounts.QUERY}{number}")
        if self._homes:
            self.set_timer(VOLUMES, mounts.POLL_S)

    def _locate_volume(self, result: QueryResult) -> None:
        """Record a mounted volume's host from the leader's answer. Raises InvalidInput if the volume cannot
        be mounted.
        """
        role = self.roles[0]
        volume_id = list(self._homes)[int(result.operation_id.removeprefix(mounts.QUERY))]
        unfinished = (group.spec for group in self.state.groups.values() if group.spec.mounts and not group.result)
        is_needed = any(mount.volume_id == volume_id for spec in unfinished for mount in spec.volume_mounts(role))
        if is_needed or not self._homes[volume_id]:
            self._homes[volume_id] = mounts.find_home(result, role, volume_id, self._homes[volume_id])

        if all(self._homes.values()) and mounts.HOMES not in self.kept:
            self._bind_to_homes(self.spec)

    def _follow_moves(self) -> None:
        """Bind the batch to the new hosts of its volumes. Volumes that move together are answered one by one, so new
        homes count after two equal rounds of answers.
        """
        bound = mounts.read_homes(self.kept)
        is_settled = self._homes == self._homes_last_round
        self._homes_last_round = dict(self._homes)
        if bound is None or bound.agents == self._homes or not is_settled or self.state.outcome:
            return

        self._persist_changes()
        try:
            self._bind_to_homes(mounts.release_from_homes(self.spec, bound))
        except InvalidInput as error:
            self.state.abandon(f"failed: {error}")
        self._go_on_with_new_state()

    def _bind_to_homes(self, unbound: BatchSpec) -> None:
        """Make the state anew from its records, with the homes as constraints. Raises InvalidInput."""
        homes = mounts.VolumeHomes(self.roles[0], self._homes)
        mounts.place_at_homes(unbound, homes).check()
        self.persist(mounts.HOMES, msgspec.json.encode(homes))
        self.spec = unbound
        self.on_start()
        self.state.framework_id = self.framework_id

    def on_rows(self, result: QueryResult) -> None:
        if self._take_finding(result):
            return
        if result.operation_id.startswith(HANDED_QUERY_PREFIX):
            for shortage in result.rows:
                handed_waits.apply_shortage(self.state, result.operation_id, shortage, self.now_s)
            self._persist_changes()
            self._proceed()
            return
        if result.operation_id.startswith(mounts.QUERY):
            try:
                self._locate_volume(result)
            except InvalidInput as error:
                self.state.abandon(f"failed: {error}")
            self._proceed()
            return

        other = FrameworkId(result.operation_id)
        if other not in self.state.awaited():
            return

        outcome = UNSEEN
        if result.rows:
            row: JobRow = json.loads(result.rows[0])
            if not is_over(row):
                return
            outcome = row.get("outcome") or CANCELLED

        self.state.record_outcome_of(other, outcome)
        self._persist_changes()
        self._proceed()

    def idle_demands(self) -> list[Demand] | None:
        """Return the demands if the batch only waits or runs, and a new scheduler would know as much; else None."""
        state = self.state
        if state.outcome or state.lost or state.lineages.waiting or state.handed.doubted or self._homes:
            return None
        if any(group.spec.files_from and group.opened and group.ready for group in state.groups.values()):
            return None  # a new scheduler would first ask for the folders, and so miss the offer that has woken it
        if len(state.running) > MAX_FEW or not all(map(self._only_runs, state.running)):
            return None
        if any(task_id in state.running for task_id in self._outdated):  # no agent confirms a new time limit
            return None

        if state.pending.has_unserved() or state.pending.takes_turns():
            return None
        return self._demands_of(state.waiting())

    def _only_runs(self, task_id: TaskId) -> bool:
        known = self.tasks.get(task_id)
        return known is not None and known.state is TaskState.RUNNING and task_id not in self.state.killed

    def pause_reason(self) -> str:
        """Why the batch starts nothing now, if the batch itself is holding back."""
        state = self.state
        if self.restore.is_held and state.ended.total() + state.started().total() < state.size:
            return HELD_BY_RESTORE
        if not all(self._homes.values()):
            return "looks for its volumes"
        if self.spec.hold:
            return "held"
        if state.is_paused and not self.restore.is_held:
            return "starts later"
        if describe_wait(state)[0] and not (state.started() or state.waiting()):
            return "waits for its checkpoint"
        if state.handed.missed and not (state.started() or state.waiting()):
            return "waits for the files of an earlier step"
        awaited = self.state.awaited()
        if awaited and not (state.running or state.waiting()):  # a rerun works beside the attempts that it awaits
            return f"waits for job {id_number(awaited[0])}"
        return ""

    # -- operators --------------------------------------------------------------------------------------------------

    def _execute(self, request: instructions.AnyInstruction) -> bytes:
        if not isinstance(request, instructions.Requeue):
            return super()._execute(request)

        for task_id in request.tasks:
            self.state.requeue(TaskId(task_id))
        return b"{}"

    def _apply_update(self, update: instructions.Update) -> None:
        super()._apply_update(update)
        self.persist(CHANGES, json.dumps(_read_changes(self.kept) | update.changes()).encode())
        self._update_pause()
