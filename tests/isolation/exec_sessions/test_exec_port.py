"""Sessions, attachments and signals for containers of a real launcher, with and without namespaces."""

import os
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from mesos_actor.isolation.confinement.isolator import RootIsolator
from mesos_actor.isolation.pipeline.isolator import BaseIsolator, Contribution
from mesos_actor.isolation.pipeline.pipeline import ProcessContainerizer
from mesos_actor.protocol.messages.containers import ContainerExited, ForgetContainer, KillContainer, LaunchContainer
from mesos_actor.protocol.messages.exec_sessions import (
    ControlExec,
    EndAttachment,
    ExecResult,
    OpenAttachment,
    SendSignal,
    Window,
    WriteExec,
)
from mesos_actor.protocol.messages.values import Command
from tests.cluster.real_cluster import until
from tests.isolation import benches
from tests.isolation.benches import RealBench
from tests.isolation.exec_sessions.port_bench import DESCRIBE, ID, RunningTask, check_detached_process


class Variables(BaseIsolator):
    def prepare(self, launch: LaunchContainer, sandbox: str) -> Contribution:
        return Contribution(defaults={"A": "default", "B": "default"}, env={"C": "isolator"})


@pytest.fixture(params=[False, True], ids=["on-host", "confined"])
def bench(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[RealBench]:
    monkeypatch.setattr(benches, "DEADLINE_S", 300.0)  # every session starts an interpreter
    probe = ["unshare", "-Urmpiuf" if os.geteuid() else "-mpiuf", "--mount-proc", "true"]
    if request.param and subprocess.call(probe):
        pytest.skip("this host does not allow namespaces")
    isolators = (Variables(), RootIsolator(tmp_path, confine_all=request.param))
    made = RealBench(tmp_path, lambda path: ProcessContainerizer(path, launcher_idle_s=5, isolators=isolators))
    yield made
    made.close()


def test_sessions_are_confined_like_their_task_and_signals_reach_its_command(bench: RealBench) -> None:
    script = f"trap 'exit 7' ALRM; {DESCRIBE}; while :; do sleep 0.05; done"
    task = RunningTask(bench, Command((script,), shell=True, env={"B": "own", "C": "own"}), "described")

    assert task.run(DESCRIBE) == (task.output, 0)
    assert task.run("sleep 1000 & echo $! >orphan; echo $MESOS_SANDBOX; exit 3", nested_id="n") == ("", 3 << 8)
    nested = bench.sandbox(task.name) / "containers" / "n"
    assert (nested / "stdout").read_text() == f"{nested}\n"
    until(lambda: task.run("kill -0 $(cat containers/n/orphan)")[1], "the orphan is killed")

    task.ask(SendSignal(ID, task.launch, task.pid, signal.SIGALRM))
    assert bench.expect(ContainerExited).exit_status == 7
    bench.send(ForgetContainer(task.name))
    bench.until(lambda: not any((bench.work_dir / "exec").iterdir()), "the context is removed")


@pytest.mark.parametrize("is_warning", [True, False])
def test_only_a_warning_signal_may_miss_a_task_that_has_just_ended(
    bench: RealBench, monkeypatch: pytest.MonkeyPatch, is_warning: bool
) -> None:
    def miss(_pidfd: int, _number: int) -> None:
        raise ProcessLookupError

    monkeypatch.setattr("mesos_actor.isolation.exec_sessions.port.pidfd_send_signal", miss)
    task = RunningTask(bench, Command(("echo ready; exec sleep 1000",), shell=True), "ready")

    task.tell(SendSignal(ID, task.launch, task.pid, signal.SIGUSR1, to_programs=is_warning))
    assert bool(bench.expect(ExecResult).error) != is_warning


def test_a_program_that_has_just_ended_keeps_no_other_from_its_signal(
    bench: RealBench, monkeypatch: pytest.MonkeyPatch
) -> None:
    no_process = int(Path("/proc/sys/kernel/pid_max").read_text())
    monkeypatch.setattr("mesos_actor.isolation.exec_sessions.port.programs", lambda pid, _signal: [no_process, pid])
    script = "trap 'exit 7' USR1; echo ready; while :; do sleep 0.05; done"
    task = RunningTask(bench, Command((script,), shell=True), "ready")

    assert not task.ask(SendSignal(ID, task.launch, task.pid, signal.SIGUSR1, to_programs=True)).error
    assert bench.expect(ContainerExited).exit_status == 7


@pytest.mark.slow
def test_what_a_session_leaves_behind_ends_with_the_container(bench: RealBench) -> None:
    check_detached_process(bench, RunningTask(bench, Command(("echo ready; exec sleep 1000",), shell=True), "ready"))


def test_a_terminal_takes_input_and_size_and_keeps_the_output_after_sigterm(bench: RealBench) -> None:
    # The last loop is busy because a shell can miss a signal that arrives just before a blocking call.
    script = "trap 'echo bye >&2; exit 4' TERM; echo ready; read a </dev/tty; echo $(stty size); while :; do :; done"
    task = RunningTask(bench, Command((script,), shell=True, terminal=True), "ready\n")

    task.ask(OpenAttachment(ID, "s", task.launch, task.pid, input=True))
    task.ask(ControlExec(ID, "s", Window(30, 99)))
    task.ask(WriteExec(ID, "s", 0, b"typed\r"))
    bench.wait_for_file(bench.sandbox(task.name) / "stdout", "99")
    bench.send(KillContainer(task.name, 600_000))

    assert bench.expect(ContainerExited).exit_status == 4
    task.tell(EndAttachment("s", 4 << 8))
    assert task.rest() == ("typed\r\n30 99\r\nbye\r\n", 4 << 8)
