"""The state of one service: the desired state, and the rolling update that reaches it. Pure.

A new version takes over slot by slot. An outdated slot gets a successor, a second task for the same copy; once that is
healthy, the old task is killed. (With `update.order = "stop-first"`, the old task ends before the successor is
launched.) Until then, a slot that loses its task is refilled with its old version. So a version that fails to start
removes no running copy, and the update stops after a few attempts.
(Marathon: upgradeStrategy with minimumHealthCapacity 1)
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple

import msgspec

from ....protocol.errors import InvalidInput
from ....protocol.ids import AgentId, TaskId
from ....protocol.message_sizes import MAX_TASKS_BYTES
from ....protocol.messages.values import Offer, Status, Task
from ....protocol.resources.bundle import Resources
from ....protocol.task_state import Source, TaskState
from ..specs.jobs import STOP_FIRST, ServiceSpec
from .copies import Copy, ServiceCopies, Successor, Trial, is_over, is_own_fault, is_refused
from .version import Version

Kills = list[tuple[TaskId, AgentId]]


class Missing(NamedTuple):
    """Copies for which a task of one version may be launched now."""

    version: Version
    copies: list[Copy]
    launch: Callable[[Copy, Version, Resources, AgentId, int], Task]


class ServiceState(ServiceCopies):
    """The whole state of one service."""

    # -- what is wanted ---------------------------------------------------------------------------------------------

    def apply(self, spec: ServiceSpec) -> bool:
        """Make `spec` the desired state, and retry waiting and abandoned copies at once. Returns True if running copies
        must be replaced; service-level changes replace none."""
        asked, before = Version(self.newest + 1, spec), self.wanted
        if asked.runs_the_same_as(before):
            self._change_service(spec)
        else:
            self.kept_instances = max(self.kept_instances, before.spec.instances)
            ran_well = before if self.is_proven and not self.trial.stopped else None
            if self.former is not None and asked.runs_the_same_as(self.former):
                self.wanted, self.former, self.is_proven = Version(self.former.number, spec), ran_well, True
            else:
                self.newest += 1
                self.wanted, self.former, self.is_proven = asked, ran_well or self.former, False
        self.removing = False
        self._use(spec)
        self._keep_desired()
        # Copies of the previous version keep their back-off.
        self._retry_now([copy for copy in self.copies.values() if self.version_for(copy) is self.wanted])
        self._fill_anew(before.spec.instances)
        return self.wanted.number != before.number

    def scale(self, instances: int) -> None:
        spec = msgspec.structs.replace(self.spec, instances=instances)
        spec.check()
        before = self.spec.instances
        self._change_service(spec)
        self._use(spec)
        self._keep_desired()
        self._fill_anew(before)

    def _change_service(self, spec: ServiceSpec) -> None:
        """Change service-level settings without replacing tasks. The change also applies after a rollback."""
        self.wanted = Version(self.version, spec)
        if self.former is not None:
            self.former = Version(self.former.number, self.former.with_service_of(spec))
        self.kept_instances = 0

    def retry(self) -> None:
        """Retry at once the copies that are in back-off, were abandoned, or belong to a stopped update."""
        self._retry_now(self.copies.values())

    def _retry_now(self, copies: Iterable[Copy]) -> None:
        self.trial = Trial()
        self._keep_trial()
        for copy in copies:
            if copy.failures or copy.not_before_us or copy.given_up:
                copy.failures = copy.not_before_us = 0
                if copy.given_up:
                    copy.given_up, copy.agent_losses = "", 0
                self._keep(copy)

    def restart(self) -> None:
        """Replace every task by one of the same version, as in an update."""
        for copy in self.copies.values():
            if copy.task_id:
                copy.is_stale = True
                self._keep(copy)
        self.retry()

    def roll_back(self) -> None:
        """Roll back to the latest earlier version that had a healthy copy. Raises InvalidInput if there is none."""
        if self.former is None:
            raise InvalidInput(
                f"no other version of {self.spec.name} has run well, so there is none to go back to; correct the "
                "service's file and apply it"
            )
        self.apply(self.former.spec)

    def remove(self) -> None:
        """End every copy; `finished` is True when the last one has gone."""
        self.removing = True
        self._keep_desired()

    # -- what to do now ---------------------------------------------------------------------------------------------

    def advance(self, now_us: int) -> Kills:
        """Advance the replacement of copies by one step. Returns the replaced and surplus tasks to kill, each once."""
        kills: Kills = []
        places = self.places()
        # Pause while a replaced copy is failing; otherwise all copies could be lost before the update stops.
        may_replace = not any(self.failures(copy, now_us) and not self.is_behind(copy) for copy in places)
        for copy in places:
            if copy.successor is not None:
                self._follow(copy, copy.successor, may_replace, now_us, kills)
            if not self.is_proven and copy.version == self.version and self.is_healthy(copy.running_since_us, now_us):
                self.is_proven = True
                self._keep_desired()
        if self.trial.stopped:
            for copy in places:
                self._drop_successor(copy, kills)
        elif may_replace:
            self._begin(places, now_us, kills)
        self._end_surplus(places, now_us, kills)
        return kills

    def _end_surplus(self, places: Sequence[Copy], now_us: int, kills: Kills) -> None:
        """Kill the copies beyond the desired number. During an update they stay until it is done. One healthy surplus
        copy also stays for each slot without a healthy task, so that scaling down does not lose the working copies."""
        wanted, replaces_first = len(places), self._replaces_first()
        is_updated = any(map(self.is_behind, places))
        if self.kept_instances > wanted and replaces_first and is_updated:
            wanted = self.kept_instances
        # With stop-first, a replacement may need the resources of the surplus copies.
        short = sum(not self._works(copy, now_us) for copy in places) if replaces_first or not is_updated else 0
        for copy in self.copies.values():
            if copy.index < wanted:
                continue
            self._drop_successor(copy, kills)
            if short and self._works(copy, now_us):
                short -= 1
            else:
                self._end(copy, kills)

    def _works(self, copy: Copy, now_us: int) -> bool:
        return self.is_healthy(copy.running_since_us, now_us) and not copy.ending

    def _replaces_first(self) -> bool:
        return self.spec.update.order != STOP_FIRST

    def _follow(self, copy: Copy, successor: Successor, may_replace: bool, now_us: int, kills: Kills) -> None:
        if not self.is_behind(copy):
            self._drop_successor(copy, kills)
        elif self.is_healthy(successor.running_since_us, now_us):
            if not self.trial.stopped and (may_replace or not copy.task_id):
                self._take_over(copy, successor, kills)
        elif successor.since_us and not successor.running_since_us:
            if now_us - successor.since_us >= self.start_within_us:
                task = successor.task_id or f"a copy {copy.index} of version {self.version}"
                limit = f"within {self.spec.update.start_within} (update.start_within)"
                why = self.unready.get(successor.task_id)
                self._stop(f"{task} was not ready {limit}: {why}" if why else f"{task} did not run {limit}")
            elif successor.is_alone:
                self._end(copy, kills)

    def _begin(self, places: Sequence[Copy], now_us: int, kills: Kills) -> None:
        """Choose the copies to replace next: empty slots first, then unhealthy copies."""
        behind = [copy for copy in places if copy.successor is None and self.is_behind(copy)]
        if not behind:
            return
        stop_first, most = not self._replaces_first(), self.spec.update.parallel
        healthy = {copy.index for copy in places if self._works(copy, now_us)}
        under_way = sum(1 for copy in places if copy.successor is not None and (stop_first or copy.task_id))
        for copy in sorted(behind, key=lambda copy: (bool(copy.task_id), copy.index in healthy, copy.index)):
            if stop_first and copy.index in healthy:
                is_full = len(places) - len(healthy) >= most
            elif stop_first:
                # This copy is already unavailable, so replacing it is safe once the new version is known to run.
                is_full = under_way >= most and not self.is_proven
            else:
                is_full = under_way >= most and bool(copy.task_id)
            if is_full:
                break
            under_way += stop_first or bool(copy.task_id)
            healthy.discard(copy.index)
            copy.successor = Successor(since_us=now_us if stop_first else 0, is_alone=stop_first)
            self._keep(copy)
            if stop_first:
                self._end(copy, kills)

    def _take_over(self, copy: Copy, successor: Successor, kills: Kills) -> None:
        """Make the successor the slot's task."""
        if copy.task_id:
            self._remove_and_kill(copy.task_id, copy.agent_id, kills)
        copy.task_id, copy.agent_id, copy.ports = successor.task_id, successor.agent_id, successor.ports
        copy.running_since_us, copy.version = successor.running_since_us, self.version
        copy.failures = copy.not_before_us = copy.agent_losses = 0
        copy.ending, copy.is_stale, copy.given_up, copy.successor = False, False, "", None
        self._keep(copy)
        if self.trial != Trial():
            self.trial = Trial()
            self._keep_trial()

    def _end(self, copy: Copy, kills: Kills) -> None:
        if copy.task_id and not copy.ending:
            copy.ending = True
            self._keep(copy)
            kills.append((copy.task_id, copy.agent_id))

    def _drop_successor(self, copy: Copy, kills: Kills) -> None:
        successor, copy.successor = copy.successor, None
        if successor is not None:
            self._keep(copy)
            if successor.task_id:
                self._remove_and_kill(successor.task_id, successor.agent_id, kills)

    def _remove_and_kill(self, task_id: TaskId, agent_id: AgentId, kills: Kills) -> None:
        """Remove a task from its slot and schedule its kill."""
        del self.by_task[task_id]
        self.leaving[task_id] = agent_id
        kills.append((task_id, agent_id))

    def _stop(self, why: str) -> None:
        self.trial.stopped = why
        self._keep_trial()

    def next_wake_us(self, now_us: int) -> int:
        """The next deadline: a back-off ends, a copy becomes healthy, or a successor times out. 0 if there is none."""
        times, places = [self.trial.not_before_us], self.places()
        # Health matters only during an update, for an unproven version, and while there are surplus copies.
        is_watched = not self.is_proven or any(map(self.is_behind, places)) or len(self.by_task) > len(places)
        for copy in places:
            successor = copy.successor
            if not copy.task_id:
                times.append(copy.not_before_us)
            elif copy.running_since_us and not copy.ending and is_watched:
                times.append(copy.running_since_us + self.healthy_us)
                if copy.failures:
                    times.append(copy.running_since_us + self.backoff_max_us + 1)
            if successor is not None and successor.running_since_us:
                times.append(successor.running_since_us + self.healthy_us)
            elif successor is not None and successor.since_us:
                times.append(successor.since_us + self.start_within_us)
        return min((time for time in times if time > now_us), default=0)

    @property
    def running(self) -> int:
        """How many copies run now, ready or not."""
        return sum(_runs(copy) or (copy.task_id in self.unready and not copy.ending) for copy in self.copies.values())

    @property
    def ready(self) -> int:
        """How many copies run and pass their checks."""
        return sum(1 for copy in self.copies.values() if _runs(copy))

    def progress(self, now_us: int) -> dict[str, Any]:
        """The progress of the desired version: how many copies are `behind`, `healthy` (in any version), `missing`
        (need an offer) or `waiting` (their replacement needs an offer); the consecutive failures to start; and why the
        update has `stopped`."""
        places = self.places()
        behind = sum(map(self.is_behind, places))
        can_launch = self.trial.not_before_us <= now_us
        return {
            "behind": behind,
            "healthy": sum(self.is_healthy(copy.running_since_us, now_us) for copy in places),
            "waiting": sum(map(_waits_for_successor, places)) if can_launch else 0,
            "missing": len(self.empty_places(now_us)),
            "failures": self.trial.failures,
            "stopped": self.trial.stopped if behind else "",
            "can_go_back": self.former is not None,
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
            waiting = [copy for copy in self.places() if _waits_for_successor(copy)]
            found += [Missing(self.wanted, waiting, self._launch_successor)] if waiting else []
        return found

    def place(self, offer: Offer, now_us: int, share: Sequence[Missing] | None = None) -> list[Task]:
        """The tasks to launch on this offer: those of `share`, by default all that are missing and fit."""
        tasks: list[Task] = []
        available, room_bytes = offer.resources, MAX_TASKS_BYTES
        for version, copies, launch in self.missing(now_us) if share is None else share:
            if version.refusal(offer) is None:
                bundles, available, room_bytes = version.fit(available, len(copies), room_bytes)
                for copy, bundle in zip(copies, bundles, strict=False):
                    tasks.append(launch(copy, version, bundle, offer.agent_id, now_us))
        return tasks

    def _launch_successor(
        self, copy: Copy, version: Version, resources: Resources, agent_id: AgentId, now_us: int
    ) -> Task:
        successor = copy.successor
        assert successor is not None
        task, successor.ports = self._next_task(copy, version, resources)
        successor.task_id, successor.agent_id = task.task_id, agent_id
        successor.since_us = successor.since_us or now_us
        self._keep(copy)
        return task

    # -- news -------------------------------------------------------------------------------------------------------

    def note(self, status: Status, now_us: int) -> bool:
        """Process an update. Returns False if the task has no slot and should not run."""
        why = self.unready.pop(status.task_id, "Its checks do not pass")
        if status.state is TaskState.RUNNING and status.healthy is False:
            self.unready[status.task_id] = why if status.source is Source.MASTER else status.message or why
        if status.task_id in self.leaving:
            if is_over(status):
                del self.leaving[status.task_id]
            return True
        copy = self.by_task.get(status.task_id)
        if copy is None:
            self._on_returned(status)
            return False
        successor = copy.successor
        holder = successor if successor is not None and successor.task_id == status.task_id else copy
        if is_over(status):
            del self.by_task[status.task_id]
            if successor is not None and holder is successor:
                self._successor_ended(copy, successor, status, now_us)
            else:
                self._copy_ended(copy, status, now_us)
                if successor is not None and not self.is_behind(copy):
                    self._fill_with(copy, successor)
        elif status.state is TaskState.RUNNING and bool(holder.running_since_us) == (status.healthy is False):
            # The agent reports an unhealthy task through `healthy`; the running time restarts when it recovers.
            copy.failures = self.failures(copy, now_us)
            holder.running_since_us = 0 if status.healthy is False else now_us
            self._keep(copy)
        return True

    def _copy_ended(self, copy: Copy, status: Status, now_us: int) -> None:
        was_replaced = not self.is_behind(copy)
        self._ended(copy, status, now_us)
        if not (copy.failures and was_replaced and any(map(self.is_behind, self.places()))):
            return
        # During an update, a version that fails after starting counts like one that fails to start.
        if copy.failures >= self.spec.update.max_failures:
            self._stop(f"{status.task_id} {status.state}: {status.message or status.reason}")
        if self.trial.stopped and self.former is not None:
            copy.version, copy.failures, copy.not_before_us = self.former.number, 0, 0
            self._keep(copy)

    def _fill_with(self, copy: Copy, successor: Successor) -> None:
        """Fill an empty slot with the successor without waiting for its health: the slot needs that version anyway."""
        if successor.task_id:
            self._take_over(copy, successor, [])
        else:
            copy.successor = None
            self._keep(copy)

    def _successor_ended(self, copy: Copy, successor: Successor, status: Status, now_us: int) -> None:
        """Relaunch an ended successor. If it exited or lost its agent, it failed to start, so back off first."""
        since_us = successor.since_us if successor.is_alone else 0
        copy.successor = Successor(since_us=since_us, is_alone=successor.is_alone)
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
            self._stop(f"{status.task_id} {status.state}: {status.message or status.reason}")


def _runs(copy: Copy) -> bool:
    successor = copy.successor
    return bool(copy.running_since_us and not copy.ending) or bool(successor is not None and successor.running_since_us)


def _waits_for_successor(copy: Copy) -> bool:
    successor = copy.successor
    return successor is not None and not successor.task_id and not (successor.is_alone and copy.task_id)
