"""A replica at rest saves work, and behaves exactly like one that runs whole turns."""

from collections.abc import Callable

import pytest

from mesos_actor.raft.replica import Replica
from mesos_actor.simulation.cluster.masters import SimMaster
from mesos_actor.simulation.world.world import World
from mesos_actor.testing import cluster

Upset = Callable[[World, SimMaster], None]


def isolate(world: World, master: SimMaster) -> None:
    for other in world.hosts:
        world.cut(master.name, other)


UPSETS: dict[str, Upset] = {
    "isolation": isolate,
    "crash": lambda _, master: master.crash(),
    "lost disk": lambda _, master: master.wipe(),
    "pause": lambda _, master: master.host.pause(6_000_000),
    "clock": lambda _, master: master.host.set_clock(0, 300_000),
    "full disk": lambda _, master: master.host.fill_disk(full=True),
}


def play(upset: Upset, leads: bool) -> World:
    sim = cluster(masters=3, agents=1, seed=1)
    sim.run(5)
    upset(sim.world, next(master for master in sim.masters if master.leads == leads))
    sim.run(8)
    sim.world.calm()
    sim.run(8)
    return sim.world


def test_idle_replicas_come_to_rest() -> None:
    sim = cluster(masters=3, agents=1, seed=1)
    sim.run(5)
    rests = [master.replica.rest for master in sim.masters]

    sim.run(10)

    assert None not in rests
    assert [master.replica.rest for master in sim.masters] == rests


@pytest.mark.parametrize("leads", [True, False])
@pytest.mark.parametrize("upset", UPSETS)
def test_rest_changes_no_event(monkeypatch: pytest.MonkeyPatch, upset: str, leads: bool) -> None:
    resting = play(UPSETS[upset], leads)
    monkeypatch.setattr(Replica, "try_to_rest", lambda self: None)
    restless = play(UPSETS[upset], leads)

    assert resting.trace() == restless.trace()
    assert resting.logs == restless.logs
