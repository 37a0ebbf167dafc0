"""Whole families of processes are ended and no exit is lost, whatever dies: tasks, launcher, agent."""

import os
import shlex
import signal
import socket
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.isolation.launcher import client
from mesos_actor.isolation.launcher import process_tree as tree
from mesos_actor.isolation.launcher.container import ENDED_WITH_LAUNCHER
from mesos_actor.isolation.launcher.exit_log import HEAD_BYTES, ExitLog
from mesos_actor.isolation.launcher.wire import LOG_NAME
from mesos_actor.protocol.environment import NO_MPI_BINDING
from mesos_actor.protocol.errors import LEASE_LOST
from mesos_actor.protocol.messages.containers import (
    STDIN,
    ContainerExited,
    ContainerFailed,
    ContainersRecovered,
    ContainerStarted,
    FileData,
    ForgetContainer,
    KillContainer,
    LaunchContainer,
    Lease,
    RecoverContainers,
    ReportCondition,
    WriteFile,
)
from mesos_actor.protocol.messages.values import Command
from mesos_actor.protocol.validation.network import port_taken_text
from tests.cluster.real_cluster import is_alive
from tests.isolation.benches import orphans_end_is_told, wait_for_end
from tests.isolation.container_ids import own_id
from tests.isolation.last_thread import WITHOUT_MAIN_THREAD

type RealBench = Any

pytestmark = [pytest.mark.cluster, pytest.mark.slow]

A, B = own_id("a"), own_id("b")
SLEEP = Command(("sleep", "100"))
UNKNOWN = "the launcher that watched it died; exit status cannot be known"
Launch = Callable[..., LaunchContainer]


def shell(script: str) -> Command:
    return Command((script,), shell=True)


def pids_in(real: RealBench, name: str, count: int = 1) -> list[int]:
    path: Path = real.sandbox(A) / name
    real.until(lambda: path.exists() and path.read_text().count("\n") >= count, f"{count} pids in {path}")
    return [int(word) for word in path.read_text().split()]


FAMILIES = {
    "child": "sleep 100 & echo $! >> pids; wait",
    "grandchild": "(sleep 100 & echo $! >> pids; wait) & wait",
    "own session": "setsid sleep 100 & echo $! >> pids; wait",
    "double fork": "(setsid sh -c 'echo $$ >> pids; exec sleep 100' &) ; sleep 100",
    "double fork without the mark": "(setsid env -i sh -c 'echo $$ >> pids; exec sleep 100' &) ; sleep 100",
    "ignores TERM": "sh -c 'trap \"\" TERM; echo $$ >> pids; while :; do sleep 0.05; done' & wait",
}


@pytest.mark.parametrize("script", FAMILIES.values(), ids=FAMILIES.keys())
def test_kill_ends_the_whole_family(real: RealBench, make_launch: Launch, script: str) -> None:
    real.send(make_launch(A, shell(script)))
    main = real.expect(ContainerStarted, A).pid
    (descendant,) = pids_in(real, "pids")
    real.send(KillContainer(A, grace_ms=100))

    assert replace(real.expect(ContainerExited, A), statistics=None) == ContainerExited(A, signal=15, killed=True)
    assert not is_alive(main)
    assert not is_alive(descendant)


@pytest.mark.parametrize("script", FAMILIES.values(), ids=FAMILIES.keys())
def test_what_is_left_when_the_command_ends_is_killed_before_its_exit_is_reported(
    real: RealBench, make_launch: Launch, script: str
) -> None:
    ends = script.replace("; wait", "").replace("& wait", "&").replace("; sleep 100", "")
    real.send(make_launch(A, shell(f"{ends}\nwhile ! test -s pids; do sleep 0.01; done; exit 7")))
    (descendant,) = pids_in(real, "pids")

    assert replace(real.expect(ContainerExited, A), statistics=None) == ContainerExited(A, exit_status=7)
    assert not is_alive(descendant)


def test_descendants_get_the_rest_of_the_grace_when_the_command_ends_first(
    real: RealBench, make_launch: Launch
) -> None:
    gentle = "sh -c 'trap \"sleep 0.1; echo done > late; exit\" TERM; echo $$ >> pids; while :; do sleep 0.01; done'"
    real.send(make_launch(A, shell(f"{gentle} & sleep 100")))
    pids_in(real, "pids")
    real.send(KillContainer(A, grace_ms=60_000))

    assert replace(real.expect(ContainerExited, A), statistics=None) == ContainerExited(A, signal=15, killed=True)
    assert (real.sandbox(A) / "late").read_text() == "done\n"


@pytest.mark.parametrize("grace_ms", [2**31, 2**62])
def test_a_long_grace_period_does_not_end_the_launcher(real: RealBench, make_launch: Launch, grace_ms: int) -> None:
    real.send(make_launch(A, shell("trap 'sleep 0.1; exit 7' TERM; echo $$ >> pids; while :; do sleep 0.01; done")))
    pids_in(real, "pids")
    real.send(KillContainer(A, grace_ms=grace_ms + 60_000))

    assert replace(real.expect(ContainerExited, A), statistics=None) == ContainerExited(A, exit_status=7, killed=True)


def test_stopped_command_is_continued_to_handle_the_kill(real: RealBench, make_launch: Launch) -> None:
    real.send(make_launch(A, shell("trap 'exit 7' TERM; kill -STOP $$; while :; do sleep 0.01; done")))
    status = Path(f"/proc/{real.expect(ContainerStarted, A).pid}/status")
    real.wait_for_file(status, "(stopped)")
    real.send(KillContainer(A, grace_ms=60_000))

    assert replace(real.expect(ContainerExited, A), statistics=None) == ContainerExited(A, exit_status=7, killed=True)


def test_end_of_a_grace_period_spares_a_new_container_with_the_same_id(real: RealBench, make_launch: Launch) -> None:
    real.send(make_launch(B, real.commands["ignores TERM"]), make_launch(A, shell("exec sleep 100")))
    real.wait_for_file(real.sandbox(B) / "stdout")
    real.expect(ContainerStarted, A)
    real.send(KillContainer(A, grace_ms=500), KillContainer(B, grace_ms=500))
    real.expect(ContainerExited, A)
    real.send(ForgetContainer(A))
    real.inbox.messages.clear()
    real.send(make_launch(A, shell("exec sleep 100")))
    real.expect(ContainerStarted, A)
    real.expect(ContainerExited, B)  # both grace periods are over
    real.send(KillContainer(A, grace_ms=60_000))

    assert replace(real.expect(ContainerExited, A), statistics=None) == ContainerExited(A, signal=15, killed=True)


def test_other_containers_are_left_alone(real: RealBench, make_launch: Launch) -> None:
    real.send(make_launch(A, shell("(setsid sleep 100 &); sleep 100")), make_launch(B, shell("(sleep 100 &); exit 0")))
    main = real.expect(ContainerStarted, A).pid

    assert replace(real.expect(ContainerExited, B), statistics=None, has_left_nothing=False) == ContainerExited(
        B, exit_status=0
    )
    assert is_alive(main)
    assert real.inbox.take(ContainerExited, A) is None


def test_container_outlives_the_agent_and_its_status_is_not_lost(
    real: RealBench, make_launch: Launch, until_ended: Callable[[int], None]
) -> None:
    real.send(make_launch(A, shell("while ! test -e go; do sleep 0.01; done; exit 42")))
    pid = real.expect(ContainerStarted, A).pid
    launcher = real.launcher_pid()
    real.drop_agent()
    (real.sandbox(A) / "go").touch()
    until_ended(pid)
    real.start()
    real.send(RecoverContainers((A,)))

    recovered = real.expect(ContainersRecovered).containers[0]
    if recovered.running:  # the launcher was still writing that down
        assert real.expect(ContainerExited, A).exit_status == 42
    else:
        assert recovered.exit_status == 42
    assert real.launcher_pid() == launcher


def kill_launcher(real: RealBench) -> int:
    pid: int = real.launcher_pid()
    os.kill(pid, signal.SIGKILL)
    real.until(lambda: real.port.launcher_pid not in (0, pid), "a new launcher")
    return pid


def test_running_container_is_adopted_when_its_launcher_was_killed(real: RealBench, make_launch: Launch) -> None:
    real.send(make_launch(A, SLEEP), make_launch(B, Command(("false",))))
    pid = real.expect(ContainerStarted, A).pid
    real.expect(ContainerExited, B)
    kill_launcher(real)

    assert is_alive(pid)
    real.send(make_launch(A, SLEEP), make_launch(B, Command(("false",))))
    assert real.expect(ContainerStarted, A).pid == pid
    assert real.expect(ContainerExited, B).exit_status == 1
    real.send(KillContainer(A, grace_ms=60_000))
    exited = real.expect(ContainerExited, A)
    told = orphans_end_is_told()
    assert exited.exit_status is None
    assert exited.signal == (signal.SIGTERM if told else None)
    assert exited.killed is True
    assert exited.text == ("" if told else UNKNOWN)


@pytest.mark.parametrize("is_adopted", [False, True])
def test_a_repeated_kill_leaves_a_child_its_grace(real: RealBench, make_launch: Launch, is_adopted: bool) -> None:
    saving = "until [ -e go ]; do sleep 0.01; done; sleep 0.5; touch saved; exit"
    real.send(make_launch(A, shell(f"(trap '{saving}' TERM; echo ready; while :; do sleep 0.01; done) & wait")))
    pid = real.expect(ContainerStarted, A).pid
    real.wait_for_file(real.sandbox(A) / "stdout", "ready")
    real.send(KillContainer(A, grace_ms=60_000))
    real.until(lambda: not is_alive(pid))
    if is_adopted:
        kill_launcher(real)

    # B ends only after the launcher has read the second kill.
    real.send(KillContainer(A, grace_ms=50_000), make_launch(B, Command(("false",))))
    real.expect(ContainerExited, B)
    (real.sandbox(A) / "go").touch()

    real.expect(ContainerExited, A)
    assert (real.sandbox(A) / "saved").exists()


@pytest.mark.parametrize("is_adopted", [False, True])
@pytest.mark.parametrize("stop_signal", [None, "USR1"])
def test_a_command_whose_main_thread_has_ended_runs_until_it_is_stopped(
    real: RealBench, make_launch: Launch, is_adopted: bool, stop_signal: str | None
) -> None:
    real.send(make_launch(A, Command(WITHOUT_MAIN_THREAD, stop_signal=stop_signal)))
    pid = real.expect(ContainerStarted, A).pid
    real.wait_for_file(real.sandbox(A) / "stdout", "ready")
    if is_adopted:
        kill_launcher(real)

    real.send(RecoverContainers((A,)))
    assert [container.running for container in real.expect(ContainersRecovered).containers] == [True]
    real.send(KillContainer(A, grace_ms=600_000))

    assert real.expect(ContainerExited, A).killed
    wait_for_end(pid)


@pytest.mark.parametrize("prefix", ["", "setsid", "setsid env -u MESOS_CONTAINER_ID"], ids=["session", "mark", "place"])
def test_a_leftover_whose_main_thread_has_ended_is_killed(real: RealBench, make_launch: Launch, prefix: str) -> None:
    program = f"{prefix} {shlex.join(WITHOUT_MAIN_THREAD)}"
    script = f"{program} > said & echo $! > pids; until test -s said; do sleep 0.01; done"
    real.send(make_launch(B, SLEEP))  # a launcher without tasks would kill any process
    real.send(make_launch(A, shell(script)))
    (leftover,) = pids_in(real, "pids")

    assert real.expect(ContainerExited, A).exit_status == 0
    assert tree.stat_of(leftover) is None


@pytest.mark.parametrize(("script", "status", "ended_by"), [("exit 5", 5, None), ("kill -9 $$", None, signal.SIGKILL)])
def test_end_of_an_adopted_container_is_told_where_the_kernel_tells_it(
    real: RealBench, make_launch: Launch, script: str, status: int | None, ended_by: int | None
) -> None:
    real.send(make_launch(A, shell(f"until [ -e go ]; do sleep 0.01; done; {script}")))
    real.expect(ContainerStarted, A)
    kill_launcher(real)
    (real.sandbox(A) / "go").touch()

    exited = real.expect(ContainerExited, A)
    expected = (status, ended_by, "") if orphans_end_is_told() else (None, None, UNKNOWN)
    assert (exited.exit_status, exited.signal, exited.text) == expected


@pytest.mark.parametrize("whole", [True, False])
def test_command_that_lost_the_rest_of_its_input_with_the_launcher_did_not_end_well(
    real: RealBench, make_launch: Launch, whole: bool
) -> None:
    launch = make_launch(A, Command(("cat; until [ -e go ]; do sleep 0.01; done",), shell=True, input=True))
    real.send(launch)
    real.expect(ContainerStarted, A)
    real.send(WriteFile(A, launch.framework_id, STDIN, 0, b"half", end=whole))
    assert real.expect(FileData).size_bytes == 4
    assert whole == whole
    kill_launcher(real)
    real.send(WriteFile(A, launch.framework_id, STDIN, 4, b"more"))
    answer = real.expect(FileData)
    assert answer.error == ENDED_WITH_LAUNCHER
    assert answer.closed is False
    (real.sandbox(A) / "go").touch()

    exited = real.expect(ContainerExited, A)
    assert exited.exit_status == (0 if whole and orphans_end_is_told() else None)
    assert (ENDED_WITH_LAUNCHER in exited.text) == (not whole and orphans_end_is_told())


def test_adopted_family_is_ended_whole(real: RealBench, make_launch: Launch) -> None:
    script = "(setsid sh -c 'echo $$ >> pids; exec sleep 100' &) ; sh -c 'echo $$ >> pids; exec sleep 100' & sleep 100"
    real.send(make_launch(A, shell(script)))
    main = real.expect(ContainerStarted, A).pid
    family = [main, *pids_in(real, "pids", 2)]
    kill_launcher(real)
    os.kill(main, signal.SIGKILL)

    assert real.expect(ContainerExited, A).text == ("" if orphans_end_is_told() else UNKNOWN)
    assert [pid for pid in family if is_alive(pid)] == []


def test_container_that_ended_while_no_launcher_watched_is_told_as_that(real: RealBench, make_launch: Launch) -> None:
    real.send(make_launch(A, SLEEP))
    main = real.expect(ContainerStarted, A).pid
    launcher = real.launcher_pid()
    os.kill(launcher, signal.SIGSTOP)
    os.kill(main, signal.SIGKILL)
    os.kill(launcher, signal.SIGKILL)

    exited = real.expect(ContainerExited, A)
    assert exited.exit_status is None
    assert exited.signal is None
    assert exited.killed is False
    assert exited.text == UNKNOWN


@pytest.mark.slow
@pytest.mark.parametrize("wakes", [True, False])
def test_a_silent_launcher_is_woken_or_else_replaced_and_its_tasks_run_on(
    real: RealBench, make_launch: Launch, monkeypatch: pytest.MonkeyPatch, wakes: bool
) -> None:
    real.send(make_launch(A, SLEEP), make_launch(B, SLEEP))
    ending = real.expect(ContainerStarted, A).pid
    running = real.expect(ContainerStarted, B).pid
    launcher = real.launcher_pid()
    os.kill(launcher, signal.SIGSTOP)
    os.kill(ending, signal.SIGKILL)
    monkeypatch.setattr(client, "PROBE_US", 50_000)
    monkeypatch.setattr(client, "WAKE_PROBES", 2 if wakes else -1)
    monkeypatch.setattr(client, "REPLACE_PROBES", 10_000 if wakes else 30)

    assert real.expect(ContainerExited, A).signal == (signal.SIGKILL if wakes else None)
    assert (real.launcher_pid() == launcher) == wakes
    assert is_alive(running)


def test_a_launch_whose_lease_is_over_starts_nothing(real: RealBench, make_launch: Launch) -> None:
    real.send(make_launch(A, SLEEP, lease=Lease(1, until_us=1)))

    assert real.expect(ContainerFailed, A) == ContainerFailed(A, "expired", LEASE_LOST)


def test_exits_kept_by_a_killed_launcher_are_told_by_the_next(real: RealBench, make_launch: Launch) -> None:
    real.send(make_launch(A, Command(("false",))), make_launch(B, Command(("true",))))
    real.expect(ContainerExited, A)
    real.expect(ContainerExited, B)
    real.send(ForgetContainer(B))
    launcher = real.launcher_pid()
    os.kill(launcher, signal.SIGKILL)
    real.restart_agent()
    real.send(RecoverContainers((A, B)))

    recovered = real.expect(ContainersRecovered).containers
    assert recovered[0].container_id == A
    assert recovered[0].exit_status == 1
    assert real.launcher_pid() != launcher


def kill_both(real: RealBench, until_ended: Callable[[int], None]) -> None:
    """The agent and the launcher."""
    launcher = real.launcher_pid()
    real.drop_agent()
    os.kill(launcher, signal.SIGKILL)
    until_ended(launcher)


def test_of_a_damaged_log_what_is_lost_is_told_and_nobody_is_left_running(
    real: RealBench, make_launch: Launch, until_ended: Callable[[int], None]
) -> None:
    real.send(make_launch(A, Command(("sleep", "600"))))
    started = real.expect(ContainerStarted, A)
    kill_both(real, until_ended)
    path = real.work_dir / "launcher" / LOG_NAME
    path.write_bytes(path.read_bytes()[:HEAD_BYTES] + bytes(path.stat().st_size - HEAD_BYTES))
    real.start()
    real.send(RecoverContainers((A,)))

    assert "exits.log, byte" in real.expect(ReportCondition).text
    (lost,) = real.expect(ContainersRecovered).containers
    assert lost.running is False
    assert lost.exit_status is None
    assert lost.signal is None
    assert lost.text.startswith(
        "the launcher's record of it is damaged; whether it ran cannot be known: exits.log, byte"
    )
    until_ended(started.pid)


def log_of_a_dead_launcher(real: RealBench, until_ended: Callable[[int], None], *records: list[Any]) -> None:
    """Kill the agent and the launcher, add `records` to the log that is left, and start the agent again."""
    kill_both(real, until_ended)
    directory = os.open(real.work_dir / "launcher", os.O_RDONLY)
    log = ExitLog(directory, LOG_NAME)
    for record in records:
        log.add(record)
    log.flush()
    log.close()
    os.close(directory)
    real.start()


def test_launch_that_the_launcher_died_in_is_not_tried_again(
    real: RealBench, make_launch: Launch, until_ended: Callable[[int], None]
) -> None:
    log_of_a_dead_launcher(real, until_ended, ["intent", A, "/nowhere"])
    real.send(make_launch(A, Command(("touch", "ran"))))

    exited = real.expect(ContainerExited, A)
    assert exited.text == "the launcher died while it started it; whether it ran cannot be known"
    assert not (real.sandbox(A) / "ran").exists()


def test_burst_is_answered_whole_and_nothing_runs_twice_though_the_launcher_is_killed(
    real: RealBench, make_launch: Launch
) -> None:
    launcher = real.launcher_pid()
    ids = [own_id(f"t{n}") for n in range(100)]
    note = Command(("echo $$ >> ran; exit 3",), shell=True)
    real.send(*(make_launch(container_id, note) for container_id in ids))
    real.expect(ContainerStarted)
    os.kill(launcher, signal.SIGKILL)
    exits = [real.expect(ContainerExited, container_id) for container_id in ids]

    assert {e.exit_status for e in exits} <= {3, None}
    assert all("cannot be known" in e.text for e in exits if e.exit_status is None)
    runs = [path.read_text().count("\n") for i in ids if (path := real.sandbox(i) / "ran").exists()]
    assert set(runs) == {1}


def test_container_of_before_a_restart_of_the_host_has_ended(
    real: RealBench, until_ended: Callable[[int], None]
) -> None:
    started = ["started", A, os.getpid(), 0, 1 << 60]
    log_of_a_dead_launcher(real, until_ended, ["boot", "another"], ["intent", A, "/nowhere"], started)
    real.send(RecoverContainers((A,)))

    (recovered,) = real.expect(ContainersRecovered).containers
    assert not recovered.running
    assert recovered.text == "the host was restarted while it ran; exit status cannot be known"


def test_hundreds_at_once_all_end(real: RealBench, make_launch: Launch) -> None:
    ids = [own_id(f"t{n}") for n in range(150)]
    real.send(*(make_launch(container_id, Command(("true",))) for container_id in ids))

    for container_id in ids:
        assert real.expect(ContainerExited, container_id).exit_status == 0


def test_kill_of_a_launch_still_waiting_for_its_turn(real: RealBench, make_launch: Launch) -> None:
    ids = [own_id(f"t{n}") for n in range(60)]
    real.launcher_pid()
    real.send(*(make_launch(container_id, SLEEP) for container_id in ids))
    real.send(*(KillContainer(container_id, grace_ms=0) for container_id in ids))

    for container_id in ids:
        assert real.expect(ContainerExited, container_id).killed


def test_task_gets_a_clean_process(real: RealBench, make_launch: Launch, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MESOS_ACTOR_SECRET", "s3cret")
    show = (
        "import os, signal, sys\n"
        "print(os.getcwd(), os.getsid(0) == os.getpid(), sorted(os.listdir('/proc/self/fd')), end=' ')\n"
        "print(signal.getsignal(signal.SIGINT) is not signal.SIG_IGN, signal.pthread_sigmask(0, ()), end=' ')\n"
        "print(os.umask(0), os.readlink('/proc/self/fd/0'))\n"
        "print(sorted(os.environ.items()))\n"
    )
    command = Command((sys.executable, "-I", "-c", show), env={"MINE": "1", "BOTH": "command", "MESOS_SANDBOX": "x"})
    real.send(make_launch(A, command, env={"BOTH": "launch"}))
    exited = real.expect(ContainerExited, A)
    sandbox = real.sandbox(A)

    assert exited.exit_status == 0, (sandbox / "stderr").read_text()
    first, second = (sandbox / "stdout").read_text().splitlines()
    assert first == f"{sandbox} True ['0', '1', '2', '3'] True set() 18 /dev/null"
    told = dict(eval(second))  # noqa: S307 - what our own child printed
    assert told["MINE"] == "1"
    assert told["BOTH"] == "launch"
    assert told["MESOS_SANDBOX"] == str(sandbox)
    assert told["MESOS_CONTAINER_ID"] == A
    assert set(told) - {"USER", "LOGNAME", "TMPDIR", *NO_MPI_BINDING} <= {
        "MINE",
        "BOTH",
        "MESOS_SANDBOX",
        "MESOS_CONTAINER_ID",
        "PATH",
        "HOME",
        "LANG",
        "LC_CTYPE",
    }


POOL = """
import os, signal, time
signal.signal(signal.SIGUSR1, lambda *_: None)
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
if not (worker := os.fork()):
    time.sleep(100)
open("pids", "w").write(f"{worker}\\n")
signal.sigwait([signal.SIGUSR1])
time.sleep(0.1)  # longer than its shell lives
pending = open(f"/proc/{worker}/status").read().partition("ShdPnd:")[2].split()[0]
open("pending", "w").write(str(int(pending, 16)))
"""


@pytest.mark.parametrize("terminal", [False, True])
@pytest.mark.parametrize("line", ["", "exec {}", "{}; sleep 100", "({}; true) | cat", "sh script"])
def test_the_stop_signal_reaches_the_command_alone_and_its_workers_end_with_it(
    real: RealBench, make_launch: Launch, tmp_path: Path, line: str, terminal: bool
) -> None:
    (tmp_path / "pool.py").write_text(f"import signal; signal.signal(signal.SIGHUP, signal.SIG_IGN){POOL}")
    argv = (sys.executable, "-S", str(tmp_path / "pool.py"))
    (tmp_path / "script").write_text(f"{' '.join(argv)}; sleep 100")
    line = line.format(" ".join(argv)).replace("sh script", f"sh {tmp_path}/script")
    command = Command((line,) if line else argv, shell=bool(line), terminal=terminal, stop_signal="USR1")
    real.send(make_launch(A, command))
    (worker,) = pids_in(real, "pids")
    real.send(KillContainer(A, grace_ms=600_000))

    assert real.expect(ContainerExited, A).killed
    assert (real.sandbox(A) / "pending").read_text() == "0"
    assert not is_alive(worker)


def test_a_port_that_another_program_holds_fails_the_launch(real: RealBench, make_launch: Launch) -> None:
    with socket.create_server(("127.0.0.1", 0)) as stranger:
        port = stranger.getsockname()[1]
        real.send(make_launch(A, Command(("true",), ports=(port,))))

        assert real.expect(ContainerFailed, A) == ContainerFailed(A, "port", port_taken_text(port), port)
