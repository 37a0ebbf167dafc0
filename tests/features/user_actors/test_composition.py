"""Parents and children, orderly ends, and results that cannot be sent."""

from typing import Any

import pytest

from mesos_actor import Actor, Ref, Rejected
from mesos_actor.features.user_actors.codec import encoded
from mesos_actor.testing import cluster


class Node(Actor):
    async def child(self) -> Ref[Any]:
        return await self.spawn(Node, max_restarts=0)

    async def dismiss(self, child: Ref[Any]) -> None:
        await self.stop_actor(child)

    def crash(self) -> None:
        raise ValueError("broken")

    def unsendable(self, is_large: bool) -> Any:
        return bytes(9 << 20) if is_large else object()

    def stops(self) -> int:
        return int(self.persisted("stops", 0))

    def on_stop(self) -> None:
        self.persist("stops", self.stops() + 1)


def test_a_failed_child_restarts_its_parent_and_ends_its_siblings() -> None:
    sim = cluster()
    actors = sim.actors()
    parent = actors.spawn(Node)
    first, second, third = (parent.ask(Node.child).result() for _ in range(3))
    parent.ask(Node.dismiss, third).result()
    sim.run(5)
    assert [actors.info(one).state for one in (second, third)] == ["running", "stopped"]

    first.tell(Node.crash)
    sim.run(15)

    assert actors.info(parent).restarts == 1
    assert actors.info(second).state == "stopped"
    assert parent.ask(Node.stops).result() == 0


@pytest.mark.parametrize("is_large", [False, True])
def test_an_actor_outlives_an_unsendable_result_and_stops_in_order(
    is_large: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(encoded, "__defaults__", (8 << 20,))
    actors = cluster().actors()
    node = actors.spawn(Node, name="node")
    with pytest.raises(Rejected, match="has run, but"):
        node.ask(Node.unsendable, is_large).result()

    actors.stop(node, keep_state=True)

    assert actors.spawn(Node, name="node").ask(Node.stops).result() == 1
