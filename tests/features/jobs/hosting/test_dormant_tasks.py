"""A batch whose tasks only run has no scheduler, and every event has the effect that it would have with one."""

from collections.abc import Callable
from itertools import pairwise
from typing import Any, NamedTuple

import pytest

from mesos_actor.actors.master_parts.state.cluster_state import ClusterState
from mesos_actor.features.jobs.hosting.processes import SchedulerProcesses
from mesos_actor.protocol.ids import OperationId
from mesos_actor.protocol.messages.clients import MarkAgentGone
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.hosts import CordonAgent, Drain
from mesos_actor.protocol.messages.jobs import ReadJob
from mesos_actor.simulation.world.commands import run_of
from mesos_actor.testing import InvariantViolation, Run, cluster
from tests.features.jobs.job_cluster import ask, instruct, outcome, rows, submit
from tests.simulation.judge.scenes import batch, hosts

TASK_S = 100
QUIET_S = 15
HOST = "cpus:4;mem:4096;ports:[31000-31009]"


class Running:
    """A batch of two tasks, each of which fills one of two hosts."""

    def __init__(self, **keys: Any) -> None:
        self.started: list[str] = []
        self.sim = cluster(agents=2, resources=HOST, runs=self._run)
        task = {"name": "t", "command": ["sleep", str(TASK_S)], "instances": 2, "cpus": 4, **keys}
        self.job = submit(self.sim, "batch", {"name": "b", "preemptible": True, "task": [task]})
        self.agent = self.sim.agents[0]
        self.sim.run(QUIET_S)

    def _run(self, launch: LaunchContainer) -> Run:
        self.started.append(launch.framework_id)
        return run_of(launch)

    def has_scheduler(self) -> bool:
        return self.job in self.sim.leader.led.extensions.get(SchedulerProcesses).assignments

    def restart_leader(self, meanwhile: Callable[[], object] = lambda: None) -> None:
        self.sim.master.crash()
        meanwhile()
        self.sim.master.start()
        self.sim.until(lambda: self.sim.leading() is not None)


def nothing(_running: Running) -> None:
    pass


def task_fails(running: Running) -> None:
    running.agent.crash_container(next(iter(running.agent.survivors.containers)))


def host_dies(running: Running) -> None:
    running.agent.crash(machine=True)
    running.sim.run(40)
    running.sim.add_agent(resources=HOST)


def host_returns(running: Running) -> None:
    running.agent.crash()
    running.sim.run(50)
    running.agent.start()


def host_loses_power(running: Running) -> None:
    running.agent.crash(machine=True)
    running.agent.start()


def host_reboots(running: Running) -> None:
    running.agent.reboot(down_s=60)


def host_is_gone(running: Running) -> None:
    ask(running.sim, MarkAgentGone(OperationId("gone"), running.agent.agent_id), "cluster")
    running.sim.add_agent(resources=HOST)


def host_is_drained(running: Running) -> None:
    drain = Drain(force=True, mark_gone=True)
    ask(running.sim, CordonAgent(OperationId("drain"), running.agent.agent_id, drain=drain), "cluster")
    running.sim.add_agent(resources=HOST)


def host_dies_with_the_leader(running: Running) -> None:
    running.restart_leader(lambda: running.agent.crash(machine=True))
    running.sim.run(40)
    running.sim.add_agent(resources=HOST)


def host_loses_power_with_the_leader(running: Running) -> None:
    running.restart_leader(lambda: host_loses_power(running))


def tasks_end_without_a_leader(running: Running) -> None:
    running.restart_leader(lambda: running.sim.run(TASK_S))


def task_is_preempted(running: Running) -> None:
    task = {"name": "t", "command": ["sleep", "1"], "cpus": 4}
    submit(running.sim, "batch", {"name": "urgent", "priority": 100, "task": [task]})


def task_is_cancelled(running: Running) -> None:
    instruct(running.sim, running.job, "cancel", task="t.0")


def time_limit_is_lowered(running: Running) -> None:
    instruct(running.sim, running.job, "update", time_limit=60)


Event = Callable[[Running], None]
EVENTS: list[Event] = [
    nothing,
    task_fails,
    host_dies,
    host_returns,
    host_loses_power,
    host_reboots,
    host_is_gone,
    host_is_drained,
    host_dies_with_the_leader,
    host_loses_power_with_the_leader,
    tasks_end_without_a_leader,
    task_is_preempted,
    task_is_cancelled,
    time_limit_is_lowered,
]


class Effect(NamedTuple):
    """What the job's owner sees."""

    outcome: str
    starts: int


def effect_of(event: Event, running: Running) -> Effect:
    event(running)
    ended = outcome(running.sim, running.job)
    running.sim.check()
    return Effect(ended, running.started.count(running.job))


@pytest.mark.slow
@pytest.mark.parametrize("gang", [False, True])
@pytest.mark.parametrize("event", EVENTS)
def test_an_event_has_the_same_effect_as_with_a_scheduler(
    monkeypatch: pytest.MonkeyPatch, event: Event, gang: bool
) -> None:
    dormant = Running(gang=gang)
    assert len(dormant.started) == 2 and not dormant.has_scheduler()
    effect = effect_of(event, dormant)

    monkeypatch.setattr("mesos_actor.features.jobs.hosting.hosted.RUNNING_IDLE_US", 10**12)
    awake = Running(gang=gang)
    assert awake.has_scheduler()

    assert effect == effect_of(event, awake)


@pytest.mark.slow
def test_a_gang_that_wakes_for_a_lost_host_is_not_taken_for_one_that_never_started() -> None:
    running = Running(gang=True, start_timeout=5)

    assert effect_of(host_returns, running) == Effect("finished", starts=2)


@pytest.mark.slow
def test_a_gang_that_wakes_while_a_new_leader_awaits_its_host_is_not_taken_for_one_that_never_started() -> None:
    def host_returns_late(running: Running) -> None:
        running.restart_leader(running.agent.crash)
        instruct(running.sim, running.job, "update", nice=1)
        running.sim.run(20)
        running.agent.start()

    assert effect_of(host_returns_late, Running(gang=True, start_timeout=5)) == Effect("finished", starts=2)


@pytest.mark.slow
@pytest.mark.parametrize("keys", [{}, {"instances": 3}, {"cpus": 2, "sidecar": [{"name": "s", "shell": "sleep 999"}]}])
def test_a_new_leader_starts_no_scheduler_for_tasks_that_only_run(keys: dict[str, Any]) -> None:
    running = Running(**keys)
    woken: list[object] = []
    running.sim.world.listen(ReadJob, lambda _host, message: woken.append(message))

    running.restart_leader()
    running.sim.run(60)

    assert not woken
    (row,) = rows(running.sim, "frameworks")
    assert row["state"] == "active"
    assert row["progress"]["running"] == 2
    assert outcome(running.sim, running.job) == "finished"


@pytest.mark.slow
def test_planted_bug_a_new_leader_does_not_miss_a_task(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ClusterState, "wake_for_missing_tasks", lambda *_: None)

    with pytest.raises(InvariantViolation, match="dormant-jobs-miss-nothing"):
        host_dies_with_the_leader(Running())


@pytest.mark.parametrize("constraint", ["rack:UNIQUE", "hostname:UNIQUE", "rack:MAX_PER:1"])
def test_the_next_task_starts_at_once_in_the_place_that_an_end_has_freed(constraint: str) -> None:
    sim = hosts("cpus:2")
    sim.play([batch(0, "apart", 45, instances=3, constraints=[constraint])])

    sim.run(200)

    pauses_s = [later.start_s - earlier.end_s for earlier, later in pairwise(sim.ledger())]
    assert len(pauses_s) == 2
    assert max(pauses_s) < 1
