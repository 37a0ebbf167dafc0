"""One team tries to starve another by preemption, holds, idle offers and sheer size, in a simulated cluster."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

import pytest

from mesos_actor.actors.framework import Framework, command_task
from mesos_actor.actors.sharing.victims import Planner
from mesos_actor.protocol.ids import Role
from mesos_actor.protocol.messages.values import Demand, Offer
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.testing import InvariantViolation, SimCluster, cluster
from tests.actors.allocator.test_quota_book import quota
from tests.simulation.checks.test_sharing import outcome, preempted, running, set_quotas, submit

# -- repeated preemption


class Hunter(Framework):
    """Every two seconds, asks for `shape` on an agent where the role `prey` runs, and uses it for a moment."""

    roles = ("hunt",)

    def __init__(self, sim: SimCluster, shape: Resources) -> None:
        self.sim, self.shape, self.launches = sim, shape, 0

    def on_registered(self, framework_id: str) -> None:
        self.on_timer("hunt")

    def on_timer(self, name: str) -> None:
        self.set_timer("hunt", 2)
        for agent in self.sim.leader.cluster.agents.values():
            if any(task.role == "prey" and task.held for task in agent.tasks):
                self.request_demand([Demand(Role("hunt"), self.shape, 1, constraints=(f"agent=={agent.agent_id}",))])
                break

    def on_offers(self, offers: Sequence[Offer]) -> None:
        for offer in offers:
            self.launches += 1
            self.accept(offer, [command_task(f"h{self.launches}", ["true"], self.shape)])


def hunted_work_finishes(shape: str = "cpus:4", instances: int = 1, **group: Any) -> None:
    sim = cluster(agents=3, resources="cpus:4;mem:1024")
    set_quotas(sim, quota("hunt", "cpus:4"))
    prey = submit(sim, instances, 30, "prey", **group)
    sim.until(lambda: running(prey) >= instances)
    sim.add_framework(lambda: Hunter(sim, Resources.parse(shape)))
    assert outcome(sim, prey, 80) == "finished"
    assert 2 <= preempted(prey) <= 4 * instances


@pytest.mark.parametrize(
    ("shape", "instances", "group"),
    [
        ("cpus:0.1;mem:1000", 1, {}),
        ("cpus:4", 2, {"gang": True, "constraints": ["hostname:UNIQUE"]}),
        ("cpus:4", 1, {"sidecar": [{"name": "side", "command": ["sleep", "999"], "mem": 32}]}),
    ],
)
def test_hunted_work_finishes(shape: str, instances: int, group: dict[str, Any]) -> None:
    hunted_work_finishes(shape, instances, **group)


def test_protection_holds_only_against_the_same_team_and_not_when_guarantees_lack_resources() -> None:
    sim = cluster(agents=2)
    set_quotas(sim, quota("hunt", "cpus:3"), quota("web", "cpus:3"))
    prey = submit(sim, 1, 999, "prey", cpus=2, constraints=["hostname==host1"])

    def starts(role: str) -> bool:
        sim.until(lambda: running(prey) == 1)
        mine = submit(sim, 1, 0.1, role, cpus=3, constraints=["hostname==host1"])
        sim.run(1)
        return mine.ended

    assert [starts(role) for role in ("hunt", "hunt", "web", "hunt")] == [True, True, True, False]
    set_quotas(sim, quota("hunt", "cpus:4"))
    sim.run(1.5)
    assert (running(prey), preempted(prey)) == (0, 4)


def test_a_guarantee_that_is_used_again_and_again_is_served_at_once_beside_a_flood() -> None:
    sim = cluster(agents=4)
    set_quotas(sim, quota("web", "cpus:4"))
    floods = [submit(sim, 99, seconds, "flood", max_running=4) for seconds in (3.1, 4.3, 999)]
    for _ in range(8):
        sim.run(4)
        assert outcome(sim, submit(sim, 1, 0.1, "web", cpus=4), 1) == "finished"
    assert sum(map(preempted, floods)) >= 3


# -- planted bugs

PLANTED: list[tuple[Callable[[], None], str, object, str, object]] = [
    (hunted_work_finishes, "preemption-is-bounded", Planner, "_is_spared", lambda *_: False),
]


@pytest.mark.parametrize("scenario", dict.fromkeys(one[0] for one in PLANTED), ids=lambda one: one.__name__)
def test_without_a_bug(scenario: Callable[[], None]) -> None:
    scenario()


@pytest.mark.parametrize(("scenario", "found", "owner", "name", "bug"), PLANTED, ids=[one[1] for one in PLANTED])
def test_a_planted_bug_is_found(
    monkeypatch: pytest.MonkeyPatch, scenario: Callable[[], None], found: str, owner: object, name: str, bug: object
) -> None:
    monkeypatch.setattr(owner, name, bug)
    with pytest.raises(InvariantViolation, match=found):
        scenario()
