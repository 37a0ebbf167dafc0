"""Constraints and scores of the built-in schedulers, on three agents in zone a and one in zone b."""

from typing import Any

import pytest

from mesos_actor.actors.master_parts.scheduling import matching
from mesos_actor.actors.master_parts.sharing.host_facts import MasterFacts
from mesos_actor.features.jobs.batch.scheduler import Batch
from mesos_actor.features.jobs.service.scheduler import Service
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.features.jobs.specs.services import service_spec
from mesos_actor.protocol.messages.scheduler import Offers
from mesos_actor.simulation.cluster.frameworks import SimFramework
from mesos_actor.testing import SimCluster, cluster
from tests.simulation.cluster.builtin_jobs import SERVICE, instruct
from tests.simulation.judge.scenes import promises_broken_in


def zoned() -> SimCluster:
    sim = cluster(agents=0)
    for zone in "aaab":
        sim.add_agent("cpus:8;mem:1024", {"zone": zone})
    sim.run(2)
    return sim


def serving(**fields: Any) -> tuple[SimCluster, SimFramework]:
    sim = zoned()
    mine = sim.add_framework(lambda: Service(service_spec(SERVICE | fields)))
    sim.run(3)
    return sim, mine


def counts(sim: SimCluster) -> list[int]:
    *in_a, in_b = (len(agent.running()) for agent in sim.agents)
    return [*sorted(in_a), in_b]


@pytest.mark.parametrize(
    ("fields", "wanted"),
    [
        ({}, [1, 1, 1, 3]),
        ({"placement": "pack", "constraints": ["zone==a"]}, [0, 0, 6, 0]),
        ({"instances": 4, "constraints": ["hostname:UNIQUE"], "update": {"parallel": 3}}, [1, 1, 1, 1]),
        ({"placement": "pack", "constraints": ["zone:GROUP_BY:2"], "update": {"parallel": 2}}, [0, 0, 3, 3]),
    ],
)
def test_a_rolling_update_keeps_the_distribution(fields: dict[str, Any], wanted: list[int]) -> None:
    sim, mine = serving(**fields)
    assert counts(sim) == wanted
    instruct(sim, mine.framework_id, do="restart")
    sim.run(20)
    assert counts(sim) == wanted
    assert all(task_id.endswith(".2") for task_id, _ in mine.framework.state.launched())


def test_an_update_reaches_new_constraints() -> None:
    sim, mine = serving(instances=2, constraints=["zone:CLUSTER", "zone==a"])
    spec = SERVICE | {"instances": 2, "constraints": ["zone:CLUSTER", "zone==b"]}
    instruct(sim, mine.framework_id, do="apply", spec=spec)
    sim.until(lambda: counts(sim) == [0, 0, 0, 2], 20)


def test_a_limit_outlives_the_scheduler_and_is_explained() -> None:
    sim, mine = serving(constraints=["zone:MAX_PER:2"])
    mine.crash()
    mine.start()
    sim.run(8)
    assert counts(sim) == [0, 1, 1, 2]
    refusals = sim.leader.scheduling.explain(mine.framework_id, sim.world.now_us)
    texts = {refusal.agent_id: refusal.text for refusal in refusals}
    assert texts[sim.agents[3].agent_id] == "zone:MAX_PER:2: no further task may run in zone b"


def test_the_judge_finds_a_leader_that_forgets_the_peers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(MasterFacts, "peers", lambda *_: ())
    assert "placement-holds" in promises_broken_in(test_a_limit_outlives_the_scheduler_and_is_explained)


def test_a_batch_runs_one_instance_per_zone_at_a_time() -> None:
    sim = zoned()
    task = {"name": "t", "command": ["sleep", "4"], "instances": 6, "constraints": ["zone:UNIQUE"]}
    mine = sim.add_framework(lambda: Batch(batch_spec({"name": "b", "task": [task]})))
    sim.run(1)
    mine.crash()
    mine.start()
    for _ in range(3):
        sim.run(1)
        assert counts(sim) == [0, 0, 1, 1]
        sim.run(3)
    assert mine.framework.state.outcome == "finished"


@pytest.mark.parametrize(("constraints", "agents"), [([], 4), (["hostname:CLUSTER"], 1)])
def test_services_that_start_together_wait_briefly_for_each_others_agents(constraints: list[str], agents: int) -> None:
    sim = cluster(agents=4)
    sim.run(2)
    spec = service_spec(SERVICE | {"instances": 4, "cpus": 0.1, "mem": 16, "constraints": constraints})
    services = [sim.add_framework(lambda: Service(spec), name=name) for name in "abcd"]
    sim.run(4)
    assert sum(counts(sim)) == 16
    assert [len({agent for _, agent in one.framework.state.launched()}) for one in services] == [agents] * 4


@pytest.mark.parametrize("can_check", [True, False], ids=["checked", "work used up"])
def test_a_task_for_one_host_is_offered_only_that_host(monkeypatch: pytest.MonkeyPatch, can_check: bool) -> None:
    if not can_check:
        monkeypatch.setattr(matching, "WORK_PER_CHECK", 1)
    sim, sent = cluster(agents=12), list[Any]()
    spec = SERVICE | {"instances": 1, "constraints": ["hostname==agent7"], "command": ["sleep", "2"], "backoff": "1s"}
    sim.add_framework(lambda: Service(service_spec(spec)))
    sim.run(1.5)  # a new framework gets offers before it has declared its demand
    sim.world.listen(Offers, lambda _host, message: sent.append(message))
    sim.run(15)
    offered = {one.hostname for message in sent for one in message.offers}

    assert offered == {"agent7"}


def test_why_names_the_constraint_also_for_a_host_that_is_too_small() -> None:
    sim, mine = serving(constraints=["zone==b"], cpus=99)

    refusals = sorted(sim.leader.scheduling.explain(mine.framework_id, 0), key=lambda one: one.reason)

    assert [(one.reason, one.text) for one in refusals[:3]] == [("constraint", "zone==b: the host has zone a")] * 3
    assert refusals[3].reason == "too-small"


def test_demands_of_equal_size_for_different_hosts_are_both_met() -> None:
    sim = zoned()
    task = {"command": ["sleep", "99"], "instances": 2, "cpus": 5, "mem": 32}
    groups = [task | {"name": zone, "constraints": [f"zone=={zone}"]} for zone in "ab"]
    sim.add_framework(lambda: Batch(batch_spec({"name": "two", "task": groups})))
    sim.run(3)

    assert counts(sim) == [0, 1, 1, 1]


@pytest.mark.parametrize("seed", [1, 4])
@pytest.mark.parametrize("kind", ["batch", "service"])
def test_a_distance_holds_while_a_new_leader_has_not_heard_of_a_peer(kind: str, seed: int) -> None:
    sim = cluster(agents=0, masters=3, seed=seed)
    for zone in "aab":
        sim.add_agent("cpus:8;mem:1024", {"zone": zone})
    sim.run(4)
    keys = {"name": "t", "command": ["sleep", "1000"], "instances": 3, "mem": 32, "constraints": ["zone:UNIQUE"]}
    if kind == "batch":
        sim.add_framework(lambda: Batch(batch_spec({"name": "b", "task": [keys]})))
    else:
        sim.add_framework(lambda: Service(service_spec(keys)))
    sim.run(8)

    busy = next(agent for agent in sim.agents[:2] if agent.running())
    leader = sim.leading_host()
    for master in sim.masters:
        sim.world.network.cut(busy.name, master.name)
    leader.crash()
    sim.run(8)
    sim.world.network.heal()
    sim.run(40)

    assert sum(len(agent.running()) for agent in sim.agents[:2]) == 1
