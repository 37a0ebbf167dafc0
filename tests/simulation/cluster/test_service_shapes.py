"""Services with an instance on every host, and with at most one task for each instance."""

import json
import random
from functools import partial
from typing import Any

import pytest

from mesos_actor.features.jobs.service import state
from mesos_actor.features.jobs.service.scheduler import Service
from mesos_actor.features.jobs.specs.services import service_spec
from mesos_actor.protocol.messages.clients import Instruct, MarkAgentGone
from mesos_actor.protocol.messages.hosts import CordonAgent
from mesos_actor.simulation.cluster.frameworks import SimFramework
from mesos_actor.testing import SimCluster, cluster
from tests.repetitions import thorough
from tests.simulation.cluster.drain_scene import drain, fail_over, fewest, load, uncordon
from tests.simulation.judge.scenes import promises_broken_in

SPEC = {"name": "db", "command": ["sleep", "99999"], "cpus": 1, "update": {"start_within": "20s"}}
LOST_S = 120
"""By then a silent agent is unreachable."""


def serve(sim: SimCluster, **fields: Any) -> SimFramework:
    added = sim.add_framework(lambda: Service(service_spec(SPEC | fields)))
    sim.run(15)
    return added


def request(sim: SimCluster, service: SimFramework, do: str, **fields: Any) -> None:
    wanted = json.dumps({"do": do, "spec": SPEC | fields} if do == "apply" else {"do": do}).encode()
    sim.clients.ask(lambda operation: Instruct(operation, service.framework.framework_id, wanted))


def containers(sim: SimCluster) -> list[list[str]]:
    return [agent.running() for agent in sim.agents]


@pytest.mark.slow
def test_every_host_follows_the_hosts_and_disturbs_no_other_instance() -> None:
    sim = cluster(3, attributes={"zone": "a"})
    sim.add_agent(attributes={"zone": "b"})
    service = serve(sim, every_host=True, constraints=["zone==a"])
    assert load(sim) == [1, 1, 1, 0]

    sim.add_agent(attributes={"zone": "a"})
    sim.clients.ask(lambda operation: CordonAgent(operation, sim.agents[2].agent_id, "", None))
    sim.run(15)
    assert load(sim) == [1, 1, 1, 0, 1]

    before = containers(sim)
    sim.agents[0].crash(machine=True)
    drain(sim, 1)
    sim.run(LOST_S)
    fail_over(sim)
    assert containers(sim) == [[], [], *before[2:]] and service.framework.state.spec.instances == 2

    sim.agents[0].start()
    uncordon(sim, 1)
    sim.run(30)
    assert load(sim) == [1, 1, 1, 0, 1] and containers(sim)[2:] == before[2:]


@pytest.mark.parametrize(("change", "expected"), [("hostname!=agent0", [0, 1, 1]), ("hostname==typo", [1, 1, 1])])
def test_an_update_of_every_host_keeps_the_instances_until_it_has_succeeded(change: str, expected: list[int]) -> None:
    sim = cluster(3)
    service = serve(sim, every_host=True)

    request(sim, service, "apply", every_host=True, constraints=[change])

    assert fewest(sim, 60) == sum(expected) and load(sim) == expected


@pytest.mark.slow
@pytest.mark.parametrize("ending", ["back", "gone", "restarted"])
def test_an_instance_that_is_cut_off_is_replaced_only_when_it_is_known_to_have_ended(ending: str) -> None:
    sim = cluster(2)
    service = serve(sim, at_most_one=True)
    before, home = containers(sim), sim.agents[load(sim).index(1)]
    agent_id = home.agent_id

    sim.world.cut("master", home.name)
    sim.run(LOST_S)
    service.host.crash()
    service.host.start()
    sim.run(LOST_S)
    assert containers(sim) == before and f"mesos-actor gone {agent_id}" in service.framework.state.unready["db.0.1"]

    if ending == "gone":
        home.crash(machine=True)
        sim.clients.ask(lambda operation: MarkAgentGone(operation, agent_id))
    elif ending == "restarted":
        request(sim, service, "restart")
        sim.run(5)
    sim.world.heal()
    sim.run(60)
    assert sum(load(sim)) == 1
    assert service.framework.state.ready == 1
    assert (containers(sim) == before) == (ending == "back")


def unrest(seed: int) -> None:
    sim, rng = cluster(3, seed=seed), random.Random(seed)
    service = serve(sim, at_most_one=True, instances=2, shutdown_delay="5s")
    for step in range(12):
        match rng.randrange(6):
            case 0:
                sim.world.cut("master", rng.choice(sim.agents).name)
                sim.run(LOST_S)
            case 1:
                sim.world.heal()
            case 2:
                fail_over(sim)
            case _:
                request(sim, service, "apply", at_most_one=True, shutdown_delay="5s", env={"STEP": str(step)})
        sim.run(rng.choice([1, 6, 7, 30]))
    sim.world.heal()
    sim.run(LOST_S)
    assert sum(load(sim)) == 2


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, 1, 2, *thorough(range(3, 60))])
def test_no_instance_runs_twice_through_partitions_and_overtaken_updates(seed: int) -> None:
    unrest(seed)


@pytest.mark.slow
def test_the_judge_finds_a_service_that_replaces_what_is_cut_off(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(state, "replace", lambda status, **_: status)

    scenario = partial(test_an_instance_that_is_cut_off_is_replaced_only_when_it_is_known_to_have_ended, "back")
    assert "at-most-one" in promises_broken_in(scenario)
