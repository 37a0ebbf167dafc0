"""The waiting jobs, in one queue for each size and placement, and their assignment to offers.

A queue is a `Group` of the batch scheduler, so jobs are placed by the same rules as a batch's instances. The queue with
the oldest job chooses first. A job that does not fit does not hold back smaller ones. A gang has its own queue, and
goes before all single jobs, because the master takes a role's demand either as one gang or as single tasks.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice, product

from msgspec.structs import replace

from ...actors.allocator.demand import MAX_SHAPES_PER_ROLE
from ...actors.constraints import Constraint, site_of, with_constraints
from ...actors.framework import Framework
from ...protocol.ids import Role
from ...protocol.messages.values import Demand, Offer
from ...protocol.resources.bundle import Resources
from ..jobs.batch.group import Group
from ..jobs.scoring import EXTRA_CANDIDATES, Placement
from ..jobs.specs.jobs import TaskSpec
from .runs import CommandRun

Rules = tuple[tuple[Constraint, ...], str, str]
"""Constraints, strategy, and the id of a gang's first job. Relations such as `hostname:UNIQUE` hold among the jobs with
equal rules."""
Kind = tuple[Resources, int, tuple[int, ...], Rules]
"""Resources, number of ports, fixed ports and rules."""


class Queues:
    """Knows each job from `admit` to `forget`; in between, the job waits or runs."""

    def __init__(self) -> None:
        self._kinds: dict[int, Kind] = {}
        self._waiting: dict[int, CommandRun] = {}
        #: Only the kinds with waiting jobs. `Group.ready` holds their numbers.
        self._groups: dict[Kind, Group] = {}
        self._placements: dict[Rules, Placement] = {}
        self._jobs_by_rules: Counter[Rules] = Counter()

    def __bool__(self) -> bool:
        return bool(self._waiting)

    def __contains__(self, run: CommandRun) -> bool:
        return run.number in self._waiting

    def admit(self, run: CommandRun) -> None:
        """Queue a new job."""
        rules = (run.group.constraints, run.spec.placement, run.gang[0].job_id if run.gang else "")
        self._kinds[run.number] = (run.group.resources, run.spec.picked_ports, run.spec.fixed_ports(), rules)
        self._jobs_by_rules[rules] += 1
        if rules not in self._placements:
            self._placements[rules] = Placement(*rules[:2])
        self._group(run).ready.append(run.number)
        self._waiting[run.number] = run

    def requeue(self, run: CommandRun) -> None:
        """Put a job whose attempt has ended at the front of its queue."""
        self._placements[self._kinds[run.number][-1]].remove(run.job_id)
        self._group(run).ready.appendleft(run.number)
        self._waiting[run.number] = run

    def forget(self, run: CommandRun) -> None:
        """Remove a job, waiting or not."""
        if run in self:
            self._dequeue(run)
        rules = self._kinds.pop(run.number)[-1]
        self._placements[rules].remove(run.job_id)
        self._jobs_by_rules[rules] -= 1
        if not self._jobs_by_rules[rules]:
            del self._jobs_by_rules[rules], self._placements[rules]

    def _group(self, run: CommandRun) -> Group:
        kind = self._kinds[run.number]
        if kind not in self._groups:
            spec = TaskSpec(name="job", ports=run.spec.ports, container=run.spec.container, gang=bool(run.gang))
            group = self._groups[kind] = Group(
                replace(spec, placement=run.spec.placement, exclusive=run.spec.exclusive)
            )
            group.resources = kind[0]
            group.constraints = kind[-1][0]
            group.placement = self._placements[kind[-1]]
        return self._groups[kind]

    def _dequeue(self, run: CommandRun) -> None:
        kind = self._kinds[run.number]
        del self._waiting[run.number]
        self._groups[kind].ready.remove(run.number)
        if not self._groups[kind].ready:
            del self._groups[kind]

    def fronts(self) -> list[tuple[CommandRun, Group]]:
        """The first job of each queue with that queue, oldest first. While a whole gang waits, only the oldest such."""
        groups = sorted(self._groups.values(), key=lambda group: group.ready[0])
        fronts = [(self._waiting[group.ready[0]], group) for group in groups]
        gangs = [(run, group) for run, group in fronts if len(group.ready) == len(run.gang)]
        return gangs[:1] or [(run, group) for run, group in fronts if not run.gang]

    def has_gang(self) -> bool:
        """Whether the next `assign` is for a gang."""
        return any(run.gang for run, _ in self.fronts())

    def assign(self, offers: Sequence[Offer]) -> Iterator[tuple[int, CommandRun, Resources, bool]]:
        """Remove the jobs that fit from their queues. Yields the index of the offer, the job, its resources, and
        whether its task waits on the agent behind the one before, as short instances of one group do."""
        free = [offer.resources for offer in offers]
        for first, group in self.fronts():
            counts = group.distribute_gang(offers) if first.gang else group.distribute(offers, free)
            for at, count in enumerate(counts):
                bundles, free[at] = group.fill(free[at], count)
                sizer = first.group.sizer if first.index is not None else None
                behind = sizer.size(offers[at], len(bundles), len(group.ready)) if sizer else 0
                for bundle, place in islice(product(bundles, range(1 + behind)), len(group.ready)):
                    run = self._waiting[group.ready[0]]
                    self._dequeue(run)
                    group.placement.add(run.job_id, site_of(offers[at]))
                    yield at, run, bundle, place > 0

    def refusal(self, offer: Offer) -> str:
        """Why a waiting job cannot use the offer; empty if it is only too small."""
        return next(filter(None, (group.refusal(offer) for group in self._groups.values())), "")

    def gang_refusal(self, offer: Offer) -> str:
        """Why no job of the first gang can use the offer; empty if one can."""
        return self.fronts()[0][1].gang_refusal(offer)

    def demands(self, role: Role) -> list[Demand]:
        """The demand to declare. With more kinds than the master considers it is empty, which asks for all offers."""
        if len(fronts := self.fronts()) > MAX_SHAPES_PER_ROLE:
            return []
        return with_constraints((_demand(group, role), group.constraints) for _, group in fronts)


def _demand(group: Group, role: Role) -> Demand:
    """Jobs arrive one by one, and the master does not know where the earlier ones run. So `spread` asks for as many
    more agents as are in use: then an unused one is among the offers."""
    demand = group.demand(role)
    if demand.gang or demand.spare or not demand.spread:
        return demand
    spare = min(group.placement.agents_in_use, EXTRA_CANDIDATES)
    return replace(demand, count=demand.count + spare, spare=spare)


# -- advice on jobs that will not start by themselves: no master answers, or no agent suits them -----------------------

WAITS = "waits"
"""Name of the timer and of the query."""
FIRST_LOOK_S = 5.0
NEXT_LOOK_S = 30.0
MAX_ASKED = 10
"""Queues that are asked about, and reasons that are told."""


class Waits:
    """Calls `tell` with each reason once."""

    def __init__(self, framework: Framework, queues: Queues, tell: Callable[[str], None]) -> None:
        self._framework = framework
        self._queues = queues
        self._tell = tell
        self._looking = False
        self.told: set[str] = set()

    def watch(self) -> None:
        """Begin to look at the queues, until they are empty."""
        if not self._looking:
            self._looking = True
            self._framework.set_timer(WAITS, FIRST_LOOK_S)

    def on_timer(self) -> None:
        """Ask the leader about the oldest job of each queue, if jobs still wait."""
        self._looking = bool(self._queues)
        if not self._looking:
            self.told.clear()
            return
        self._framework.set_timer(WAITS, NEXT_LOOK_S)
        if not self._framework.connected:
            self.say("no master answers; see: mesos-actor status")
            return
        for run, _ in self._queues.fronts()[:MAX_ASKED]:
            self._framework.query("fit", run.spec.needs(self._framework.roles[0]).match(), WAITS)

    def on_rows(self, rows: Iterable[str]) -> None:
        """Report the leader's answer."""
        for row in rows:
            self.say(json.loads(row)["text"])

    def say(self, why: str) -> None:
        """Tell a reason, unless it was told since jobs began to wait."""
        if why not in self.told and len(self.told) < MAX_ASKED:
            self.told.add(why)
            self._tell(why)
