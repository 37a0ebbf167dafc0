"""The built-in service scheduler: an ordinary framework that keeps N copies of one task running.

It takes instructions from operators as JSON objects: `{"do": "apply", "spec": {…}}`, `{"do": "scale", "instances": N}`,
`{"do": "retire", "copy": "web.2"}`, `{"do": "rollback", "to": N}`, and `{"do": …}` with `rollback`, `restart`, `retry`,
`promote`, `pause`, `resume`, `remove` or `show`. Each reply has the service's resulting state; with `"brief": true`,
without the settled copies. The questions `{"do": "plan", "spec": {…}}` and `{"do": "history"}` have their own replies.
"""

from __future__ import annotations

import json
import math
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any

import msgspec

from ....actors.constraints import Constraint, Site, site_of, with_constraints
from ....actors.framework import DEFAULT_REFUSE_S, Framework
from ....actors.reservations.plans import creation
from ....protocol.durations import duration_ms
from ....protocol.errors import InvalidInput
from ....protocol.ids import AgentId, FrameworkId, OperationId, Role, TaskId, is_sidecar
from ....protocol.messages.clients import QueryResult
from ....protocol.messages.containers import SampleJob
from ....protocol.messages.hosts import EVERY_HOST, InverseOffer
from ....protocol.messages.jobs import PARENT_LABEL
from ....protocol.messages.scheduler import Instruction, OperationResult
from ....protocol.messages.values import Demand, FrameworkInfo, KeptRoom, Launch, Offer, Status, Task
from ....protocol.priorities import PREEMPTIBLE_LABEL
from ....protocol.task_state import NEVER_RAN, TaskState, must_be_killed
from ....protocol.validation.workdirs import workdir_labels
from ..placement import HostPorts, lowest_ports, named_ports, take_from
from ..scoring import SPREAD, Placement, has_zone
from ..specs.notify import notify_labels
from ..specs.services import ServiceSpec, service_spec
from ..specs.sidecars import launches
from .autoscaler import Autoscaler, Reading
from .copies import Copy, is_over
from .demands import ServiceDemands
from .desired import differences
from .hosts import MatchingHosts
from .probe_task import ProbeTask
from .returns import ReturningService
from .state import Missing, ServiceState
from .version import Version
from .volumes import ServiceVolumes

# -- the distribution of missing copies over offers --------------------------------------------------------------------
# A successor ignores the task that it replaces, so a service with one copy on every host can still be updated. Tasks of
# a version with other constraints are ignored too, so an update can always reach the new constraints.

SPREAD_WAIT_US = 2_000_000
"""How long missing copies wait for agents that are on offer to other frameworks."""
MAX_ROUNDS = 8
"""The successors of a service without relations are placed in at most so many rounds."""


class SpreadWait:
    """Limits the copies on one agent for a short time. Services that ask together get one agent each at first, and
    would put all their copies there. (Delay scheduling: Zaharia et al., EuroSys 2010)"""

    def __init__(self) -> None:
        self.until_us = 0
        self._agents = 0

    def max_per_agent(self, state: ServiceState, offers: Sequence[Offer], now_us: int) -> int:
        """Return an agent's even share of the copies during the wait, otherwise 0. Contention starts the wait."""
        contended = max((offer.contended_agents for offer in offers), default=0)
        # The room that workers get together with their driver is offered only once.
        if contended and state.spec.placement == SPREAD and not state.spec.parent:
            self.until_us = self.until_us or now_us + SPREAD_WAIT_US
            self._agents = max(self._agents, len(offers) + contended)

        if now_us >= self.until_us:
            return 0
        return math.ceil(state.spec.instances / self._agents)


class CopyCounts:
    """Where the copies are, for each set of constraints. Only slots that have changed are counted again.

    `homes` are the agents that copies with a volume return to.
    """

    def __init__(self, state: ServiceState, homes: Mapping[int, AgentId]) -> None:
        self.state = state
        self._homes = homes
        self._placements: dict[tuple[Constraint, ...], Placement] = {}
        #: The versions for which the counts hold; None: count again.
        self._basis: object = None
        #: The sites at which copies were counted.
        self._counted: dict[AgentId, Site] = {}

    def remember_site(self, offer: Offer) -> None:
        """Remember the site of an offer. If copies were counted at another for that agent, all are counted again."""
        self.state.sites.note(offer)
        site = self.state.sites[offer.agent_id]
        if self._counted.get(offer.agent_id, site) != site:
            self._basis = None

    def refresh(self) -> None:
        """Bring the counts up to date."""
        state = self.state
        basis = (state.wanted, state.former)
        if self._basis != basis:
            self._basis = basis
            self._placements = {}
            self._counted = {}

        for constraints, placement in self._placements.items():
            self._count(placement, constraints, state.uncounted)
        state.uncounted = set()

    def of(self, version: Version) -> Placement:
        """The counts for this version, under the keys `SLOT.0` and `SLOT.1`: a slot has a task and a successor."""
        if version.constraints not in self._placements:
            self._placements[version.constraints] = Placement(version.constraints, self.state.spec.placement)
            self._count(self._placements[version.constraints], version.constraints, self.state.copies)
        return self._placements[version.constraints]

    def is_far_enough(self, copy: Copy, agent_id: AgentId) -> bool:
        """Whether a task of this slot on the agent would keep the distances to the tasks of the other slots."""
        self.refresh()
        placement = self.of(self.state.version_for(copy))
        placement.remove(f"{copy.index}.0")
        self.state.uncounted.add(copy.index)
        return placement.has_room_at(self.state.sites[agent_id])

    def _count(self, placement: Placement, constraints: tuple[Constraint, ...], indexes: Iterable[int]) -> None:
        state = self.state
        versions = filter(None, (state.wanted, state.former))
        ignored_versions = [version.number for version in versions if version.constraints != constraints]
        attributes = [relation.name for relation in placement.relations]

        for index in indexes:
            agents = self._agents_of(state.copies[index], ignored_versions)
            sites = {agent_id: state.sites[agent_id] for agent_id in agents}
            self._counted.update(sites)

            placement.remove(f"{index}.0")
            placement.remove(f"{index}.1")
            countable = (site for site in sites.values() if all(name in site for name in attributes))
            for number, site in enumerate(countable):
                placement.add(f"{index}.{number}", site)

    def _agents_of(self, copy: Copy, ignored_versions: Sequence[int]) -> Iterator[AgentId]:
        """Yield the agent of the slot's task, or else of its volume; and that of its successor."""
        agent_id: AgentId | None = copy.agent_id
        if not agent_id and copy.index in self.state.members:
            agent_id = self._homes.get(copy.index)
        if agent_id and copy.version not in ignored_versions:
            yield agent_id

        if copy.successor and copy.successor.agent_id and self.state.version not in ignored_versions:
            yield copy.successor.agent_id


class ServicePlan:
    """For each offer, the copies to launch there (`shares`), and the constraint that excludes more (`refusals`)."""

    def __init__(
        self, counts: CopyCounts, offers: Sequence[Offer], max_per_agent: int, missing: Sequence[Missing]
    ) -> None:
        self._max_per_agent = max_per_agent
        #: the indexes of the offers that `max_per_agent` has kept a copy from
        self.deferred: set[int] = set()
        self.shares: list[list[Missing]] = [[] for _ in offers]
        self.refusals = [""] * len(offers)
        self._offers = offers
        self._counts = counts
        self._free = [offer.resources for offer in offers]
        counts.refresh()
        for group in missing:
            self._plan(group, counts.of(group.version))
            counts.state.uncounted.update(copy.index for copy in group.copies)  # what is planned may not be launched

    def _take(self, placement: Placement, reserve: Callable[[int], bool], position: int) -> bool:
        if 0 < self._max_per_agent <= placement.count_on(self._offers[position].agent_id):
            self.deferred.add(position)
            return False
        return reserve(position)

    def _reserve(self, version: Version, position: int) -> bool:
        """Take the resources of one copy, with the disk of its new volumes, from an offer if they fit."""
        spec = version.spec
        free = [self._free[position]]
        for volume in spec.volumes:
            try:
                plan = creation(free[0], spec.role, "new", volume.size_milli, "new", root=volume.disk)
            except InvalidInput as error:
                self.refusals[position] = f"volume.{error}"
                return False
            free[0] -= plan[0].consumed

        if take_from(free, version.resources, spec.picked_ports, spec.fixed_ports(), index=0):
            self._free[position] = free[0]
            return True

        taken = [port for port in spec.fixed_ports() if named_ports(free[0], (port,)) is None]
        if taken:
            self.refusals[position] = f"port {taken[0]} is in use there, or closed to this service"
        elif lowest_ports(free[0], spec.picked_ports) is None:
            self.refusals[position] = "it has too few free ports"
        return False

    def _match(self, copies: list[Copy], positions: list[int]) -> list[tuple[Copy, int]]:
        """Give each of the chosen offers to a copy, if possible to one whose room is on that host. If another copy took
        that room, the master would free the other's room for the queue, and keep one that is in use."""
        owners: dict[AgentId, list[Copy]] = {}
        for copy in reversed(copies):
            if copy.room is not None:
                owners.setdefault(copy.room.agent_id, []).append(copy)

        matched: dict[int, tuple[Copy, int]] = {}
        elsewhere = []
        for position in positions:
            at_home = owners.get(self._offers[position].agent_id)
            if at_home:
                copy = at_home.pop()
                matched[copy.index] = (copy, position)
            else:
                elsewhere.append(position)

        others = (copy for copy in copies if copy.index not in matched)
        return [*matched.values(), *zip(others, elsewhere, strict=False)]

    def _plan(self, missing: Missing, placement: Placement) -> None:
        version = missing.version
        offers = self._offers
        take = partial(self._take, placement, partial(self._reserve, version))

        # Empty slots are placed together. Successors go one at a time, because each ignores the task that it replaces.
        # But each round ranks all offers, so many successors share a few rounds unless a relation needs exact counts.
        rounds = [[copy for copy in missing.copies if copy.successor is None]]
        successors = [copy for copy in missing.copies if copy.successor is not None]
        size = 1 if placement.relations else 1 + len(successors) // MAX_ROUNDS
        rounds += (successors[first : first + size] for first in range(0, len(successors), size))
        chosen: dict[int, list[Copy]] = {}
        for copies in filter(None, rounds):
            key = f"{copies[0].index}.0"
            present_site = placement.remove(key)
            positions = placement.choose(offers, len(copies), take)
            for copy, position in self._match(copies, positions):
                site = site_of(offers[position])
                chosen.setdefault(position, []).append(copy)
                placement.add(f"{copy.index}.{int(copy.successor is not None)}", site)
                if present_site is not None and present_site["agent"] == site["agent"]:
                    present_site = None  # a slot counts only once on an agent

            if present_site is not None and (copies[0].successor is not None or not positions):
                placement.add(key, present_site)
            if not positions and not placement.relations and not self.deferred:
                break  # the offers are used up

        for position, offer in enumerate(offers):
            self.refusals[position] = self.refusals[position] or placement.refusal(offer) or ""
            if position in chosen:
                self.shares[position].append(missing._replace(copies=chosen[position]))
                if placement.relations or has_zone(offer):
                    self._counts.remember_site(offer)


_WAKE = "wake"
_SAMPLE = "sample-"
TOGETHER_US = 10_000
"""Copies that end within this interval are handled together."""


def _can_change_volumes(old: ServiceSpec, new: ServiceSpec) -> bool:
    """Whether a volume remains by which each copy finds its host, and none would move to another disk."""
    disks = {volume.name: volume.disk for volume in old.volumes}
    remaining = [volume for volume in new.volumes if volume.name in disks]
    if not remaining:
        return not old.volumes and not new.volumes
    return all(volume.disk == disks[volume.name] for volume in remaining)


class Service(Framework):
    """Keeps a service running until it is removed. After a restart with the same state directory, it uses the latest
    desired state, not the initial spec."""

    handles_drains = True

    def __init__(self, spec: ServiceSpec) -> None:
        self.spec = spec
        self.name = spec.name
        self.roles = (spec.role,)
        self.priority = spec.priority
        self.failover_timeout_s = duration_ms(spec.failover_timeout, "failover_timeout") / 1000
        self.labels = {"mesos-actor/kind": "service"}
        if spec.parent:
            self.labels = {**self.labels, PARENT_LABEL: spec.parent}
        self.state = ReturningService(spec)
        #: The last declared demand, as (version number, missing copies). None: declare it again.
        self.declared: list[tuple[int, int]] | None = None
        self._declared_demands: list[Demand] = []
        #: None: declare them again, because the master keeps the room of an ended task until it hears of them.
        self._declared_rooms: list[KeptRoom] | None = []
        #: The `_spec_labels` that the master was told last.
        self._announced_labels: dict[str, str] = {}
        #: The deadline of the wake-up timer; 0 if it is not set.
        self.wake_us = 0
        #: Why the latest task could not be started; empty after any other update.
        self.refusal = ""
        self.host_ports = HostPorts()
        self.hosts = MatchingHosts()
        self.spread_wait = SpreadWait()
        self.volumes = ServiceVolumes(self.state, {}, self.persist)
        self.autoscaler = Autoscaler(self.state, {}, self.persist)
        self.probe_task = ProbeTask(self.state, {}, self.persist)
        self.counts = CopyCounts(self.state, self.volumes.homes)

    # -- what a subclass may watch ----------------------------------------------------------------------------------

    def on_launched(self, tasks: Sequence[Task], offer: Offer) -> None:
        """These tasks were sent to the agent of `offer`."""

    def on_progress(self, status: Status) -> None:
        """Called after the service has processed this update."""

    # -- the framework ----------------------------------------------------------------------------------------------

    def info(self) -> FrameworkInfo:
        info = super().info()
        self._announced_labels = self._spec_labels()
        return msgspec.structs.replace(info, labels=info.labels | self._announced_labels)

    def _spec_labels(self) -> dict[str, str]:
        """What the master must know of the spec, also while the scheduler is away."""
        spec = self.state.spec
        specs = [version.spec for version in (self.state.wanted, self.state.former) if version is not None]
        specs += [
            self.state.history[number].spec for number in sorted(self.state.history, reverse=True)
        ]  # to roll back
        labels = workdir_labels(workdir for kept in specs for workdir in kept.workdirs())
        labels |= notify_labels(spec.notify)
        if spec.every_host:
            labels[EVERY_HOST] = "true"
        elif spec.scale is not None:  # so many copies never yield for fair share
            labels[PREEMPTIBLE_LABEL] = str(spec.firm_copies)
        return labels

    def on_start(self) -> None:
        self.state = ReturningService(self.spec, self.kept)
        self.failover_timeout_s = duration_ms(self.state.spec.failover_timeout, "failover_timeout") / 1000
        self.volumes = ServiceVolumes(self.state, self.kept, self.persist)
        self.autoscaler = Autoscaler(self.state, self.kept, self.persist)
        self.probe_task = ProbeTask(self.state, self.kept, self.persist)
        self.counts = CopyCounts(self.state, self.volumes.homes)

    def on_registered(self, framework_id: FrameworkId) -> None:
        self.autoscaler.awaited = ""
        launched = self.state.doubt_all() | self.probe_task.launched()
        if launched:
            self.reconcile(launched)
        self.declared = None
        self._declared_rooms = None
        self.volumes.ask_at_us = self.hosts.ask_at_us = 0
        self._proceed()

    def on_disconnected(self) -> None:
        self.state.doubt_all()

    def on_rows(self, result: QueryResult) -> None:
        if self.state.spec.every_host:
            occupied = {agent_id for _, agent_id in self.state.launched()}
            hosts = self.hosts.apply_rows(result, self.state.wanted.constraints, occupied)
            if hosts is not None:
                self._cover(hosts)
                self._proceed()
        elif self.state.spec.volumes and self.volumes.apply_rows(result):
            self.state.uncounted.update(copy.index for copy in self.state.watched())
            self.declared = None
            self._proceed()

    def _cover(self, hosts: dict[AgentId, bool]) -> None:
        """Have a copy on each of these hosts. One that has returned unheard gets none until its old copy is known."""
        returned = {holder.task_id: holder.agent_id for holder in self.state.away() if holder.agent_id in hosts}
        if returned:
            self.reconcile(returned)
        for agent_id in returned.values():
            hosts.pop(agent_id, None)
        self.state.cover(hosts)

    def on_operation(self, result: OperationResult) -> None:
        if not result.operation_id.startswith(_SAMPLE):
            self.volumes.apply_result(result)
            return

        table = self.autoscaler.current_table()
        if table is None or result.operation_id != self.autoscaler.awaited:
            return

        if result.ok:
            reading = msgspec.msgpack.decode(result.data, type=Reading)
        elif self.probe_task.is_needed and not self.probe_task.launched():
            reading = Reading(None, self.probe_task.failure or "no host has room for the task that runs the command")
        else:
            reading = Reading(None, result.text)
        self.autoscaler.apply_reading(table, reading, self._now_us())
        self._proceed()

    def on_offers(self, offers: Sequence[Offer]) -> None:
        offers = self._place_probe_task(self.host_ports.usable(offers, self.now_s))
        offers = self._decline_ephemeral(offers)
        now_us = self._now_us()
        max_per_agent = self.spread_wait.max_per_agent(self.state, offers, now_us)
        missing = self.state.missing(now_us)

        # A copy that has a volume can run only where that is. The plan slots the others.
        at_home: list[list[Missing]] = [[] for _ in offers]
        unbound = missing
        if self.state.spec.volumes:
            at_home, unbound = self.volumes.split(missing, offers)

        homes = set(self.volumes.homes.values())
        for offer in offers:
            if offer.agent_id in homes:
                self.counts.remember_site(
                    offer
                )  # no plan chose the agent of an adopted volume, but constraints count it
        if not missing:
            self._look_for_room(offers)

        plan = ServicePlan(self.counts, offers, max_per_agent, unbound)
        for position, offer in enumerate(offers):
            refuse_s = DEFAULT_REFUSE_S
            if position in plan.deferred:
                refuse_s = (self.spread_wait.until_us - now_us) / 1_000_000

            operations = self._place(offer, [*at_home[position], *plan.shares[position]], now_us)
            self._persist_changes()
            if operations:
                self.accept(offer, operations=operations, refuse_s=refuse_s)
                self.on_launched([task for launch in operations for task in launch.tasks], offer)
            else:
                self.decline(offer, refuse_s, why=plan.refusals[position] or self._volume_refusal())
        self.state.sites.save(self.persist, self._occupied)
        self._proceed()

    def _place_probe_task(self, offers: Sequence[Offer]) -> Sequence[Offer]:
        """Launch the probe task if it is missing. Returns the other offers."""
        version = self.probe_task.missing(self._now_us())
        if version is None:
            return offers

        for offer in offers:
            task = self.probe_task.place(version, offer)
            if task is not None:
                self.accept(offer, [task], refuse_s=0)
                return [other for other in offers if other is not offer]
        return offers

    def _decline_ephemeral(self, offers: Sequence[Offer]) -> Sequence[Offer]:
        """Decline the offers of ephemeral hosts if the service needs a lasting one. Returns the other offers."""
        if not self.state.spec.needs_lasting_host:
            return offers
        self.decline([offer for offer in offers if offer.is_ephemeral], why="it needs a host that is not ephemeral")
        return [offer for offer in offers if not offer.is_ephemeral]

    def _look_for_room(self, offers: Sequence[Offer]) -> None:
        """Try whether a `stop-first` copy on a draining agent would fit elsewhere, so that it may be stopped."""
        for seeker in self.state.seeking_room():
            plan = ServicePlan(self.counts, offers, max_per_agent=0, missing=[seeker])
            for offer, share in zip(offers, plan.shares, strict=True):
                if share:
                    self.state.note_room(seeker.copies[0], offer.agent_id)

    def _place(self, offer: Offer, share: Sequence[Missing], now_us: int) -> list[Launch]:
        if self.state.spec.volumes:
            return list(self.volumes.place(offer, share))
        return launches(self.state.place(offer, now_us, share))

    def _volume_refusal(self) -> str:
        """Why the first copy that is held up by its volume waits; empty if none is."""
        if not self.state.spec.volumes:
            return ""
        reasons = (self.volumes.waits_for(copy) for copy in self.state.watched())
        return next(filter(None, reasons), "")

    def _occupied(self) -> list[tuple[TaskId, AgentId]]:
        """The tasks with their agents, and the agents of the volumes."""
        away = ((holder.task_id, holder.agent_id) for holder in self.state.away())
        return [*self.state.launched(), *away, *((TaskId(""), home) for home in self.volumes.homes.values())]

    def on_update(self, status: Status) -> None:
        if not self.probe_task.has_launched(status.task_id):
            self._update_copy(status)
        elif status.task_id in self.probe_task.launched():
            self.probe_task.apply_status(status, self._now_us())
            self._wake_by(self._now_us() + TOGETHER_US)
        elif status.agent_id and must_be_killed(status.state):
            self.kill(status.task_id, status.agent_id)

    def _update_copy(self, status: Status) -> None:
        self.host_ports.note(status, self.now_s)
        if status.outdated:
            self._replace_outdated(status)
        if status.predates_restore:
            self.state.adopt_newer_task(status)

        if is_over(status):
            self._declared_rooms = None

        was_in_doubt = bool(self.state.unconfirmed)
        awaiting = self.state.slot_awaiting(status.task_id)
        if awaiting is not None:
            self._apply_return(awaiting, status)
        known = self.state.apply_status(status, self._now_us())
        self._persist_changes()
        if known and not is_sidecar(status.task_id):
            self.refusal = ""
            if status.state is TaskState.ERROR or status.reason in NEVER_RAN:
                self.refusal = status.message
            self.on_progress(status)
        elif not known and status.agent_id and must_be_killed(status.state):
            self.kill(status.task_id, status.agent_id)

        # Thousands of copies may start together, and they are not all looked at for each update.
        is_urgent = is_over(status) or self.state.relapsed or (was_in_doubt and not self.state.unconfirmed)
        is_urgent = is_urgent or awaiting is not None
        delay_us = TOGETHER_US if is_urgent else self.state.healthy_us
        self._wake_by(self._now_us() + delay_us)

    def _apply_return(self, copy: Copy, status: Status) -> None:
        """Take back a copy that was away, unless another copy has been put where this one breaks a distance."""
        is_welcome = self.counts.is_far_enough(copy, status.agent_id)
        self.state.apply_return(copy, status, is_welcome)
        if self.state.spec.every_host and status.state is not TaskState.UNREACHABLE:
            self.hosts = MatchingHosts()  # a list that is under way may lack the host

    def _replace_outdated(self, status: Status) -> None:
        """Restart the service, unless an update is under way. The agent repeats its report."""
        is_current = status.task_id.partition(":")[0] in self.state.by_task
        if is_current and not self.state.removing and not self.state.behind:
            self.state.make_stale()
            self.declared = None
            self._wake_by(self._now_us())

    def on_inverse_offers(self, offers: Sequence[InverseOffer]) -> None:
        leaving = (offer for offer in offers if offer.draining and not offer.is_in_use)
        self.state.draining = {offer.agent_id: offer.overdue for offer in leaving}
        self._wake_by(self._now_us())

    def on_timer(self, name: str) -> None:
        self.wake_us = 0
        self._proceed()

    # -- operators --------------------------------------------------------------------------------------------------

    def on_instruction(self, instruction: Instruction) -> None:
        try:
            request = json.loads(instruction.data)
            if not isinstance(request, dict):
                raise InvalidInput("an instruction is a JSON object")
            self.state.now_us = self._now_us()
            reply = self._execute(request)
        except (ValueError, InvalidInput) as error:
            self.answer(instruction, ok=False, reason="invalid", text=str(error))
            return

        if reply is not None:
            self.answer(instruction, ok=True, data=json.dumps(reply).encode())
            return

        self._advance()
        shown = self.show(self._now_us(), brief=request.get("brief") is True)
        self.answer(instruction, ok=True, data=json.dumps(shown).encode())
        self._proceed()

    def _execute(self, request: dict[str, Any]) -> dict[str, Any] | None:
        """Carry out an instruction. Returns the reply if it was a question. Raises InvalidInput."""
        match request:
            case {"do": "plan", "spec": spec}:
                return self._plan(self._parse_spec(spec))
            case {"do": "history"}:
                return {"versions": list(self._history())}
            case {"do": "show"}:
                return None
            case _:
                self._change(request)
                self.declared = None  # declined offers may be useful now
                self.hosts = MatchingHosts()
                self.host_ports = HostPorts()  # and the operator may have freed a port
                return None

    def _change(self, request: dict[str, Any]) -> None:
        """Carry out an instruction that changes the desired state. Raises InvalidInput."""
        match request:
            case {"do": "apply", "spec": spec}:
                self.state.apply(self._parse_spec(spec))
            case {"do": "scale", "instances": int(instances)}:
                self.state.scale(instances)
            case {"do": "retire", "copy": str(name)}:
                self.state.retire(name)
            case {"do": "restart"}:
                self.state.restart()
            case {"do": "retry"}:
                self.state.retry()
            case {"do": "rollback"} if isinstance(request.get("to"), int | None):
                self.state.roll_back(request.get("to"))
            case {"do": "promote"}:
                self.state.promote()
            case {"do": "pause" | "resume" as verb}:
                self.state.pause(is_paused=verb == "pause")
            case {"do": "remove"}:
                self.state.remove()
            case _:
                raise InvalidInput(
                    f"do: {request.get('do')!r} is not one of apply, plan, scale, restart, retry, rollback, promote, "
                    "retire, pause, resume, remove, show, history"
                )

    def _parse_spec(self, data: Any) -> ServiceSpec:
        """The spec that applying `data` asks for. Raises InvalidInput if this service cannot become that."""
        if isinstance(data, dict):
            data = {"instances": self.state.spec.instances, **data}
        parsed = service_spec(data)
        if parsed.name != self.name or parsed.role not in (self.spec.role, *self.roles):
            raise InvalidInput(
                f"name and role of a service stay as they are ({self.name!r}, {self.roles[0]!r}); "
                "remove it and apply the new one"
            )

        if not _can_change_volumes(self.state.spec, parsed):
            raise InvalidInput(
                "volume: only its size and path can change, and others can be added or left out; remove the service, "
                "which keeps the volumes, and apply the new one"
            )

        exposed = self.state.on_ephemeral_hosts() if parsed.needs_lasting_host else []
        if exposed:
            raise InvalidInput(
                f"at_most_one: {exposed[0]} runs on an ephemeral host, which could be removed while the copy still "
                "runs; remove the service, and apply the new one"
            )

        if parsed.parent != self.spec.parent:
            raise InvalidInput("parent: a service keeps its own; remove it and apply the new one")
        if parsed.priority != self.priority:
            raise InvalidInput(f"priority: a service keeps its own ({self.priority}); remove it and apply the new one")
        return parsed

    def _plan(self, spec: ServiceSpec) -> dict[str, Any]:
        """What applying `spec` would do."""
        state = self.state
        version = state.version_of(spec)
        staying = {copy.index for copy in state.staying(spec)}
        occupied = [copy for copy in state.slots() if copy.task_id]
        return {
            "version": version.number,
            "changes": differences(state.spec, spec),
            "replaces": [copy.task_id for copy in occupied if copy.index in staying and copy.version != version.number],
            "stops": [copy.task_id for copy in occupied if copy.index not in staying],
            "starts": spec.instances - len(staying),
        }

    def _history(self) -> Iterator[dict[str, Any]]:
        state = self.state
        previous: ServiceSpec | None = None
        for number, revision in sorted(state.history.items()):
            changes = differences(previous or revision.spec, revision.spec)
            yield {
                "version": number,
                "current": number == state.version,
                "outcome": revision.outcome or ("updating" if number == state.version else "superseded"),
                "time_us": revision.at_us,
                "changed": [key for key, _, _ in changes if key.partition(".")[0] not in ServiceSpec.of_the_service],
                "why": revision.why,
            }
            previous = revision.spec

    def show(self, now_us: int, brief: bool = False) -> dict[str, Any]:
        """The service's current state, as rows for display and for programs. `brief` omits the settled copies."""
        target = self.state.rollback_target()
        if brief:
            copies = self.state.watched()
        else:
            copies = [self.state.copies[index] for index in sorted(self.state.members | self.state.surplus)]

        return {
            "name": self.name,
            "framework_id": self.framework_id,
            "version": self.state.version,
            "instances": self.state.spec.instances,
            "running": self.state.running,
            "ready": self.state.ready,
            "update": self.state.progress(now_us),
            "moving": list(self.state.moving),
            "stranded": [task.task_id for task in self.state.stranded()],
            "removing": self.state.removing,
            "refusal": self.refusal,
            "spec": msgspec.to_builtins(self.state.spec),
            "rollback_secrets": sorted(target.spec.secret_names()) if target else [],
            "copies": [
                {
                    "index": copy.index,
                    "task_id": copy.task_id,
                    "last_task_id": self.state.last_task_id(copy),
                    "agent_id": copy.agent_id,
                    "version": copy.version,
                    "running_since_us": copy.running_since_us,
                    "failures": self.state.failures(copy, now_us),
                    "ports": list(copy.ports),
                    "given_up": copy.given_up,
                    "unready": self.state.unready.get(copy.task_id, ""),
                    "volume_agent_id": self.volumes.homes.get(copy.index, ""),
                    "waits_for": "" if not self.state.spec.volumes else self.volumes.waits_for(copy),
                }
                for copy in copies
            ],
            "oversized": self.volumes.oversized(),
        }

    # -- what follows from the state --------------------------------------------------------------------------------

    def _proceed(self) -> None:
        """Kill unwanted tasks, request offers for missing copies, and set the timer for the next deadline."""
        self._advance()
        if self.state.finished:
            self.stop(outcome="removed")
            return
        if self._spec_labels() != self._announced_labels:
            self.update_info()

        now_us = self._now_us()
        needs_offers = self._declare_demand(now_us)
        if not needs_offers:
            self.spread_wait = SpreadWait()

        self.wake_us = 0
        wake_us = self.state.next_wake_us(now_us)
        if wake_us:
            self._wake_by(wake_us)

        if needs_offers and self.state.spec.volumes:
            self._poll_volumes(now_us)
        if self.state.spec.every_host:
            self._poll_hosts(now_us)
        self._poll_gauge(now_us)

    def _declare_demand(self, now_us: int) -> bool:
        """Tell the master which offers are needed, if that has changed. Returns whether any are."""
        missing = self.state.missing(now_us)
        summary = [(group.version.number, len(group.copies)) for group in missing]
        groups = missing or self.state.seeking_room()
        if self.state.spec.volumes or not missing:
            # Here it matters which copies they are. Their indexes are made negative, to differ from any count.
            summary += [(group.version.number, -1 - copy.index) for group in groups for copy in group.copies]

        probe = self.probe_task.missing(now_us)
        if probe is not None:
            summary.append((probe.number, 0))

        wishes = ServiceDemands(self.state, self.volumes.homes)
        pairs = wishes.demands(groups)
        if probe is not None:
            pairs.append((Demand(Role(self.spec.role), probe.resources, 1), probe.constraints))
        demands = with_constraints(pairs)
        rooms = wishes.kept_rooms(missing)

        # Offers stop before the demand is withdrawn, because a framework without demand is offered everything.
        is_new = summary != self.declared or demands != self._declared_demands
        if is_new and not demands:
            self.suppress()
        if (is_new and demands) or rooms != self._declared_rooms:
            self.request_demand(demands, rooms)
        if is_new and demands:
            self.revive()

        self._declared_demands = demands
        self._declared_rooms = rooms
        self.declared = summary
        return bool(groups)

    def _poll_volumes(self, now_us: int) -> None:
        query_id = self.volumes.next_query_id(now_us)
        if query_id:
            self.query("volumes", {"role": self.spec.role, "prefix": self.volumes.prefix}, query_id)
        self._wake_by(self.volumes.ask_at_us)

    def _poll_hosts(self, now_us: int) -> None:
        query_id = self.hosts.next_query_id(now_us)
        if query_id:
            self.query("agents", {}, query_id, self.hosts.after)
        self._wake_by(self.hosts.ask_at_us)

    def _poll_gauge(self, now_us: int) -> None:
        scaler = self.autoscaler
        table = scaler.current_table()
        if table is None or scaler.awaited or not self.connected:
            return
        if now_us < scaler.ask_at_us:
            self._wake_by(scaler.ask_at_us)
            return

        operation_id = OperationId(f"{_SAMPLE}{self.rng.getrandbits(64):x}")
        scaler.awaited = operation_id
        scaler.ask_at_us = now_us + table.interval_ms * 1_000
        task_id = self.probe_task.task_id if table.needs_probe_task else TaskId("")
        self.send_order(
            SampleJob(operation_id, self.framework_id, table.to_gauge(), table.combination, table.job, task_id)
        )

    def _wake_by(self, at_us: int) -> None:
        if not self.wake_us or at_us < self.wake_us:
            self.wake_us = at_us
            self.set_timer(_WAKE, max(0, at_us - self._now_us()) / 1_000_000)

    def _advance(self) -> None:
        for task_id, agent_id in self.state.advance(self._now_us()) + self.probe_task.due_kills():
            self.kill(task_id, agent_id)
        self._persist_changes()

    def _persist_changes(self) -> None:
        for key, data in self.state.take_changes():
            self.persist(key, data)

    def _now_us(self) -> int:
        return round(self.now_s * 1_000_000)
