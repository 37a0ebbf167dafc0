"""What a fault is, and when the faults of a run are injected. Each schedule injects every fault at least once."""

import contextlib
import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from typing import NamedTuple

from tests.rig.faults import victims
from tests.rig.nodes import Node
from tests.rig.premises import Mark, Premises

OVERLAP_PAUSE_S = (0.1, 1.2)
ROUND_PAUSE_S = (12, 12)
MIN_SPREAD_PAUSE_S = 30


class Fault(NamedTuple):
    name: str
    inject: Callable[..., contextlib.AbstractContextManager[object]]
    """Takes the premises and the victims. It does the harm, tells the judge, and repairs the harm after the block."""
    choose: victims.Choice = victims.nobody
    lasts_s: tuple[float, float] = (0, 0)
    """The shortest and the longest time between the harm and its repair."""
    weight: int = 1
    """How often the fault is drawn, or how often a round has it."""
    lock: str = ""
    """Two faults with the same lock never overlap. A fault with a lock leaves its victims open to other faults."""
    interrupts: tuple[str, ...] = ()
    """The kinds of request that may fail meanwhile. No job may."""


class Strike(NamedTuple):
    fault: Fault
    victims: Sequence[Node]

    @property
    def locks(self) -> set[str]:
        return {self.fault.lock} if self.fault.lock else {node.host.name for node in self.victims}


Schedule = Callable[[Premises, Sequence[Fault], float], None]
"""Injects the faults for about so many seconds, and returns when all are repaired."""


def _inject(premises: Premises, strike: Strike) -> None:
    fault = strike.fault
    lasts_s = premises.rng.uniform(*fault.lasts_s)
    premises.say(" ".join([fault.name, *(node.name for node in strike.victims)]))

    start_s = premises.now_s()
    with fault.inject(premises, *strike.victims):
        time.sleep(lasts_s)
    premises.marks.append(Mark(start_s, fault.name, premises.now_s(), fault.interrupts))


def _check_alive(premises: Premises, under_way: Iterable[Strike] = ()) -> None:
    """No fault lets a program end by itself, not even a full disk."""
    locks = {lock for strike in under_way for lock in strike.locks}
    for node in premises.nodes:
        if node.host.name not in locks:
            node.check_alive()


def _inject_alone(premises: Premises, fault: Fault, pause_s: float) -> None:
    _inject(premises, Strike(fault, fault.choose(premises)))
    time.sleep(pause_s)
    _check_alive(premises)


def spread_out(premises: Premises, faults: Sequence[Fault], length_s: float) -> None:
    """Each fault once, in the given order, and evenly over the time."""
    start_s = premises.now_s()
    for number, fault in enumerate(faults, start=1):
        due_s = start_s + length_s * number / (len(faults) + 1)
        time.sleep(max(0, due_s - premises.now_s()))
        _inject_alone(premises, fault, MIN_SPREAD_PAUSE_S)
    time.sleep(max(0, start_s + length_s - premises.now_s()))


def in_rounds(
    premises: Premises, faults: Sequence[Fault], length_s: float, pause_s: tuple[float, float] = ROUND_PAUSE_S
) -> None:
    """One fault at a time, in whole rounds with a drawn order. `pause_s` has the bounds of the pause after a fault."""
    end_s = premises.now_s() + length_s
    deck = [fault for fault in faults for _ in range(fault.weight)]
    while True:
        premises.rng.shuffle(deck)
        for fault in deck:
            _inject_alone(premises, fault, premises.rng.uniform(*pause_s))
        if premises.now_s() >= end_s:
            return


def may_overlap(strike: Strike, under_way: Sequence[Strike], master_count: int) -> bool:
    """A host has one fault at a time. Only a single fault may take more than a minority of the masters."""
    if any(strike.locks & other.locks for other in under_way):
        return False
    hit = sum(node.kind == "master" for node in strike.victims)
    away = sum(node.kind == "master" for other in under_way for node in other.victims)
    return not hit or not away or 2 * (hit + away) < master_count


def overlapping(premises: Premises, faults: Sequence[Fault], length_s: float) -> None:
    """About one new fault every second, while the earlier ones still last."""
    end_s = premises.now_s() + length_s
    unused = list(faults)
    under_way: dict[Future[None], Strike] = {}
    with ThreadPoolExecutor(len(premises.nodes) + len(faults)) as threads:
        while unused or under_way or premises.now_s() < end_s:
            wanted = faults if premises.now_s() < end_s else unused
            if strike := _draw(premises, wanted, list(under_way.values())):
                under_way[threads.submit(_inject, premises, strike)] = strike
                unused = [fault for fault in unused if fault is not strike.fault]
            time.sleep(premises.rng.uniform(*OVERLAP_PAUSE_S))

            for repaired in [future for future in under_way if future.done()]:
                del under_way[repaired]
                repaired.result()
            _check_alive(premises, under_way.values())


def _draw(premises: Premises, faults: Sequence[Fault], under_way: Sequence[Strike]) -> Strike | None:
    """Return None if the drawn fault is not possible now."""
    if not faults:
        return None
    (fault,) = premises.rng.choices(faults, [fault.weight for fault in faults])
    strike = Strike(fault, fault.choose(premises))
    if not strike.victims and fault.choose is not victims.nobody:
        return None
    return strike if may_overlap(strike, under_way, premises.layout.masters) else None
