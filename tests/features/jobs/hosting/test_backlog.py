"""A leader that is behind blames nobody for that, takes less new work, says so, and catches up."""

from collections import Counter
from typing import Any

import pytest

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.actors.master_parts.state.lag import MAX_EXTENSION_US
from mesos_actor.features.jobs.hosting.requests import MAX_UNSTARTED_OF_OWNER
from mesos_actor.protocol.ids import Address, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.jobs import StopSchedulers, SubmitJob, WriteJob
from mesos_actor.protocol.messages.scheduler import Offers, Rescind, Subscribe, Teardown
from mesos_actor.simulation.world.process import Process
from mesos_actor.testing import SimCluster, cluster
from tests.features.jobs.job_cluster import Requester, outcome, processes, rows, submission, submit


def batch(seconds: int, instances: int = 1) -> dict[str, Any]:
    return {"name": "b", "task": [{"name": "t", "command": ["sleep", str(seconds)], "instances": instances, "cpus": 1}]}


class Backlog:
    """Keeps the messages of agents and schedulers from the leader, whose timers go on. Create it before the cluster."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self._since_us: int | None = None
        self._waiting: list[tuple[Process, str, Address, Principal, str, Message]] = []
        self._deliver = Process._deliver

        def deliver(process: Process, name: str, sender: Address, key: Principal, cause: str, message: Message) -> None:
            if self._since_us is None or name != "master" or sender.endswith("/client"):
                self._deliver(process, name, sender, key, cause, message)
            else:
                self._waiting.append((process, name, sender, key, cause, message))

        def backlog_us(process: Process) -> int:
            return 0 if self._since_us is None else process.host.kernel.schedule.now_us - self._since_us

        monkeypatch.setattr(Process, "_deliver", deliver)
        monkeypatch.setattr(Process, "_backlog_us", backlog_us)

    def begin(self, sim: SimCluster) -> None:
        self._since_us = sim.world.now_us

    def end(self) -> None:
        self._since_us = None
        for delivery in self._waiting:
            self._deliver(*delivery)


def count_messages(sim: SimCluster, *kinds: type[Message]) -> Counter[type]:
    sent = Counter[type]()
    for kind in kinds:
        sim.world.listen(kind, lambda _host, message: sent.update([type(message)]))
    return sent


def start_submitting(sim: SimCluster, principal: str) -> Requester:
    requester = Requester(sim, submission(sim, "batch", batch(1)))
    sim.world.add_host(f"client{len(sim.world.hosts)}", principal=principal).spawn("client", lambda: requester).start()
    return requester


@pytest.mark.slow
@pytest.mark.parametrize("last_sent", [Offers, Teardown])
def test_no_timeout_measures_the_backlog(monkeypatch: pytest.MonkeyPatch, last_sent: type[Message]) -> None:
    backlog = Backlog(monkeypatch)
    sim = cluster(agents=1, resources="cpus:2;mem:4096", invariants=False)
    launches = count_messages(sim, LaunchContainer)
    jobs = [submit(sim, "batch", batch(4, instances), f"user{instances}") for instances in (1, 2, 3, 4)]
    trigger = count_messages(sim, last_sent)
    while not trigger:
        sim.world.step()

    backlog.begin(sim)
    sent = count_messages(sim, StopSchedulers, Rescind, Subscribe, WriteJob, Teardown)
    sim.run(100)
    assert sent[WriteJob] + sent[Teardown] <= 10 * len(jobs)
    assert sim.leader.cluster.agents
    assert rows(sim, "problems")[0]["kind"] == "master-behind"
    assert sent[Subscribe] <= 15 * len(jobs)

    backlog.end()
    assert {outcome(sim, job) for job in jobs} == {"finished"}
    assert not sent[StopSchedulers] and not sent[Rescind]
    assert launches[LaunchContainer] == 10
    assert not any(job.scheduler_problem for job in sim.leader.cluster.completed.frameworks)
    assert rows(sim, "problems") == []


@pytest.mark.slow
def test_a_leader_that_never_catches_up_still_notices_a_dead_host(monkeypatch: pytest.MonkeyPatch) -> None:
    backlog = Backlog(monkeypatch)
    sim = cluster(agents=1, invariants=False)
    sim.run(1)

    backlog.begin(sim)
    sim.agents[0].host.hang()

    sim.until(lambda: not sim.leader.cluster.agents, MAX_EXTENSION_US / SECOND_US + 60)


@pytest.mark.slow
def test_a_leader_that_is_behind_takes_one_job_of_each_user_at_a_time(monkeypatch: pytest.MonkeyPatch) -> None:
    backlog = Backlog(monkeypatch)
    sim = cluster(agents=1, invariants=False)
    outcome(sim, submit(sim, "batch", batch(1)))
    backlog.begin(sim)
    sim.run(2)

    requesters = []
    for principal in ("ann", "ann", "bob"):
        requesters.append(start_submitting(sim, principal))
        sim.run(2)
    assert [bool(requester.answers) for requester in requesters] == [True, False, True]
    assert len(requesters[0].answers) > 1  # a repetition is still answered

    backlog.end()
    sim.until(lambda: len(sim.leader.cluster.removed) == 4)


@pytest.mark.slow
def test_nobody_submits_faster_than_schedulers_start() -> None:
    sim = cluster(agents=1, invariants=False)
    outcome(sim, submit(sim, "batch", batch(1)))
    processes(sim)[0].pause(5 * SECOND_US)
    sent = count_messages(sim, SubmitJob)

    for _ in range(MAX_UNSTARTED_OF_OWNER + 3):
        start_submitting(sim, "ann")
        sim.run(0.05)

    assert sent[SubmitJob] > len(sim.leader.cluster.frameworks) == MAX_UNSTARTED_OF_OWNER
    sim.until(lambda: len(sim.leader.cluster.removed) == MAX_UNSTARTED_OF_OWNER + 4)
