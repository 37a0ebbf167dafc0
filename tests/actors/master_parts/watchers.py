"""Watchers of the master's change feed."""

from mesos_actor.protocol.ids import OperationId, Term
from mesos_actor.protocol.messages.access import AccessTable
from mesos_actor.protocol.messages.watching import Changes, Watch
from tests.actors.master_world import World
from tests.protocol.access_rules import rule


def among_teams() -> World:
    world = World()
    rules = rule("@lab", members="eve mallory", roles="lab", users=":agent"), rule("ann", roles="ads")
    world.master.led.cluster.access.load(AccessTable(rules, enforced=True))
    return world


def watch(world: World, position: int = 0, principal: str = "eve") -> list[Changes]:
    """Send a Watch, and return the answers that its handler has given."""
    where, asked = f"peer:{principal}/x", OperationId(f"w{world.now_us}")
    world.deliver(where, Watch(asked, Term(bool(position)), position, as_client=True), principal)
    return world.take(where, Changes)
