"""The rest of an accept that waits for its turn in the master is no unanswered offer."""

from collections.abc import Sequence

import pytest

from mesos_actor.actors.framework import Framework, command_task
from mesos_actor.actors.master_parts import launches, sessions
from mesos_actor.protocol.messages.values import Offer
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import TaskState
from tests.simulation.checks.sharing_scene import submit
from tests.simulation.cluster.competing_teams import among_teams


class Prompt(Framework):
    """Launches three tasks on its first offer, at once."""

    roles = ("ads",)
    has_launched = False

    def on_offers(self, offers: Sequence[Offer]) -> None:
        if self.has_launched:
            self.decline(offers)
            return
        self.has_launched, shape = True, Resources.of(cpus=1, mem=32)
        self.accept(offers[0], [command_task(name, ["sleep", "999"], shape) for name in "abc"])


@pytest.mark.parametrize(("wait_s", "timeout_s"), [(7, 30), (3, 2)])
def test_only_the_offer_timeout_ends_a_waiting_accept(
    wait_s: int, timeout_s: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """7 s exceed `offer_patience_ms`."""
    monkeypatch.setattr(launches, "TASKS_PER_TURN", 1)
    monkeypatch.setattr(sessions, "CHUNK_PAUSE_US", wait_s * 1_000_000)  # as behind many other chunks
    sim = among_teams(1, offer_timeout_ms=timeout_s * 1_000)
    mine = sim.add_framework(Prompt, principal="ann")
    sim.until(lambda: mine.framework.has_launched)
    submit(sim, 1, 999, "web", by="wendy")

    sim.run(2 * wait_s + 1)

    last = TaskState.RUNNING if wait_s < timeout_s else TaskState.DROPPED
    assert {one.task_id: one.state for one in mine.statuses} == {"a": TaskState.RUNNING, "b": last, "c": last}
