"""Oversubscription and pinned processors among several teams."""

from __future__ import annotations

from typing import Any

import pytest

from mesos_actor.actors.framework import command_task
from mesos_actor.actors.sharing import oversubscription
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.resources.bundle import MIB, Resources
from mesos_actor.protocol.validation.team_limits import among_teams_error
from mesos_actor.testing import InvariantViolation, Run, SimCluster, cluster
from tests.simulation.checks.test_sharing import preempted, running, submit
from tests.simulation.checks.test_starvation import set_teams

LIGHT, BUSY, LARGE = 1_001, 1_002, 1_003
"""Durations of `sleep` that choose a behaviour."""


def runs(launch: LaunchContainer) -> Run:
    cpus_milli, rss_mib = {LIGHT: (500, 1), BUSY: (3_000, 1), LARGE: (0, 750)}[int(launch.command.argv[1])]
    return Run(duration_us=None, cpus_milli=cpus_milli, rss_bytes=rss_mib * MIB)


def lending(permille: int = 700, has_teams: bool = True) -> SimCluster:
    """One agent with 4 cpus."""
    settings = {"oversubscription_permille": permille}
    sim = cluster(agents=1, resources="cpus:4;mem:1024", runs=runs, agent=settings)
    if has_teams:
        set_teams(sim)
    sim.run(3)
    return sim


def evicted_by(seconds: int, **group: Any) -> int:
    """How many of two revocable tasks a task of another team gets preempted."""
    sim = lending()
    borrower = submit(sim, 2, LIGHT, "ads", by="ann", revocable="cpus", cpus=0.5)
    sim.until(lambda: running(borrower) == 2, 5)
    rival = submit(sim, 1, seconds, "lab", by="eve", **group)
    sim.run(10)
    assert running(rival) == 1
    return preempted(borrower)


def test_only_the_use_of_requested_cpus_evicts_another_team() -> None:
    assert evicted_by(BUSY, cpus=0.01) == evicted_by(LARGE, cpus=0.01, mem=760) == evicted_by(LIGHT, cpus=2) == 0
    assert evicted_by(BUSY, cpus=2) == 1


def test_pinned_processors_are_not_lent() -> None:
    assert evicted_by(LIGHT, cpus=2, limits={"pinned_cpus": 1}) == 1


def test_an_eviction_for_idle_time_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(oversubscription, "_load_among_teams", lambda load, *_: (load[0], 0))
    with pytest.raises(InvariantViolation, match="idle-time-evicts-nobody"):
        evicted_by(BUSY, cpus=0.01)


def borrows_memory_before_the_teams() -> tuple[int, int, frozenset[str]]:
    """The preempted and the running tasks of a borrower after the table is set, and what the agent lends then."""
    sim = lending(has_teams=False)
    borrower = submit(sim, 1, LIGHT, "lab", by="eve", revocable=True)
    sim.until(lambda: running(borrower) == 1, 5)
    set_teams(sim)
    sim.run(8)
    return preempted(borrower), running(borrower), sim.agents[0].actor.workload.revocable.names()


def test_a_second_team_ends_the_lending_of_memory() -> None:
    assert borrows_memory_before_the_teams() == (1, 0, frozenset({"cpus"}))


def test_memory_that_stays_borrowed_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(oversubscription, "_load_among_teams", lambda *_: (0, 0))
    with pytest.raises(InvariantViolation, match="lent-resources-return"):
        borrows_memory_before_the_teams()


def test_an_old_offer_of_revocable_memory_cannot_be_used() -> None:
    size = Resources.of(cpus=1, mem=32)
    assert "request regular 'mem'" in str(among_teams_error(command_task("t", ["true"], size.as_revocable())))
    assert among_teams_error(command_task("t", ["true"], size.as_revocable(("cpus",)))) is None
