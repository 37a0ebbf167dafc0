"""A cache of which hosts meet which placement constraints. A host is checked once against a constraint, and again only
when it changes.

Each host has a number, and gets a new one when its attributes change. So a constraint needs only the count of the hosts
that it has seen, and a bit for each of them. A host's arrival costs nothing until somebody asks.

A hundred patterns on thousands of hosts take seconds. So whoever examines all hosts calls `check` first, pays for that
work from its own budget, and puts its question off if the checks are not complete.

The table is bounded, so many questions at once can push each other's checks out before any is complete. Therefore one
unfinished question is **favoured**: its checks stay for as long as it is asked again, and then another has its turn.
"""

from collections.abc import Callable, Collection, Iterable, Sequence
from functools import reduce
from itertools import chain
from operator import and_, or_
from typing import Protocol

import msgspec

from mesos_actor.actors.constraints import Constraint, Operator, Site
from mesos_actor.protocol.ids import AgentId

WORK_PER_CHECK = 10_000
"""The work budget of one call of `check`. A unit is the check of one host, and takes at most about 2 us."""
WORK_PER_PATTERN = 4
"""The further cost of a regular expression, for each different value of its attribute."""
LOOKUPS_PER_WORK = 16
"""The number of cached results that can be read in the time that a search takes for one host."""
MAX_UNUSED = 1_000
"""The margin by which unused constraints, or numbers of former hosts, may outnumber the others before they
are dropped.
"""


class _HasAgentId(Protocol):
    @property
    def agent_id(self) -> AgentId: ...


class _Verdicts(msgspec.Struct, gc=False):
    checked: int = 0
    """The number below which all hosts have been checked against the constraint."""
    unmet: int = 0
    """A bit mask of the checked hosts that do not meet the constraint."""


class MatchingHosts:
    """A bounded cache of which hosts meet which placement constraints. `list_used` returns the constraints of all
    waiting jobs, which are never evicted.
    """

    def __init__(self, list_used: Callable[[], Iterable[Constraint]]) -> None:
        self._lists_of_used = [list_used]
        self._sites: list[Site] = []
        self._numbers: dict[str, int] = {}
        self._verdicts: dict[Constraint, _Verdicts] = {}
        self._max_constraints = MAX_UNUSED
        self._favoured: tuple[Constraint, ...] = ()
        self._missed_drops = 0
        """How often the table has dropped constraints since the favoured question was last asked."""
        self._max_missed_drops = 1
        """The most missed drops before the asker of the favoured question counts as gone. It doubles each time, since
        many askers make every turn long.
        """
        self.work = 0
        """The work of all checks so far."""

    def keep_also(self, list_used: Callable[[], Iterable[Constraint]]) -> None:
        """Name the constraints of further waiting jobs."""
        self._lists_of_used.append(list_used)

    def set_host(self, site: Site) -> None:
        """Add a host, or replace its attributes."""
        if self._number_of(site) is not None:
            return
        self._numbers[site["agent"]] = len(self._sites)
        self._sites.append(site)

        if len(self._sites) > 2 * len(self._numbers) + MAX_UNUSED:
            self._sites = [self._sites[number] for number in self._numbers.values()]
            self._numbers = {kept["agent"]: number for number, kept in enumerate(self._sites)}
            self._verdicts.clear()

    def remove_host(self, agent_id: AgentId) -> None:
        self._numbers.pop(agent_id, None)

    def _number_of(self, site: Site) -> int | None:
        number = self._numbers.get(site["agent"])
        return number if number is not None and self._sites[number] == site else None

    def check(self, constraints: Iterable[Constraint]) -> bool:
        """Go on checking the hosts against these constraints. Returns whether all hosts have been checked."""
        question = tuple(constraints)
        if len(self._verdicts) > self._max_constraints:
            self._drop_unused(question)

        max_work = self.work + WORK_PER_CHECK
        is_complete = all(self._check_one(constraint, max_work) for constraint in question)

        if is_complete and question == self._favoured:
            self._max_missed_drops = 1
        if not self._favoured or question == self._favoured:
            self._favoured = () if is_complete else question
            self._missed_drops = 0
        return is_complete

    def _drop_unused(self, question: Sequence[Constraint]) -> None:
        self._missed_drops += 1
        if self._favoured and self._missed_drops > self._max_missed_drops:
            self._favoured = ()
            self._max_missed_drops *= 2

        of_jobs = (used for list_used in self._lists_of_used for used in list_used())
        kept = chain(of_jobs, self._favoured, question)
        self._verdicts = {used: self._verdicts[used] for used in kept if used in self._verdicts}
        self._max_constraints = 2 * len(self._verdicts) + MAX_UNUSED

    def _check_one(self, constraint: Constraint, max_work: int) -> bool:
        verdicts = self._verdicts.setdefault(constraint, _Verdicts())
        by_value: dict[str | None, bool] = {}
        while verdicts.checked < len(self._sites):
            if self.work >= max_work:
                return False

            site = self._sites[verdicts.checked]
            value = site.get(constraint.name)
            if value not in by_value:
                by_value[value] = constraint.holds_at(site)
                if constraint.operator in (Operator.MATCHES, Operator.MATCHES_NOT):
                    self.work += WORK_PER_PATTERN
            if not by_value[value]:
                verdicts.unmet |= 1 << verdicts.checked
            verdicts.checked += 1
            self.work += 1
        return True

    def holds_at(self, constraint: Constraint, site: Site) -> bool:
        """Like `Constraint.holds_at`, which is asked only about a host that `check` has not seen."""
        verdicts = self._verdicts.get(constraint)
        number = self._number_of(site)
        if verdicts is None or number is None or number >= verdicts.checked:
            return constraint.holds_at(site)
        return not verdicts.unmet >> number & 1

    def select[H: _HasAgentId](self, hosts: Iterable[H], *alternatives: Sequence[Constraint]) -> list[H]:
        """Return the hosts without those that are known to meet none of these lists of constraints."""
        unmet = reduce(and_, map(self._unmet_bits, alternatives))
        if not unmet:
            return list(hosts)
        numbers = self._numbers
        unknown = len(self._sites)
        return [host for host in hosts if not unmet >> numbers.get(host.agent_id, unknown) & 1]

    def checked_part[H: _HasAgentId](self, hosts: Iterable[H], constraints: Collection[Constraint]) -> list[H]:
        """Return those of the hosts that have been checked against all of the constraints."""
        checked = min(self._verdicts.get(constraint, _Verdicts()).checked for constraint in constraints)
        return [host for host in hosts if self._numbers.get(host.agent_id, checked) < checked]

    def _unmet_bits(self, constraints: Iterable[Constraint]) -> int:
        known = filter(None, map(self._verdicts.get, constraints))
        return reduce(or_, (verdicts.unmet for verdicts in known), 0)
