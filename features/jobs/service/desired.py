"""The desired state of a service: its versions, the number of its instances, and the course of an update. Pure."""

import math
import re
from collections import Counter
from collections.abc import Iterable, Mapping
from itertools import count, islice

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.constraints import SPREAD, Operator
from mesos_actor.features.jobs.ends import is_over
from mesos_actor.features.jobs.service.instances import (
    ServiceInstance,
    ServiceInstances,
    Successor,
    Trial,
    away_tasks,
    is_ready,
)
from mesos_actor.features.jobs.service.version import MAIN, Version
from mesos_actor.features.jobs.specs.fields import MAX_SERVICE_INSTANCES
from mesos_actor.features.jobs.specs.services import STOP_FIRST, ServiceSpec
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import AgentId, TaskId
from mesos_actor.protocol.messages.values import Status
from mesos_actor.protocol.suggestions import command, service_word
from mesos_actor.protocol.task_state import TaskState

MAX_REVISIONS = 10
"""The number of latest versions to which `rollback --to` can return."""
SEASONED_US = 24 * 3_600 * 1_000_000
"""The time after its rollout from which a version still counts as good if it breaks down."""
MAX_EXCUSED = 1_000
"""The most unhealthy slots that a rollout lists in `Trial.excused`."""
GOOD = "good"
"""The outcome of a revision whose rollout has succeeded."""
FAILED = "failed"
"""The outcome of a revision whose rollout has failed."""
ROLLED_BACK = "rolled back"
"""The outcome of a revision that an operator has rolled back from."""


class Revision(msgspec.Struct, array_like=True):
    """A version in a service's history, persisted under `revision/` and its number modulo MAX_REVISIONS."""

    number: int
    spec: ServiceSpec
    outcome: str = ""
    """GOOD, FAILED or ROLLED_BACK; empty if its rollout has not ended."""
    at_us: int = 0
    """When it got that outcome, or else when it was applied."""
    why: str = ""


class DesiredService(ServiceInstances):
    """The layer of a service's state that carries out operators' requests, such as apply, scale and rollback. The
    requests take effect at the next `advance`.
    """

    def __init__(self, spec: ServiceSpec, kept: Mapping[str, bytes] | None = None) -> None:
        super().__init__(spec, kept)
        #: The time of the latest `advance`, at which requests are taken to arrive.
        self.now_us = 0
        #: With `every_host`, the agents that should have an instance; empty until they are known.
        self.hosts: set[AgentId] = set()
        #: With `scale`, the load that each instance's task has last reported. Only the order of the numbers matters.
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
        InvalidInput if it could replace no instance."""
        asked = Version(self.newest + 1, spec)
        earlier = (Version(number, self.history[number].spec) for number in sorted(self.history, reverse=True))
        candidates = filter(None, (self.wanted, self.former, *earlier))
        known = next((version for version in candidates if version.runs_the_same_as(asked)), asked)

        if known is not self.wanted and not asked.differs_only_in_texts(self.wanted):
            self._check_minimum(spec)
        return Version(known.number, spec)

    def can_edit(self, instance: ServiceInstance, version: Version) -> bool:
        """Whether the slot's task can get to this version while it runs (template_edits.py)."""
        if not is_ready(instance) or instance.is_stale or not version.editable_texts():
            return False
        if instance.version in self.history:
            return version.differs_only_in_texts(Version(instance.version, self.history[instance.version].spec))
        running = self.version_for(instance)
        return running.number == instance.version and version.differs_only_in_texts(running)

    def _check_minimum(self, spec: ServiceSpec) -> None:
        if spec.update.order == STOP_FIRST and 0 < spec.instances == spec.minimum <= self.ready:
            raise InvalidInput(
                f"min_instances: all {spec.instances} instances must stay ready, but with {STOP_FIRST} an "
                "instance stops before it is replaced; lower min_instances"
            )

    def apply(self, spec: ServiceSpec) -> bool:
        """Make `spec` the desired state, and retry waiting and abandoned instances at once. Returns True if running
        instances must be replaced; service-level changes replace none. Raises InvalidInput."""
        asked = self.version_of(spec)
        before = self.version
        self.removing = False
        if asked.number == before:
            self._change_service(spec)
        else:
            # Applying the last good version again cancels the update, and needs no canaries.
            is_former = self.former is not None and asked.number == self.former.number
            cancels = is_former and not self.is_proven and not self._is_untried(asked)
            self._begin_rollout(
                asked, Trial(needs_promotion=bool(spec.update.canary) and not cancels), is_proven=cancels
            )
        # Instances of the previous version keep their back-off.
        self._retry_now([instance for instance in self.instances.values() if self.version_for(instance) is self.wanted])
        return asked.number != before

    def _begin_rollout(self, version: Version, trial: Trial, is_proven: bool) -> None:
        """Begin the rollout of another version."""
        before = self.spec.instances
        fallback = self._fallback()
        for instance in self.instances.values():
            self._keep_serving_successor(instance)
            self._drop_successor(instance)
            if instance.growth is not None:
                instance.growth = None
                self._persist(instance)

        trial.ready_before = self.ready
        unwell = (
            instance for instance in self.watched() if instance.version == version.number and not is_ready(instance)
        )
        trial.excused = tuple(instance.index for instance in islice(unwell, MAX_EXCUSED))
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
        ready = [instance for instance in self.slots() if instance.version == self.version and is_ready(instance)]
        works = not all(self.failures(instance, self.now_us) for instance in ready)
        revision = self.history.get(self.version)
        is_seasoned = revision is None or self.now_us - revision.at_us > SEASONED_US
        if self.is_proven and (works or is_seasoned or not self.members):
            return self.wanted

        # A version that was applied at zero instances has not run yet, but a rollback must not skip that deployment.
        # The last good version has to stay in the history, for the case that this one fails too.
        good = self._earlier_good()
        if good is not None and not self.members:
            return self.wanted if good.number > self.newest + 1 - MAX_REVISIONS else good

        earlier = self.former or good
        if earlier is None and (works or self.is_proven):
            return self.wanted
        return earlier

    def _earlier_good(self, than: Version | None = None) -> Version | None:
        for number, revision in sorted(self.history.items(), reverse=True):
            if revision.outcome == GOOD and number < (than or self.wanted).number:
                return Version(number, revision.spec)
        return None

    def _is_untried(self, version: Version) -> bool:
        """Whether the version has never had a whole rollout, while an earlier one has."""
        revision = self.history.get(version.number)
        return revision is not None and not revision.outcome and self._earlier_good(version) is not None

    def _fall_back_to(self, former: Version, why: str) -> None:
        """Undo a failed update. An untried version is on trial in its turn, and falls back to the last good one."""
        failed = self.wanted
        is_proven = not self._is_untried(former)
        self._return_to(former, Trial(is_rollback=is_proven, failed_version=failed.number, failure=why), is_proven)
        self._record_revision(failed, FAILED, why)
        if not is_proven:
            self.former = self._earlier_good()
            self._persist_desired()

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
            history = command("service", "history", service_word(name, self.spec.role))
            raise InvalidInput(f"{name} keeps no version {to}; see: {history}")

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
        """Begin the rollout of an earlier version. The number of instances is no part of a version. Only instances that
        the undone update was to remove stay.
        """
        spec = target.spec.with_instances(max(self.spec.instances, self.kept_instances))
        self._begin_rollout(Version(target.number, spec), trial, is_proven)
        for instance in self.slots():
            if not instance.task_id:
                instance.failures = instance.not_before_us = 0
                self._persist(instance)

    # -- the number of instances ---------------------------------------------------------------------------------------

    def cover(self, hosts: Mapping[AgentId, bool]) -> None:
        """Keep one slot for each of these agents. `hosts` says for each whether it takes new tasks."""
        self.hosts = hosts.keys() - self.draining.keys()
        closed = {agent_id for agent_id, is_open in hosts.items() if not is_open}
        if closed != self.closed_hosts:
            self.closed_hosts = closed
            self.changed["closed-hosts"] = msgspec.msgpack.encode(sorted(closed))
            self._apply_settings(self.spec)

        # A version that has never run keeps one slot, so that the service says why it waits.
        instances = len(self.hosts) if self.is_proven else max(1, len(self.hosts))
        kept = self.kept_instances
        if instances != self.spec.instances or any(instance.away is not None for instance in self.watched()):
            self._change_service(replace(self.spec, instances=instances))
            self.kept_instances = kept  # the instances that an update's constraints exclude stay until it has succeeded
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
            raise InvalidInput(f"{self.spec.name} has an instance on every host; change its constraints, or every_host")

    def set_instances(self, instances: int) -> None:
        """Set the wanted number of instances, which must be valid."""
        self._change_service(replace(self.spec, instances=instances))

    @property
    def fewest_for_update(self) -> int:
        """The number of instances down to which a service that scales by itself frees capacity for its update."""
        spec = self.spec
        if self.replaces_first():
            return max(1, spec.firm_instances)
        return max(spec.firm_instances, (spec.min_instances or 0) + 1)  # or no instance could be stopped

    @property
    def can_give_up_instance(self) -> bool:
        """Whether the service scales by itself, and may have one instance fewer to free up capacity for its update."""
        return self.spec.scale is not None and self.spec.instances > self.fewest_for_update

    @property
    def firm_slots(self) -> int:
        """How many slots keep their capacity. A stop-first update needs an instance beyond `min_instances`, to stop
        any."""
        if self.behind and not self.trial.stopped and not self.replaces_first():
            return self.fewest_for_update
        return self.spec.firm_instances

    def firm_tasks(self) -> int:
        """How many of the service's tasks never yield for fair share.

        A service at its minimum can be updated only by exceeding that minimum. So once a successor was preempted, the
        successors are as safe as those of a service with a fixed number of instances.
        """
        successors = self.successors()
        if self.can_give_up_instance or not any(successor.was_preempted for successor in successors):
            return self.firm_slots

        extra = len(self.surplus) + sum(not successor.is_alone for successor in successors)
        return max(self.firm_slots, self.spec.instances + extra)

    def successors(self) -> list[Successor]:
        """The successors of all slots, launched or not."""
        return [instance.successor for instance in self.watched() if instance.successor is not None]

    def preempted_successors(self) -> list[Successor]:
        """The successors that wait because the one before them was preempted."""
        return [successor for successor in self.successors() if successor.was_preempted and not successor.task_id]

    def forget_preemptions(self) -> None:
        """Let those successors go before the queue again, because the service has given up an instance for them."""
        for instance in self.watched():
            if instance.successor is not None and instance.successor.was_preempted:
                instance.successor.was_preempted = False
                self._persist(instance)

    def retire(self, name: str) -> None:
        """Stop the instance `SERVICE.INDEX`, or that with this task, and have one fewer. Raises InvalidInput."""
        self._refuse_every_host()
        spec = self.spec
        instance = next(
            (instance for instance in self.slots() if name in (instance.task_id, f"{spec.name}.{instance.index}")), None
        )
        service = service_word(spec.name, spec.role)
        if instance is None or not name:
            raise InvalidInput(f"{spec.name} has no instance {name!r}; see: {command('show', service)}")
        if spec.scale is not None and spec.instances <= spec.scale.min:
            kill = command("kill", name, "--job", service)
            raise InvalidInput(f"{spec.name} is at its scale.min; to replace the instance, use: {kill}")

        highest = max(self.members)
        if (spec.volumes or spec.scale_down != SPREAD) and instance.index != highest:
            raise InvalidInput(f"{spec.name} keeps its numbers without gaps, so only {spec.name}.{highest} can retire")

        self.members.remove(instance.index)
        self.set_instances(spec.instances - 1)
        self._kill_task(instance)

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
        if index >= MAX_SERVICE_INSTANCES or generation <= self.instances.get(index, ServiceInstance(index)).generation:
            return
        if index not in self.members:  # it was scaled up; new slots get the lowest free numbers
            self._change_service(replace(self.spec, instances=len(self.members.union(range(index + 1)))))

        instance = self.instances[index]
        self.launches += generation - instance.generation
        instance.generation = generation
        self._drop_successor(instance)
        self.by_task[status.task_id] = instance
        self._take_over(instance, Successor(status.task_id, status.agent_id, unready_parts=(MAIN,)))

    def remove(self) -> None:
        """End every instance; `finished` is True when the last one has gone."""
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

    def staying(self, spec: ServiceSpec) -> list[ServiceInstance]:
        """The wanted slots that remain if `spec` is applied."""
        slots = self.slots()
        if spec.every_host:
            # One instance on each host that should have one comes before all others.
            first_on_host = {
                instance.agent_id: instance.index for instance in reversed(slots) if instance.agent_id in self.hosts
            }
            slots.sort(key=lambda instance: instance.agent_id in self.draining)
            slots = [instance for instance in slots if instance.away is None]
            slots.sort(key=lambda instance: first_on_host.get(instance.agent_id) != instance.index)
        elif spec.instances < len(slots) and self._may_choose_instances(spec):
            unready = [instance for instance in slots if not is_ready(instance)]
            unready.sort(
                key=lambda instance: not instance.task_id
            )  # an instance that is starting is worth more than an empty slot
            slots = [*self._busiest_first(filter(is_ready, slots)), *unready]
        return slots[: spec.instances]

    def _may_choose_instances(self, spec: ServiceSpec) -> bool:
        return spec.scale_down == SPREAD and not spec.volumes and (spec.placement == SPREAD or bool(self.loads))

    def _busiest_first(self, instances: Iterable[ServiceInstance]) -> list[ServiceInstance]:
        """Sort instances by their load, the highest first. An instance whose load is not known may be busy. Instances
        with equal loads are spread, and with GROUP_BY all are.
        """

        def idleness(instance: ServiceInstance) -> float:
            return -self.loads.get(instance.task_id, math.inf)

        spread = self._spread(sorted(instances, key=idleness))
        if any(rule.operator is Operator.GROUP_BY for rule in self.wanted.constraints):
            return spread
        return sorted(spread, key=idleness)

    def _spread(self, instances: Iterable[ServiceInstance]) -> list[ServiceInstance]:
        """Order instances so that every prefix is spread: zones take turns, and within a zone its hosts do."""
        names = ["zone", *(rule.name for rule in self.wanted.constraints if rule.operator is Operator.GROUP_BY)]
        turns: Counter[object] = Counter()

        def next_turn(domain: object) -> int:
            turns[domain] += 1
            return turns[domain]

        by_host = sorted(instances, key=lambda instance: next_turn(instance.agent_id))
        return sorted(by_host, key=lambda instance: next_turn(tuple(map(self.sites[instance.agent_id].get, names))))

    def _resize(self) -> None:
        """Choose the wanted slots, and the version of those that are new."""
        staying = {instance.index for instance in self.staying(self.spec)}
        taken = set(staying)
        if self.spec.every_host:  # the slot of an instance that is away stays with its host
            taken.update(instance.index for instance in self.instances.values() if instance.away is not None)
        free = (index for index in count() if index not in taken)
        chosen = staying | set(islice(free, self.spec.instances - len(staying)))
        # While the desired version is in doubt, more instances must not mean more of it.
        is_in_doubt = not self.is_proven and (self.trial.stopped or self.trial.needs_promotion or self.trial.is_paused)
        initial_version = self.wanted
        if is_in_doubt and self.former is not None:
            initial_version = self.former

        last = max(chosen, default=0)
        for index in sorted(chosen | self.instances.keys()):
            instance = self.instances.setdefault(index, ServiceInstance(index, version=self.version))
            before = _settings_of(instance)
            instance.is_skipped = index < last and index not in chosen
            if index in chosen and not instance.task_id and (index not in staying or not instance.generation):
                instance.version = initial_version.number
                instance.failures = 0
                instance.not_before_us = 0
                instance.room = None  # an added instance waits its turn
            if not instance.generation or before != _settings_of(instance):
                self._persist(instance)
        self._apply_settings(self.spec)
        self._persist_desired()

    # -- the course of an update ------------------------------------------------------------------------------------

    @property
    def is_updating(self) -> bool:
        """Whether a rollout has begun and has not ended well."""
        return bool(self.members) and (bool(self.behind) or not self.is_proven)

    def retry(self) -> None:
        """Retry at once the instances that are in back-off, were abandoned, or belong to a stopped update."""
        self._retry_now(self.instances.values())

    def _retry_now(self, instances: Iterable[ServiceInstance]) -> None:
        self.trial = replace(self.trial, failures=0, not_before_us=0, stopped="", since_us=0, setbacks=0, failure="")
        self._persist_trial()
        for instance in instances:
            if instance.failures or instance.not_before_us or instance.given_up:
                instance.failures = instance.not_before_us = 0
                if instance.given_up:
                    instance.given_up = ""
                    instance.lost_hosts = ()
                self._persist(instance)

    def restart(self, task_ids: Iterable[str] = ()) -> None:
        """Replace these tasks, or else all, by tasks of the same version, as in an update. Raises InvalidInput."""
        self._check_minimum(self.spec)
        chosen = set(task_ids)
        self.make_stale(instance for instance in self.instances.values() if not chosen or instance.task_id in chosen)

    def make_stale(self, instances: Iterable[ServiceInstance]) -> None:
        """Like `restart`, for some slots. If the minimum forbids that, the restart fails at its deadline."""
        self.trial = replace(self.trial, most_healthy=0, ready_before=self.ready, is_rollback=False, excused=())
        for instance in instances:
            for holder in (instance, *away_tasks(instance)):
                if holder is not None and holder.task_id:
                    holder.is_stale = True
                    self._persist(instance)
        self.retry()

    def pause(self, is_paused: bool) -> None:
        """Hold the update, or let it go on. Raises InvalidInput if there is none."""
        if not self.behind:
            raise InvalidInput(f"{self.spec.name} has no instance left to update; see: mesos-actor service list")
        self.trial.is_paused = is_paused
        self._persist_trial()


def _settings_of(instance: ServiceInstance) -> tuple[object, ...]:
    """What a change of the number of instances may change in a slot."""
    return instance.is_skipped, instance.version, instance.failures, instance.not_before_us, instance.room
