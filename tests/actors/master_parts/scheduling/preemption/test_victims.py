"""A plan chooses many small victims as it would one at a time but in few steps, and kills them in several passes."""

import random
from collections import Counter
from unittest.mock import patch

import pytest

from mesos_actor.actors.master_parts.scheduling.preemption.candidates import Candidate, VictimCandidate
from mesos_actor.actors.master_parts.scheduling.preemption.victims import Holder, VictimPlanner
from mesos_actor.actors.master_parts.scheduling.request import ResourceRequest
from mesos_actor.actors.master_parts.sharing import preemption as efforts
from mesos_actor.protocol.ids import FrameworkId
from mesos_actor.protocol.messages.agents import KillTask
from mesos_actor.protocol.messages.scheduler import Teardown
from mesos_actor.simulation.cluster.frameworks import SimFramework
from mesos_actor.testing import SimCluster
from tests.actors.master_parts.scheduling.quotas import quota
from tests.repetitions import thorough
from tests.simulation.checks.sharing_scene import preempted, running, set_quotas, submit
from tests.simulation.cluster.competing_teams import among_teams


def one_at_a_time(
    planner: VictimPlanner, candidate: Candidate, request: ResourceRequest
) -> list[VictimCandidate] | None:
    """The definition of `VictimPlanner._choose`. It leaves the candidate and the quotas as they were."""
    chosen: list[VictimCandidate] = []
    for holding in candidate.holdings:
        shortfall = planner._shortfall(candidate, request)
        is_helpful = shortfall is not None and holding.load.relieves(shortfall)
        if is_helpful and planner._may_end(Holder(holding.job, holding.occupant.kind == "offer")):
            planner._free(candidate, [holding], 1)
            chosen.append(holding)
    if planner._shortfall(candidate, request) is not None:
        planner._free(candidate, chosen, -1)
        return None

    needed = chosen[-1:]
    for holding in chosen[-2::-1]:
        planner._free(candidate, [holding], -1)
        if planner._shortfall(candidate, request) is not None:
            planner._free(candidate, [holding], 1)
            needed.append(holding)
    planner._free(candidate, needed, -1)
    return needed


@pytest.mark.parametrize("seed", [*range(2), *thorough(range(2, 6))])
def test_victims_are_the_same_as_when_chosen_one_at_a_time(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    rng, sizes, choose = random.Random(seed), list[int](), VictimPlanner._choose

    def compared(
        planner: VictimPlanner, candidate: Candidate, request: ResourceRequest
    ) -> list[VictimCandidate] | None:
        expected = one_at_a_time(planner, candidate, request)
        found = choose(planner, candidate, request)
        assert found == expected
        sizes.append(len(found or ()))
        return found

    monkeypatch.setattr(VictimPlanner, "_choose", compared)
    sim = among_teams(1)
    submit(sim, 1, 999, "lab", by="eve", cpus=rng.choice([0.1, 1]))
    for role, owner in rng.sample([("lab", "eve"), ("web", "wendy")] * 2, 4):
        submit(sim, rng.randrange(5, 8), 999, role, by=owner, cpus=rng.choice([0.05, 0.1]))
        sim.run(0.2)
    set_quotas(sim, quota("ads", "cpus:4;mem:1024"), quota("web", f"cpus:0.{rng.randrange(1, 4)}"))
    wanted = submit(sim, 1, 999, "ads", by="ann", cpus=rng.choice([2, 3.5]), mem=rng.choice([600, 700]))
    sim.run(2)

    assert running(wanted) == 1 and max(sizes) > 8


def many_victims() -> tuple[SimCluster, list[SimFramework]]:
    """A guaranteed task will need the resources of all 32 tasks of another team."""
    sim = among_teams(1)
    floods: list[SimFramework] = []
    for _ in range(2):
        floods.append(submit(sim, 16, 999, "lab", by="eve", cpus=0.125))
        sim.until(lambda: running(floods[-1]) == 16)
    set_quotas(sim, quota("ads", "cpus:4;mem:1024"))
    return sim, floods


def test_many_victims_are_chosen_in_few_steps_and_killed_in_several_passes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(efforts, "VICTIMS_PER_PASS", 10)
    sim, floods = many_victims()
    kills = Counter[int]()
    sim.world.listen(KillTask, lambda _host, _message: kills.update([sim.world.now_us]))

    with patch.object(VictimPlanner, "_free", autospec=True, side_effect=VictimPlanner._free) as free:
        wanted = submit(sim, 1, 999, "ads", by="ann", cpus=4)
        sim.until(lambda: running(wanted) == 1, 3)

    assert list(kills.values()) == [10, 10, 10, 2]
    assert sum(map(preempted, floods)) == 32
    assert free.call_count < 2 * 20  # the host is judged once, and used once


def test_victims_may_disappear_before_they_are_asked(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(efforts, "VICTIMS_PER_PASS", 1)
    sim, (older, _) = many_victims()
    wanted = submit(sim, 1, 999, "ads", by="ann", cpus=4)
    sim.until(lambda: preempted(older) == 1)

    sim.clients.ask(lambda name: Teardown(FrameworkId(older.framework.framework_id or ""), name))

    sim.until(lambda: running(wanted) == 1, 5)
