"""`mesos-actor run` in a simulated cluster: its rules for attempts, its output, and how it ends."""

import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from mesos_actor.apps.cli.exit_status import Exit
from mesos_actor.apps.cli.submission.foreground import Foreground
from mesos_actor.features.commands import instances
from mesos_actor.features.commands.instances import INTERRUPT, MAX_FOLLOWED
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.features.jobs.specs.placeholders import ITEM
from mesos_actor.protocol import instructions
from mesos_actor.protocol.environment import INDEX, TASK_ID
from mesos_actor.protocol.ids import TaskId, id_number
from mesos_actor.protocol.messages.clients import Instruct, KillByOperator
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.hosts import CordonAgent, Drain
from mesos_actor.protocol.messages.scheduler import Accept, OperationResult
from mesos_actor.protocol.priorities import nice_of, priority_of
from mesos_actor.simulation.world.commands import Run
from mesos_actor.simulation.world.plan import SeededPlan
from mesos_actor.testing import Chances, cluster
from tests.features.jobs.job_cluster import rows

Capture = pytest.CaptureFixture[str]
LONG = Run(duration_us=500_000_000)


class Bench:
    """A run of the group `t` with these fields, whose tasks do what `runs` says."""

    def __init__(
        self, runs: Callable[[LaunchContainer], Run], agents: int = 1, plan: Any = None, **fields: Any
    ) -> None:
        self.run = Foreground(batch_spec({"name": "b", "task": [{"name": "t", "command": ["x"], **fields}]}), 60)
        self.run.failover_timeout_s = 600
        self.sim = cluster(agents=agents, runs=runs, plan=plan, resources="cpus:4;mem:1024;ports:[31000-31009]")
        self.host = self.sim.add_framework(lambda: self.run)

    def running(self) -> int:
        return sum(len(agent.running()) for agent in self.sim.agents)

    def until_running(self, count: int = 1) -> None:
        self.sim.until(lambda: self.running() == count, 60)
        self.sim.run(1)

    def launches(self) -> int:
        return sum(agent.survivors.launches for agent in self.sim.agents)

    def interrupt(self) -> None:
        self.run.post(INTERRUPT)

    def instruct(self, instruction: instructions.AnyInstruction) -> OperationResult:
        data = instructions.encode(instruction)
        asked = self.sim.clients.ask(lambda operation_id: Instruct(operation_id, self.run.framework_id, data))
        self.sim.run(1)
        answer = self.sim.clients.answer(asked)
        assert answer is not None
        return answer

    def status(self) -> int:
        self.sim.until(lambda: self.host.ended or self.run.run_has_ended, 900)
        self.run.output.finish()
        return self.run.exit_status()


def index_of(launch: LaunchContainer) -> int:
    return int(launch.command.env[INDEX])


def attempt_of(launch: LaunchContainer) -> int:
    _, _, *attempt = launch.env[TASK_ID].split(".")
    return int([*attempt, "0"][0])


# -- output


@pytest.mark.parametrize(
    ("dropped_bytes", "limit", "status"), [(0, "", Exit.DONE), (4, "", Exit.OUTPUT_LOST), (4, "1MiB:2", Exit.DONE)]
)
def test_a_hole_in_the_output_is_no_success_unless_it_was_asked_for(
    dropped_bytes: int, limit: str, status: Exit, capfd: Capture
) -> None:
    """Or `run -- dump > backup && rm data` would lose what the backup lacks."""
    assert Bench(lambda _: Run(stdout=b"old new", dropped_bytes=dropped_bytes), output=limit).status() == status

    written = capfd.readouterr()
    assert written.out == "old new"[dropped_bytes:]
    assert ("t.0" in written.err.partition("\n")[2]) == bool(dropped_bytes)


@pytest.mark.parametrize("seed", range(3))
def test_every_byte_comes_once_over_bad_links(seed: int, capfd: Capture) -> None:
    data = "".join(f"{number}\n" for number in range(150_000))
    plan = SeededPlan(seed, Chances(drop=0.05, double=0.2, delay=0.2))

    assert Bench(lambda _: Run(duration_us=3_000_000, stdout=data.encode()), plan=plan).status() == 0
    assert capfd.readouterr().out == data


def test_output_that_the_task_truncates_is_followed_from_its_new_start(capfd: Capture) -> None:
    bench = Bench(lambda _: Run(duration_us=9_000_000, stdout=b"a long warning\n"))
    bench.until_running()
    (files,) = bench.sim.agents[0].survivors.files.values()
    files["stdout"] = b"fatal\n"

    assert bench.status() == 0
    written = capfd.readouterr()
    assert written.out == "a long warning\nfatal\n" and "t.0 has truncated its stdout" in written.err


def test_output_that_went_with_its_agent_is_no_success(capfd: Capture) -> None:
    bench = Bench(lambda _: Run(duration_us=5_000_000, stdout=b"all"))
    bench.sim.until(lambda: not bench.run.unfinished, 60)
    bench.sim.agents[0].crash()

    assert bench.status() == Exit.OUTPUT_LOST
    assert bench.run.outcome == "finished"
    assert "the rest of t.0's stdout cannot be read from its host" in capfd.readouterr().err


@pytest.mark.parametrize("count", [MAX_FOLLOWED, MAX_FOLLOWED + 1, 200])
def test_any_number_of_instances_deliver_their_output_and_are_then_forgotten(count: int, capfd: Capture) -> None:
    bench = Bench(lambda launch: Run(duration_us=1_000, stdout=b"%d" % index_of(launch)), instances=count)
    bench.sim.until(lambda: bench.host.ended)

    assert sorted(capfd.readouterr().out.splitlines()) == sorted(f"[t.{index}] {index}" for index in range(count))
    assert not (bench.run.runs or bench.run.output._streams or bench.run._shown_tasks)
    assert bench.status() == 0


@pytest.mark.parametrize(("cut_s", "status"), [(8, Exit.DONE), (800, Exit.OUTPUT_LOST)])
def test_launches_wait_for_unread_output_and_its_loss_is_no_success(
    cut_s: int, status: Exit, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(instances, "MAX_UNREAD", 20)
    bench = Bench(lambda _: Run(duration_us=200_000, stdout=b"x"), instances=MAX_FOLLOWED + 1)
    bench.sim.faults.cut(bench.host.name, "agent0", at_s=bench.sim.now_s, for_s=cut_s)
    bench.sim.run(7)

    assert 20 <= bench.launches() <= 24
    assert bench.status() == status
    assert bench.run.outcome == "finished"


def test_a_full_standard_output_is_no_success(monkeypatch: pytest.MonkeyPatch) -> None:
    with open("/dev/full", "w") as full, monkeypatch.context() as patch:
        patch.setattr("sys.stdout", full)
        assert Bench(lambda _: Run(stdout=b"all")).status() == Exit.OUTPUT_LOST


def test_the_output_of_a_task_that_never_ran_is_not_missed(capfd: Capture) -> None:
    bench = Bench(lambda _: LONG)
    bench.sim.faults.launch("agent0", nth=0, fate="fail")

    assert bench.status() == Exit.NO_STATUS
    assert "cannot be read" not in capfd.readouterr().err


def test_a_file_that_cannot_be_written_is_no_success_and_is_told_once(capfd: Capture) -> None:
    assert Bench(lambda _: Run(stdout=bytes(600_000)), stdout="/dev/full").status() == Exit.OUTPUT_LOST
    assert capfd.readouterr().err.count("/dev/full: No space left on device") == 1


@pytest.mark.parametrize("count", [2, MAX_FOLLOWED + 1])
def test_a_file_has_the_last_attempts_output_alone(count: int, tmp_path: Path) -> None:
    def runs(launch: LaunchContainer) -> Run:
        return Run(stdout=f"{index_of(launch)} {attempt_of(launch)}".encode(), exit_status=1 - attempt_of(launch))

    assert Bench(runs, instances=count, cpus=0.1, retries=1, stdout=f"{tmp_path}/out/%a").status() == 0
    assert {path.name: path.read_text() for path in (tmp_path / "out").iterdir()} == {
        str(index): f"{index} 1" for index in range(count)
    } | {f".{index}.before-t.{index}.1.stdout": f"{index} 0" for index in range(count)}


CAUSES = ["preemption", "drain", "lost host", "reboot", "retry", "requeue", "time limit"]


def interrupted_run(cause: str, first_output: bytes = b"old", **fields: Any) -> Bench:
    """Return a run whose first attempt ends for this cause. A second one would print `new`."""
    status = {"retry": 1, "requeue": 75}.get(cause, 0)
    first = Run(duration_us=5_000_000 if status else None, stdout=first_output, exit_status=status)
    fields |= {
        "cpus": 4,
        "retries": int(cause in ("retry", "reboot")),
        "requeues": 1,
        "time_limit": 9 * (cause == "time limit"),
    }
    later = {"t.0": first, "u.0": Run()}
    agents = 1 if cause == "preemption" else 2
    bench = Bench(lambda launch: later.get(launch.env[TASK_ID], Run(stdout=b"new")), agents, **fields)
    bench.until_running()

    agent = next(agent for agent in bench.sim.agents if agent.running())
    if cause == "preemption":
        urgent = batch_spec({"name": "u", "priority": 9, "task": [{"name": "u", "command": ["x"]}]})
        bench.sim.add_framework(lambda: Foreground(urgent, 60), principal=bench.host.host.principal)
    elif cause == "drain":
        bench.sim.clients.ask(lambda operation_id: CordonAgent(operation_id, agent.agent_id, "", Drain(0)))
    elif cause == "lost host":
        agent.crash()
    elif cause == "reboot":
        agent.reboot(down_s=3)
    return bench


@pytest.mark.parametrize("cause", CAUSES)
def test_a_command_whose_output_is_in_a_pipe_is_not_repeated(cause: str, capfd: Capture) -> None:
    bench = interrupted_run(cause)

    assert bench.status() != 0
    written = capfd.readouterr()
    assert written.out == "old"
    assert "t.0.1" not in written.err
    assert "t.0 is not run again" in written.err
    assert "--stdout FILE" in bench.run.outcome


@pytest.mark.parametrize("cause", CAUSES)
def test_a_command_that_has_piped_nothing_is_repeated(cause: str, capfd: Capture) -> None:
    assert interrupted_run(cause, first_output=b"").status() == 0
    assert capfd.readouterr().out == "new"


@pytest.mark.parametrize("cause", CAUSES)
def test_a_file_is_begun_anew_and_the_earlier_attempt_stays_readable(cause: str, tmp_path: Path) -> None:
    assert interrupted_run(cause, stdout=f"{tmp_path}/log").status() == 0
    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == {
        "log": "new",
        ".log.before-t.0.1.stdout": "old",
    }


def test_a_pipe_that_is_named_as_the_file_is_still_a_pipe() -> None:
    reader, writer = os.pipe()
    with open(reader, "rb", buffering=0) as pipe, open(writer, "wb"):
        assert interrupted_run("drain", stdout=f"/dev/fd/{writer}").status() != 0
        assert pipe.read(100) == b"old"


def test_a_command_on_a_terminal_is_repeated() -> None:
    screen, terminal = os.openpty()
    own = os.dup(1)
    os.dup2(terminal, 1)
    try:
        assert interrupted_run("drain").status() == 0
    finally:
        os.dup2(own, 1)
        for descriptor in (own, screen, terminal):
            os.close(descriptor)


@pytest.mark.parametrize("count", [1, MAX_FOLLOWED + 1])
def test_output_that_arrives_after_its_attempt_was_replaced_stays_out_of_the_pipe(count: int, capfd: Capture) -> None:
    attempts = [Run(stdout=b"old", exit_status=1), Run(stdout=b"new")]
    bench = Bench(lambda launch: attempts[attempt_of(launch)], instances=count, cpus=0.1, retries=1)
    bench.sim.faults.cut(bench.host.name, "agent0", at_s=bench.sim.now_s, for_s=8)

    assert bench.status() == 0
    assert [line[-3:] for line in capfd.readouterr().out.splitlines()] == ["new"] * count


@pytest.mark.parametrize(("gang", "unfinished"), [(False, {0}), (True, {0, 1})])
def test_piped_output_ends_only_its_own_instance_or_gang(gang: bool, unfinished: set[int], capfd: Capture) -> None:
    first = [Run(duration_us=9_000_000, stdout=b"old\n", exit_status=1), Run(duration_us=5_000_000, exit_status=1)]
    bench = Bench(lambda one: Run() if attempt_of(one) else first[index_of(one)], instances=2, gang=gang, retries=1)

    assert bench.status() == 1
    assert bench.run.unfinished == unfinished
    assert capfd.readouterr().out == "[t.0] old\n"


def test_progress_tells_the_time_that_is_left(capfd: Capture) -> None:
    assert Bench(lambda _: Run(duration_us=2_000_000), array="101-170", max_running=1).status() == 0
    assert "35 of 70 done, 0 running, about 1m1" in capfd.readouterr().err


# -- attempts


def test_a_task_whose_agent_is_lost_runs_elsewhere_and_its_old_output_is_not_missed(capfd: Capture) -> None:
    bench = Bench(lambda _: Run(duration_us=9_000_000), agents=2)
    bench.until_running()
    next(agent for agent in bench.sim.agents if agent.running()).crash()

    assert bench.status() == 0
    assert "t.0 is lost, UNREACHABLE; it is run again elsewhere" in capfd.readouterr().err


def test_a_task_that_takes_its_agents_with_it_is_given_up(capfd: Capture) -> None:
    bench = Bench(lambda _: LONG, agents=2, max_agent_losses=1)
    bench.until_running()
    next(agent for agent in bench.sim.agents if agent.running()).crash()

    assert bench.status() == Exit.NO_STATUS
    assert bench.launches() == 1
    assert "t.0 is not launched again" in capfd.readouterr().err


def test_a_drain_uses_no_retry_but_a_kill_by_a_person_ends_the_run() -> None:
    bench = Bench(lambda _: LONG, agents=2)
    bench.until_running()
    first, second = sorted(bench.sim.agents, key=lambda agent: not agent.running())
    bench.sim.clients.ask(lambda operation_id: CordonAgent(operation_id, first.agent_id, "", Drain(0)))
    bench.sim.until(lambda: bool(second.running()), 60)
    bench.sim.clients.ask(lambda operation_id: KillByOperator(operation_id, TaskId("t.0.1")))

    assert bench.status() == 128 + 15
    assert bench.launches() == 2


def test_what_has_not_finished_is_named_with_its_item(capfd: Capture) -> None:
    each = ["a", "b c", "d", "e"]

    assert (
        Bench(lambda one: Run(exit_status=3 * (one.command.env[ITEM] == "b c")), each=each, max_failures=9).status()
        == 3
    )
    assert capfd.readouterr().err.splitlines()[-2:] == [
        "mesos-actor: 1 of 4 instances have not finished; to run only these, add: --indexes 1",
        "mesos-actor: t.1 ('b c') failed: Command exited with status 3",
    ]


def test_max_running_holds_and_one_failure_too_many_ends_the_rest() -> None:
    bench = Bench(lambda _: Run(duration_us=1_000_000, exit_status=4), instances=9, max_running=1, max_failures=2)

    assert bench.status() == 4
    assert bench.launches() == 3
    assert bench.run.outcome == (
        "failed: t.0: Command exited with status 4; 3 instances failed; the rest was stopped by --max-failures 2"
    )


@pytest.mark.slow
def test_short_instances_are_queued_on_the_agent_and_each_runs_once() -> None:
    bench, accepts = Bench(lambda _: Run(duration_us=1_000), instances=300), list[Any]()
    bench.sim.world.listen(Accept, lambda _host, message: accepts.append(message))

    assert bench.status() == 0
    assert bench.launches() == 300
    assert bench.run.unfinished == set()
    assert any(launch.queued_indexes for accept in accepts for launch in accept.operations)


@pytest.mark.parametrize(("retries", "status", "launches"), [(0, 3, 3), (1, 0, 6)])
def test_a_gang_runs_again_as_a_whole(retries: int, status: int, launches: int) -> None:
    def runs(launch: LaunchContainer) -> Run:
        first = [Run(), Run(duration_us=2_000_000, exit_status=3), LONG]
        return Run() if attempt_of(launch) else first[index_of(launch)]

    bench = Bench(runs, instances=3, gang=True, retries=retries)

    assert bench.status() == status
    assert bench.launches() == launches


@pytest.mark.parametrize("peer_status", [0, 1])
def test_a_gang_that_loses_a_rank_runs_again_whatever_its_peer_exits_with(peer_status: int) -> None:
    first = [Run(duration_us=None, ignores_term=True), Run(duration_us=5_000_000, exit_status=peer_status)]
    bench = Bench(lambda one: Run() if attempt_of(one) else first[index_of(one)], instances=2, gang=True, kill_grace=20)
    bench.until_running()
    bench.sim.clients.ask(lambda operation_id: KillByOperator(operation_id, task_id=TaskId("t.0")))

    assert bench.status() == 0
    assert bench.launches() == 4


def test_instances_that_are_cancelled_have_neither_finished_nor_failed() -> None:
    bench = Bench(lambda _: LONG, instances=2, max_running=1)
    bench.until_running()
    for task in ("t.1", "t.0"):
        bench.instruct(instructions.Cancel(task))

    assert bench.status() == Exit.NO_STATUS
    assert bench.launches() == 1
    assert bench.run.outcome == "cancelled: 2 of its instances"


# -- changes


@pytest.mark.parametrize(("before", "after", "status"), [(20, 90, 0), (20, 0, 0), (0, 20, Exit.OUT_OF_TIME)])
def test_a_new_time_limit_holds_for_running_and_later_tasks(before: int, after: int, status: int) -> None:
    bench = Bench(lambda _: Run(duration_us=40_000_000), instances=2, max_running=1, time_limit=before)
    bench.until_running()

    assert bench.instruct(instructions.Update(time_limit=after)).ok
    assert bench.status() == status
    assert bench.run.unfinished == ({0, 1} if status else set())


def test_a_run_gets_another_width_and_priority_without_losing_contact(capfd: Capture) -> None:
    bench = Bench(lambda _: LONG, instances=3, max_running=1)
    bench.until_running()

    assert bench.instruct(instructions.Update(max_running=3, priority=5, nice=-2)).ok
    bench.until_running(3)

    (job,) = rows(bench.sim, "frameworks")
    assert priority_of(job["labels"]) == 5
    assert nice_of(job["labels"]) == -2
    assert [line for line in capfd.readouterr().err.splitlines() if " on agent" not in line] == []


@pytest.mark.parametrize(
    "instruction",
    [instructions.Update(hold=True), instructions.Update(start_at=9, time_limit=1), instructions.Requeue(("t.0",))],
)
def test_what_only_a_submitted_batch_can_do_is_refused_and_changes_nothing(
    instruction: instructions.AnyInstruction,
) -> None:
    bench = Bench(lambda _: Run(duration_us=9_000_000))
    bench.until_running()

    assert "start the work with: mesos-actor submit" in bench.instruct(instruction).text
    assert bench.status() == 0
    assert bench.launches() == 1


# -- interruptions


@pytest.mark.parametrize("times", [1, 2])
def test_an_interrupt_kills_first_and_leaves_at_the_second(times: int) -> None:
    bench = Bench(lambda _: Run(duration_us=500_000_000, ignores_term=True), kill_grace="20s")
    bench.until_running()
    for _ in range(times):
        bench.interrupt()

    assert bench.status() == Exit.INTERRUPTED
    assert bench.run.outcome == "cancelled: interrupted"
    assert bench.run.left == []
    assert bench.running() == times - 1


def test_one_interrupt_ends_a_run_whose_master_stays_away(capfd: Capture) -> None:
    bench = Bench(lambda _: LONG)
    bench.until_running()
    bench.sim.masters[0].crash()
    bench.interrupt()

    assert bench.status() == Exit.INTERRUPTED
    assert "interrupted while no master answers: t.0 on " in capfd.readouterr().err


def test_a_run_that_was_away_for_too_long_says_so(capfd: Capture) -> None:
    bench = Bench(lambda _: Run(duration_us=None))
    bench.until_running()
    bench.sim.faults.isolate(bench.host.name, for_s=620)

    assert bench.status() == Exit.AWAY
    assert bench.launches() == 1
    assert capfd.readouterr().err.endswith(
        "10 min, which ends its work there; allow more time with --failover-timeout\n"
    )


def test_a_run_on_a_busy_cluster_says_how_to_find_out_why(capfd: Capture) -> None:
    bench = Bench(lambda _: LONG, cpus=4)
    bench.until_running()
    second = Foreground(batch_spec({"name": "c", "task": [{"name": "u", "command": ["x"]}]}), 60)
    bench.sim.add_framework(lambda: second)
    bench.sim.run(10)

    assert capfd.readouterr().err.endswith(
        f"waiting for a host with free capacity; see: mesos-actor why {id_number(second.framework_id)}\n"
        "mesos-actor: place 1 of 1: the job waits for running tasks to end; "
        "the start depends on a task without a time limit\n"
    )
