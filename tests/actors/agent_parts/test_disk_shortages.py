"""Whom an agent terminates when removing ended sandboxes has not made room for the requests."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from mesos_actor.actors.agent_parts.disk_pressure import MAX_LATE_US, excess_of
from mesos_actor.actors.agent_parts.disk_shortages import over_requests
from mesos_actor.actors.agent_parts.workload import Workload
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import (
    CollectGarbage,
    DiskShortage,
    GarbageCollected,
    KillContainer,
    MeasureSandboxes,
    SandboxSize,
    TolerateShortage,
)
from tests.actors.agent_parts.test_disk_pressure import FULL, kinds, measured
from tests.actors.test_agent import Bench, bench, command, launch, only

__all__ = ["bench"]

SHORT = DiskShortage("space", 100, 600, 700, 1)


@pytest.fixture
def among_teams(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> Bench:
    """An agent that runs the task `a` of the team `web`."""
    monkeypatch.setattr(Workload, "teams", lambda self: dict.fromkeys(self.frameworks, "web"))
    launch(bench, command("a"))
    bench.agent.workload.access.has_rivals = True
    return bench


def collected(bench: Bench, report: Message, *late: str) -> tuple[bool, list[Message]]:
    """Return whether the report's collection is patient, and what follows if it frees nothing."""
    order = only(CollectGarbage, bench.port(report))
    return order.is_patient, bench.port(GarbageCollected((), 100, late_teams=late, free_bytes=100))


@pytest.mark.parametrize(("used_bytes", "is_killed"), [(500, True), (499, False)])
def test_a_container_goes_only_if_that_is_enough(among_teams: Bench, used_bytes: int, is_killed: bool) -> None:
    collected(among_teams, SHORT)

    messages = measured(among_teams, a=used_bytes)

    assert (only(TolerateShortage, messages).is_tolerated, KillContainer in kinds(messages)) == (
        not is_killed,
        is_killed,
    )


@pytest.mark.parametrize(("report", "late"), [(SHORT, "web"), (SHORT, "lab"), (FULL, "web")])
def test_nothing_else_goes_at_first_while_sandboxes_are_being_removed(
    among_teams: Bench, report: Message, late: str
) -> None:
    assert collected(among_teams, report, late) == (True, [])
    among_teams.now_us += MAX_LATE_US

    is_patient, messages = collected(among_teams, report, late)

    assert not is_patient and MeasureSandboxes in kinds(messages + among_teams.port(report))
    assert KillContainer in kinds(measured(among_teams, a=500))


def test_room_to_lend_never_costs_another_team_its_sandboxes(among_teams: Bench) -> None:
    for _ in range(2):
        assert collected(among_teams, replace(SHORT, needed=100), "lab") == (True, [])
        among_teams.now_us += MAX_LATE_US


@pytest.mark.parametrize("is_tolerated", [False, True])
def test_a_late_team_neither_begins_nor_ends_the_tolerance(among_teams: Bench, is_tolerated: bool) -> None:
    for _ in range(2):
        collected(among_teams, replace(SHORT, is_tolerated=is_tolerated), "lab")
        among_teams.now_us += MAX_LATE_US

    assert measured(among_teams, a=499) == [TolerateShortage(is_tolerated)]


def test_a_shortage_takes_nothing_once_the_other_teams_are_gone(bench: Bench) -> None:
    assert bench.port(SHORT) == [TolerateShortage(True)]


def test_no_request_covers_leftovers_and_more_suspects_go_for_them() -> None:
    names = [ContainerId(name) for name in ("a1", "l1", "l2", "l3")]
    sizes = [SandboxSize(name, 10, 1) for name in names[:3]] + [SandboxSize(names[3], 510, 1, leftover_bytes=500)]
    excess = {one.container_id: excess_of(one, 9_000, "space") for one in sizes}
    teams = {name: name[0] for name in names}

    assert [len(over_requests(sizes, excess, teams, 400, suspects)) for suspects in (1, 2, 8)] == [1, 2, 3]
