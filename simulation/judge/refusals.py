"""Checks that a host that refuses a checkpoint is left alone for a while."""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator

from mesos_actor.simulation.judge.facts import Facts
from mesos_actor.simulation.judge.promises import Breach, Promise

WINDOW_S = 30
"""The time within which the tries are counted."""
MAX_TRIES = 20
"""The most tries in that time: one every two seconds, and some after a change of leader. The copies for one launch
count once, since they begin in the same second.
"""


def check_refusals(facts: Facts) -> Iterator[Breach]:
    """Yield a breach for each host that was sent a checkpoint again and again, although it had refused that."""
    for host in facts.record.hosts:
        seconds_by_line: dict[str, set[int]] = defaultdict(set)
        for line, time_s in host.refusals:
            seconds_by_line[line].add(int(time_s))

        for tries_s in map(sorted, seconds_by_line.values()):
            for index, time_s in enumerate(tries_s):
                if index - bisect_left(tries_s, time_s - WINDOW_S) >= MAX_TRIES:
                    text = f"{host.name} has refused one checkpoint more than {MAX_TRIES} times in {WINDOW_S} s"
                    yield Breach(Promise.REFUSING_HOSTS_REST, time_s, text)
                    break
