"""The instances of a service with `every_host` are the first on their hosts, and the last."""

from typing import Any

import pytest

from mesos_actor.actors.master_parts.membership.maintenance import Drains
from mesos_actor.actors.master_parts.sharing.startup_gate import MAX_HOLD_US
from mesos_actor.testing import InvariantViolation, SimCluster, cluster
from tests.features.jobs.job_cluster import instruct, rows, submit
from tests.simulation.cluster.drain_scene import drain, fail_over, load, uncordon

SHIPPER = {"name": "shipper", "every_host": True, "command": ["sleep", "99999"], "cpus": 0.5}


def busy_cluster(hosts: int = 1, **fields: Any) -> SimCluster:
    """Each host has two such services, and three tasks of a batch that waits for more capacity."""
    sim = cluster(hosts)
    sim.run(3)
    submit(sim, "service", SHIPPER | fields)
    submit(sim, "service", SHIPPER | {"name": "cache"}, "bob")
    sim.run(8)
    submit(sim, "batch", {"name": "etl", "task": [{"name": "part", "instances": 20, "command": ["sleep", "9999"]}]})
    sim.run(3)
    assert load(sim) == [5] * hosts
    return sim


@pytest.mark.slow
@pytest.mark.parametrize("opening", ["new", "new with the leader", "uncordoned", "rebooted"])
def test_waiting_work_starts_on_an_opened_host_only_when_the_instances_are_ready(opening: str) -> None:
    sim = busy_cluster(readiness_check={"command": ["true"], "delay": "12s"})
    if opening == "uncordoned":
        drain(sim)
        sim.run(10)
        assert load(sim) == [0]
        uncordon(sim)
    elif opening == "rebooted":
        sim.agents[0].crash(machine=True)
        sim.agents[0].start()
    else:
        sim.add_agent()
    if opening == "new with the leader":
        sim.masters[0].crash()
        sim.masters[0].start()

    sim.run(11)
    assert load(sim)[-1] == 2
    sim.run(12)
    assert load(sim)[-1] == 5


@pytest.mark.parametrize(
    ("fields", "wait_s", "tasks"),
    [
        ({"constraints": ["hostname==agent0"]}, 5, 4),
        ({"readiness_check": {"command": ["false"]}}, MAX_HOLD_US / 1e6 + 3, 5),
    ],
)
def test_a_host_does_not_wait_for_an_instance_that_will_not_come(
    fields: dict[str, Any], wait_s: float, tasks: int
) -> None:
    sim = busy_cluster(**fields)
    sim.add_agent()
    sim.run(wait_s)
    assert load(sim)[-1] == tasks


def drain_the_only_host(force: bool) -> SimCluster:
    sim = busy_cluster()
    drain(sim, deadline_ms=40_000, force=force)
    sim.run(10)
    fail_over(sim)
    sim.run(15)
    assert load(sim) == [5]
    sim.run(20)
    return sim


@pytest.mark.parametrize("force", [False, True])
def test_a_drain_stops_the_instances_last_even_on_the_last_host(force: bool) -> None:
    sim = drain_the_only_host(force)
    assert [host["mode"] for host in rows(sim, "agents")] == ["drained"]
    assert not [problem for problem in rows(sim, "problems") if problem["kind"].startswith("service")]


def test_the_invariant_finds_a_drain_that_kills_all_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Drains, "_is_in_use", lambda *_: False)
    with pytest.raises(InvariantViolation, match="every-host-is-last-out"):
        drain_the_only_host(force=False)


@pytest.mark.slow
def test_an_update_passes_over_a_draining_host_until_that_opens_again() -> None:
    sim = busy_cluster(2)
    job = rows(sim, "frameworks", name="shipper")[0]["framework_id"]
    drain(sim, deadline_ms=3_600_000)
    sim.run(5)

    def versions_later() -> list[int]:
        sim.run(30)
        return sorted(instance["version"] for instance in instruct(sim, job)["copies"] if instance["task_id"])

    update = {"order": "stop-first", "start_within": "15s"}
    instruct(sim, job, "apply", spec=SHIPPER | {"env": {"NEW": "1"}, "update": update})
    assert versions_later() == [0, 1]
    fail_over(sim)
    assert versions_later() == [0, 1]
    uncordon(sim)
    assert versions_later() == [1, 1]
