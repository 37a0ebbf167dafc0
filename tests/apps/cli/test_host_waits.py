"""`drain --watch` and `volume move` outlast a restart of the masters, and end when a host is lost."""

from collections.abc import Callable
from types import SimpleNamespace

import pytest

from mesos_actor.apps.cli import events
from mesos_actor.testing import SimCluster, cluster
from tests.actors.reservations.scenes import VOLUME, database
from tests.features.history.old_cluster import Typed, type_command
from tests.features.results.saved_files import batch
from tests.simulation.cluster.drain_scene import load

pytestmark = pytest.mark.slow

MAX_POLLS = 200


def watch(sim: SimCluster, line: str, meanwhile: Callable[[], object]) -> Typed:
    """Type a command that polls. `meanwhile` happens in its first pause."""
    pauses = []

    async def sleep(seconds: float) -> None:
        pauses.append(seconds)
        assert len(pauses) < MAX_POLLS, "the command does not end"
        if len(pauses) == 1:
            meanwhile()
        else:
            sim.run(1)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(events, "asyncio", SimpleNamespace(sleep=sleep))
        return type_command(sim, line, "cluster")


def restart_master(sim: SimCluster, unwatched_s: float) -> None:
    sim.masters[0].crash()
    sim.run(100)
    sim.masters[0].start()
    sim.until(lambda: sim.leading() is not None)
    sim.run(unwatched_s)


@pytest.mark.parametrize(
    ("options", "unwatched_s", "end"),
    [("", 0, "drained"), ("--mark-gone", 0, "drained, and marked gone"), ("--mark-gone", 200, "marked gone")],
)
def test_a_drain_is_watched_through_a_restart(options: str, unwatched_s: int, end: str) -> None:
    sim = cluster(1)
    batch(sim, ["sleep", "9999"])
    sim.until(lambda: load(sim) == [1])

    typed = watch(sim, f"drain agent0 --deadline 10s --watch {options}", lambda: restart_master(sim, unwatched_s))

    assert typed.status == 0
    assert typed.text.endswith(f"agent0: {end}\n")
    assert "recovered, saving" not in typed.text


def test_a_move_is_watched_through_a_restart() -> None:
    sim = database()

    typed = watch(sim, f"volume move {VOLUME} --to agent1", lambda: restart_master(sim, 0))

    assert typed.status == 0
    assert f"{VOLUME}: on agent1\n" in typed.text


@pytest.mark.parametrize(("lost", "phase"), [(0, "sending"), (1, "sent")])
def test_the_wait_for_a_move_ends_when_one_of_its_hosts_is_lost(lost: int, phase: str) -> None:
    sim = database()

    def lose_host() -> None:
        sim.until(lambda: any(move.phase == phase for move in sim.agents[0].actor.resources.record.moves))
        sim.agents[lost].crash(machine=True)

    typed = watch(sim, f"volume move {VOLUME} --to agent1", lose_host)

    assert typed.status == 1
    assert f"agent{lost} is unreachable" in typed.text
