"""The ledger of an agent's memory, under any order of launches, ends and releases."""

from __future__ import annotations

from collections import Counter

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from mesos_actor.isolation.cgroups.memory_ledger import FREE_BYTES, Account, MemoryLedger

UNIT, CAPACITY = 2 * FREE_BYTES, 8
Step = tuple[int, int, bool]
"""A container, its new request in units as far as the master has them, and whether it then frees its excess."""
STEPS = st.lists(st.tuples(st.integers(0, 5), st.integers(0, CAPACITY), st.booleans()), max_size=30)
RELAUNCH: list[Step] = [(0, 6, False), (0, 0, False), (2, 6, False)]


def play(steps: list[Step]) -> None:
    ledger = MemoryLedger(CAPACITY * UNIT)
    for number, units, frees in steps:
        name, team = str(number), "ab"[number % 2]
        others_bytes = sum(one.request_bytes for key, one in ledger.accounts.items() if key != name)
        request_bytes = min(units * UNIT, CAPACITY * UNIT - others_bytes)
        ceiling_bytes = ledger.accounts.get(name, Account(team, 0, 0)).ceiling_bytes
        ledger.set(name, Account(team, request_bytes, min(ceiling_bytes, request_bytes) if frees else ceiling_bytes))
        queue = [*ledger.waiting]
        granted = ledger.grant()

        ceilings = Counter[str]()
        for one in ledger.accounts.values():
            ceilings[one.team] += one.ceiling_bytes
        assert ceilings.total() <= CAPACITY * UNIT + 2 * FREE_BYTES, "memory is given out twice"
        assert ceilings == ledger.ceilings_bytes
        assert granted == queue[: len(granted)]
        assert bool(ledger.waiting) == bool(ledger.debtors()), "a request waits exactly while somebody owes it"


@given(STEPS)
@example(RELAUNCH)
def test_the_ceilings_never_exceed_the_agents_memory(steps: list[Step]) -> None:
    play(steps)


def test_a_ledger_that_forgets_the_excess_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Account, "excess_bytes", 0)

    with pytest.raises(AssertionError, match="memory is given out twice"):
        play(RELAUNCH)


@pytest.mark.parametrize(("capacity_bytes", "kept_bytes"), [(None, 100 * UNIT), (UNIT, FREE_BYTES)])
def test_requests_alone_never_wait(capacity_bytes: int | None, kept_bytes: int) -> None:
    ledger = MemoryLedger(capacity_bytes)
    ledger.set("ended", Account("a", 0, kept_bytes))
    ledger.set("new", Account("b", 5 * UNIT, 0))

    assert (ledger.grant(), ledger.debtors()) == (["new"], [])
