"""Checks that a host's orderly shutdown signals every task before the power goes off. batches.py checks that the
shutdown fails no batch.
"""

from collections.abc import Iterator

from mesos_actor.simulation.judge.facts import IN_FLIGHT_S, Facts
from mesos_actor.simulation.judge.promises import Breach, Promise
from mesos_actor.simulation.judge.record import NEVER, Host, Stop

EXIT_S = 0.5
"""The most time from the agent's exit, with which the host's absence begins, until the power goes off."""


def check_stops(facts: Facts) -> Iterator[Breach]:
    """Yield a breach for each stop that has cut a process off."""
    for host in facts.record.hosts:
        for stop in host.stops:
            yield from _check_signals(facts, host, stop)


def _check_signals(facts: Facts, host: Host, stop: Stop) -> Iterator[Breach]:
    troubles = facts.troubles(host.name, stop.start_s - IN_FLIGHT_S, stop.power_off_s - EXIT_S)
    if any(not trouble.is_power_cut for trouble in troubles) or stop.power_off_s > facts.record.end_s:
        return

    for process in facts.on_host[host.name]:
        if process.end_s == stop.power_off_s and process.signalled_s == NEVER:
            text = f"{host.name} was stopped in order, and {process.task_id} lost its power without any signal"
            yield Breach(Promise.STOPS_ARE_ORDERLY, stop.power_off_s, text)
            return
