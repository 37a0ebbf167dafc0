"""The scheduler of a Slurm job: a batch whose failures stop nothing else, and whose records keep Slurm's endings.

A job on several nodes is a gang. Its first rank runs the script, and the others only hold their nodes for its steps.
A script may succeed although a step was cut short. So the job has completed only if each other rank has held its node
until this scheduler released the rank, and otherwise the rules of any gang apply.
"""

import json
from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from mesos_actor.features.jobs.batch.attempts import InstanceRecord
from mesos_actor.features.jobs.batch.group import BatchGroup
from mesos_actor.features.jobs.batch.records import Instance
from mesos_actor.features.jobs.batch.scheduler import Batch
from mesos_actor.features.jobs.batch.state import BatchState
from mesos_actor.features.jobs.ends import AttemptEnd, counts_as_loss
from mesos_actor.features.jobs.specs.fields import parse_indexes
from mesos_actor.features.jobs.specs.jobs import BatchSpec, batch_spec
from mesos_actor.features.slurm.allocation import NODES, REQUEST, TIME_LIMIT
from mesos_actor.features.slurm.dependencies import (
    IMPOSSIBLE,
    MET,
    REASONS,
    UNMET,
    combine_verdicts,
    encode_verdicts,
    read_verdicts,
    record_key,
)
from mesos_actor.features.slurm.descriptions import changed_records
from mesos_actor.features.slurm.hosts import natural
from mesos_actor.features.slurm.listing import QUERY, SlurmJobRow, checked_request, jobs_of
from mesos_actor.features.slurm.reopening import reopened_records
from mesos_actor.features.slurm.request import NEVER, WAITS, Request
from mesos_actor.features.slurm.verdicts import judge
from mesos_actor.protocol import instructions
from mesos_actor.protocol.environment import MPI
from mesos_actor.protocol.errors import InvalidInput, Unavailable
from mesos_actor.protocol.ids import FrameworkId, TaskId, id_number
from mesos_actor.protocol.messages.clients import QueryResult
from mesos_actor.protocol.messages.values import Demand, Launch, Offer, Status, Task
from mesos_actor.protocol.messages.values.commands import OOM_KILLS_PROCESS_AND_FAILS
from mesos_actor.protocol.ownership import SHUTDOWN
from mesos_actor.protocol.task_state import CANCELLED, Reason, TaskState
from mesos_actor.protocol.validation.task_queue import MAX_QUEUED_INDEXES

POLL = "awaited-tasks/"
"""The timer that polls the jobs of task dependencies. With a job's number, the id of that query."""
MIN_POLL_S = 1.0
"""The first interval at which the jobs of task dependencies are polled."""
MAX_POLL_S = 15.0
"""The longest interval at which the jobs of task dependencies are polled."""
_LIMITS = {
    Reason.IDLE_LIMIT_REACHED: "TIMEOUT 0:0",
    Reason.MAX_COMPLETION_TIME_REACHED: "TIMEOUT 0:0",
    Reason.CONTAINER_LIMITATION_MEMORY: "OUT_OF_MEMORY 0:125",
}


def ending_of(status: Status) -> str:
    """Return Slurm's state and exit code for a task that did not finish, such as `FAILED 3:0`."""
    if counts_as_loss(status) or (status.state is TaskState.KILLED and status.killed_by == SHUTDOWN):
        return "NODE_FAIL 0:0"
    if status.state is TaskState.KILLED:
        return "PREEMPTED 0:0"
    if status.reason in _LIMITS:
        return _LIMITS[status.reason]
    if status.signal:
        return f"FAILED {status.exit_status or 0}:{status.signal}"
    return f"FAILED {status.exit_status or 1}:0"


def _has_script_finished(group: BatchGroup) -> bool:
    """Whether a job on several nodes only waits for the ends of its other ranks."""
    return group.rank_ends.get(0) is AttemptEnd.FINISHED


def _was_released(status: Status, end: AttemptEnd) -> bool:
    """Whether a rank was killed by its scheduler, or has never begun. Then its node has interrupted no step."""
    if status.state is TaskState.DROPPED:
        return status.reason is not Reason.AGENT_RESTARTED  # a power cut may have erased the record of its start
    is_unknown_to_agent = status.state is TaskState.GONE and status.reason is Reason.RECONCILIATION
    return is_unknown_to_agent or end is AttemptEnd.WITH_GANG


class SlurmState(BatchState):
    """The state of the batch behind a Slurm job. The `why` of a failed instance's record is Slurm's state and exit
    code.
    """

    def __init__(self, spec: BatchSpec, kept: Mapping[str, bytes], request: Request) -> None:
        self.request = request
        super().__init__(spec, kept)
        for group in self.groups.values():
            self._release_nodes(group)

    def has_too_many_failures(self, group: BatchGroup) -> bool:
        """As in Slurm, the other tasks of an array go on, however many have failed."""
        return False

    def tolerated_failures(self, group: BatchGroup, record: InstanceRecord) -> int:
        return MAX_QUEUED_INDEXES

    def _settle_group(self, group: BatchGroup) -> None:
        """The throttle of an array on several nodes is made of chains of groups. A task that is cancelled while it
        waits keeps its place in its chain, or the task behind it would start beside the one before it."""
        if not group.open_dependencies:
            super()._settle_group(group)

    def dependency_reason(self) -> str:
        """As `Request.dependency_reason`."""
        return self.request.dependency_reason(self._outcomes())

    def _outcomes(self) -> dict[int, str]:
        return {id_number(FrameworkId(name)): end for name, end in self.ends.items()}

    def polled(self) -> list[int]:
        """The numbers of the jobs whose tasks it still waits for."""
        return []

    def must_wait(self) -> bool:
        if not any(group.remaining for group in self.groups.values()):
            return False  # each task was cancelled by itself, so `squeue` and `scancel` no longer see the job

        reason = self.dependency_reason()
        if reason == NEVER and self.request.ends_if_never:
            self.abandon(f"{CANCELLED}: its dependency can never be met")
        return bool(reason)

    def awaited(self) -> list[FrameworkId]:
        """Of jobs that need only end, one is polled at a time, or a chain of `singleton` jobs would poll all pairs."""
        if self.dependency_reason() in ("", NEVER):
            return []

        awaited = super().awaited()
        need_only_end = not self.request.needs_any and all(kind == "afterany" for kind, _ in self.request.dependencies)
        return awaited[-1:] if need_only_end else awaited

    def describe(self, status: Status) -> str:
        return f"{ending_of(status)} ({status.message or status.reason})"

    def end_attempt(self, status: Status, instance: Instance, end: AttemptEnd) -> None:
        name, index = instance
        group = self.groups[name]
        if _has_script_finished(group) and _was_released(status, end):
            end = AttemptEnd.FINISHED
        super().end_attempt(status, instance, end)

        if index == 0:
            self._release_nodes(group)

    def _release_nodes(self, group: BatchGroup) -> None:
        if not _has_script_finished(group):
            return

        self.unwanted += [task_id for task_id, (name, _) in self.running.items() if name == group.spec.name]
        for index in group.away:
            group.withdraw(index)
        self.pending.update(group)

    def note_kill(self, task_id: TaskId) -> None:
        """A released rank whose host is unreachable is still awaited: only that host knows whether the rank lives."""
        if task_id in self.running and not _has_script_finished(self.group_of(task_id)):
            super().note_kill(task_id)

    def is_replaceable(self, group: BatchGroup, index: int, loss: Status) -> bool:
        return (
            self.request.may_requeue and not _has_script_finished(group) and super().is_replaceable(group, index, loss)
        )

    def conclude(self, instance: Instance, record: InstanceRecord, why: str = "") -> None:
        would_run_twice = record.awaits_retry and record.restarts > 0
        if record.state == "failed" or (would_run_twice and not self.request.may_requeue):
            ending = " ".join(why.split()[:2])  # see `describe`
            record = InstanceRecord("failed", record.attempt, failures=1, restarts=record.restarts, why=ending)
        super().conclude(instance, record, why)

    def cancel_all(self, indexes: Iterable[int]) -> None:
        """Cancel these tasks of the array."""
        instances = set(map(self.request.instance, indexes))
        group = self.groups.get("array")
        if group is None or not group.opened or group.result:
            for instance in sorted(instances):
                self.cancel(instance)
            return

        # Each cancellation would search `ready`, so that is set aside meanwhile.
        rest = [index for index in group.ready if ("array", index) not in instances]
        group.ready = deque()
        for instance in sorted(instances):
            self.cancel(instance)
        group.ready = deque(rest)
        self.pending.update(group)


class GatedState(SlurmState):
    """The state of a job with task dependencies. Its groups open at once, but each task is held back until its own
    verdict lets it start."""

    def __init__(self, spec: BatchSpec, kept: Mapping[str, bytes], request: Request) -> None:
        #: The verdicts of each task dependency, and below those of all dependencies together.
        self._by_dependency = read_verdicts(request, kept)
        self._verdicts = bytes([UNMET]) * len(request.indexes())
        #: The instances that run a script and may start. A gang has only its first rank here.
        self._released: set[Instance] = set()
        #: Such an instance -> the indexes that were taken from its group's `ready`.
        self._held_back: dict[Instance, list[int]] = {}
        super().__init__(spec, kept, request)
        self._apply_verdicts()

    def must_wait(self) -> bool:
        return False

    def dependency_reason(self) -> str:
        return WAITS if UNMET in self._verdicts else REASONS[min(self._verdicts)]

    def polled(self) -> list[int]:
        if UNMET not in self._verdicts:
            return []
        pairs = zip(self.request.task_dependencies, self._by_dependency, strict=True)
        return sorted({dependency.number for dependency, verdicts in pairs if UNMET in verdicts})

    def _open(self, group: BatchGroup) -> None:
        super()._open(group)
        opened = group.ready
        group.ready = deque()
        for index in opened:
            script = (group.spec.name, 0 if group.spec.gang else index)
            if script in self._released:
                group.ready.append(index)
            else:
                self._held_back.setdefault(script, []).append(index)
        self.pending.update(group)

    def _stop_waiting(self, group: BatchGroup, index: int) -> None:
        if self._held_back.pop((group.spec.name, index), None) is None:
            super()._stop_waiting(group, index)

    def record_outcome_of(self, framework_id: FrameworkId, outcome: str) -> None:
        super().record_outcome_of(framework_id, outcome)
        self._apply_verdicts()

    def record_listing(self, number: int, awaited: SlurmJobRow | None) -> bool:
        """Judge the dependencies on the job `number`. Returns whether any verdict has changed."""
        has_changed = False
        for position, dependency in enumerate(self.request.task_dependencies):
            if dependency.number != number:
                continue

            pairs = zip(self._by_dependency[position], judge(dependency, self.request, awaited), strict=True)
            verdicts = bytes(new if old == UNMET else old for old, new in pairs)
            if verdicts != self._by_dependency[position]:
                self._by_dependency[position] = verdicts
                self.changed[record_key(position)] = encode_verdicts(verdicts)
                has_changed = True

        if has_changed:
            self._apply_verdicts()
        return has_changed

    def _apply_verdicts(self) -> None:
        before = self._verdicts
        self._verdicts = combine_verdicts(self.request, self._by_dependency, self._outcomes())

        impossible = []
        for index, old, new in zip(self.request.indexes(), before, self._verdicts, strict=True):
            if old == UNMET and new == MET:
                self._let_start(self.request.instance(index))
            elif old == UNMET and new == IMPOSSIBLE:
                impossible.append(index)
        if impossible and self.request.ends_if_never:
            self.cancel_all(impossible)

    def _let_start(self, script: Instance) -> None:
        name, _ = script
        self._released.add(script)
        for index in self._held_back.pop(script, ()):
            record = self.instances.get((name, index))
            if record is None or record.state != "cancelled":
                self._make_ready(self.groups[name], index)


class SlurmJob(Batch):
    """The scheduler of one Slurm job, which runs the spec that `planning.batch_of` returns. Raises InvalidInput for any
    other.
    """

    state: SlurmState  # pyright: ignore[reportIncompatibleVariableOverride]

    def __init__(self, data: Any) -> None:
        spec = batch_spec(data)
        super().__init__(spec)

        request = checked_request(spec.task[0].env.get(REQUEST, ""))
        if request is None or request.row().keys() != {group.name for group in spec.task}:
            raise InvalidInput("this is no job of sbatch or srun; submit it with sbatch or srun")
        self.request = request
        self._poll_s = MIN_POLL_S

    def on_start(self) -> None:
        if self.request.earlier_ids:  # listings read only what the scheduler has written, and not the submission
            for key, data in list(self.kept.items()):
                self.persist(key, data)
        super().on_start()

    def _make_state(self, kept: Mapping[str, bytes]) -> SlurmState:
        if self.request.task_dependencies:
            return GatedState(self.spec, kept, self.request)
        return SlurmState(self.spec, kept, self.request)

    def on_registered(self, framework_id: FrameworkId) -> None:
        super().on_registered(framework_id)
        if not self.state.outcome:
            self._poll_awaited_tasks()

    def on_timer(self, name: str) -> None:
        if name == POLL:
            self._poll_awaited_tasks()
        else:
            super().on_timer(name)

    def _poll_awaited_tasks(self) -> None:
        """Query the awaited jobs, the less often the longer nothing changes."""
        needs_starts = any(dependency.kind == "after" for dependency in self.request.task_dependencies)
        detail = "ended_tasks" if needs_starts else "no_tasks"
        polled = self.state.polled()
        for number in polled:
            self.query(QUERY, {"number": str(number), detail: ""}, operation_id=f"{POLL}{number}")

        if polled:
            self.set_timer(POLL, self._poll_s)
            self._poll_s = min(MAX_POLL_S, self._poll_s * 1.1)

    def _read_awaited_tasks(self, result: QueryResult) -> None:
        assert isinstance(self.state, GatedState)
        number = int(result.operation_id.removeprefix(POLL))
        jobs = jobs_of(map(json.loads, result.rows))
        awaited = next((job for job in jobs if id_number(job.framework_id) == number), None)
        if self.state.record_listing(number, awaited):
            self._poll_s = MIN_POLL_S
            self._persist_changes()
            self._proceed()

    def idle_demands(self) -> list[Demand] | None:
        """Nothing would wake a dormant job for another's task."""
        return None if self.state.polled() else super().idle_demands()

    def pause_reason(self) -> str:
        if self.state.dependency_reason() == NEVER:
            return "can never meet its dependency"
        if self.state.polled() and not (self.state.is_paused or self.state.running or self.state.waiting()):
            return f"waits for job {self.state.polled()[0]}"
        return super().pause_reason()

    def on_rows(self, result: QueryResult) -> None:
        if result.operation_id.startswith(POLL):
            self._read_awaited_tasks(result)
            return

        before = set(self.state.awaited())
        super().on_rows(result)
        if set(self.state.awaited()) - before:
            self._ask_about_others()

    def on_offers(self, offers: Sequence[Offer]) -> None:
        """Ranks follow the offers, and Slurm's lists of nodes are sorted."""
        super().on_offers(sorted(offers, key=lambda offer: natural(offer.hostname)))

    def _prepare_launches(self, parts: Sequence[tuple[Offer, list[Launch]]]) -> Sequence[tuple[Offer, list[Launch]]]:
        """Tell each task the names and the CPUs of its job's nodes, and hold the task to its CPUs."""
        gang_nodes = []
        if len(self.request.layout) > 1:
            for offer, launches in parts:
                gang_nodes += [_node_of(offer, task) for launch in launches for task in launch.tasks]

        return [(offer, [_with_nodes(launch, offer, gang_nodes) for launch in launches]) for offer, launches in parts]

    def _execute(self, request: instructions.AnyInstruction) -> bytes:
        if isinstance(request, instructions.Cancel) and request.array:
            self.state.cancel_all(self._indexes_in(request.array))
        elif isinstance(request, instructions.Describe):
            indexes = self._indexes_in(request.array) if request.array else ()
            for key, data in changed_records(request, indexes, self.kept).items():
                self.persist(key, data)
        elif isinstance(request, instructions.Reopen):
            self._reopen(request)
        else:
            return super()._execute(request)
        return b"{}"

    def _reopen(self, request: instructions.Reopen) -> None:
        self._persist_changes()
        indexes = self._indexes_in(request.array) if request.array else self.request.indexes()
        changes = reopened_records(self.request, self.kept, sorted(indexes), request.attempt)
        if not changes:
            return
        if self.state.outcome:
            raise Unavailable("the job is just ending; repeat the command")
        if self.request.max_running and len(self.request.layout) > 1:  # its throttle is made of chains
            raise InvalidInput("it is a throttled array on several nodes; requeue its ended tasks after its end")

        for key, data in changes.items():
            self.persist(key, data)

        # As after a restart, the whole state follows from the records.
        super().on_start()
        self.state.framework_id = self.framework_id
        self._declared = None
        if self.state.running:
            self.reconcile(dict(self.state.launched()))

    def _indexes_in(self, array: str) -> set[int]:
        return set(parse_indexes(tuple(array.split(",")), "array")).intersection(self.request.indexes())


def _node_of(offer: Offer, task: Task) -> tuple[str, int]:
    return offer.hostname, task.resources.scalar("cpus") // 1_000


def _with_nodes(launch: Launch, offer: Offer, gang_nodes: list[tuple[str, int]]) -> Launch:
    """Without `gang_nodes`, each task is a job of its own on one node."""
    tasks = []
    for task in launch.tasks:
        assert task.command is not None
        nodes = gang_nodes or [_node_of(offer, task)]
        env = task.command.env | {NODES: json.dumps(nodes), TIME_LIMIT: str(task.max_completion_ms // 1_000)}
        if gang_nodes:
            env[MPI] = "none"  # its steps are MPI worlds, but its nodes are not
        command = replace(task.command, env=env, binds_cpus=True, oom_kill=OOM_KILLS_PROCESS_AND_FAILS)
        tasks.append(replace(task, command=command))
    return replace(launch, tasks=tuple(tasks))
