"""What the tasks of a group share: their ports, and the sandbox that holds their volumes."""

from collections.abc import Sequence

import pytest
from msgspec.structs import replace

from mesos_actor.actors.framework import Framework, command_task
from mesos_actor.protocol.messages.containers import (
    ContainerExited,
    LaunchContainer,
    MakeRoom,
)
from mesos_actor.protocol.messages.values import Command, GroupVolume, Offer
from mesos_actor.protocol.resources.bundle import Resources
from tests.actors.agent_bench import FULL, M1, Bench, bench, command, only, run
from tests.simulation.cluster.competing_teams import among_teams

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


def test_a_task_may_bind_the_ports_of_its_group() -> None:
    sim = among_teams(0)
    agent = sim.add_agent("cpus:4;mem:1024;ports:[1-8]")
    sim.add_framework(Pod, principal="eve")
    sim.until(lambda: len(agent.running()) == 3)

    def closed() -> list[tuple[tuple[int, int], ...]]:
        launches = (one.launch for one in agent.survivors.containers.values() if not one.ended)
        return [tuple(pair for pair in one.closed_ports if pair[0] <= 8) for one in launches]

    assert closed() == [((4, 8),)] * 3


@pytest.mark.parametrize("volumes", [(), (GroupVolume("v", "v"),)], ids=["without volumes", "with a volume"])
def test_an_ended_tasks_sandbox_is_kept_while_its_group_uses_its_volumes(
    bench: Bench, volumes: tuple[GroupVolume, ...]
) -> None:
    tasks = (command(name, group="g", command=Command(("true",), group_volumes=volumes)) for name in "ab")
    told = bench.tell(M1, run(*tasks))
    first, _ = (one for one in told if isinstance(one, LaunchContainer))
    bench.port(ContainerExited(first.container_id, exit_status=0))

    assert (first.container_id in only(MakeRoom, bench.port(FULL)).keep) == bool(volumes)
