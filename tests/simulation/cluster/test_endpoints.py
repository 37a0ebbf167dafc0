"""The endpoints of a service in a simulated cluster."""

from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.actors.agent_parts.task_kills import TaskKills
from mesos_actor.actors.endpoint_list import EndpointList
from mesos_actor.features.jobs.batch.scheduler import Batch
from mesos_actor.features.jobs.service.scheduler import Service
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.features.jobs.specs.services import service_spec
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import TaskId
from mesos_actor.protocol.messages.clients import KillByOperator
from mesos_actor.protocol.messages.containers import KillContainer
from mesos_actor.simulation.world.world import InvariantViolation
from mesos_actor.testing import SimCluster, cluster
from tests.features.jobs.job_cluster import ask, submission, submit
from tests.features.jobs.job_cluster import rows as query_rows
from tests.simulation.cluster.endpoint_rows import listed, rows, running

WEB = {"name": "web", "command": ["sleep", "1000000"], "instances": 2, "ports": 2}
BOTH = ["web.0.1", "web.1.1"]


def serving(masters: int = 1, **fields: Any) -> SimCluster:
    sim = cluster(agents=2, masters=masters, resources="cpus:4;mem:1024;ports:[100-199]")
    sim.until(lambda: all(agent.agent_id for agent in sim.agents))
    sim.add_framework(lambda: Service(service_spec(WEB | fields)))
    sim.until(lambda: sim.leading() is not None and listed(sim) == BOTH)
    return sim


def kill_first(sim: SimCluster, grace_ms: int = -1) -> None:
    sim.clients.ask(lambda operation_id: KillByOperator(operation_id, TaskId(BOTH[0]), grace_ms=grace_ms))
    sim.until(lambda: BOTH[0] not in listed(sim))


@pytest.mark.parametrize("restart", [False, True])
def test_an_instance_runs_for_the_delay_after_it_has_left_the_list(restart: bool) -> None:
    sim = serving(shutdown_delay="20s")
    kill_first(sim)
    sim.run(1)
    for agent in sim.agents if restart else ():
        agent.crash()
        agent.start()
    sim.run(18)
    assert listed(sim) == BOTH[1:]
    assert running(sim) == 2
    sim.until(lambda: listed(sim) == ["web.0.2", "web.1.1"], 10)


def test_sidecars_are_not_listed_and_outlast_the_delay() -> None:
    sim = serving(sidecar=[{"name": "proxy", "command": WEB["command"]}])
    kill_first(sim)
    sim.run(2)
    assert listed(sim) == BOTH[1:]
    assert running(sim) == 4


def test_an_instance_is_listed_only_after_its_readiness_check_has_passed() -> None:
    sim = serving(readiness_check={"http": "/", "delay": "20s"})
    assert sim.now_s >= 20


def test_a_forced_kill_ends_the_delay() -> None:
    sim = serving(shutdown_delay="1m")
    kill_first(sim)
    kill_first(sim, grace_ms=0)
    sim.until(lambda: "web.0.2" in listed(sim), 10)
    sim.run(60)


@pytest.mark.parametrize("graces_ms", [(9_000, 1_000), (1_000, 9_000), (9_000, 1_000, 5_000)])
def test_the_shortest_grace_requested_during_the_delay_survives_a_restart(graces_ms: tuple[int, ...]) -> None:
    sim = serving(shutdown_delay="1m")
    signalled: list[Any] = []
    sim.world.listen(KillContainer, lambda _host, message: signalled.append(message))
    for grace_ms in graces_ms:
        kill_first(sim, grace_ms)
        sim.run(5)
    for agent in sim.agents:
        agent.crash()
        agent.start()
    sim.until(lambda: bool(signalled), 100)
    assert signalled[0].grace_ms == 1_000


def test_the_invariant_finds_an_agent_that_signals_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(TaskKills, "_postpone", lambda *_: False)
    sim = serving()
    with pytest.raises(InvariantViolation, match="signalled-after-the-delay"):
        kill_first(sim)
        sim.run(1)


def test_a_new_leader_does_not_shorten_a_watched_list() -> None:
    sim = serving(masters=3)
    first_page, cursor = rows(sim), f"{sim.leader.term}.1000"
    known = EndpointList().updated(first_page)
    assert sorted(str(one.address("port1")) for one in known.endpoints) == ["10.0.1.0:101", "10.0.1.1:101"]
    leader = sim.leading_host()
    assert leader is not None
    leader.crash()
    sim.agents[0].crash()
    sim.until(lambda: sim.leading() is not None and len(listed(sim)) == 1)

    assert known.updated(rows(sim)).endpoints == known.endpoints
    assert len(EndpointList().updated(first_page + rows(sim, after=cursor)).endpoints) == 1
    sim.agents[0].start()
    sim.until(lambda: EndpointList().updated(rows(sim)) == known)


@pytest.mark.slow
@pytest.mark.parametrize("fails_over", [False, True])
def test_a_leader_that_loses_all_agents_at_once_does_not_shorten_the_list(fails_over: bool) -> None:
    sim = serving(masters=3)
    known = first = EndpointList().updated(rows(sim))
    for agent in sim.agents:
        sim.faults.isolate(agent)
    sim.run(290)  # until then the leader suspects the network
    for step in range(200):
        sim.run(0.25)
        if step == 150 and fails_over and (leader := sim.leading_host()):
            leader.crash()
            sim.until(lambda: sim.leading() is not None)
        known = known.updated(rows(sim))
        assert known.endpoints == first.endpoints
        assert fails_over or listed(sim) == BOTH
    assert not sim.leader.cluster.agents


def test_the_instances_of_one_lost_agent_leave_the_list() -> None:
    sim = serving()
    known = EndpointList().updated(rows(sim))
    sim.faults.isolate(sim.agents[0])
    sim.run(50)

    assert {one.agent_id for one in known.updated(rows(sim)).endpoints} == {sim.agents[1].agent_id}


def test_another_principal_cannot_join_a_service_by_its_name() -> None:
    sim = serving()
    other = sim.add_framework(lambda: Service(service_spec(WEB | {"instances": 3})), name="other", principal="eve")
    sim.until(lambda: len(listed(sim, other.framework_id)) == 3)
    assert listed(sim, "WEB") == listed(sim) == BOTH


def test_tasks_of_other_frameworks_are_named_as_in_mesos_dns() -> None:
    sim = serving()
    sim.add_framework(lambda: Batch(batch_spec({"name": "jobs", "task": [WEB, WEB | {"name": "db", "instances": 1}]})))
    sim.until(lambda: len(listed(sim, "jobs") + listed(sim, "db.jobs") + listed(sim, "web.jobs")) == 3)
    assert [len(row["ports"]) for row in rows(sim, "db.jobs")[1:]] == [2]
    assert rows(sim, "db") == []


def test_an_unknown_name_visits_no_framework() -> None:
    sim = serving()
    (framework,) = sim.leader.cluster.frameworks.values()
    del framework.info

    assert rows(sim, "unknown.name") == []


def test_the_delay_is_bounded() -> None:
    with pytest.raises(InvalidInput, match=r"shutdown_delay: '1h' is longer than 600 s"):
        service_spec(WEB | {"shutdown_delay": "1h"})


def test_an_older_framework_does_not_take_the_name_of_a_service() -> None:
    sim = serving()
    submit(sim, "batch", batch_spec({"name": "prod", "task": [WEB | {"instances": 1}]}), "eve")
    disguised = submission(sim, "service", service_spec(WEB))
    ask(sim, replace(disguised, info=replace(disguised.info, name="other")), "eve")
    jobs = {name: submit(sim, "service", service_spec(WEB | {"name": name})) for name in ("web", "web.prod")}
    sim.until(lambda: all(len(listed(sim, job)) == 2 for job in jobs.values()))
    for name, job in jobs.items():
        assert rows(sim, name) == rows(sim, job)
    assert "one name in DNS" in ask(sim, submission(sim, "service", service_spec(WEB | {"name": "WEB"})), "eve").text


def test_single_instances_and_unready_peers_have_names() -> None:
    sim = serving()
    check = {"readiness_check": {"tcp": True, "delay": "1h"}, "sidecar": [{"name": "s", "shell": "sleep 1000000"}]}
    sim.add_framework(lambda: Service(service_spec(WEB | check | {"name": "db"})))
    sim.until(lambda: running(sim) == 6)

    assert listed(sim, "db") == []
    assert listed(sim, "1.db") == ["db.1.1"]
    assert listed(sim, "2.db") == []
    assert listed(sim, "all.db") == ["db.0.1", "db.1.1"]
    kill_first(sim)
    assert listed(sim, "0.web") == []
    assert listed(sim, "all.web") == BOTH[1:]


def test_the_name_server_learns_which_names_have_others_below_them() -> None:
    sim = serving()
    submit(sim, "batch", {"name": "etl.daily", "role": "ads", "task": [{"name": "db", "command": WEB["command"]}]})
    sim.run(2)

    def has_names_below(name: str) -> bool:
        return EndpointList().updated(query_rows(sim, "endpoints", service=name, parents="yes")).has_names_below

    assert all(map(has_names_below, ("ads", "daily", "daily.ads", "etl.daily", "etl.daily.ads")))
    assert not any(map(has_names_below, ("etl", "aily", "other.ads")))
    assert rows(sim, "ads") == []
