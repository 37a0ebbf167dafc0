"""Programs on a laptop that loses its network or sleeps, at any moment of their work."""

import pytest

from mesos_actor.actors.built_in_framework import BuiltInFramework
from mesos_actor.actors.framework_parts.absence import LEAVE_US
from mesos_actor.features.commands.results import CommandState
from mesos_actor.features.commands.scheduler import Close
from mesos_actor.protocol.durations import FAILOVER_TIMEOUT_S
from mesos_actor.simulation.cluster.sample_frameworks import CommandUser
from mesos_actor.testing import SimCluster, cluster
from tests.features.commands.command_bench import Bench
from tests.features.commands.input_source import Source, numbered

KINDS = ("offline", "asleep", "offline, then asleep")


def away(sim: SimCluster, host: str, kind: str, for_s: float) -> None:
    """Cut the host off from now on, and let that time pass."""
    sim.faults.isolate(host, for_s=for_s)
    if kind != "offline":
        awake_s = 0 if kind == "asleep" else 7
        sim.faults.pause(host, at_s=sim.now_s + awake_s + 0.000_01, for_s=for_s - awake_s)
    sim.run(for_s)


@pytest.fixture(autouse=True)
def default_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(CommandUser, "failover_timeout_s", FAILOVER_TIMEOUT_S)


def check_jobs_in_every_state(kind: str, for_s: float) -> None:
    bench = Bench(1)
    bench.sim.agents[0].survivors.file_sync_us = 0  # so that a task's end arrives before its output is read
    jobs = [bench.running("sleep", seconds, streams_output=True) for seconds in ("30", "700")]
    for _ in range(12):  # some are launched, some have ended with their output unread, and some wait
        jobs.append(bench.submit("echo", "once", streams_output=True))
        bench.sim.run(0.001)
    bench.sim.until(lambda: any(run.result and run.open_streams for run in jobs))
    away(bench.sim, bench.host.name, kind, for_s)

    assert [(bench.result(run, 800).state, run.attempts) for run in jobs] == [(CommandState.FINISHED, 1)] * len(jobs)
    assert [bench.user.records[run].output.get("stdout") for run in jobs[2:]] == [b"once\n"] * 12


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_ten_minutes_away_lose_and_double_nothing(kind: str) -> None:
    check_jobs_in_every_state(kind, 600)


@pytest.mark.slow
def test_reads_that_blame_the_agent_for_an_outage_are_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(BuiltInFramework, "is_away", False)
    with pytest.raises(AssertionError, match="once"):
        check_jobs_in_every_state("offline", 60)


@pytest.mark.parametrize("kind", KINDS)
def test_input_goes_on_where_it_was(kind: str) -> None:
    source, sim = Source(numbered(400_000), repeatable=False), cluster(agents=1)
    host = sim.add_framework(lambda: source.batch)
    sim.until(lambda: source.feeder.taken_bytes > 0)
    away(sim, host.name, kind, 100)
    sim.until(lambda: host.ended, 60)

    assert list(source.output.values()) == [source.data]
    assert source.told == []


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("for_s", [30, 100])
def test_after_the_timeout_jobs_are_lost_and_others_run(
    kind: str, for_s: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(CommandUser, "failover_timeout_s", 5)
    bench = Bench(1)
    lost, waiting = bench.running("sleep", "999", cpus=4, streams_output=True), bench.submit("true")
    away(bench.sim, bench.host.name, kind, for_s)
    new = bench.submit("echo", "new", streams_output=True)

    assert bench.result(lost).state is CommandState.LOST
    assert "no contact with the cluster for more than 5 s" in bench.result(lost).message
    assert bench.result(waiting).ok and bench.result(new).ok
    assert bench.user.records[new].output["stdout"] == b"new\n"
    assert len(bench.sim.leader.cluster.frameworks) == 1 and not bench.sim.agents[0].running()


def test_without_network_the_end_of_the_timeout_is_reported_too(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(CommandUser, "failover_timeout_s", 5)
    bench = Bench(1)
    lost = bench.running("sleep", "999", streams_output=True)
    bench.sim.faults.isolate(bench.host.name)

    assert bench.result(lost).state is CommandState.LOST


@pytest.mark.parametrize("kind", ["offline", "asleep"])
def test_an_absent_program_with_waiting_jobs_holds_nobody_up(kind: str) -> None:
    bench, other = Bench(1), CommandUser()
    bench.running("sleep", "1", cpus=4)
    for _ in range(3):
        bench.submit("true", cpus=4)
    bench.sim.run(0.5)
    bench.sim.faults.isolate(bench.host.name)
    if kind == "asleep":
        bench.sim.faults.pause(bench.host.name)
    run = other.submit("true", cpus=4)
    bench.sim.add_framework(other)

    bench.sim.until(lambda: run.result is not None, 10)


@pytest.mark.slow
@pytest.mark.parametrize("after_s", [0, 100])
def test_an_interrupted_program_leaves_at_once_and_knows_when_its_work_ends(after_s: float) -> None:
    bench = Bench(1)
    bench.running("sleep", "9999")
    bench.sim.faults.isolate(bench.host.name)
    bench.sim.run(after_s)
    bench.post(Close(kill=True, has_interrupted=True))
    bench.sim.until(lambda: bench.host.ended, 0.1 + (0 if after_s else LEAVE_US / 1e6))

    assert bench.user.left_for_s is not None
    bench.sim.run(bench.user.left_for_s - 30)
    assert bench.sim.agents[0].running()
    bench.sim.until(lambda: not bench.sim.agents[0].running(), 45)
