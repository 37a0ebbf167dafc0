"""Checks the bounds on a pool's rented hosts: their number, their idle time, and how fast the pool replaces hosts that
die.
"""

from collections.abc import Iterator
from itertools import pairwise

from mesos_actor.protocol.messages.hosts import Pool
from mesos_actor.simulation.judge.capacity import LEAVING_S
from mesos_actor.simulation.judge.facts import CLOCK_TOLERANCE, PATIENCE_S, Facts
from mesos_actor.simulation.judge.promises import Breach, Exemption, Promise
from mesos_actor.simulation.judge.record import NEVER, Rental, in_force

YOUNG_S = 60
"""The time after its launch within which a lost host counts as a failed launch."""
MAX_YOUNG_DEATHS = 4
"""The number of failed hosts in a row after which the exponential back-off, from 5 s, exceeds `MIN_PAUSE_S`."""
MIN_PAUSE_S = 35
"""The least pause before a pool rents another host after MAX_YOUNG_DEATHS failures in a row."""
MAX_UNUSED = 4
"""The most hosts beyond the pool's `max` that may be rented and ended without having run anything."""


def check_pools(facts: Facts) -> Iterator[Breach]:
    """Yield the breaches of all pools."""
    for name in dict.fromkeys(request.name for request in facts.record.pools):
        pools = [request.pool for request in facts.record.pools if request.name == name and request.pool is not None]
        rentals = [rental for rental in facts.record.rentals if rental.pool == name]
        if pools:
            yield from _check_max(facts, name, rentals)
            yield from _check_idle(facts, pools, rentals)
            yield from _check_terminations(facts, pools, rentals)
            yield from _check_pauses(facts, name, rentals)
            yield from _check_use(facts, pools, rentals)


def _check_max(facts: Facts, name: str, rentals: list[Rental]) -> Iterator[Breach]:
    requests = [request for request in facts.record.pools if request.name == name and request.pool is not None]
    for rental in rentals:
        current = in_force(requests, facts.decided_after_s(rental.start_s) - PATIENCE_S, rental.start_s)
        most = max((request.pool.max_hosts for request in current if request.pool is not None), default=0)
        count = sum(other.start_s <= rental.start_s < other.end_s for other in rentals)
        if count > most:
            yield Breach(Promise.RENT_IS_BOUNDED, rental.start_s, f"pool {name} had {count} hosts, and a max of {most}")
            return


def _check_idle(facts: Facts, pools: list[Pool], rentals: list[Rental]) -> Iterator[Breach]:
    patience_s = 2 * PATIENCE_S + max(pool.idle_ms for pool in pools) / 1_000
    for rental in rentals:
        processes = [process for process in facts.on_host[rental.host] if not facts.is_daemon(process)]
        host = facts.hosts.get(rental.host)
        joined_s = host.since_s if host else rental.start_s + max(pool.boot_timeout_ms for pool in pools) / 1_000
        due_s = facts.calm_deadline_s(max([joined_s, *(process.end_s for process in processes)]), patience_s)
        if due_s >= min(rental.end_s, facts.record.end_s) or facts.record.has_other_frameworks:
            continue

        count = sum(other.start_s <= due_s - patience_s and due_s < other.end_s for other in rentals)
        if host is None or count > max(pool.min_hosts for pool in pools):
            text = (
                f"{rental.host or 'a host'} of pool {rental.pool} is idle for {patience_s:.0f} s, and is still rented"
            )
            yield Breach(Promise.RENT_IS_BOUNDED, due_s, text)
            return


def _check_terminations(facts: Facts, pools: list[Pool], rentals: list[Rental]) -> Iterator[Breach]:
    """A pool switches a host off under running work only for a cause."""
    for rental in rentals:
        if not rental.host or rental.is_lost or rental.end_s == NEVER or _cause_of_termination(facts, pools, rental):
            continue
        cut_short = (process for process in facts.on_host[rental.host] if process.end_s == rental.end_s)
        for process in cut_short:
            if process in facts.instance_of and not facts.is_daemon(process):
                text = f"pool {rental.pool} terminated {rental.host} under {facts.instance_of[process]}"
                yield Breach(Promise.KILLS_HAVE_CAUSES, rental.end_s, f"{text}, without a cause")
                return


def _cause_of_termination(facts: Facts, pools: list[Pool], rental: Rental) -> Exemption | None:
    host = facts.hosts[rental.host]
    time_s = rental.end_s
    if facts.is_pool_shrinking(rental.pool, time_s) or time_s >= host.ends_s - LEAVING_S:
        return Exemption.HOST_LEAVES
    if any(cordon.deadline_s <= time_s for cordon in facts.cordons(host.name, 0, time_s)):
        return Exemption.DRAIN
    if facts.has_launch_failed(host, time_s):
        return Exemption.LAUNCH_HAS_FAILED

    timeout_s = min(pool.boot_timeout_ms for pool in pools) / 1_000
    is_given_up = facts.away_s(host.name, host.since_s, time_s) >= timeout_s * CLOCK_TOLERANCE
    return Exemption.HOST_STAYED_AWAY if is_given_up else None


def _check_pauses(facts: Facts, name: str, rentals: list[Rental]) -> Iterator[Breach]:
    deaths = 0
    for earlier, later in pairwise(rentals):
        is_young = earlier.is_lost and earlier.end_s - earlier.start_s < YOUNG_S
        if earlier.end_s > later.start_s:
            continue  # they were started together
        deaths = deaths + 1 if is_young else 0
        answers = (answer for answer in facts.record.answers if answer.time_s > earlier.end_s)
        is_told = any(problem.kind.startswith("pool-") for answer in answers for problem in answer.problems)
        if deaths >= MAX_YOUNG_DEATHS and later.start_s - earlier.end_s < MIN_PAUSE_S and not is_told:
            text = f"{deaths} hosts of pool {name} in a row died young, and the next was rented without a pause"
            yield Breach(Promise.RENT_IS_BOUNDED, later.start_s, text)
            return


def _check_use(facts: Facts, pools: list[Pool], rentals: list[Rental]) -> Iterator[Breach]:
    """A pool does not rent host after host for nothing."""
    ended = (rental for rental in rentals if rental.host and not rental.is_lost and rental.end_s < facts.record.end_s)
    unused = [
        rental for rental in ended if not facts.on_host[rental.host] and facts.is_calm(rental.start_s, rental.end_s)
    ]
    most = MAX_UNUSED + max(pool.max_hosts for pool in pools) * max(1, len(facts.record.jobs))
    if len(unused) > most and not any(pool.min_hosts for pool in pools):
        text = f"pool {unused[0].pool} has rented {len(unused)} hosts that ran nothing"
        yield Breach(Promise.RENT_IS_BOUNDED, unused[-1].end_s, text)
