"""A gateway's mirror beside the master of `master_world.py`."""

from mesos_actor.features.gateway.mirroring.mirror import Event, Mirror
from mesos_actor.protocol.messages.watching import Changes
from tests.actors.master_world import World
from tests.simulation.gateway_checks import differences

GATEWAY = "peer:gateway/gateway"


def follow(world: World, mirror: Mirror) -> list[Event]:
    """Let the mirror catch up with the leading master; returns what it was told. It is equal to the tables then."""
    events: list[Event] = []
    while True:
        world.deliver(GATEWAY, mirror.question)
        world.advance(50)
        answers = world.take(GATEWAY, Changes)
        if not answers:
            break
        for answer in answers:
            events += mirror.apply(answer)
    assert differences(mirror.state, world.master) == []
    return events
