"""Prevents the starvation of **guests**, the frameworks that declare no demand, by gathering freed capacity on a host
until their tasks fit.

On a full cluster, resources come free in pieces. A guest with larger tasks declines each piece, and somebody with small
tasks takes it. So when a task has ended, and a richer job is about to take the capacity, the host is kept for the guest
instead. The guest is offered the capacity each time that it grows, until it launches something or has declined it all.

A guest is **trusted** while the size of its tasks is known and gathering for that size works. For any other guest, a
gathering is a **guess**: it collects all that richer jobs hold on the host. The guest may want nothing at all, so
guesses run one at a time, with pauses. A gathering only cuts offers: it preempts nothing, rents nothing, and is not
stored. docs/internals/scheduler.md, "Frameworks that declare nothing", has the rules with an example.
"""

from collections.abc import Sequence
from itertools import islice
from operator import add, sub
from typing import NamedTuple

from mesos_actor.actors.master_parts.scheduling.elastic import is_owed
from mesos_actor.actors.master_parts.scheduling.facts import Occupant
from mesos_actor.actors.master_parts.scheduling.guests import (
    CREDIT_PER_HOST,
    FIRST_CREDIT,
    MAX_CREDIT,
    Gathering,
    Guest,
)
from mesos_actor.actors.master_parts.scheduling.host import NOTHING, Bundle, Host, trimmed, within_spare
from mesos_actor.actors.master_parts.scheduling.plans import is_owed_before, is_running_service, max_age_us
from mesos_actor.actors.master_parts.scheduling.queue.nodes import Node, QueueEntry
from mesos_actor.actors.master_parts.scheduling.queue.quota_book import UNLIMITED, Meter
from mesos_actor.actors.master_parts.scheduling.queue.role_tree import MILLIONTHS
from mesos_actor.actors.master_parts.scheduling.queue.trial_quotas import TrialQuotas
from mesos_actor.actors.master_parts.scheduling.state import SchedulingState
from mesos_actor.actors.master_parts.scheduling.vectors import Vector, contains
from mesos_actor.protocol.messages.values import Task
from mesos_actor.protocol.resources.bundle import Resources

ANSWER_US = 15_000_000
"""The time allowed for an offer to go round the frameworks that decline it."""
MAX_CLUSTER_US = 20 * 60 * 1_000_000
"""The time after which a gathering as large as the whole cluster expires. One for a tenth of the cluster lasts ten
times as long.
"""
CHANCES_PER_HOST = 2
"""The number of task ends per host after which most hosts have had one. Each end is a chance to begin a gathering."""
CHANCES_PER_EXECUTOR = 8
"""The number of chances that a guest gets to fill its present hosts, before capacity gathers for a further executor,
which takes capacity from tasks.
"""
MAX_TRIED_SIZES = 8
"""The most task sizes that are tried in vain for one guest."""
MAX_EXAMINED = 16
"""The most guests that are considered for one offer. The next offer goes on with the others."""


class _Prospect(NamedTuple):
    """The capacity that a guest would have on a host if the richer jobs' tasks there ended, and by when those should
    have ended.
    """

    capacity: Vector
    by_us: int


class Gatherer:
    """The logic that gathers freed capacity on hosts for frameworks without declared demand: it begins and ends
    gatherings, and cuts others' offers. All its state is in `state.gatherings`.
    """

    def __init__(self, state: SchedulingState) -> None:
        self._state = state
        self._book = state.gatherings

    # -- what guests do

    def _note_answer(self, job: QueueEntry) -> Guest:
        if job not in self._book.guests:
            self._book.guests[job] = Guest(job)
        self._book.guests[job].answered_us = self._state.now_us
        return self._book.guests[job]

    def note_needs(self, job: QueueEntry, sizes: Sequence[Resources], excluded: Host | None) -> None:
        """Note the sizes that the job has named for its tasks, and a host that it never uses."""
        guest = self._note_answer(job)
        stated = tuple(map(self._state.kinds.vector, sizes))
        if stated != guest.stated_sizes:
            guest.stated_sizes = stated
            guest.credit = FIRST_CREDIT
        if excluded is not None:
            guest.unused_hosts.add(excluded)
            if excluded in guest.hosts:
                self._book.end(excluded, self._state.now_us)

    def note_decline(self, job: QueueEntry, host: Host, offered: Resources) -> None:
        """Note that the job has used nothing of an offer. If no more can gather there, the host is kept no longer."""
        guest = self._note_answer(job)
        vector = self._state.kinds.vector(offered)
        guest.declines += 1
        if offered.millicpus() or not guest.last_declined:  # the memory that is left on a full host tells little
            guest.last_declined = offered

        if host in guest.hosts:
            gathering = self._book.on[host]
            if contains(vector, gathering.size):
                self._give_up(host)
            elif contains(
                vector,
                map(min, gathering.size, self._prospect(job, host, gathering.rivals, gathering.quota_rival).capacity),
            ):
                # Somebody with a better right has taken a part, which says nothing about the guest.
                self._book.end(host, self._state.now_us)

    def note_launch(self, job: QueueEntry, host: Host, tasks: Sequence[Task], used: Resources) -> None:
        """Note that the job has launched these tasks, which hold `used` together."""
        guest = self._note_answer(job)
        kinds = self._state.kinds
        guest.declines = 0
        guest.has_executors = tasks[0].executor is not None
        sizes = [used] if tasks[0].group else map(_size_of, tasks)
        guest.launched_size = max(map(kinds.vector, sizes), key=self._state.tree.share_of)
        guest.unused_hosts.discard(host)
        if kept := self._kept_host_for(job, host):
            gathering = self._book.on[kept]
            gathering.gain = tuple(map(add, gathering.gain, kinds.vector(used)))
            if max(gathering.gain) > 0:
                guest.credit = min(MAX_CREDIT, max(FIRST_CREDIT, guest.credit + 1))
                self._book.end(kept, self._state.now_us, is_used=True)

        # The launch shows what the guest wants. If it only replaces its own task, a guess would otherwise last for as
        # long as the richer jobs' longest task.
        for guessed in [kept for kept in guest.hosts if self._book.on[kept].is_guess]:
            self._book.end(guessed, self._state.now_us)

    def note_end(self, job: QueueEntry, host: Host, vector: Vector) -> None:
        """Note that tasks of any job have ended, and that `vector` is free again."""
        if kept := self._kept_host_for(job, host):
            gathering = self._book.on[kept]
            gathering.gain = tuple(map(sub, gathering.gain, vector))

        free_before = map(sub, host.free_vector, vector)
        was_busy = any(2 * free <= total for free, total in zip(free_before, host.total_vector, strict=True) if total)
        was_at_limit = not contains(self._state.free_capacity(job), map(add, vector, vector))
        if was_busy or was_at_limit:
            self._book.freed_us[host] = self._state.now_us

    def _kept_host_for(self, job: QueueEntry, host: Host) -> Host | None:
        """The gathering for which the job's tasks on `host` count. Capacity in a quota can be used on any host."""
        hosts = self._book.guests[job].hosts if job in self._book.guests else {}
        if host in hosts:
            return host
        return next((kept for kept in hosts if self._book.on[kept].quota_rival is not None), None)

    # -- offers to others

    def cut(self, job: QueueEntry, host: Host, bundle: Bundle) -> Bundle:
        """Return the part of an offer that no guest needs, like `spare`, and begin a gathering if one is due."""
        if host in self._book.freed_us and host not in self._book.on:
            self._begin_for_somebody(host, job)

        if self.is_kept_from(job, host):
            self._book.on[host].rivals.add(_contender_of(job))
        return self.spare(job, host, bundle)

    def spare(self, job: QueueEntry, host: Host, bundle: Bundle) -> Bundle:
        """Return the part of `bundle` that no guest needs; the same object if that is all of it."""
        # Pieces that went round slow guests one by one would never be free together.
        if host in self._book.on and job in self._book.guests and self._is_offered_to_guest(host):
            return NOTHING, self._state.kinds.zero
        if job.account is not None and host not in self._state.claims:
            bundle = trimmed(bundle, self._spare_quota(job), self._state.kinds)
        if not self.is_kept_from(job, host):
            return bundle
        gathering = self._book.on[host]
        _, free = host.offerable(gathering.guest.job)
        return within_spare(host, bundle, tuple(map(sub, free, gathering.size)), gathering.guest.job, self._state.kinds)

    def _spare_quota(self, job: QueueEntry) -> list[int]:
        """How much of each kind the job may get without the capacity that gathers in its quotas."""
        left: dict[Meter, int] = {}
        for gathering in self._book.on.values():
            guest = gathering.guest.job
            if gathering.quota_rival is not None and self._goes_before(guest, job, gathering.rivals):
                for meter in _shared_limits(guest, job):
                    left[meter] = left.get(meter, meter.limit - meter.load) - gathering.size[meter.resource_index]

        spare = [UNLIMITED for _ in self._state.kinds.zero]
        for meter, amount in left.items():
            spare[meter.resource_index] = max(0, min(spare[meter.resource_index], amount))
        return spare

    def _available(self, guest: QueueEntry, host: Host, quota_rival: QueueEntry | None) -> Vector:
        """Return the capacity that has gathered for the guest so far."""
        _, free = host.offerable(guest)
        return free if quota_rival is None else tuple(map(min, free, self._state.free_capacity(guest)))

    def _is_offered_to_guest(self, host: Host) -> bool:
        used = self._state.facts.used
        return any(
            job in self._book.guests and held != used(job, host.agent_id) for job, (held, _) in host.taken.items()
        )

    def is_kept_from(self, job: QueueEntry, host: Host) -> bool:
        """Whether capacity gathers on the host for a guest that goes before the job."""
        gathering = self._book.on.get(host)
        if gathering is None or host in self._state.claims:
            return False
        return self._goes_before(gathering.guest.job, job, gathering.rivals)

    def _goes_before(self, guest: QueueEntry, job: QueueEntry, rivals: set[Node]) -> bool:
        state = self._state
        if job is guest or job.preferences.is_on_every_host or is_running_service(job):
            return False
        if job in state.overdue or is_owed_before(job, guest) or state.outranks(job, guest):
            return False
        return _contender_of(job) in rivals or is_owed_before(guest, job) or state.tree.has_less(guest, job)

    # -- the beginning

    def _begin_for_somebody(self, host: Host, taker: QueueEntry) -> None:
        state = self._state
        if host in state.claims or any(host in plan.hosts for job, plan in state.plans.items() if job in state.firm):
            return

        for job in list(islice(self._book.guests, MAX_EXAMINED)):
            guest = self._book.guests[job] = self._book.guests.pop(job)  # to the end of the line
            has_hosts_enough = len(guest.hosts) > guest.credit // CREDIT_PER_HOST
            if not self._is_present(guest) or has_hosts_enough or state.facts.is_withheld(job, host.agent_id):
                continue
            if self._goes_before(job, taker, set()) and self._begin(guest, host, taker):
                return

    def _is_present(self, guest: Guest) -> bool:
        """Whether the guest gets offers. One that declines without a filter is out of the order for a second
        at a time.
        """
        return guest.job.sort_key is not None or self._state.now_us - guest.answered_us < ANSWER_US

    def _has_missed_offer(self, guest: Guest, host: Host) -> bool:
        """Whether the guest's offers have been paused since capacity came free on the host. The offers of a guest that
        keeps declining without a filter are nearly always paused, so even capacity that suffices must be kept for it.
        """
        return guest.job.sort_key is None and guest.answered_us <= self._book.freed_us[host]

    def _begin(self, guest: Guest, host: Host, taker: QueueEntry) -> bool:
        """Begin to gather, if that is worth a try. Returns whether it is."""
        state = self._state
        limits = _shared_limits(guest.job, taker)
        tight = [meter for meter in limits if meter.limit - meter.load < host.total_vector[meter.resource_index]]
        quota_rival = taker if tight else None
        free = self._available(guest.job, host, quota_rival)
        is_trusted = guest.is_trusted()
        sizes = [size for size in guest.sizes() if contains(host.total_vector, size)]
        if not self._has_missed_offer(guest, host):
            sizes = [size for size in sizes if not contains(free, size)]
        if not ((is_trusted and sizes) or self._may_guess(guest, host, host.total_vector)):
            return False  # this spares most looks at the host's tasks

        prospect = self._prospect(guest.job, host, set(), quota_rival)
        if contains(free, prospect.capacity) or not all(prospect.capacity[:2]):
            return False

        sizes = [size for size in sizes if contains(prospect.capacity, size)]
        is_guess = not (is_trusted and sizes)
        size = prospect.capacity if is_guess else max(sizes, key=state.tree.share_of)
        if is_guess and not self._may_guess(guest, host, size):
            return False

        is_promising = bool(sizes) or (_is_untried(guest, size) and not is_trusted)
        guest.passed_chances += 1
        if guest.passed_chances <= self._chances_to_pass(guest, host, quota_rival, is_promising=is_promising):
            return False

        of_limits = (size[meter.resource_index] * MILLIONTHS // max(1, meter.limit) for meter in tight)
        share = min(MILLIONTHS, max(1, state.tree.share_of(size), *of_limits))
        self._book.on[host] = Gathering(
            guest,
            size,
            share,
            quota_rival,
            is_guess,
            since_us=state.now_us,
            until_us=min(prospect.by_us + ANSWER_US, state.now_us + MAX_CLUSTER_US * MILLIONTHS // share),
            rivals={_contender_of(job) for job in host.taken if self._goes_before(guest.job, job, set())},
            gain=state.kinds.zero,
        )
        guest.hosts[host] = None
        guest.passed_chances = 0
        return True

    def _chances_to_pass(self, guest: Guest, host: Host, quota_rival: QueueEntry | None, *, is_promising: bool) -> int:
        """How many chances the guest lets pass in the hope of a better host, before it takes this one."""
        host_count = len(self._state.hosts) if quota_rival is None else max(1, quota_rival.holds)
        one_round = CHANCES_PER_HOST * host_count
        if host in guest.unused_hosts:
            return 3 * one_round
        if not is_promising:
            return one_round
        needs_executor = guest.has_executors and guest.job not in host.taken
        return min(one_round, CHANCES_PER_EXECUTOR) if needs_executor else 0

    def _may_guess(self, guest: Guest, host: Host, size: Vector) -> bool:
        """Whether a gathering may begin as a guess now. A newcomer need not wait for the end of a pause: not for its
        first few hosts, nor for a new kind of host.
        """
        if any(gathering.is_guess for gathering in self._book.on.values()):
            return False
        if self._state.now_us >= self._book.guess_again_us(guest):
            return True
        is_early_try = guest.credit > 0 and host not in guest.unused_hosts
        return not guest.launched_size and (is_early_try or _is_untried(guest, size))

    def _prospect(self, guest: QueueEntry, host: Host, rivals: set[Node], quota_rival: QueueEntry | None) -> _Prospect:
        state = self._state
        richer = {job for job in host.taken if self._goes_before(guest, job, rivals)}
        staying = [(job, keeping.held) for job, keeping in state.kept.on(host.agent_id).items()]
        by_us = state.now_us + (0 if quota_rival is None else max_age_us(state.facts, quota_rival))
        for occupant in state.facts.occupants(host.agent_id):
            end_us = self._latest_end_us(occupant) if occupant.job in richer else 0
            by_us = max(by_us, end_us)
            if end_us <= state.now_us:
                staying.append((occupant.job, occupant.resources))

        capacity = host.capacity(guest).free
        for _, resources in staying:
            capacity = tuple(map(sub, capacity, state.kinds.vector(host.usable_part(guest, resources))))
        if guest.account is not None:
            capacity = tuple(map(min, capacity, self._quota_capacity(guest, host, staying, quota_rival)))
        return _Prospect(tuple(max(0, amount) for amount in capacity), by_us)

    def _quota_capacity(
        self, guest: QueueEntry, host: Host, staying: Sequence[tuple[QueueEntry, Resources]], rival: QueueEntry | None
    ) -> Vector:
        """What the quotas would allow the guest if only `staying` were on the host, the `rival` held nothing elsewhere,
        and all other gatherings were used.

        Today's free capacity would not do: the cluster's total counts as a limit, so a full cluster leaves none.
        """
        kinds = self._state.kinds
        trial = TrialQuotas(kinds.zero)
        if rival is not None:
            trial.charge(rival, _contender_of(rival).amounts, -1)
        for job, (held, _) in host.taken.items():
            if rival is None or _contender_of(job) is not _contender_of(rival):
                trial.charge(job, kinds.vector(held.unreserved()), -1)
        for job, resources in staying:
            trial.charge(job, kinds.vector(resources.unreserved()))

        for other_host, gathering in self._book.on.items():
            if other_host is not host and (account := trial.account_of(gathering.guest.job)):
                with account.counting_as_reclaimable():  # it takes the place of tasks that are still counted
                    account.charge(gathering.size)

        reserved = map(sub, host.capacity(guest).free, kinds.vector(host.total.unreserved()))  # consumed already
        return tuple(map(min, map(add, trial.free_capacity(guest), reserved), trial.user_capacity(guest)))

    def _latest_end_us(self, occupant: Occupant) -> int:
        if occupant.kind != "task" or occupant.runs_until_stopped:
            return 0
        return occupant.since_us + (occupant.time_limit_us or max_age_us(self._state.facts, occupant.job))

    # -- the end

    def expire(self, now_us: int) -> None:
        """End the gatherings whose time is up. Complete capacity is kept only until the guest could have answered."""
        self._book.freed_us = {
            host: time_us for host, time_us in self._book.freed_us.items() if now_us - time_us < ANSWER_US
        }
        for host, gathering in list(self._book.on.items()):
            free = self._available(gathering.guest.job, host, gathering.quota_rival)
            if not host.active or host in self._state.claims or not self._is_present(gathering.guest):
                self._book.end(host, self._state.now_us)
            elif not gathering.since_us <= now_us < gathering.until_us:
                self._give_up(host)
            elif contains(free, gathering.size):
                gathering.until_us = min(gathering.until_us, now_us + ANSWER_US)

    def _give_up(self, host: Host) -> None:
        gathering = self._book.on[host]
        self._book.end(host, self._state.now_us)

        # The guests that have shown no size are offered the same capacity, so one guess stands for them all.
        unknown = [guest for guest in self._book.guests.values() if not guest.sizes()] if gathering.is_guess else []
        for guest in dict.fromkeys((gathering.guest, *unknown)):
            guest.credit = guest.credit * 3 // 4
            guest.unused_hosts.add(host)
            if _is_untried(guest, gathering.size):
                guest.tried_sizes.append(gathering.size)


def _contender_of(job: QueueEntry) -> Node:
    """Return the node of the role tree whose share counts for the job. A user's batches have one share together."""
    return job.user.queue if job.preferences.is_queued else job


def _shared_limits(guest: QueueEntry, job: QueueEntry) -> list[Meter]:
    """The limits that bind both. The cluster's total is one only while it keeps others' guarantees from both."""
    if guest.account is None or job.account is None:
        return []
    theirs = set(job.account.all_meters())
    limits = [meter for meter in guest.account.all_meters() if meter in theirs and meter.limit < UNLIMITED]
    of_cluster = guest.account.chain[0].meters
    uses_guarantees = job.borrows_guarantees or is_owed(guest)
    return [meter for meter in limits if meter not in of_cluster or (meter.below and not uses_guarantees)]


def _is_untried(guest: Guest, size: Vector) -> bool:
    """Whether `size` has at least a tenth more of some kind than each size that was tried."""
    nearly = [amount * 9 // 10 for amount in size]
    return len(guest.tried_sizes) < MAX_TRIED_SIZES and not any(contains(tried, nearly) for tried in guest.tried_sizes)


def _size_of(task: Task) -> Resources:
    """What the task needs of a host on which its executor does not run yet."""
    return task.resources if task.executor is None else task.resources + task.executor.resources
