"""The built-in service scheduler: an ordinary framework that keeps N copies of one task running.

It takes instructions from operators as JSON objects: `{"do": "apply", "spec": {…}}`, `{"do": "scale", "instances": N}`,
and `{"do": …}` with `restart`, `retry`, `rollback`, `remove` or `show`. Each reply has the service's resulting state.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import islice
from typing import Any

import msgspec

from ....actors.constraints import Constraint, Site, parse_constraint, site_of, with_constraints
from ....actors.framework import DEFAULT_REFUSE_S, Framework
from ....actors.reservations.plans import creation
from ....protocol.durations import duration_ms
from ....protocol.errors import InvalidInput
from ....protocol.ids import AgentId, FrameworkId, Role, TaskId, is_sidecar
from ....protocol.messages.clients import QueryResult
from ....protocol.messages.hosts import InverseOffer
from ....protocol.messages.scheduler import Instruction, OperationResult
from ....protocol.messages.values import Demand, Offer, Status, Task
from ....protocol.task_state import NEVER_RAN, TaskState, must_be_killed
from ..placement import HostPorts, named_ports, take_from
from ..scoring import EXTRA_CANDIDATES, SPREAD, Placement, Sites, has_zone
from ..specs.jobs import ServiceSpec, service_spec
from ..specs.sidecars import launches
from .copies import Copy, is_over
from .drain import MovableService
from .state import Missing, ServiceState
from .version import Version
from .volumes import ServiceVolumes

# -- the distribution of missing copies over offers --------------------------------------------------------------------
# A successor ignores the task that it replaces, so a service with one copy on every host can still be updated. Tasks of
# a version with other constraints are ignored too, so an update can always reach the new constraints.

SPREAD_WAIT_US = 2_000_000
"""How long missing copies wait for agents that are on offer to other frameworks."""


class SpreadWait:
    """Limits the copies on one agent for a short time. Services that ask together get one agent each at first, and
    would put all their copies there. (Delay scheduling: Zaharia et al., EuroSys 2010)"""

    def __init__(self) -> None:
        self.until_us = 0
        self._agents = 0

    def max_per_agent(self, state: ServiceState, offers: Sequence[Offer], now_us: int) -> int:
        """Return an agent's even share of the copies during the wait, otherwise 0. Contention starts the wait."""
        contended = max((offer.contended_agents for offer in offers), default=0)
        if contended and state.spec.placement == SPREAD:
            self.until_us = self.until_us or now_us + SPREAD_WAIT_US
            self._agents = max(self._agents, len(offers) + contended)
        return -(-state.spec.instances // self._agents) if now_us < self.until_us else 0


class ServicePlan:
    """For each offer, the copies to launch there (`shares`), and the constraint that excludes more (`refusals`).

    `missing` are the copies to place, by default all. `homes` are the agents that copies with a volume return to.
    """

    def __init__(
        self,
        state: ServiceState,
        sites: Sites,
        offers: Sequence[Offer],
        now_us: int,
        max_per_agent: int,
        missing: Sequence[Missing] | None = None,
        homes: Mapping[int, AgentId] | None = None,
    ) -> None:
        self._max_per_agent = max_per_agent
        #: the indexes of the offers that `max_per_agent` has kept a copy from
        self.deferred: set[int] = set()
        self.shares: list[list[Missing]] = [[] for _ in offers]
        self.refusals = [""] * len(offers)
        self._offers = offers
        self._sites = sites
        self._free = [offer.resources for offer in offers]
        #: (version number, slot) -> the sites of that slot's running and planned tasks
        self._tasks: dict[tuple[int, int], list[Site]] = {}
        for copy in state.copies.values():
            if copy.task_id:
                self._tasks[copy.version, copy.index] = [sites[copy.agent_id]]
            elif homes and copy.index in homes and copy.index < state.spec.instances:
                self._tasks[copy.version, copy.index] = [sites[homes[copy.index]]]
            if copy.successor is not None and copy.successor.task_id:
                self._tasks.setdefault((state.version, copy.index), []).append(sites[copy.successor.agent_id])
        for one in state.missing(now_us) if missing is None else missing:
            self._plan(one, self._placement(state, one.version))

    def _placement(self, state: ServiceState, version: Version) -> Placement:
        """Count the tasks, under the keys `SLOT.0` and `SLOT.1`: a slot has at most a task and a successor."""
        placement = Placement(version.constraints, state.spec.placement)
        others = [one for one in (state.wanted, state.former) if one and one.constraints != version.constraints]
        seen: dict[int, list[Site]] = {}
        for (number, index), sites in self._tasks.items():
            for site in sites if all(one.number != number for one in others) else ():
                if site not in seen.setdefault(index, []) and all(one.name in site for one in placement.relations):
                    placement.add(f"{index}.{len(seen[index])}", site)
                    seen[index].append(site)
        return placement

    def _take(self, placement: Placement, reserve: Callable[[int], bool], at: int) -> bool:
        if 0 < self._max_per_agent <= placement.count_on(self._offers[at].agent_id):
            self.deferred.add(at)
            return False
        return reserve(at)

    def _reserve(self, version: Version, at: int) -> bool:
        """Take the resources of one copy, with the disk of its new volume, from an offer if they fit."""
        spec, free = version.spec, [self._free[at]]
        if spec.volume is not None:
            try:
                plan = creation(free[0], spec.role, "new", spec.volume.size_milli, "new", root=spec.volume.disk)
            except InvalidInput as error:
                self.refusals[at] = f"volume.{error}"
                return False
            free[0] -= plan[0].consumed
        if fits := take_from(free, version.resources, spec.picked_ports, spec.fixed_ports(), 0):
            self._free[at] = free[0]
        elif taken := [port for port in spec.fixed_ports() if named_ports(free[0], (port,)) is None]:
            self.refusals[at] = f"port {taken[0]} is in use there, or closed to this service"
        return fits

    def _plan(self, missing: Missing, placement: Placement) -> None:
        version, offers = missing.version, self._offers
        take = partial(self._take, placement, partial(self._reserve, version))
        rounds = [[copy for copy in missing.copies if copy.successor is None]]
        rounds += ([copy] for copy in missing.copies if copy.successor is not None)
        chosen: dict[int, list[Copy]] = {}
        for copies in filter(None, rounds):
            key = f"{copies[0].index}.0"
            own = placement.remove(key)
            found = placement.choose(offers, len(copies), take)
            for copy, at in zip(copies, found, strict=False):
                site = site_of(offers[at])
                chosen.setdefault(at, []).append(copy)
                self._tasks.setdefault((version.number, copy.index), []).append(site)
                placement.add(f"{copy.index}.1", site)
                own = None if own is None or own["agent"] == site["agent"] else own
            if own is not None:
                placement.add(key, own)
            if not found and not placement.relations and not self.deferred:
                break  # the offers are used up
        for at, offer in enumerate(offers):
            self.refusals[at] = self.refusals[at] or placement.refusal(offer) or ""
            if at in chosen:
                self.shares[at].append(missing._replace(copies=chosen[at]))
                if placement.relations or has_zone(offer):
                    self._sites.note(offer)


_WAKE = "wake"
MAX_DEMAND_HOMES = 10
"""Agents of volumes that one demand names. The other copies follow once those run."""
TOGETHER_US = 10_000
"""Copies that end within this interval are handled together."""


class Service(Framework):
    """Keeps a service running until it is removed. After a restart with the same state directory, it uses the latest
    desired state, not the initial spec."""

    handles_drains = True

    def __init__(self, spec: ServiceSpec) -> None:
        self.spec = spec
        self.name = spec.name
        self.roles, self.priority = (spec.role,), spec.priority
        self.failover_timeout_s = duration_ms(spec.failover_timeout, "failover_timeout") / 1000
        self.labels = {"mesos-actor/kind": "service"}
        self.state = MovableService(spec)
        #: The last declared demand, as (version number, missing copies). None: declare it again.
        self.declared: list[tuple[int, int]] | None = None
        #: The deadline of the wake-up timer; 0 if it is not set.
        self.wake_us = 0
        #: Why the latest task could not be started; empty after any other update.
        self.refusal = ""
        self.sites = Sites({})
        self.host_ports = HostPorts()
        self.spread_wait = SpreadWait()
        self.volumes = ServiceVolumes(self.state, {}, self.persist)

    # -- what a subclass may watch ----------------------------------------------------------------------------------

    def on_launched(self, tasks: Sequence[Task], offer: Offer) -> None:
        """These tasks were sent to the agent of `offer`."""

    def on_progress(self, status: Status) -> None:
        """Called after the service has processed this update."""

    # -- the framework ----------------------------------------------------------------------------------------------

    def on_start(self) -> None:
        self.state = MovableService(self.spec, self.kept)
        self.failover_timeout_s = duration_ms(self.state.spec.failover_timeout, "failover_timeout") / 1000
        self.sites = Sites(self.kept)
        self.volumes = ServiceVolumes(self.state, self.kept, self.persist)

    def on_registered(self, framework_id: FrameworkId) -> None:
        launched = dict(self.state.launched())
        if launched:
            self.reconcile(launched)
        self.declared = None
        self.volumes.ask_at_us = 0
        self._proceed()

    def on_rows(self, result: QueryResult) -> None:
        if self.state.spec.volume is not None and self.volumes.learn(result, self.state.spec.volume):
            self.declared = None
            self._proceed()

    def on_operation(self, result: OperationResult) -> None:
        self.volumes.note(result)

    def on_offers(self, offers: Sequence[Offer]) -> None:
        offers = self.host_ports.usable(offers, self.now_s)
        now_us = self._now_us()
        max_per_agent = self.spread_wait.max_per_agent(self.state, offers, now_us)
        has_volume = self.state.spec.volume is not None
        at_home, new = self.volumes.split(self.state.missing(now_us), offers) if has_volume else ([], None)
        homes = set(self.volumes.homes.values())
        for offer in (one for one in offers if one.agent_id in homes):
            self.sites.note(offer)  # no plan has chosen the agent of an adopted volume, but constraints must count it
        plan = ServicePlan(self.state, self.sites, offers, now_us, max_per_agent, new, self.volumes.homes)
        for at, (offer, share, refusal) in enumerate(zip(offers, plan.shares, plan.refusals, strict=True)):
            refuse_s = (self.spread_wait.until_us - now_us) / 1_000_000 if at in plan.deferred else DEFAULT_REFUSE_S
            if has_volume:
                operations = list(self.volumes.place(offer, now_us, [*at_home[at], *share]))
                refusal = refusal or next(filter(None, map(self.volumes.waits_for, self.state.places())), "")
            else:
                operations = list(launches(tasks)) if (tasks := self.state.place(offer, now_us, share)) else []
            self._keep()
            if operations:
                self.accept(offer, operations=operations, refuse_s=refuse_s)
                self.on_launched([task for launch in operations for task in launch.tasks], offer)
            else:
                self.decline(offer, refuse_s, why=refusal)
        self.sites.save(self.persist, self._occupied)
        self._proceed()

    def _occupied(self) -> list[tuple[TaskId, AgentId]]:
        """The tasks with their agents, and the agents of the volumes."""
        return [*self.state.launched(), *((TaskId(""), home) for home in self.volumes.homes.values())]

    def on_update(self, status: Status) -> None:
        self.host_ports.note(status, self.now_s)
        if status.outdated:
            self._replace_outdated(status)
        if is_sidecar(status.task_id):
            return
        known = self.state.note(status, self._now_us())
        self._keep()
        if known:
            self.refusal = status.message if status.state is TaskState.ERROR or status.reason in NEVER_RAN else ""
            self.on_progress(status)
        elif status.agent_id and must_be_killed(status.state):
            self.kill(status.task_id, status.agent_id)
        # Scanning thousands of copies is slow, so it is not done for each update.
        self._wake_by(self._now_us() + (TOGETHER_US if is_over(status) else self.state.healthy_us))

    def _replace_outdated(self, status: Status) -> None:
        """Restart the service, unless an update is under way. The agent repeats its report."""
        is_current = status.task_id.partition(":")[0] in self.state.by_task
        if is_current and not self.state.removing and not self.state.progress(self._now_us())["behind"]:
            self.state.restart()
            self.declared = None
            self._wake_by(self._now_us())

    def on_inverse_offers(self, offers: Sequence[InverseOffer]) -> None:
        self.state.draining = {offer.agent_id: offer.overdue for offer in offers if offer.draining}
        self._wake_by(self._now_us())

    def on_timer(self, name: str) -> None:
        self.wake_us = 0
        self._proceed()

    # -- operators --------------------------------------------------------------------------------------------------

    def on_instruction(self, instruction: Instruction) -> None:
        try:
            wanted = json.loads(instruction.data)
            if not isinstance(wanted, dict):
                raise InvalidInput("an instruction is a JSON object")
            self._execute(wanted)
        except (ValueError, InvalidInput) as error:
            self.answer(instruction, ok=False, reason="invalid", text=str(error))
            return
        self._advance()
        self.answer(instruction, ok=True, data=json.dumps(self.show(self._now_us())).encode())
        self._proceed()

    def _execute(self, wanted: dict[str, Any]) -> None:
        match wanted:
            case {"do": "apply", "spec": spec}:
                parsed = service_spec(spec)
                if parsed.name != self.name or parsed.role != self.spec.role:
                    raise InvalidInput(
                        f"name and role of a service stay as they are ({self.name!r}, {self.spec.role!r}); "
                        "remove it and apply the new one"
                    )
                before, after = (one and (one.name, one.disk) for one in (self.state.spec.volume, parsed.volume))
                if before != after:
                    raise InvalidInput(
                        "volume: only its size and path can change; remove the service, which keeps the volumes, and "
                        "apply the new one"
                    )
                if parsed.priority != self.priority:
                    raise InvalidInput(
                        f"priority: a service keeps its own ({self.priority}); remove it and apply the new one"
                    )
                self.state.apply(parsed)
            case {"do": "scale", "instances": int(instances)}:
                self.state.scale(instances)
            case {"do": "restart"}:
                self.state.restart()
            case {"do": "retry"}:
                self.state.retry()
            case {"do": "rollback"}:
                self.state.roll_back()
            case {"do": "remove"}:
                self.state.remove()
            case {"do": "show"}:
                return
            case _:
                raise InvalidInput(
                    f"do: {wanted.get('do')!r} is not one of apply, scale, restart, retry, rollback, remove, show"
                )
        self.declared = None  # declined offers may be useful now
        self.host_ports = HostPorts()  # and the operator may have freed a port

    def show(self, now_us: int) -> dict[str, Any]:
        """The service's current state, as rows for display and for programs."""
        return {
            "name": self.name,
            "framework_id": self.framework_id,
            "version": self.state.version,
            "instances": self.state.spec.instances,
            "running": self.state.running,
            "ready": self.state.ready,
            "update": self.state.progress(now_us),
            "moving": list(self.state.moving),
            "removing": self.state.removing,
            "refusal": self.refusal,
            "spec": msgspec.to_builtins(self.state.spec),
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
                    "waits_for": "" if self.state.spec.volume is None else self.volumes.waits_for(copy),
                }
                for copy in sorted(self.state.copies.values(), key=lambda c: c.index)
                if copy.task_id or copy.index < self.state.spec.instances
            ],
        }

    # -- what follows from the state --------------------------------------------------------------------------------

    def _proceed(self) -> None:
        """Kill unwanted tasks, request offers for missing copies, and set the timer for the next deadline."""
        self._advance()
        if self.state.finished:
            self.stop(outcome="removed")
            return
        now_us = self._now_us()
        missing = self.state.missing(now_us)
        wanted = [(one.version.number, len(one.copies)) for one in missing]
        if self.state.spec.volume is not None:  # the demand names the agents
            wanted += [(one.version.number, -1 - copy.index) for one in missing for copy in one.copies]
        if wanted != self.declared:
            if missing:
                self.request_demand(with_constraints(pair for one in missing for pair in self._demands(one)))
                self.revive()
            else:
                self.suppress()
        self.declared = wanted
        if not missing:
            self.spread_wait = SpreadWait()
        self.wake_us = 0
        if wake_us := self.state.next_wake_us(now_us):
            self._wake_by(wake_us)
        if missing and (volume := self.state.spec.volume) is not None:
            if question := self.volumes.question(now_us):
                self.query("volumes", {"role": self.spec.role, "prefix": f"{self.name}.{volume.name}."}, question)
            self._wake_by(self.volumes.ask_at_us)

    def _demands(self, missing: Missing) -> Iterator[tuple[Demand, Iterable[Constraint]]]:
        """The demands for the missing copies of one version. A copy with a volume preempts only on that agent."""
        spec, version, anywhere = self.state.spec, missing.version, len(missing.copies)
        role, count = Role(self.spec.role), anywhere + (EXTRA_CANDIDATES if spec.instances > 1 else 0)
        if spec.volume is not None:
            homes = Counter(self.volumes.homes.get(copy.index) for copy in missing.copies)
            anywhere = homes.pop(None, 0)
            for home, copies in islice(homes.items(), MAX_DEMAND_HOMES):
                count -= copies
                yield Demand(role, version.resources, copies), (parse_constraint(f"agent=={home}"),)
        if count:
            yield Demand(role, version.resources, count, spread=True, spare=count - anywhere), version.constraints

    def _wake_by(self, at_us: int) -> None:
        if not self.wake_us or at_us < self.wake_us:
            self.wake_us = at_us
            self.set_timer(_WAKE, max(0, at_us - self._now_us()) / 1_000_000)

    def _advance(self) -> None:
        for task_id, agent_id in self.state.advance(self._now_us()):
            self.kill(task_id, agent_id)
        self._keep()

    def _keep(self) -> None:
        for key, data in self.state.take_changes():
            self.persist(key, data)

    def _now_us(self) -> int:
        return round(self.now_s * 1_000_000)
