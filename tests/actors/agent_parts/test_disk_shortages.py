"""Whom an agent terminates when removing ended sandboxes has not made room for the requests."""

from __future__ import annotations

import pytest

from mesos_actor.actors.agent_parts.disk_pressure import excess_of
from mesos_actor.actors.agent_parts.disk_shortages import MAX_LATE_US, over_requests
from mesos_actor.actors.agent_parts.workload import Workload
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.containers import (
    DiskShortage,
    GarbageCollected,
    KillContainer,
    SandboxSize,
    TolerateShortage,
)
from tests.actors.agent_parts.test_disk_pressure import kinds, measured
from tests.actors.test_agent import Bench, bench, command, launch

__all__ = ["bench"]

SHORT = DiskShortage("space", 100, 600, 700, 1)


@pytest.mark.parametrize(
    ("used_bytes", "late", "waited_us", "is_tolerated", "is_killed"),
    [
        (500, (), 0, False, True),
        (499, (), 0, True, False),
        (500, ("lab",), 0, False, False),
        (500, ("lab",), MAX_LATE_US, False, True),
    ],
)
def test_a_container_goes_only_if_that_is_enough_and_no_other_team_is_about_to_free_the_space(
    bench: Bench,
    monkeypatch: pytest.MonkeyPatch,
    used_bytes: int,
    late: tuple[str, ...],
    waited_us: int,
    is_tolerated: bool,
    is_killed: bool,
) -> None:
    monkeypatch.setattr(Workload, "teams", lambda self: dict.fromkeys(self.frameworks, "web"))
    launch(bench, command("a"))
    bench.port(SHORT)
    bench.now_us += waited_us
    bench.port(GarbageCollected((), 100, late_teams=late, free_bytes=100))

    messages = measured(bench, a=used_bytes)

    assert (TolerateShortage(is_tolerated) in messages, KillContainer in kinds(messages)) == (True, is_killed)


def test_no_request_covers_leftovers_and_more_suspects_go_for_them() -> None:
    names = [ContainerId(name) for name in ("a1", "l1", "l2", "l3")]
    sizes = [SandboxSize(name, 10, 1) for name in names[:3]] + [SandboxSize(names[3], 510, 1, leftover_bytes=500)]
    excess = {one.container_id: excess_of(one, 9_000, "space") for one in sizes}
    teams = {name: name[0] for name in names}

    assert [len(over_requests(sizes, excess, teams, 400, suspects)) for suspects in (1, 2, 8)] == [1, 2, 3]
