"""The order of several teams' launches."""

from __future__ import annotations

from mesos_actor.isolation.launcher.team_turns import TeamTurns


def test_teams_alternate_and_killed_launches_are_skipped() -> None:
    turns, ids = TeamTurns(), ["a1", "a2", "a3", "a4", "b1", "b2"]
    for one in ids:
        turns.add(one[0], one)
    ids.remove("a3")

    assert [turns.take(ids) for _ in range(6)] == ["a1", "b1", "a2", "b2", "a4", None]
    assert not turns.waiting
