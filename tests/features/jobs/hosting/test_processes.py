"""Users share scheduler processes, but neither rights nor faults."""

from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.features.jobs.hosting import processes as hosting
from mesos_actor.protocol.ids import FrameworkId, OperationId, Role
from mesos_actor.protocol.messages.access import AccessRule, ChangeAccess
from mesos_actor.protocol.messages.clients import Query
from mesos_actor.protocol.messages.jobs import PollJobs, ReadJob, SubmitJob
from mesos_actor.simulation.cluster.masters import SimSchedulerProcesses
from mesos_actor.testing import SimCluster, cluster
from tests.features.jobs.job_cluster import ask, data_of, outcome, processes, submission, submit

BATCH = {"name": "b", "task": [{"name": "t", "command": ["sleep", "1000"], "cpus": 0.1, "mem": 32}]}


def test_each_job_in_a_shared_process_has_only_the_rights_of_its_owner(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(hosting, "SHARED_PROCESSES", 1)
    sim = cluster(agents=1)
    rules = tuple(AccessRule(name, users=(name,), roles=(Role(name),)) for name in ("ann", "bob"))
    data_of(ask(sim, ChangeAccess(OperationId("teams"), rules, enforced=True), "cluster"))
    first = submit(sim, "batch", BATCH | {"role": "ann", "hold": True})
    own = submit(sim, "batch", BATCH | {"role": "ann", "after": [first]})
    foreign = submit(sim, "batch", BATCH | {"role": "bob", "after": [first]}, "bob")

    assert "not known to the cluster" in outcome(sim, foreign)
    assert own in sim.leader.cluster.frameworks

    (process,) = processes(sim)
    operation_id = OperationId("o")
    for request in (ReadJob(operation_id, first), Query(operation_id, "agents"), submission(sim, "batch", BATCH)):
        assert ask(sim, request, process.principal).text == "No job is assigned to this scheduler"


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["crash", "stall"])
def test_a_job_that_ends_its_process_is_set_apart(fault: str) -> None:
    sim = cluster(agents=1)
    others = [submit(sim, "batch", BATCH, f"user{number % 12}") for number in range(14)]
    sim.run(1)
    assert len(processes(sim)) == hosting.SHARED_PROCESSES

    struck: list[str] = []

    def strike(host: str, message: Any) -> None:
        if message.framework_id not in others:
            struck.append(host)

    sim.world.listen(ReadJob, strike)
    culprit = submit(sim, "batch", BATCH, "user0")
    assignment = sim.leader.led.extensions.get(hosting.SchedulerProcesses).assignments[culprit]
    for _ in range(5):
        sim.until(lambda: bool(struck), 100)
        process = sim.world.hosts[struck.pop()]
        if fault == "crash":
            process.crash()
        else:
            process.pause(1_000_000_000)
    sim.run(1)

    assert list(assignment.process.jobs) == [assignment]
    assert all(sim.leader.cluster.frameworks[job].is_active for job in others)
    others.append(submit(sim, "batch", BATCH, "user0"))
    sim.until(lambda: bool(sim.leader.cluster.frameworks[others[-1]].tasks), 2)


def impatient(sim: SimCluster) -> SubmitJob:
    request = submission(sim, "batch", BATCH)
    return replace(request, info=replace(request.info, failover_timeout_ms=5_000))


def test_the_failover_timeout_ends_only_a_job_that_is_at_fault(monkeypatch: pytest.MonkeyPatch) -> None:
    sim = cluster(agents=1, master={"reregister_window_ms": 5_000})
    with monkeypatch.context() as patch:
        patch.setattr(SimSchedulerProcesses, "_spawn", lambda *_: None)
        sound = FrameworkId(data_of(ask(sim, impatient(sim))))
        malformed = FrameworkId(data_of(ask(sim, replace(impatient(sim), chunks=(b"\3\xc1",)))))
        sim.run(30)

    assert "failover timeout" in outcome(sim, malformed)
    assert sim.leader.cluster.frameworks[sound].tasks


def test_a_process_polls_as_rarely_as_agents_are_pinged() -> None:
    sim = cluster(agents=0, master={"ping_interval_ms": 3_600_000})
    submit(sim, "service", {"name": "web", "command": ["true"], "instances": 0})
    sim.run(5)
    before = processes(sim)
    polls: list[object] = []
    sim.world.listen(PollJobs, lambda _host, message: polls.append(message))

    sim.run(100)

    assert polls == []
    assert processes(sim) == before
