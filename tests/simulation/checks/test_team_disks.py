"""One team has data that no request covers, and another requests the disk."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from mesos_actor.actors.agent_parts import disk_shortages
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.access import ChangeAccess
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import CollectGarbage, LaunchContainer, TolerateShortage
from mesos_actor.protocol.messages.values import DiskRoom
from mesos_actor.simulation.cluster.agents import DISK_BYTES
from mesos_actor.simulation.world.containers import Run
from mesos_actor.testing import InvariantViolation, SimCluster, cluster
from tests.protocol.test_access import rule
from tests.simulation.checks.test_sharing import running, submit

GIB = 1 << 30


def runs(launch: LaunchContainer) -> Run:
    """`sleep N` writes N GiB, and ends at once if it has requested exactly that."""
    size_bytes = int(float(launch.command.argv[1]) * GIB)
    return Run(duration_us=1_000 if size_bytes == launch.requested_disk_bytes else None, written_bytes=size_bytes)


def teams(room: DiskRoom | None = None) -> SimCluster:
    resources = f"cpus:8;mem:1024;disk:{(DISK_BYTES - 5 * GIB) >> 20}"
    sim = cluster(agents=1, resources=resources, runs=runs, agent={"disk_room": room})
    sim.agents[0].has_project_quotas = True
    rules = tuple(rule(name, roles=name, users=":agent") for name in ("lab", "web", "ads"))
    sim.clients.ask(lambda operation_id: ChangeAccess(operation_id, rules))
    sim.run(1)
    return sim


def sizes_after_a_request(sim: SimCluster) -> list[int]:
    """The GiB in each sandbox, after ads has requested 60 of the 100."""
    sim.run(1)
    ads = submit(sim, 1, 20, "ads", by="ads", disk=60 * 1024)
    sim.run(7)
    assert running(ads) == 1 and not sim.agents[0].actor.conditions.all
    return sorted(size // GIB for size in sim.agents[0].survivors.written_bytes.values())


def the_largest_teams_sandboxes_go() -> None:
    sim = teams()
    submit(sim, 1, 4, "web", by="web", disk=4 * 1024)
    submit(sim, 5, 10, "lab", by="lab", disk=10 * 1024)
    assert sizes_after_a_request(sim) == [4, 10, 10, 10, 20]


def the_largest_teams_tasks_without_a_request_go() -> None:
    sim = teams()
    submit(sim, 1, 11, "web", by="web", mem=128)
    submit(sim, 7, 6, "lab", by="lab", mem=96)
    assert sizes_after_a_request(sim) == [6, 6, 6, 6, 11, 20]


def data_that_stays_is_tolerated_only_without_room() -> None:
    told: list[Message] = []
    for spare_bytes in (3 * GIB, 3 * GIB - 1):
        sim = teams(DiskRoom(spare_bytes, GIB))
        sim.world.listen(TolerateShortage, lambda _, message: told.append(message))
        sim.agents[0].survivors.written_bytes[ContainerId("a-destroyed-volume")] = 50 * GIB
        submit(sim, 1, 20, "ads", by="ads", disk=60 * 1024)
        sim.run(2)
        assert told.pop() == TolerateShortage(spare_bytes < 3 * GIB)


PLANTED: list[tuple[Callable[[], None], str, object]] = [
    (the_largest_teams_sandboxes_go, "replace", lambda *_, **__: CollectGarbage(1 << 40)),
    (the_largest_teams_tasks_without_a_request_go, "over_requests", lambda sizes, *_: sizes),
    (data_that_stays_is_tolerated_only_without_room, "may_tolerate", lambda *_: True),
]


@pytest.mark.parametrize("case", PLANTED, ids=[case[0].__name__ for case in PLANTED])
def test_a_scenario_passes_and_its_planted_bug_is_found(
    monkeypatch: pytest.MonkeyPatch, case: tuple[Callable[[], None], str, object]
) -> None:
    scenario, name, bug = case
    scenario()
    monkeypatch.setattr(disk_shortages, name, bug)
    with pytest.raises(InvariantViolation, match="requested-disk-is-free"):
        scenario()
