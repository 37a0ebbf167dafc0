"""What operators want of a service: its versions, the number of its copies, and the course of an update. Pure."""

from __future__ import annotations

import math
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from itertools import count, islice
from typing import Any

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.constraints import Operator
from mesos_actor.features.jobs.scoring import SPREAD
from mesos_actor.features.jobs.service.copies import Copy, ServiceCopies, Successor, Trial, is_over, is_ready
from mesos_actor.features.jobs.service.version import MAIN, Version
from mesos_actor.features.jobs.specs.fields import MAX_COPIES
from mesos_actor.features.jobs.specs.services import STOP_FIRST, ServiceSpec
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import AgentId, TaskId
from mesos_actor.protocol.messages.values import Status
from mesos_actor.protocol.task_state import TaskState

MAX_REVISIONS = 10
"""The latest versions, to which `rollback --to` can return."""
SEASONED_US = 24 * 3_600 * 1_000_000
"""A version that breaks down later than this after its rollout still counts as good."""
MAX_EXCUSED = 1_000
GOOD = "good"
FAILED = "failed"
ROLLED_BACK = "rolled back"


class Revision(msgspec.Struct, array_like=True):
    """A version in the history, persisted under `revision/` and its number modulo MAX_REVISIONS."""

    number: int
    spec: ServiceSpec
    outcome: str = ""
    """GOOD, FAILED or ROLLED_BACK; empty if its rollout has not ended."""
    at_us: int = 0
    """When it got that outcome, or else when it was applied."""
    why: str = ""


class DesiredService(ServiceCopies):
    """Carries out operators' orders. They take effect at the next `advance`."""

    def __init__(self, spec: ServiceSpec, kept: Mapping[str, bytes] | None = None) -> None:
        super().__init__(spec, kept)
        #: The time of the latest `advance`, at which orders are taken to arrive.
        self.now_us = 0
        #: With `every_host`, the agents that should have a copy; empty until they are known.
        self.hosts: set[AgentId] = set()
        #: With `scale`, the load that each copy's task has last reported. Only the order of the numbers matters.
        self.loads: dict[TaskId, int] = {}
        #: The latest versions, by number.
        self.history: dict[int, Revision] = {}
        for key, data in (kept or {}).items():
            if key.startswith("revision/"):
                revision = msgspec.msgpack.decode(data, type=Revision)
                self.history[revision.number] = revision

        if not self.history:
            if self.former is not None:
                self._record_revision(self.former, GOOD)
            self._record_revision(self.wanted, GOOD if self.is_proven else "")

    def _record_revision(self, version: Version, outcome: str, why: str = "") -> None:
        self.history.pop(self.newest - MAX_REVISIONS, None)
        if version.number > self.newest - MAX_REVISIONS:
            revision = Revision(version.number, version.spec, outcome, self.now_us, why)
            self.history[version.number] = revision
            self.changed[f"revision/{version.number % MAX_REVISIONS}"] = msgspec.msgpack.encode(revision)

    # -- versions ---------------------------------------------------------------------------------------------------

    def version_of(self, spec: ServiceSpec) -> Version:
        """The version that applying `spec` would run: a known one with the same tasks, or else the next. Raises
        InvalidInput if it could replace no copy."""
        asked = Version(self.newest + 1, spec)
        earlier = (Version(number, self.history[number].spec) for number in sorted(self.history, reverse=True))
        candidates = filter(None, (self.wanted, self.former, *earlier))
        known = next((version for version in candidates if version.runs_the_same_as(asked)), asked)

        if known is not self.wanted and not asked.differs_only_in_texts(self.wanted):
            self._check_minimum(spec)
        return Version(known.number, spec)

    def can_edit(self, copy: Copy, version: Version) -> bool:
        """Whether the slot's task can get to this version while it runs (template_edits.py)."""
        if not is_ready(copy) or copy.is_stale or not version.editable_texts():
            return False
        if copy.version in self.history:
            return version.differs_only_in_texts(Version(copy.version, self.history[copy.version].spec))
        running = self.version_for(copy)
        return running.number == copy.version and version.differs_only_in_texts(running)

    def _check_minimum(self, spec: ServiceSpec) -> None:
        if spec.update.order == STOP_FIRST and 0 < spec.instances == spec.minimum <= self.ready:
            raise InvalidInput(
                f"min_instances: all {spec.instances} copies must stay ready, but with {STOP_FIRST} a copy stops "
                "before it is replaced; lower min_instances"
            )

    def apply(self, spec: ServiceSpec) -> bool:
        """Make `spec` the desired state, and retry waiting and abandoned copies at once. Returns True if running copies
        must be replaced; service-level changes replace none. Raises InvalidInput."""
        asked = self.version_of(spec)
        before = self.version
        self.removing = False
        if asked.number == before:
            self._change_service(spec)
        else:
            # Applying the last good version again cancels the update, and needs no canaries.
            cancels = not self.is_proven and self.former is not None and asked.number == self.former.number
            self._begin_rollout(
                asked, Trial(needs_promotion=bool(spec.update.canary) and not cancels), is_proven=cancels
            )
        # Copies of the previous version keep their back-off.
        self._retry_now([copy for copy in self.copies.values() if self.version_for(copy) is self.wanted])
        return asked.number != before

    def _begin_rollout(self, version: Version, trial: Trial, is_proven: bool) -> None:
        """Begin the rollout of another version."""
        before = self.spec.instances
        fallback = self._fallback()
        for copy in self.copies.values():
            self._keep_serving_successor(copy)
            self._drop_successor(copy)
            if copy.growth is not None:
                copy.growth = None
                self._persist(copy)

        trial.ready_before = self.ready
        unwell = (copy for copy in self.watched() if copy.version == version.number and not is_ready(copy))
        trial.excused = tuple(copy.index for copy in islice(unwell, MAX_EXCUSED))
        if fallback is None:
            trial.needs_promotion = False  # there is no working version for canaries to protect

        self.kept_instances = max(self.kept_instances, before)
        self.newest = max(self.newest, version.number)
        self.former = fallback
        if trial.is_rollback or (fallback and fallback.number == version.number):
            self.former = None

        self.wanted = version
        self.trial = trial
        self.is_proven = is_proven
        self._record_revision(version, GOOD if is_proven else "")
        self._persist_trial()
        self._resize()

    def _fallback(self) -> Version | None:
        """The version to return to if the next one fails. One that broke down soon after its rollout is not good."""
        ready = [copy for copy in self.slots() if copy.version == self.version and is_ready(copy)]
        works = not all(self.failures(copy, self.now_us) for copy in ready)
        revision = self.history.get(self.version)
        is_seasoned = revision is None or self.now_us - revision.at_us > SEASONED_US
        if self.is_proven and (works or is_seasoned or not self.members):
            return self.wanted

        earlier = self.former or self._earlier_good()
        if earlier is None and (works or self.is_proven):
            return self.wanted
        return earlier

    def _earlier_good(self) -> Version | None:
        for number, revision in sorted(self.history.items(), reverse=True):
            if revision.outcome == GOOD and number < self.version:
                return Version(number, revision.spec)
        return None

    def forget_earlier_versions(self) -> None:
        """Make the wanted version the only one that can start. Running instances are still replaced one by one."""
        revision = self.history.get(self.version) or Revision(self.version, self.spec, at_us=self.now_us)
        for number in self.history:
            self.changed[f"revision/{number % MAX_REVISIONS}"] = msgspec.msgpack.encode(revision)
        self.history = {revision.number: revision}
        self.former = None
        self._persist_desired()

    def rollback_target(self) -> Version | None:
        """Where `roll_back` goes by default. Never to a version that an operator has rolled back from."""
        if self.former is not None:
            revision = self.history.get(self.former.number)
            if revision is None or revision.outcome != ROLLED_BACK:
                return self.former
        return self._earlier_good()

    def roll_back(self, to: int | None = None) -> None:
        """Return to version `to`, by default the last good one, without canaries. Raises InvalidInput."""
        if to == self.version or (to is None and self.trial.failure):  # it has gone back by itself
            self.retry()
            return

        target = self.rollback_target()
        name = self.spec.name
        if to in self.history:
            target = Version(to, self.history[to].spec)
        elif to is not None and (target is None or target.number != to):
            raise InvalidInput(f"{name} keeps no version {to}; see: mesos-actor service history {name}")

        if target is None:
            raise InvalidInput(
                f"no other version of {name} has run well, so there is none to go back to; correct the service's file "
                "and apply it"
            )

        abandoned = self.wanted
        is_good = target.number not in self.history or self.history[target.number].outcome == GOOD
        self._return_to(target, Trial(), is_good)
        self._record_revision(abandoned, ROLLED_BACK)

    def _return_to(self, target: Version, trial: Trial, is_proven: bool) -> None:
        """The number of copies is no part of a version. Only copies that the undone update was to remove stay."""
        spec = target.spec.with_instances(max(self.spec.instances, self.kept_instances))
        self._begin_rollout(Version(target.number, spec), trial, is_proven)
        for copy in self.slots():
            if not copy.task_id:
                copy.failures = copy.not_before_us = 0
                self._persist(copy)

    # -- the number of copies ---------------------------------------------------------------------------------------

    def cover(self, hosts: Mapping[AgentId, bool]) -> None:
        """Have a slot for each of these agents, which are given with whether they take new tasks."""
        self.hosts = hosts.keys() - self.draining.keys()
        closed = {agent_id for agent_id, is_open in hosts.items() if not is_open}
        if closed != self.closed_hosts:
            self.closed_hosts = closed
            self.changed["closed-hosts"] = msgspec.msgpack.encode(sorted(closed))
            self._apply_settings(self.spec)

        # A version that has never run keeps one slot, so that the service says why it waits.
        instances = len(self.hosts) if self.is_proven else max(1, len(self.hosts))
        kept = self.kept_instances
        if instances != self.spec.instances or any(copy.away is not None for copy in self.watched()):
            self._change_service(replace(self.spec, instances=instances))
            self.kept_instances = kept  # the copies that an update's constraints exclude stay until it has succeeded
            self._persist_desired()

    def scale(self, instances: int) -> None:
        self._refuse_every_host()
        if self.spec.scale is not None:
            raise InvalidInput(f"{self.spec.name} scales by itself; change scale.min or scale.max, and apply its file")
        spec = replace(self.spec, instances=instances)
        spec.check()
        self._change_service(spec)

    def _refuse_every_host(self) -> None:
        if self.spec.every_host:
            raise InvalidInput(f"{self.spec.name} has a copy on every host; change its constraints, or every_host")

    def set_instances(self, instances: int) -> None:
        """Have this valid number of copies."""
        self._change_service(replace(self.spec, instances=instances))

    @property
    def fewest_for_update(self) -> int:
        """The number of copies down to which a service that scales by itself frees capacity for its update."""
        spec = self.spec
        if self.replaces_first():
            return max(1, spec.firm_copies)
        return max(spec.firm_copies, (spec.min_instances or 0) + 1)  # or no copy could be stopped

    @property
    def can_give_up_copy(self) -> bool:
        """Whether the service scales by itself, and may have one copy fewer to free up capacity for its update."""
        return self.spec.scale is not None and self.spec.instances > self.fewest_for_update

    @property
    def firm_slots(self) -> int:
        """How many slots keep their capacity. A stop-first update needs a copy beyond `min_instances`, to stop any."""
        if self.behind and not self.trial.stopped and not self.replaces_first():
            return self.fewest_for_update
        return self.spec.firm_copies

    def firm_tasks(self) -> int:
        """How many of the service's tasks never yield for fair share.

        A service at its minimum can be updated only by exceeding that minimum. So once a successor was preempted, the
        successors are as safe as those of a service with a fixed number of copies.
        """
        successors = self.successors()
        if self.can_give_up_copy or not any(successor.was_preempted for successor in successors):
            return self.firm_slots

        extra = len(self.surplus) + sum(not successor.is_alone for successor in successors)
        return max(self.firm_slots, self.spec.instances + extra)

    def successors(self) -> list[Successor]:
        """The successors of all slots, launched or not."""
        return [copy.successor for copy in self.watched() if copy.successor is not None]

    def preempted_successors(self) -> list[Successor]:
        """The successors that wait because the one before them was preempted."""
        return [successor for successor in self.successors() if successor.was_preempted and not successor.task_id]

    def forget_preemptions(self) -> None:
        """Let those successors go before the queue again, because the service has given up a copy for them."""
        for copy in self.watched():
            if copy.successor is not None and copy.successor.was_preempted:
                copy.successor.was_preempted = False
                self._persist(copy)

    def retire(self, name: str) -> None:
        """Stop the copy `SERVICE.INDEX`, or that with this task, and have one fewer. Raises InvalidInput."""
        self._refuse_every_host()
        spec = self.spec
        copy = next((copy for copy in self.slots() if name in (copy.task_id, f"{spec.name}.{copy.index}")), None)
        if copy is None or not name:
            raise InvalidInput(f"{spec.name} has no copy {name!r}; see: mesos-actor show {spec.name}")
        if spec.scale is not None and spec.instances <= spec.scale.min:
            raise InvalidInput(f"{spec.name} is at its scale.min; to replace the copy, use: mesos-actor kill {name}")

        highest = max(self.members)
        if (spec.volumes or spec.scale_down != SPREAD) and copy.index != highest:
            raise InvalidInput(f"{spec.name} keeps its numbers without gaps, so only {spec.name}.{highest} can retire")

        self.members.remove(copy.index)
        self.set_instances(spec.instances - 1)
        self._kill_task(copy)

    def adopt_newer_task(self, status: Status) -> None:
        """Give a slot to a task that the log lacks, because that was restored from a backup. The task's version is
        lost, so it counts as the desired one."""
        if status.task_id in self.by_task or is_over(status) or status.state is TaskState.KILLING or self.removing:
            return
        found = re.fullmatch(rf"{re.escape(self.spec.name)}\.([0-9]{{1,9}})\.([0-9]{{1,9}})", status.task_id)
        if found is None:
            return

        index = int(found[1])
        generation = int(found[2])
        if index >= MAX_COPIES or generation <= self.copies.get(index, Copy(index)).generation:
            return
        if index not in self.members:  # it was scaled up; new slots get the lowest free numbers
            self._change_service(replace(self.spec, instances=len(self.members.union(range(index + 1)))))

        copy = self.copies[index]
        self.launches += generation - copy.generation
        copy.generation = generation
        self._drop_successor(copy)
        self.by_task[status.task_id] = copy
        self._take_over(copy, Successor(status.task_id, status.agent_id, unready_parts=(MAIN,)))

    def remove(self) -> None:
        """End every copy; `finished` is True when the last one has gone."""
        self.removing = True
        self._apply_settings(self.spec)
        self._persist_desired()

    def _change_service(self, spec: ServiceSpec) -> None:
        """Change service-level settings without replacing tasks. The change also applies after a rollback."""
        if spec.instances != self.spec.instances:
            self.kept_instances = 0
        self.wanted = Version(self.version, spec)
        if self.former is not None:
            self.former = Version(self.former.number, self.former.with_service_of(spec))
        self._resize()

    def staying(self, spec: ServiceSpec) -> list[Copy]:
        """The wanted slots that remain if `spec` is applied."""
        slots = self.slots()
        if spec.every_host:
            # One copy on each host that should have one comes before all others.
            first_on_host = {copy.agent_id: copy.index for copy in reversed(slots) if copy.agent_id in self.hosts}
            slots.sort(key=lambda copy: copy.agent_id in self.draining)
            slots = [copy for copy in slots if copy.away is None]
            slots.sort(key=lambda copy: first_on_host.get(copy.agent_id) != copy.index)
        elif spec.instances < len(slots) and self._may_choose_copies(spec):
            unready = [copy for copy in slots if not is_ready(copy)]
            unready.sort(key=lambda copy: not copy.task_id)  # a copy that is starting is worth more than an empty slot
            slots = [*self._busiest_first(filter(is_ready, slots)), *unready]
        return slots[: spec.instances]

    def _may_choose_copies(self, spec: ServiceSpec) -> bool:
        return spec.scale_down == SPREAD and not spec.volumes and (spec.placement == SPREAD or bool(self.loads))

    def _busiest_first(self, copies: Iterable[Copy]) -> list[Copy]:
        """A copy whose load is not known may be busy. Copies with equal loads are spread, and with GROUP_BY all are."""

        def idleness(copy: Copy) -> float:
            return -self.loads.get(copy.task_id, math.inf)

        spread = self._spread(sorted(copies, key=idleness))
        if any(rule.operator is Operator.GROUP_BY for rule in self.wanted.constraints):
            return spread
        return sorted(spread, key=idleness)

    def _spread(self, copies: Iterable[Copy]) -> list[Copy]:
        """Order copies so that every prefix is spread: zones take turns, and within a zone its hosts do."""
        names = ["zone", *(rule.name for rule in self.wanted.constraints if rule.operator is Operator.GROUP_BY)]
        turns: Counter[object] = Counter()

        def next_turn(domain: object) -> int:
            turns[domain] += 1
            return turns[domain]

        by_host = sorted(copies, key=lambda copy: next_turn(copy.agent_id))
        return sorted(by_host, key=lambda copy: next_turn(tuple(map(self.sites[copy.agent_id].get, names))))

    def _resize(self) -> None:
        """Choose the wanted slots, and the version of those that are new."""
        staying = {copy.index for copy in self.staying(self.spec)}
        taken = set(staying)
        if self.spec.every_host:  # the slot of a copy that is away stays with its host
            taken.update(copy.index for copy in self.copies.values() if copy.away is not None)
        free = (index for index in count() if index not in taken)
        chosen = staying | set(islice(free, self.spec.instances - len(staying)))
        # While the desired version is in doubt, more copies must not mean more of it.
        is_in_doubt = not self.is_proven and (self.trial.stopped or self.trial.needs_promotion or self.trial.is_paused)
        initial_version = self.wanted
        if is_in_doubt and self.former is not None:
            initial_version = self.former

        last = max(chosen, default=0)
        for index in sorted(chosen | self.copies.keys()):
            copy = self.copies.setdefault(index, Copy(index, version=self.version))
            before = _settings_of(copy)
            copy.is_skipped = index < last and index not in chosen
            if index in chosen and not copy.task_id and (index not in staying or not copy.generation):
                copy.version = initial_version.number
                copy.failures = 0
                copy.not_before_us = 0
                copy.room = None  # an added copy waits its turn
            if not copy.generation or before != _settings_of(copy):
                self._persist(copy)
        self._apply_settings(self.spec)
        self._persist_desired()

    # -- the course of an update ------------------------------------------------------------------------------------

    @property
    def is_updating(self) -> bool:
        """Whether a rollout has begun and has not ended well."""
        return bool(self.members) and (bool(self.behind) or not self.is_proven)

    def retry(self) -> None:
        """Retry at once the copies that are in back-off, were abandoned, or belong to a stopped update."""
        self._retry_now(self.copies.values())

    def _retry_now(self, copies: Iterable[Copy]) -> None:
        self.trial = replace(self.trial, failures=0, not_before_us=0, stopped="", since_us=0, setbacks=0, failure="")
        self._persist_trial()
        for copy in copies:
            if copy.failures or copy.not_before_us or copy.given_up:
                copy.failures = copy.not_before_us = 0
                if copy.given_up:
                    copy.given_up = ""
                    copy.lost_hosts = ()
                self._persist(copy)

    def restart(self) -> None:
        """Replace every task by one of the same version, as in an update. Raises InvalidInput."""
        self._check_minimum(self.spec)
        self.make_stale(self.copies.values())

    def make_stale(self, copies: Iterable[Copy]) -> None:
        """Like `restart`, for some slots. If the minimum forbids that, the restart fails at its deadline."""
        self.trial = replace(self.trial, most_healthy=0, ready_before=self.ready, is_rollback=False, excused=())
        for copy in copies:
            for holder in (copy, copy.away):
                if holder is not None and holder.task_id:
                    holder.is_stale = True
                    self._persist(copy)
        self.retry()

    def pause(self, is_paused: bool) -> None:
        """Hold the update, or let it go on. Raises InvalidInput if there is none."""
        if not self.behind:
            raise InvalidInput(f"{self.spec.name} has no copy left to update; see: mesos-actor service list")
        self.trial.is_paused = is_paused
        self._persist_trial()


def _settings_of(copy: Copy) -> tuple[object, ...]:
    """What a change of the number of copies may change in a slot."""
    return copy.is_skipped, copy.version, copy.failures, copy.not_before_us, copy.room


def differences(old: ServiceSpec, new: ServiceSpec) -> list[tuple[str, Any, Any]]:
    """(key, old value, new value) for each key of a job file that differs. None stands for a key that is not set."""
    before = dict(_flatten("", msgspec.to_builtins(old)))
    after = dict(_flatten("", msgspec.to_builtins(new)))
    return [(key, before.get(key), after.get(key)) for key in before | after if before.get(key) != after.get(key)]


def _flatten(key: str, value: Any) -> Iterator[tuple[str, Any]]:
    if isinstance(value, dict):
        for name, inner in value.items():
            yield from _flatten(f"{key}.{name}" if key else name, inner)
    elif isinstance(value, list | tuple) and value and isinstance(value[0], dict):
        for number, inner in enumerate(value):
            yield from _flatten(f"{key}[{number}]", inner)
    elif value != ():
        yield key, value
