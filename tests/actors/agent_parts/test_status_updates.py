"""When an agent persists and sends the updates of its tasks."""

from mesos_actor.actors.agent_parts.status_updates import SAVE_TIMER
from mesos_actor.protocol.messages.containers import ContainerStarted
from mesos_actor.protocol.messages.records import StreamRecord
from tests.actors.agent_bench import acknowledge_all, agent, command, launch


def test_every_acknowledgement_is_soon_on_disk() -> None:
    bench = agent()
    for name in ("a", "b"):
        acknowledge_all(bench, bench.port(ContainerStarted(launch(bench, command(name)), 7)))
        bench.fire(SAVE_TIMER)

    assert [one.pending for one in bench.disk.values() if isinstance(one, StreamRecord)] == [(), ()]
