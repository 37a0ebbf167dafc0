"""What a team's group may keep of its ended tasks: no ports, and no sandbox that counts for nobody."""

from __future__ import annotations

from collections.abc import Sequence

import pytest
from msgspec.structs import replace

from mesos_actor.actors.framework import Framework, command_task
from mesos_actor.protocol.messages.containers import (
    CollectGarbage,
    ContainerExited,
    GarbageCollected,
    KillContainer,
    LaunchContainer,
    MeasureSandboxes,
    SandboxSize,
    SandboxSizes,
)
from mesos_actor.protocol.messages.values import Command, GroupVolume, Offer
from mesos_actor.protocol.resources.bundle import Resources
from tests.actors.agent_parts.test_disk_pressure import FULL
from tests.actors.test_agent import M1, Bench, bench, command, only, run
from tests.simulation.checks.test_starvation import among_teams

__all__ = ["bench"]


class Pod(Framework):
    roles = ("lab",)

    def on_offers(self, offers: Sequence[Offer]) -> None:
        self.suppress()
        tasks = [
            command_task(f"t{port}", ["sleep", seconds], Resources.parse(f"cpus:0.1;mem:32;ports:[{port}-{port}]"))
            for port, seconds in ((1, "1"), (2, "99"), (3, "99"))
        ]
        self.accept(offers[0], [replace(task, group="g") for task in tasks], refuse_s=99)


@pytest.mark.parametrize("crash_after_s", [None, 0.5, 1.2])
def test_a_group_loses_the_ports_of_an_ended_task(crash_after_s: float | None) -> None:
    sim = among_teams(0)
    agent = sim.add_agent("cpus:4;mem:1024;ports:[1-8]")
    sim.add_framework(Pod, principal="eve")
    sim.until(lambda: len(agent.running()) == 3)

    def closed() -> list[tuple[tuple[int, int], ...]]:
        launches = (one.launch for one in agent.survivors.containers.values() if not one.ended)
        return [tuple(pair for pair in one.closed_ports if pair[0] <= 8) for one in launches]

    assert closed() == [((4, 8),)] * 3
    if crash_after_s is not None:
        sim.run(crash_after_s)
        agent.crash()
        sim.run(1)
        agent.start()
    sim.run(2)

    assert closed() == [((1, 1), (4, 8))] * 2


@pytest.mark.parametrize("volumes", [(), (GroupVolume("v", "v"),)], ids=["without volumes", "with a volume"])
def test_an_ended_tasks_sandbox_is_removed_or_counts_for_its_group(
    bench: Bench, volumes: tuple[GroupVolume, ...], monkeypatch: pytest.MonkeyPatch
) -> None:
    tasks = (command(name, group="g", command=Command(("true",), group_volumes=volumes)) for name in "ab")
    told = bench.tell(M1, run(*tasks))
    first, second = (one for one in told if isinstance(one, LaunchContainer))
    monkeypatch.setattr(bench.agent.workload, "teams", lambda: {first.framework_id: "lab"})
    bench.port(ContainerExited(first.container_id, exit_status=0))

    assert (first.container_id in only(CollectGarbage, bench.port(FULL)).keep) == bool(volumes)
    bench.port(GarbageCollected((), 1))
    names = [name for _, name in only(MeasureSandboxes, bench.port(FULL)).containers]
    sizes = tuple(SandboxSize(name, 9_000 * (name == first.container_id), 1) for name in names)
    killed = [one.container_id for one in bench.port(SandboxSizes(sizes)) if isinstance(one, KillContainer)]
    assert killed == [second.container_id] * len(volumes)
