"""Exec sessions with real processes: streams, confinement, and what is left afterwards."""

import asyncio
import contextlib
import hashlib
import os
import pwd
import signal
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.isolation.confinement.namespaces import KINDS
from mesos_actor.isolation.exec_sessions import target
from mesos_actor.isolation.exec_sessions.session import SessionProcess, Streams
from mesos_actor.isolation.exec_sessions.target import Targets
from mesos_actor.isolation.pipeline.command import CommandError
from mesos_actor.isolation.pipeline.usage import ProcessTrees
from mesos_actor.protocol.ids import FrameworkId, OperationId
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.exec_sessions import (
    BATCH_BYTES,
    MAX_READS,
    MAX_WRITES,
    ControlExec,
    ExecResult,
    ReadExec,
    SpawnExec,
    Window,
    WriteExec,
)
from mesos_actor.protocol.messages.values import Command, RLimit
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.transport import descriptors
from tests.cluster.real_cluster import LIMIT_S, is_alive, until
from tests.isolation.container_ids import own_id
from tests.patience import PATIENCE_S

# A session whose task keeps its streams locked.


class Locked(Streams):
    """Has output once `unlocked` is set."""

    unlocked: threading.Event

    def _next_output(self) -> tuple[bytes, bool]:
        return b"output" if self.unlocked.wait(PATIENCE_S) else b"too late", False

    def _watch_output(self, is_wanted: bool) -> None:
        pass

    def _signal(self, number: int) -> None:
        self.end(number)


def test_a_locked_stream_delays_only_its_tenant() -> None:
    async def play() -> None:
        results: asyncio.Queue[ExecResult] = asyncio.Queue()
        sessions = {name: Locked(name, name, results.put_nowait) for name in ("lab", "ads")}
        for name, session in sessions.items():
            session.unlocked = threading.Event()
            session.on_request(ReadExec(OperationId(name), name, 0))
        for name in ("ads", "lab"):
            sessions[name].unlocked.set()
            result = await results.get()
            assert result.session == name
            assert result.data == b"output"

    asyncio.run(asyncio.wait_for(play(), PATIENCE_S))


ID = OperationId("o")


class Bench:
    """A process that stands for the task, and one session beside it."""

    session: SessionProcess

    def __init__(self, runner: asyncio.Runner, task: subprocess.Popen[bytes]) -> None:
        self.runner, self.task, self.offset_bytes = runner, task, 0
        self.results: asyncio.Queue[ExecResult] = asyncio.Queue()

    def start(
        self, command: Command, terminal: Window | None = None, has_cgroups: bool = False, keeps_detached: bool = False
    ) -> ExecResult:
        launch = LaunchContainer(own_id("c"), FrameworkId("f"), replace(command, cwd="/"), Resources())

        async def start() -> None:
            spawn = SpawnExec(ID, "s", launch, self.task.pid, terminal, keeps_detached=keeps_detached)
            self.session = SessionProcess(spawn, Targets(Path("/work"), has_cgroups), self.results.put_nowait)

        self.runner.run(start())
        return self.next()

    def next(self) -> ExecResult:
        return self.runner.run(asyncio.wait_for(self.results.get(), LIMIT_S))

    def ask(self, request: ReadExec | WriteExec | ControlExec) -> ExecResult:
        self.session.on_request(request)
        return self.next()

    def read(self) -> ExecResult:
        result = self.ask(ReadExec(ID, "s", self.offset_bytes))
        self.offset_bytes += len(result.data)
        return result

    def rest(self) -> tuple[bytes, int]:
        data = b""
        while (result := self.read()).wait_status is None:
            data += result.data
        return data, result.wait_status


@contextlib.contextmanager
def beside(*wrapper: str) -> Iterator[Bench]:
    with (
        asyncio.Runner() as runner,
        subprocess.Popen(
            [*wrapper, "sh", "-c", "echo; read line"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            start_new_session=True,
        ) as task,
    ):
        assert task.stdout is not None
        if not task.stdout.readline():
            pytest.skip(f"this host does not allow {wrapper}")
        bench = Bench(runner, task)
        try:
            yield bench
        finally:
            if hasattr(bench, "session"):
                bench.session.close()


def shell(script: str, **fields: Any) -> Command:
    return Command((script,), shell=True, input=True, **fields)


def test_repeated_requests_neither_duplicate_nor_lose_data() -> None:
    with beside() as bench:
        bench.start(shell("cat >&2; exit 3"))
        for write in (WriteExec(ID, "s", 0, b"abc"), WriteExec(ID, "s", 3)):
            assert bench.ask(write) == bench.ask(write) == ExecResult(ID, "s")

        assert bench.ask(ReadExec(ID, "s", 0)) == bench.read() == ExecResult(ID, "s", b"abc", is_stderr=True)
        assert bench.rest() == (b"", 3 << 8)


def test_a_terminal_is_resized_survives_the_end_of_input_and_turns_ctrl_c_into_sigint() -> None:
    with beside() as bench:
        bench.start(shell("read line; stty size; exec cat"), Window(1, 1))
        for request in (ControlExec(ID, "s", Window(30, 1 << 40)), WriteExec(ID, "s", 0), WriteExec(ID, "s", 0, b"\n")):
            bench.ask(request)
        output = b""
        while output.count(b"\n") < 2:
            output += bench.read().data
        bench.ask(WriteExec(ID, "s", 1, b"\x03"))

        assert output.split() == [b"30", b"65535"]
        assert bench.rest()[1] == signal.SIGINT


@pytest.mark.parametrize("first_to_end", ["command", "task", "agent"])
def test_no_process_outlives_the_session(first_to_end: str) -> None:
    with beside() as bench:
        bench.start(shell("kill $PPID; (setsid sleep 1000 & echo $!); cat"))
        daemon = int(bench.read().data)
        assert is_alive(daemon)

        {"command": lambda: bench.ask(WriteExec(ID, "s", 0)), "task": bench.task.kill, "agent": bench.session.close}[
            first_to_end
        ]()

        until(lambda: not is_alive(daemon), "the daemon is killed")


@pytest.mark.slow
@pytest.mark.parametrize("terminal", [None, Window(24, 80)], ids=["pipes", "terminal"])
@pytest.mark.parametrize("first_to_end", ["command", "client"])
def test_what_has_detached_stays_until_the_task_ends(
    first_to_end: str, terminal: Window | None, tmp_path: Path
) -> None:
    go, alive = tmp_path / "go", tmp_path / "alive"
    daemon_line = f"echo $$ $PPID; until [ -e {go} ]; do sleep 0.02; done; touch {alive}; exec sleep 1000"
    with beside() as bench:
        bench.start(shell(f"setsid sh -c '{daemon_line}' & exec sleep 1000"), terminal, keeps_detached=True)
        daemon, command = map(int, bench.read().data.split())
        if first_to_end == "command":
            bench.ask(ControlExec(ID, "s", signal=signal.SIGTERM))
            assert bench.rest()[1] == signal.SIGTERM
        bench.session.close()
        until(lambda: not is_alive(command), "the command has ended")

        go.touch()
        until(alive.exists, "the daemon goes on")
        bench.task.kill()
        until(lambda: not is_alive(daemon), "the daemon is killed")


@pytest.mark.slow
def test_the_keepers_of_detached_processes_are_bounded_and_leave_with_them(monkeypatch: pytest.MonkeyPatch) -> None:
    def has_keeper() -> bool:
        return any(thread.name.startswith("exec-keeper") for thread in threading.enumerate())

    monkeypatch.setattr("mesos_actor.isolation.exec_sessions.session.MAX_KEEPERS", 1)
    until(lambda: not has_keeper(), "earlier keepers have left")
    with beside() as bench:
        bench.start(shell("sleep 1000 & echo $!"), keeps_detached=True)
        daemon = int(bench.rest()[0])
        until(has_keeper, "the supervisor stays")
        with pytest.raises(CommandError, match="have left processes on this host"):
            bench.start(shell("true"), keeps_detached=True)

        os.kill(daemon, signal.SIGKILL)
        until(lambda: not has_keeper(), "the supervisor leaves")


@pytest.mark.slow
def test_a_detached_process_is_measured_although_its_environment_is_gone() -> None:
    """A program that sets its title, as the workers of Ray and vLLM do, overwrites its environment."""
    with beside() as bench:
        bench.start(shell("exec env -i setsid -f sh -c 'while :; do :; done'"), keeps_detached=True)
        bench.rest()
        bench.session.close()

        pids = {own_id("c"): bench.task.pid}
        until(lambda: ProcessTrees().measure(pids, 0)[0].usage.cpu_time_ms >= 100, "its work is seen")
        assert ProcessTrees().measure(pids, 0)[0].usage.processes == 2


def test_reads_ahead_are_bounded_and_a_quiet_command_does_not_hold_them() -> None:
    with beside() as bench:
        bench.start(shell("exec cat"))
        for number in reversed(range(MAX_READS)):
            bench.session.on_request(ReadExec(OperationId(str(number)), "s", 0, number=number, may_wait=False))

        for number in range(MAX_READS):
            assert bench.next() == ExecResult(OperationId(str(number)), "s")
        assert "reads may be ahead" in bench.ask(ReadExec(ID, "s", 0, number=2 * MAX_READS)).error


def test_writes_in_flight_may_arrive_backwards_and_twice() -> None:
    chunks = [bytes([number]) * BATCH_BYTES for number in range(MAX_WRITES - 1)] + [b""]
    writes = [WriteExec(OperationId(str(at)), "s", at * BATCH_BYTES, chunk) for at, chunk in enumerate(chunks)]
    with beside() as bench:
        bench.start(shell("sha256sum"))
        for write in 2 * writes[::-1]:
            bench.session.on_request(write)

        assert [bench.next() for _ in writes] == [ExecResult(write.operation_id, "s") for write in writes]
        assert bench.ask(writes[0]) == ExecResult(writes[0].operation_id, "s")
        assert bench.rest()[0].split()[0].decode() == hashlib.sha256(b"".join(chunks)).hexdigest()


def test_the_command_has_the_tasks_user_and_limits_and_no_other_descriptor() -> None:
    user = pwd.getpwnam("nobody") if os.geteuid() == 0 else pwd.getpwuid(os.geteuid())
    with beside() as bench:
        bench.start(
            shell("id -u; ulimit -Hn; ls /proc/$$/fd; :", user=user.pw_name, rlimits=(RLimit("nofile", 50, 60),))
        )

        assert list(map(int, bench.rest()[0].split())) == [user.pw_uid, 60, 0, 1, 2]


def test_a_missing_program_is_an_error() -> None:
    with beside() as bench:
        assert "no such program" in bench.start(Command(("no-such-program",))).error


@pytest.mark.parametrize(
    ("program", "status"), [("no-such-program", 127), ("/no/such/program", 127), ("/etc/passwd", 126), ("/", 126)]
)
def test_for_a_person_a_program_that_cannot_start_ends_as_in_a_shell(program: str, status: int) -> None:
    with beside() as bench:
        assert not bench.start(Command((program,)), keeps_detached=True).error
        said, wait_status = bench.rest()

    assert wait_status == status << 8
    assert repr(program) in said.decode()


@pytest.mark.parametrize("script", ["echo last; exec sleep 1000", "echo last; kill -KILL {task} $$"])
def test_the_end_of_the_task_is_reported_after_the_output(script: str) -> None:
    with beside() as bench:
        bench.start(shell(script.format(task=bench.task.pid)), keeps_detached=True)
        assert bench.read() == ExecResult(ID, "s", b"last\n")
        bench.task.kill()

        assert bench.read().is_cut_short


@pytest.mark.slow
def test_a_command_that_is_killed_alone_has_its_own_status() -> None:
    with beside() as bench:
        bench.start(shell("kill -KILL $$"), keeps_detached=True)

        assert bench.read() == ExecResult(ID, "s", wait_status=signal.SIGKILL)


@pytest.mark.slow
@pytest.mark.parametrize("stream", [1, 2])
def test_output_that_follows_the_commands_exit_arrives(stream: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("mesos_actor.isolation.exec_sessions.session.LINGER_S", 10 * PATIENCE_S)
    late = f"while kill -0 $$ 2>/dev/null; do sleep 0.02; done; sleep 0.1; echo late >&{stream}"
    with beside() as bench:
        bench.start(shell(f"({late}) & exit 3"), keeps_detached=True)

        assert bench.rest() == (b"late\n", 3 << 8)


@pytest.mark.slow
def test_a_status_does_not_count_if_the_tasks_end_takes_a_filters_output(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("mesos_actor.isolation.exec_sessions.session.LINGER_S", 10 * PATIENCE_S)
    with beside() as bench:
        bench.start(shell("(sleep 1000; echo late) & exit 0"), keeps_detached=True)
        bench.runner.run(asyncio.wait_for(_linger(bench.session), LIMIT_S))
        bench.task.kill()

        assert bench.read().is_cut_short


async def _linger(session: SessionProcess) -> None:
    while session._lingering_status is None:
        await asyncio.sleep(0.01)


@pytest.mark.slow
@pytest.mark.parametrize("server", ["sleep 1000", "yes"])
def test_a_command_that_leaves_a_server_behind_returns(server: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("mesos_actor.isolation.exec_sessions.session.LINGER_S", 0.05)
    with beside() as bench:
        bench.start(shell(f"{server} & exit 3"), keeps_detached=True)

        assert bench.rest()[1] == 3 << 8


def test_a_signal_is_delivered_although_a_hang_up_follows_at_once() -> None:
    with beside() as bench:
        bench.start(shell("trap '' HUP; echo $$ $PPID; exec sleep 1000"), keeps_detached=True)
        command, supervisor = map(int, bench.read().data.split())

        os.kill(supervisor, signal.SIGSTOP)  # so it finds the signal and the hang-up together
        bench.ask(ControlExec(ID, "s", signal=signal.SIGTERM))
        bench.session.close()
        os.kill(supervisor, signal.SIGCONT)

        until(lambda: not is_alive(command), "the command has got the signal")


def test_a_task_outside_its_cgroup_or_in_unrecorded_namespaces_is_refused() -> None:
    with beside() as bench:
        assert "not in its container's cgroup" in bench.start(shell("true"), has_cgroups=True).error
    with beside("env", "MESOS_CONTAINER_ID=other") as bench:
        assert "has ended" in bench.start(shell("true")).error
    with beside("unshare", "-Urm") as bench:
        assert "namespace is not the one" in bench.start(shell("true")).error


def test_a_task_that_changes_its_user_namespace_after_the_plan_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    if subprocess.call(["unshare", "-m", "true"]):
        pytest.skip("this user cannot join a mount namespace without its user namespace")
    monkeypatch.setattr(target, "_namespaces", lambda _: KINDS["mount"])
    with beside("unshare", "-Urm") as bench:
        assert "another user namespace" in bench.start(shell("true")).error


def test_the_command_starts_with_the_defaults_of_a_task(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    script = tmp_path / "without-shebang"
    script.write_text("umask; ulimit -Sn")
    script.chmod(0o700)
    monkeypatch.setattr(descriptors, "_inherited", [(70, 80)])
    with beside() as bench, contextlib.ExitStack() as stack:
        stack.callback(os.umask, os.umask(0))

        assert not bench.start(Command((str(script),))).error
        assert bench.rest() == (b"0022\n70\n", 0)


def test_the_command_has_the_umask_of_its_task() -> None:
    with beside() as bench:
        assert not bench.start(shell("umask", umask=0o027)).error
        assert bench.rest() == (b"0027\n", 0)
