"""The scheduler of `Commands` in the simulator: each failure in docs/reference/python.md, and planted bugs."""

from collections.abc import Callable
from typing import Any

import pytest

from mesos_actor.actors.file_cursor import FileCursor
from mesos_actor.features.commands import runs
from mesos_actor.features.commands.reads import OutputCursor
from mesos_actor.features.commands.results import CommandResult, CommandState
from mesos_actor.features.commands.runs import Chunk, CommandRun
from mesos_actor.features.commands.scheduler import Close, CommandScheduler, Kill, Signal
from mesos_actor.features.jobs.ends import AttemptEnd
from mesos_actor.features.jobs.specs.task_shape import CarriedFile
from mesos_actor.protocol.ids import TaskId
from mesos_actor.protocol.messages.clients import KillByOperator
from mesos_actor.protocol.messages.scheduler import Accept, Teardown
from mesos_actor.protocol.task_state import Reason
from mesos_actor.simulation.cluster.workload import RunCommands
from mesos_actor.simulation.world.plan import SeededPlan
from mesos_actor.testing import Chances, InvariantViolation, Run, cluster, run_of
from tests.features.commands.command_bench import (
    FAILED,
    FINISHED,
    KILLED,
    LOST,
    PENDING,
    RUNNING,
    STARTING,
    Bench,
    host_of,
)


def test_results_tell_how_a_command_ended() -> None:
    bench = Bench(1)
    bench.sim.faults.launch("agent0", nth=0, fate="oom")
    oom = bench.result(bench.submit("sleep", "1"))
    late = bench.result(bench.submit("sleep", "9", time_limit=1, retries=1))
    failed, missing = (bench.result(bench.submit(*command)) for command in (("exit", "3"), ("no-such-program",)))

    assert oom.state == FAILED
    assert oom.out_of_memory is True
    assert oom.returncode == -9
    assert late.state == FAILED
    assert late.reason == Reason.MAX_COMPLETION_TIME_REACHED
    assert late.attempts == 2
    assert failed.state == FAILED
    assert failed.exit_status == 3
    assert failed.attempts == 1
    assert missing.state == FAILED
    assert missing.returncode == 255


@pytest.mark.parametrize("gap_s", [0, 0.001, 0.003, 0.03, 2])
def test_jobs_that_are_started_one_by_one_are_spread(gap_s: float) -> None:
    bench = Bench(4)
    jobs = []
    for _ in range(4):
        jobs.append(bench.submit("sleep", "600", cpus=0.1, placement="spread"))
        bench.sim.run(gap_s)
    bench.sim.until(lambda: all(job.attempt for job in jobs))

    assert len({host_of(job) for job in jobs}) == 4


def test_jobs_are_spread_keep_their_constraints_and_wait_in_order() -> None:
    bench = Bench(resources="cpus:2;mem:1024;ports:[7000-7009]")
    apart = [
        bench.running("sleep", "5", cpus=0.5, ports=2, constraints=("hostname:UNIQUE",), mem=mem) for mem in (8, 9)
    ]
    third = bench.submit("true", cpus=0.5, constraints=("hostname:UNIQUE",))
    away = bench.running("sleep", "1", cpus=0.5, constraints=(f"hostname!={host_of(apart[0])}",))

    assert host_of(apart[0]) != host_of(apart[1]) == host_of(away)
    assert apart[0].attempt is not None and apart[0].attempt.location.ports == (7000, 7001)
    assert third.attempt is None
    assert bench.result(third).ok

    queue = [bench.submit("sleep", "1", cpus=2) for _ in range(5)]
    bench.sim.until(lambda: queue[3].attempt is not None)
    assert all(run.attempt for run in queue[:3]) and queue[4].attempt is None


def test_a_relation_holds_among_commands_of_different_sizes_that_arrive_together() -> None:
    bench = Bench()
    commands = [bench.submit("sleep", "99", mem=mem, constraints=("hostname:UNIQUE",)) for mem in (8, 9, 10)]
    bench.sim.run(10)

    assert host_of(commands[0]) != host_of(commands[1]) and commands[2].attempt is None


def test_ended_commands_leave_nothing_in_the_engine_and_nothing_is_logged() -> None:
    bench = Bench()
    gang = bench.user.submit_gang(("true",), ("false",))
    singles = [bench.submit(program, retries=1) for program in ("true", "false", "true", "no-such-program")]
    for run in (*gang, *singles):
        bench.result(run)

    state = bench.user.state
    assert not (state.groups or state.running or bench.user.runs or bench.user.kept)
    assert state.instances._records == [None, None]


def test_more_kinds_than_a_demand_holds_and_more_bytes_than_an_accept_holds() -> None:
    bench = Bench(1, resources="cpus:20;mem:9000")
    for size in range(101):
        bench.submit("true", mem=10_000 + size)
    large = [bench.submit("true", files=(CarriedFile(name="f", data=bytes(3 << 20)),)) for _ in range(3)]

    assert all(bench.result(run, 3).ok for run in large)
    assert not large[0].spec.files


@pytest.mark.parametrize(
    ("agents", "fields", "text"),
    [
        (0, {}, "the cluster has no hosts"),
        (1, {"cpus": 5}, "no host has 5 cpus: the largest has 4 cpus"),
        (1, {"constraints": ("rack==r2",)}, "no host meets the constraint rack==r2"),
    ],
)
def test_a_job_that_cannot_start_is_explained_once(agents: int, fields: dict[str, Any], text: str) -> None:
    bench = Bench(agents, attributes={"rack": "r1"})
    bench.submit("true", **fields)
    bench.sim.run(70)

    assert len(bench.user.warnings) == 1 and text in bench.user.warnings[0]


def test_a_kill_is_final_in_every_state() -> None:
    bench = Bench(1)
    running = bench.running("sleep", "99", retries=3)
    by_operator = bench.running("sleep", "99", retries=3)
    pending, starting = bench.submit("true", cpus=9), bench.submit("sleep", "99", retries=3)
    bench.sim.until(lambda: starting.attempt is not None)
    for run in (running, pending, starting):
        bench.post(Kill(run))
    bench.sim.clients.ask(lambda operation_id: KillByOperator(operation_id, TaskId(by_operator.command_id)))

    assert {bench.result(run).state for run in (running, by_operator, pending, starting)} == {KILLED}
    assert [run.launches for run in (running, by_operator, pending, starting)] == [1, 1, 0, 1]


def test_every_signal_is_answered() -> None:
    bench = Bench(1)
    running, pending = bench.running("sleep", "99"), bench.submit("true", cpus=9)
    answers: list[bool] = []
    bench.post(Signal(pending, 2, answers.append))
    bench.post(Signal(running, 18, answers.append))
    bench.sim.until(lambda: len(answers) == 2)
    bench.sim.masters[0].crash()
    bench.sim.until(lambda: not bench.user.connected)
    bench.post(Signal(running, 2, answers.append))
    bench.sim.until(lambda: len(answers) == 3)

    assert answers == [False, True, False]


def test_an_exit_status_survives_the_leader_and_the_agent() -> None:
    bench = Bench(1, masters=3, runs=lambda _: Run(duration_us=2_000_000, exit_status=7))
    run = bench.running("work")
    bench.sim.agents[0].crash()
    next(master for master in bench.sim.masters if master.leads).crash()
    bench.sim.run(5)
    bench.sim.agents[0].start()

    assert bench.result(run).exit_status == 7
    assert run.launches == 1


@pytest.mark.parametrize("failover", [False, True])
def test_a_launch_that_is_lost_on_its_way_is_sent_again(failover: bool) -> None:
    bench = Bench(1)
    bench.sim.run(1)
    accepts: list[object] = []
    bench.sim.world.listen(Accept, lambda _host, message: accepts.append(message))
    run = bench.submit("true")
    bench.sim.until(lambda: run.attempt is not None)
    if failover:
        bench.sim.masters[0].crash()
        bench.sim.masters[0].start()
    else:
        bench.sim.faults.cut(bench.host.name, "master", at_s=bench.sim.now_s, for_s=0.5)
    result = bench.result(run)

    assert result.state == FINISHED
    assert result.attempts == 1
    assert len(accepts) == 2


def an_agent_is_cut_off(retries: int = 0, for_s: float = 60) -> tuple[Bench, CommandRun]:
    bench = Bench()
    run = bench.running("sleep", str(for_s + 140), retries=retries, streams_output=True)
    bench.sim.faults.isolate(host_of(run), at_s=bench.sim.now_s, for_s=for_s)
    bench.result(run, for_s + 240)
    return bench, run


def test_a_job_without_retries_waits_for_an_agent_that_is_cut_off() -> None:
    bench, run = an_agent_is_cut_off()

    result = bench.result(run)
    assert result.state == FINISHED
    assert result.attempts == 1
    assert not bench.user.records[run].output_lost


@pytest.mark.slow
def test_the_job_of_a_lost_agent_is_lost_and_is_killed_when_the_agent_returns() -> None:
    bench, run = an_agent_is_cut_off(for_s=400)
    assert bench.result(run).state is LOST and len(bench.user.records[run].output_lost) == 2
    bench.sim.until(lambda: not any(agent.running() for agent in bench.sim.agents), 200)
    bench.sim.run(1)

    assert bench.host.states(run.command_id)[-1] == "KILLED"


@pytest.mark.slow
def test_with_retries_it_runs_again_elsewhere() -> None:
    bench, run = an_agent_is_cut_off(retries=1)

    assert bench.user.records[run].states == [STARTING, RUNNING, PENDING, STARTING, RUNNING, FINISHED]


def a_host_loses_power_just_after_the_start() -> CommandResult:
    bench = Bench(1)
    run = bench.submit("sleep", "100")
    bench.sim.until(lambda: bool(bench.sim.agents[0].running()))
    bench.sim.agents[0].crash(machine=True)
    bench.sim.agents[0].start()
    return bench.result(run, 200)


def test_a_start_that_was_not_recorded_is_not_repeated() -> None:
    result = a_host_loses_power_just_after_the_start()

    assert result.state == LOST
    assert result.reason == Reason.AGENT_RESTARTED


def output_arrives_before_the_result() -> None:
    bench = Bench(1)
    bench.sim.agents[0].survivors.file_sync_us = 0  # so that a task's end arrives before its output is read
    run = bench.submit("echo", "words", streams_output=True)
    bench.result(run)
    assert bench.user.records[run].output["stdout"] == b"words\n"


def test_output_arrives_before_the_result() -> None:
    output_arrives_before_the_result()


def test_reads_cover_attempts_gaps_and_missing_files() -> None:
    noisy = Run(stdout=b"0123456789", dropped_bytes=4, exit_status=1, duration_us=1_000_000)
    bench = Bench(1, runs=lambda launch: noisy if launch.command.argv == ("noisy",) else run_of(launch))
    run = bench.submit("noisy", retries=1)
    cursor = OutputCursor(run, "stdout", follow=True)

    assert [bench.read(cursor) for _ in range(3)] == [Chunk(b"456789", skipped_bytes=4)] * 2 + [Chunk()]
    assert bench.read(OutputCursor(run, "stdout", follow=False, position=FileCursor(-2))) == Chunk(b"89")
    assert "No such file" in bench.read(OutputCursor(run, "missing", follow=True)).error
    assert bench.read(OutputCursor(bench.submit("no-such-program"), "stdout", follow=True)) == Chunk()


@pytest.mark.parametrize(("kill", "states"), [(True, [KILLED, KILLED]), (False, [FINISHED, FINISHED])])
def test_close(kill: bool, states: list[CommandState]) -> None:
    bench = Bench(1)
    jobs = [bench.running("sleep", "5", cpus=4), bench.submit("sleep", "5", cpus=4)]
    bench.post(Close(kill))
    bench.sim.until(lambda: bench.host.ended, 20)

    assert [bench.result(run).state for run in jobs] == states


def test_close_does_not_wait_for_a_master_that_is_away() -> None:
    bench = Bench(1)
    run = bench.running("sleep", "999", streams_output=True, kill_grace=3)
    bench.sim.masters[0].crash()
    bench.post(Close(kill=True))
    bench.sim.until(lambda: bench.host.ended, 30)

    assert bench.result(run).state is LOST


def test_jobs_are_lost_with_their_framework() -> None:
    bench = Bench(1)
    jobs = [bench.running("sleep", "999"), bench.submit("true", cpus=9)]
    bench.sim.clients.ask(lambda operation_id: Teardown(bench.user.framework_id, operation_id))

    assert [(bench.result(run).state, bench.result(run).attempts) for run in jobs] == [(LOST, 1), (LOST, 0)]


@pytest.mark.parametrize("seed", range(3))
def test_random_faults(seed: int) -> None:
    sim = cluster(2, seed, SeededPlan(seed, Chances(drop=0.05, double=0.02, reorder=0.2, delay=0.2, launch=0.1)))
    sim.play([RunCommands(0, jobs=15)])
    sim.run(20)
    sim.settle()


# -- planted bugs


def every_dropped_task_counts_as_never_started(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(runs, "never_started", lambda _attempt, status: status.state == "DROPPED")


def lost_jobs_run_again(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(runs, "end_of_command", lambda _attempt, _status: AttemptEnd.LOST)


def the_result_does_not_wait_for_the_output(patch: pytest.MonkeyPatch) -> None:
    conclude = CommandScheduler._conclude

    def at_once(self: CommandScheduler, run: CommandRun, result: CommandResult) -> None:
        run.listener.on_done(result)
        conclude(self, run, result)

    patch.setattr(CommandScheduler, "_conclude", at_once)


def a_stop_forgets_the_jobs(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(CommandScheduler, "abandon", lambda _self, _why: None)


def close_without_a_master() -> None:
    bench = Bench(1)
    bench.running("sleep", "999", kill_grace=3)
    bench.sim.masters[0].crash()
    bench.post(Close(kill=True))
    bench.sim.until(lambda: bench.host.ended, 30)
    bench.sim.check()


@pytest.mark.parametrize(
    ("bug", "story", "invariant"),
    [
        (every_dropped_task_counts_as_never_started, a_host_loses_power_just_after_the_start, "no-command-twice"),
        (lost_jobs_run_again, an_agent_is_cut_off, "no-command-twice"),
        (the_result_does_not_wait_for_the_output, output_arrives_before_the_result, "every-job-ends"),
        (a_stop_forgets_the_jobs, close_without_a_master, "every-job-ends"),
    ],
)
def test_a_planted_bug_is_found(
    bug: Callable[[pytest.MonkeyPatch], None],
    story: Callable[[], object],
    invariant: str,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    bug(monkeypatch)

    with pytest.raises(InvariantViolation, match=invariant):
        story()


def test_commands_wait_for_their_default_memory_through_an_outage_and_can_be_killed_meanwhile() -> None:
    bench = Bench(1, resources="cpus:4;mem:8000")
    bench.sim.run(2)
    bench.sim.master.crash()
    killed, single = bench.submit("true"), bench.submit("true")
    gang = bench.user.submit_gang(("true",), ("true",), cpus=2)
    for run in (killed, single, *gang):
        run.has_default_mem = True

    bench.user.post(Kill(killed))
    assert bench.result(killed).state is KILLED
    bench.sim.run(10)
    bench.sim.master.start()

    assert all(bench.result(run).ok for run in (single, *gang))
    assert sorted(run.amounts["mem"] // 1_000 for run in bench.sim.ledger()) == [2_000, 4_000, 4_000]
