"""Checks fair sharing: a user who wants more, and holds less than another user, catches up as the other user's tasks
end.

The judge counts turnover instead of time, so one rule holds for tasks of a second and for tasks of a day.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import permutations
from typing import NamedTuple

from mesos_actor.simulation.judge.capacity import Vacancies, is_open
from mesos_actor.simulation.judge.demand import sure_requests
from mesos_actor.simulation.judge.facts import Facts
from mesos_actor.simulation.judge.promises import Breach, Promise
from mesos_actor.simulation.judge.record import Amounts, Guest, Host, JobTrace, Process

MAX_TURNOVERS = 6
"""How many times the cluster's size a richer user may start, on hosts that would suit a poorer user who waits."""
MAX_PAUSED_TURNOVERS = 40
"""The limit in place of MAX_TURNOVERS for a framework that avoids hosts or has been idle, by
Exemption.DECLINED_CAPACITY.
"""
MAX_USERS = 8
"""The most users whose shares are compared, because each pair costs a pass over the ledger."""


class _User(NamedTuple):
    """One user in one role."""

    role: str
    name: str


class _Want(NamedTuple):
    """A task that a user waits for."""

    amounts: Amounts
    hosts: list[Host]


def check_shares(facts: Facts) -> Iterator[Breach]:
    """Yield a breach for each user whom a richer one passes again and again. Weights, quotas and nested roles change
    what a share is, so runs with those are not judged."""
    record = facts.record
    ledger = _ShareLedger(facts)
    if record.has_weights or record.quotas or record.reserved_hosts or any("/" in user.role for user in ledger.users):
        return

    for poor, rich in permutations(list(ledger.users)[:MAX_USERS], 2):
        if breach := ledger.compare(poor, rich):
            yield breach


class _ShareLedger:
    """The ledger's processes, grouped by user."""

    def __init__(self, facts: Facts) -> None:
        self._facts = facts
        self._totals = _sum(host.amounts for host in facts.record.hosts)
        self.users: dict[_User, list[JobTrace | Guest]] = {}
        self._user_of: dict[Process, _User] = {}
        for job in facts.record.jobs:
            self._add(_User(job.file.role, job.user), job, facts.of_job[job])
        for guest in facts.record.guests:
            commands = [process for process in facts.record.processes if process.job_id == guest.job_id]
            self._add(_User(guest.role, guest.user), guest, [*commands, *guest.executor_work])

    def _add(self, user: _User, work: JobTrace | Guest, processes: list[Process]) -> None:
        self.users.setdefault(user, []).append(work)
        self._user_of |= dict.fromkeys(processes, user)

    def compare(self, poor: _User, rich: _User) -> Breach | None:
        """Return a breach if `rich` starts too much in one stretch in which `poor` is behind."""
        starts = [process for process, user in self._user_of.items() if user == rich]
        may_pause = any(isinstance(work, Guest) and (work.avoided_hosts or work.was_idle) for work in self.users[poor])
        max_turnovers = MAX_PAUSED_TURNOVERS if may_pause else MAX_TURNOVERS
        if self._share_of(starts) <= max_turnovers:
            return None

        passing: list[Process] = []
        for from_s, to_s in self._facts.steps():
            hosts = self._find_owed_hosts(poor, rich, from_s, to_s)
            if not hosts:
                passing.clear()
            passing += (start for start in starts if from_s <= start.start_s < to_s and start.host in hosts)
            if self._share_of(passing) > max_turnovers:
                text = f"{poor.name} has waited below a fair share while {rich.name} started {len(passing)} tasks"
                return Breach(Promise.SHARES_ARE_FAIR, to_s, text, is_slow=self._has_stopped_waiting(poor, to_s))
        return None

    def _has_stopped_waiting(self, user: _User, time_s: float) -> bool:
        """Whether the user has started a task since `time_s`, or has no job left that waited then."""
        if any(owner == user and process.start_s >= time_s for process, owner in self._user_of.items()):
            return True
        works = self.users[user]
        return all(isinstance(work, JobTrace) and self._facts.has_stopped_waiting(work, time_s) for work in works)

    def _find_owed_hosts(self, poor: _User, rich: _User, from_s: float, to_s: float) -> set[str]:
        """The hosts where the ends of the rich user's tasks would free up capacity for a task that the poor user is
        owed."""
        if not self._facts.is_calm(from_s, to_s):
            return set()

        present = [process for process in self._user_of if process.works_at(to_s)]
        own = [process for process in present if self._counts_for(poor, process, rich)]
        theirs = [process for process in present if self._counts_for(rich, process, poor)]
        lead = self._share_of(theirs) - self._share_of(own)
        lead -= max((self._share_of([process]) for process in theirs), default=0)
        staying = [process for process in present if self._user_of[process] != rich or self._is_lasting(process)]

        owed = set()
        for want in self._wants(poor, staying, from_s, to_s):
            for host in want.hosts if lead > self._dominant_share(want.amounts) else ():
                needed = _sum([want.amounts, *(process.amounts for process in staying if process.host == host.name)])
                if needed <= Counter(host.amounts):
                    owed.add(host.name)
        return owed

    def _counts_for(self, user: _User, process: Process, other: _User) -> bool:
        """Users of different roles are compared by their roles' shares."""
        owner = self._user_of[process]
        return owner == user if user.role == other.role else owner.role == user.role

    def _is_lasting(self, process: Process) -> bool:
        """Whether it is an executor, or the instance of a service."""
        instance = self._facts.instance_of.get(process)
        return not process.task_id or (instance is not None and not instance.group)

    def _wants(self, user: _User, staying: list[Process], from_s: float, to_s: float) -> Iterator[_Want]:
        """Yield the user's waiting tasks. A staying process rules its host out by a fixed port or a constraint too."""
        facts = self._facts
        hosts = [host for host in facts.record.hosts if is_open(facts, host, from_s, to_s)]
        for work in self.users[user]:
            if isinstance(work, JobTrace):
                for request in sure_requests(facts, work, from_s, to_s):
                    if request.count == 1 and not (request.workers or request.is_exclusive):
                        left = Vacancies(facts, hosts, staying, to_s)
                        anywhere = request._replace(is_host_unknown=False)
                        suitable = [host for host in hosts if left.with_hosts([host]).has_space(anywhere)]
                        yield _Want(request.shape.amounts, suitable)
            elif work.start_s <= from_s and to_s <= work.end_s:
                yield _Want(work.amounts, [host for host in hosts if host.name not in work.avoided_hosts])

    def _share_of(self, processes: Iterable[Process]) -> float:
        return self._dominant_share(_sum(process.amounts for process in processes))

    def _dominant_share(self, amounts: Amounts) -> float:
        return max((amounts.get(name, 0) / total for name, total in self._totals.items() if total), default=0)


def _sum(parts: Iterable[Amounts]) -> Counter[str]:
    total = Counter[str]()
    for amounts in parts:
        total.update(amounts)
    return total
