"""The state of one service: the desired state, and the rolling update that reaches it. Pure.

A new version takes over slot by slot. An outdated slot gets a successor, a second task for the same copy; once that is
healthy, the old task is killed. (With `update.order = "stop-first"`, the old task ends before the successor is
launched.) Until then, a slot that loses its task is refilled with its old version. A canary is a successor that waits
for promotion.

Every task of the new version is judged until the rollout ends. While one of them is unwell, no ready copy is stopped.
If they fail too often, or the deadline passes without progress, the service returns to its last good version.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import chain
from typing import Any, NamedTuple

from msgspec.structs import replace

from ....protocol.errors import InvalidInput
from ....protocol.ids import AgentId, TaskId, is_sidecar
from ....protocol.message_sizes import MAX_TASKS_BYTES
from ....protocol.messages.values import Offer, Status, Task
from ....protocol.resources.bundle import Resources
from ....protocol.task_state import Source, TaskState, is_terminal
from ..specs.jobs import ServiceSpec
from .copies import Copy, Kills, Successor, Trial, is_over, is_own_fault, is_ready, is_refused
from .desired import FAILED, GOOD, DesiredService
from .version import MAIN, Version

RELAPSE_US = 20_000_000
"""An update fails if a copy that was healthy on the new version stays unready this long."""
CUT_OFF = "its host is cut off, and with at_most_one no other starts. If that host is surely off: mesos-actor gone {}"


class Missing(NamedTuple):
    """Copies for which a task of one version may be launched now."""

    version: Version
    copies: list[Copy]
    launch: Callable[[Copy, Version, Resources, AgentId], Task]


class ServiceState(DesiredService):
    """The whole state of one service."""

    def __init__(self, spec: ServiceSpec, kept: Mapping[str, bytes] | None = None) -> None:
        super().__init__(spec, kept)
        #: Tasks without news since the leader was lost. Until it comes, no ready copy is replaced and no rollout ends.
        self.unconfirmed: set[TaskId] = set()
        #: A task of the new version that was healthy and is unready -> since when.
        self.relapsed: dict[TaskId, int] = {}

    def doubt_all(self) -> dict[TaskId, AgentId]:
        """Stop trusting what is known of the tasks. Returns those to reconcile."""
        tasks = dict(self.launched())
        for copy in self.places() if self.is_updating else ():
            for holder in (copy if copy.version == self.version else None, copy.successor):
                if holder is not None and holder.task_id:
                    tasks |= {TaskId(f"{holder.task_id}:{name}"): holder.agent_id for name in self.wanted.parts[1:]}
        self.unconfirmed = set(tasks)
        return tasks

    def promote(self) -> None:
        """Let the update go on past its canaries. Raises InvalidInput unless they are all healthy now."""
        name = self.spec.name
        healthy = self._healthy_updated(self.now_us)
        if not (self.trial.needs_promotion and self.is_updating):
            raise InvalidInput(f"no update of {name} waits for promotion; see: mesos-actor service list")
        if healthy < self._canaries:
            raise InvalidInput(
                f"{healthy} of {self._canaries} canaries of {name} are healthy; wait for them, or go back with: "
                f"mesos-actor service rollback {name}"
            )
        self.trial.needs_promotion = self.trial.is_paused = False
        self._keep_trial()

    # -- the health of the new version ------------------------------------------------------------------------------

    @property
    def _canaries(self) -> int:
        return min(self.spec.update.canary, len(self.members))

    @property
    def _is_held(self) -> bool:
        return bool(self.behind) and (self.trial.is_paused or self.trial.needs_promotion)

    def _updated(self) -> Iterator[Copy | Successor]:
        """The watched slots and the successors that have, or wait for, a task of the desired version."""
        for copy in self.watched():
            if copy.index not in self.behind:
                yield copy
            elif copy.successor is not None:
                yield copy.successor

    def _unhealthy(self, now_us: int) -> list[Copy | Successor]:
        return [one for one in self._updated() if not self.is_healthy(one.running_since_us, now_us)]

    def _begun(self) -> int:
        """How many slots have the desired version, or a successor."""
        succeeded = sum(isinstance(one, Successor) for one in self._updated())
        return len(self.members) - len(self.behind) + succeeded

    def _healthy_updated(self, now_us: int) -> int:
        return self._begun() - len(self._unhealthy(now_us))

    def _is_suspect(self, now_us: int) -> bool:
        """Whether a slot of the desired version has a task that is not healthy, or has lately lost one by its fault."""
        return any(
            self.failures(copy, now_us) or (copy.task_id and not self._works(copy, now_us))
            for copy in self._updated()
            if isinstance(copy, Copy) and copy.index not in self.trial.excused
        )

    # -- what to do now ---------------------------------------------------------------------------------------------

    def advance(self, now_us: int) -> Kills:
        """Advance the replacement of copies by one step. Returns the replaced and surplus tasks to kill, each once."""
        self.now_us = now_us
        self._step(now_us)
        kills, self._kills = self._kills, []
        return kills

    def _step(self, now_us: int) -> None:
        self._unwatch_settled(now_us)
        was_updating = self.is_updating
        trial = self.trial
        for copy in self.watched():
            if copy.successor is not None:
                self._follow(copy, copy.successor, now_us)
        if was_updating and not self.unconfirmed:
            self._judge(now_us)
        elif not was_updating and self.is_proven and (trial.since_us or trial.is_paused or trial.is_rollback):
            self._succeed()  # the last outdated copies have ended by themselves
        elif not was_updating and trial.since_us:  # scaled to 0
            self.trial.since_us = 0
            self._keep_trial()
        if self.trial.stopped and self.is_updating:
            self._give_up()
        if self.trial.stopped or self.trial.is_rollback or not self.is_updating:
            self.relapsed.clear()
        if self.behind and not self.trial.stopped and not self.trial.is_paused:
            self._begin(now_us)
        self._end_surplus(now_us)

    def _may_stop_ready(self, now_us: int) -> bool:
        return not (self.unconfirmed or self._is_suspect(now_us))

    def _follow(self, copy: Copy, successor: Successor, now_us: int) -> None:
        if copy.index not in self.behind:
            self._drop_successor(copy)
        elif not self.is_healthy(successor.running_since_us, now_us):
            if successor.is_alone and not self.unconfirmed:
                self._end(copy)  # again, after a restart of the scheduler
        elif not copy.task_id or (not self._is_held and not self.trial.stopped and self._may_swap(copy, now_us)):
            self._take_over(copy, successor)
            self.trial.failures = self.trial.not_before_us = 0
            self._keep_trial()

    def _may_swap(self, copy: Copy, now_us: int) -> bool:
        """A swap keeps the number of ready copies, so only a minimum that was declared and is not met forbids it."""
        is_short = self.spec.min_instances is not None and self.ready < self.spec.minimum
        return not is_ready(copy) or (not is_short and self._may_stop_ready(now_us))

    def _begin(self, now_us: int) -> None:
        """Choose the copies to replace next: empty slots first, then those that are not ready."""
        watched = self.watched()
        stop_first = not self._replaces_first()
        down = [copy for copy in watched if copy.index in self.behind and not is_ready(copy)]
        if self.trial.is_rollback:
            for copy in down if not self.unconfirmed else ():
                self._end(copy)  # it serves nobody, and its room may be needed
            down = []
        room = self.spec.update.parallel - sum(bool(one.successor and (stop_first or one.task_id)) for one in watched)
        canaries = self._canaries - self._begun() if self.trial.needs_promotion else len(self.behind)
        if self.trial.needs_promotion and not stop_first:
            room = canaries
        # What is down anyway may be replaced all at once, as soon as the new version is known to run.
        is_free = stop_first and (self.is_proven or self._healthy_updated(now_us) > 0)
        # A task of the new version counts towards the minimum only once it is healthy.
        untried = sum(bool(one.running_since_us) for one in self._unhealthy(now_us))
        leaving = sum(is_ready(self.copies[index]) for index in self.surplus) if stop_first else 0
        spare = self.ready - untried - leaving - self.spec.minimum
        up = self.outdated() if room > 0 and self._may_stop_ready(now_us) else ()
        down.sort(key=lambda copy: bool(copy.task_id))
        for copy in chain(down, filter(is_ready, up)):
            if copy.successor is not None or (self.spec.volume is not None and copy.agent_id in self.draining):
                continue  # with its volume there, it could not start again
            takes_room = stop_first or bool(copy.task_id)
            if canaries <= 0 or (room <= 0 and takes_room and (is_ready(copy) or not is_free)):
                break
            if stop_first and is_ready(copy) and (spare := spare - 1) < 0:
                break
            room = room - takes_room
            canaries = canaries - 1
            copy.successor = Successor(since_us=now_us, is_alone=stop_first)
            self._keep(copy)
            if stop_first:
                self._end(copy)

    def _end_surplus(self, now_us: int) -> None:
        """Kill the copies beyond the desired number. During an update they stay until it is done. One healthy surplus
        copy also stays for each slot without a healthy task, so that scaling down does not lose the working copies."""
        kept = self.kept_instances - len(self.members) if self._replaces_first() and self.is_updating else 0
        if len(self.surplus) <= max(0, kept):
            return
        # With stop-first, a replacement may need the resources of the surplus copies.
        has_room = self._replaces_first() or not self.behind
        short = sum(not self._works(copy, now_us) for copy in self.watched()) if has_room else 0
        for copy in [self.copies[index] for index in sorted(self.surplus)]:
            if kept > 0:
                kept -= 1
            elif short and self._works(copy, now_us):
                short -= 1
            else:
                self._end(copy)

    # -- the end of a rollout ---------------------------------------------------------------------------------------

    def _judge(self, now_us: int) -> None:
        """End the rollout if it has succeeded or failed, and keep the time of its deadline."""
        trial = self.trial
        unhealthy = self._unhealthy(now_us)
        healthy = self._begun() - len(unhealthy)
        before = (trial.since_us, trial.most_healthy)
        if not self.behind and not unhealthy:
            self._succeed()
            return
        if trial.stopped or trial.is_rollback:
            return
        is_waiting = (
            trial.is_paused or (trial.needs_promotion and healthy >= self._canaries) or self._is_suspect(now_us)
        )
        if is_waiting and not unhealthy:
            trial.since_us = 0
        elif healthy > trial.most_healthy or not trial.since_us:
            trial.since_us = now_us
        trial.most_healthy = max(trial.most_healthy, healthy)
        if before != (trial.since_us, trial.most_healthy):
            self._keep_trial()
        self.relapsed = {one.task_id: self.relapsed[one.task_id] for one in unhealthy if one.task_id in self.relapsed}
        if late := [task_id for task_id, since_us in self.relapsed.items() if now_us - since_us >= RELAPSE_US]:
            self._stop(f"{late[0]} is no longer ready: {self.unready.get(late[0], 'Its checks do not pass')}")
        elif trial.since_us and now_us >= self._deadline_us(unhealthy):
            self._miss_deadline(healthy, unhealthy)

    def _deadline_us(self, unhealthy: Sequence[Copy | Successor]) -> int:
        """A task that is ready in time may still become healthy."""
        is_warming = any(one.running_since_us for one in unhealthy)
        return self.trial.since_us + self.start_within_us + (self.healthy_us if is_warming else 0)

    def _miss_deadline(self, healthy: int, unhealthy: Sequence[Copy | Successor]) -> None:
        limit = f"within {self.spec.update.start_within} (update.start_within)"
        if task_id := next((one.task_id for one in unhealthy if one.task_id), None):
            why = self.unready.get(task_id)
            self._stop(f"{task_id} was not ready {limit}: {why}" if why else f"{task_id} did not run {limit}")
        elif healthy >= max(1, self.trial.ready_before) and not any(self.copies[at].task_id for at in self.behind):
            self._succeed()  # the copies that find no room had none before either
        elif unhealthy:
            self._stop(f"a copy of version {self.version} did not run {limit}: no host took it")
        else:
            self._stop(f"no copy could be stopped {limit}: too few are ready, or its volume's host is draining")

    def _succeed(self) -> None:
        for copy in [self.copies[index] for index in sorted(self.behind)]:
            copy.version = self.version
            self._keep(copy)
        if not self.is_proven:
            self._record(self.wanted, GOOD)
        self.is_proven = True
        self.kept_instances = 0
        self.trial = Trial(failed_version=self.trial.failed_version, failure=self.trial.failure)
        self._keep_desired()
        self._keep_trial()

    def _stop(self, why: str) -> None:
        if not self.trial.stopped and not self.trial.is_rollback:
            self.trial.stopped = why
            self._keep_trial()

    def _give_up(self) -> None:
        """Return to the last good version or, if that is not wanted or there is none, replace nothing more."""
        if self.former is not None and not self.is_proven and self.spec.update.auto_rollback:
            failed = self.wanted
            why = self.trial.stopped
            self._return_to(self.former, Trial(is_rollback=True, failed_version=failed.number, failure=why), True)
            self._record(failed, FAILED, why)
            return
        for copy in self.watched():
            self._drop_successor(copy)
            has_failed = copy.failures and not copy.task_id and copy.version == self.version
            if has_failed and self.former is not None and not self.is_proven:
                copy.version = self.former.number
                copy.failures = 0
                copy.not_before_us = 0
                self._keep(copy)

    def next_wake_us(self, now_us: int) -> int:
        """The next deadline: a back-off ends, a copy becomes healthy, or the update times out. 0 if there is none."""
        times = [self.trial.not_before_us]
        if self.is_updating and self.trial.since_us and not self.trial.stopped:
            times += [self._deadline_us(self._unhealthy(now_us)), *(at + RELAPSE_US for at in self.relapsed.values())]
        healthy_at = []
        for copy in self.watched():
            if not copy.task_id:
                times.append(copy.not_before_us)
            elif is_ready(copy) and (self.is_updating or self.surplus):
                healthy_at.append(copy.running_since_us + self.healthy_us)
                if copy.failures:
                    times.append(copy.running_since_us + self.backoff_max_us + 1)
            if copy.successor is not None and copy.successor.running_since_us:
                times.append(copy.successor.running_since_us + self.healthy_us)
        # With nothing left to replace, only the last copy to become healthy changes anything.
        times += healthy_at if self.behind or self.surplus else [max(healthy_at, default=0)]
        return min((time for time in times if time > now_us), default=0)

    def progress(self, now_us: int) -> dict[str, Any]:
        """The progress of the desired version: how many copies are `behind`, `healthy` (in any version), `missing`
        (need an offer) or `waiting` (their replacement needs an offer); the consecutive failures to start; why the
        update has `stopped`, or a first version is `overdue`; and the `failure` for which one was rolled back."""
        watched = self.watched()
        trial = self.trial
        return {
            "done": not self.is_updating,
            "behind": len(self.behind),
            "healthy": len(self.members) - sum(not self.is_healthy(one.running_since_us, now_us) for one in watched),
            "waiting": sum(map(_waits_for_successor, watched)) if trial.not_before_us <= now_us else 0,
            "missing": len(self.empty_places(now_us)),
            "failures": trial.failures,
            "stopped": trial.stopped if self.behind else "",
            "overdue": trial.stopped if self.is_updating and not self.behind else "",
            "can_go_back": self.rollback_target() is not None,
            "paused": trial.is_paused and self._is_held,
            "canaries": self._canaries if trial.needs_promotion and self._is_held else 0,
            "healthy_updated": self._healthy_updated(now_us),
            "failed_version": trial.failed_version if trial.failure else None,
            "failure": trial.failure,
        }

    # -- launching --------------------------------------------------------------------------------------------------

    def missing(self, now_us: int) -> list[Missing]:
        """The tasks that may be launched now: first for empty slots, then successors."""
        empty: dict[int, Missing] = {}
        for copy in self.empty_places(now_us):
            version = self.version_for(copy)
            empty.setdefault(version.number, Missing(version, [], self._launch)).copies.append(copy)
        found = list(empty.values())
        if self.trial.not_before_us <= now_us:
            waiting = [copy for copy in self.watched() if _waits_for_successor(copy)]
            found += [Missing(self.wanted, waiting, self._launch_successor)] if waiting else []
        return found

    def place(self, offer: Offer, now_us: int, share: Sequence[Missing] | None = None) -> list[Task]:
        """The tasks to launch on this offer: those of `share`, by default all that are missing and fit."""
        tasks: list[Task] = []
        available = offer.resources
        room_bytes = MAX_TASKS_BYTES
        for version, copies, launch in self.missing(now_us) if share is None else share:
            if version.refusal(offer) is None:
                bundles, available, room_bytes = version.fit(available, len(copies), room_bytes)
                for copy, bundle in zip(copies, bundles, strict=False):
                    tasks.append(launch(copy, version, bundle, offer.agent_id))
        return tasks

    def _launch_successor(self, copy: Copy, version: Version, resources: Resources, agent_id: AgentId) -> Task:
        successor = copy.successor
        assert successor is not None
        task, successor.ports = self._next_task(copy, version, resources)
        successor.task_id = task.task_id
        successor.agent_id = agent_id
        successor.unready_parts = version.parts
        self._keep(copy)
        return task

    # -- news -------------------------------------------------------------------------------------------------------

    def note(self, status: Status, now_us: int) -> bool:
        """Process an update of a task or a sidecar. Returns False if the task has no slot and should not run."""
        self.unconfirmed.discard(status.task_id)
        task_id, part = part_of(status.task_id)
        if self.spec.at_most_one and status.state is TaskState.UNREACHABLE:  # it keeps its slot, and serves nobody
            text = CUT_OFF.format(status.agent_id)
            status = replace(status, state=TaskState.RUNNING, healthy=False, source=Source.AGENT, message=text)
        has_ended = part == MAIN and is_over(status)
        if has_ended:
            self.unready.pop(task_id, None)
            self.unconfirmed.difference_update(f"{task_id}:{name}" for name in self.wanted.parts)
        if task_id in self.leaving:
            if has_ended:
                del self.leaving[task_id]
            return True
        copy = self.by_task.get(task_id)
        if copy is None:
            self._on_returned(status)
            return part != MAIN  # a sidecar ends with its main task
        successor = copy.successor
        holder = successor if successor is not None and successor.task_id == task_id else copy
        is_judged = self.is_updating and (holder is successor or not self.is_behind(copy))
        was_healthy = self.is_healthy(holder.running_since_us, now_us) and not (holder is copy and copy.ending)
        if not has_ended:
            self._note_readiness(copy, holder, status, now_us)
        else:
            del self.by_task[task_id]
            if successor is not None and holder is successor:
                self._successor_ended(copy, successor, status, now_us)
            else:
                self._ended(copy, status, now_us)
                if is_judged and self.former is not None and copy.failures >= self.spec.update.max_failures:
                    self._stop(_told(status))
                if successor is not None and not self.is_behind(copy):
                    self._fill_with(copy, successor)
        is_unwell = is_own_fault(status) if has_ended else not holder.running_since_us and _is_to_blame(status)
        if is_judged and was_healthy and is_unwell:
            self._set_back(task_id, status, now_us)
        return True

    def _note_readiness(self, copy: Copy, holder: Copy | Successor, status: Status, now_us: int) -> None:
        """A copy is ready while all its parts are. Its running time restarts when it recovers."""
        _, part = part_of(status.task_id)
        if status.state not in (TaskState.RUNNING, TaskState.KILLING) and not is_terminal(status.state):
            return
        fails_check = status.state is TaskState.RUNNING and status.healthy is False
        is_up = status.state in (TaskState.RUNNING, TaskState.FINISHED) and not fails_check
        parts = tuple(sorted({*holder.unready_parts} - {part} if is_up else {*holder.unready_parts, part}))
        if fails_check and (status.source is not Source.MASTER or holder.task_id not in self.unready):
            why = (status.source is not Source.MASTER and status.message) or "Its checks do not pass"
            self.unready[holder.task_id] = f"its sidecar {part}: {why}" if part else why
        elif not parts:
            self.unready.pop(holder.task_id, None)
            self.relapsed.pop(holder.task_id, None)
        if parts != holder.unready_parts or bool(parts) == bool(holder.running_since_us):
            copy.failures = self.failures(copy, now_us)
            holder.unready_parts = parts
            holder.running_since_us = 0 if parts else now_us
            self._keep(self.copies[copy.index])

    def _set_back(self, task_id: TaskId, status: Status, now_us: int) -> None:
        """Count that a healthy task of the new version has ended or turned unready."""
        self.relapsed[task_id] = now_us
        self.trial.setbacks += 1
        self._keep_trial()
        if self.trial.setbacks >= self.spec.update.max_failures + len(self.members) // 10:
            why = self.unready.get(task_id)
            self._stop(f"{task_id} is no longer ready: {why}" if why else _told(status))

    def _fill_with(self, copy: Copy, successor: Successor) -> None:
        """Fill an empty slot with the successor without waiting for its health: the slot needs that version anyway."""
        if successor.task_id:
            self._take_over(copy, successor)
        else:
            copy.successor = None
            self._keep(copy)

    def _successor_ended(self, copy: Copy, successor: Successor, status: Status, now_us: int) -> None:
        """Relaunch an ended successor. If it exited or lost its agent, it failed to start, so back off first."""
        copy.successor = Successor(since_us=successor.since_us, is_alone=successor.is_alone)
        self._keep(copy)
        if is_refused(status):
            self.trial.not_before_us = max(self.trial.not_before_us, now_us + self.backoff_us)
            self._keep_trial()
        if not is_own_fault(status) and status.state is not TaskState.UNREACHABLE:
            return
        self.trial.not_before_us = now_us + self.backoff(self.trial.failures)
        self.trial.failures += 1
        self._keep_trial()
        if self.trial.failures >= self.spec.update.max_failures:
            self._stop(_told(status))


def part_of(task_id: TaskId) -> tuple[TaskId, str]:
    """The main task of a task's group, and the task's name in it."""
    main, _, name = task_id.rpartition(":")
    return (TaskId(main), name) if is_sidecar(task_id) else (task_id, MAIN)


def _is_to_blame(status: Status) -> bool:
    return status.healthy is False or is_own_fault(status)


def _told(status: Status) -> str:
    return f"{status.task_id} {status.state}: {status.message or status.reason}"


def _waits_for_successor(copy: Copy) -> bool:
    successor = copy.successor
    return successor is not None and not successor.task_id and not (successor.is_alone and copy.task_id)
