"""The launcher itself: who may talk to it, what it does with rubbish, when it ends, what it costs."""

import os
import resource
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psutil
import pytest

from mesos_actor.isolation.launcher.client import _command
from mesos_actor.isolation.launcher.launcher import LAUNCHES_A_TURN
from mesos_actor.isolation.launcher.wire import OUTPUT_NAME, SOCKET_NAME, VERSION
from tests.cluster.real_cluster import until
from tests.isolation.launcher.launcher_host import Host
from tests.patience import PATIENCE_S

pytestmark = [pytest.mark.cluster, pytest.mark.slow]


@pytest.fixture
def host(tmp_path: Path) -> Iterator[Host]:
    made = Host(tmp_path / "launcher")
    yield made
    made.close()


def test_directory_path_longer_than_a_socket_name_may_be(host: Host) -> None:
    host.directory = host.directory / ("x" * 200)
    host.start()

    assert host.link().greet() == []


def test_second_launcher_leaves_the_directory_to_the_first(host: Host) -> None:
    host.start()
    link = host.link()
    second = host.start()

    assert second.wait(PATIENCE_S) == 3
    assert link.greet() == []


def test_a_socket_that_was_removed_is_made_anew_for_whoever_looks_for_it(host: Host) -> None:
    host.start()
    link = host.link()
    link.greet()
    (host.directory / SOCKET_NAME).unlink()

    assert host.start().wait(PATIENCE_S) == 3  # an agent that finds no socket starts a launcher

    link.close()
    assert host.link().greet() == []


def test_second_agent_is_refused_while_the_first_is_there(host: Host) -> None:
    host.start()
    first = host.link()
    first.greet()
    second = host.link()

    assert second.hear() == {"k": "refused", "text": "another agent is connected to this launcher"}
    assert second.hear() == {}
    first.close()
    assert host.link().greet() == []


def test_agent_of_another_version_is_told_so(host: Host) -> None:
    launcher = host.start()
    link = host.link()
    link.say(k="hello", version=VERSION + 1)

    assert "speaks version" in link.hear()["text"]
    assert launcher.wait(PATIENCE_S) == 0


@pytest.mark.parametrize("rubbish", [b"\xc1" * 100, b"\xdd\xff\xff\xff\xff", b"\xc6\xff\xff\xff\xff" + b"x" * 9999])
def test_malformed_input_only_closes_the_connection(host: Host, tmp_path: Path, rubbish: bytes) -> None:
    host.start()
    link = host.link()
    link.greet()
    link.launch("a.1", "sleep", "100", cwd=tmp_path)
    pid = link.hear_kind("started")["pid"]
    link.socket.sendall(rubbish)
    link.close()
    again = host.link()

    assert [(c["id"], c["pid"], c["ended"]) for c in again.greet()] == [("a.1", pid, False)]
    again.say(k="kill", id="a.1", grace_ms=0)
    assert again.hear_kind("exited")["code"] == -9


@pytest.mark.parametrize(
    "message",
    [
        {"k": "nonsense"},
        {"no": "kind"},
        {"k": "launch"},
        {"k": "launch", "id": 7},
        {"k": "launch", "id": ""},
        {"k": "kill", "id": "a"},
        {"k": "kill", "id": "a", "grace_ms": "soon"},
        {"k": "forget", "ids": 3},
        {"k": "hello"},
    ],
)
def test_command_that_makes_no_sense_is_refused_and_the_next_one_works(host: Host, message: dict[str, Any]) -> None:
    host.start()
    link = host.link()
    link.greet()
    link.say(**message)
    link.say(k="ping")

    assert link.hear()["k"] == "bad"
    assert link.hear() == {"k": "pong"}


FULL_DISK = """
import errno, os
from mesos_actor.isolation.launcher import exit_log
append = exit_log._append
def append_unless_full(*arguments):
    if os.path.exists({flag!r}):
        raise OSError(errno.ENOSPC, "full")
    return append(*arguments)
exit_log._append = append_unless_full
"""


def test_a_full_disk_holds_exits_back_but_does_not_silence_the_launcher(host: Host, tmp_path: Path) -> None:
    flag = tmp_path / "full"
    host.start_as_subreaper(FULL_DISK.format(flag=str(flag)))
    link = host.link()
    link.greet()
    link.launch("a.1", "sleep", "100", cwd=tmp_path)
    link.hear_kind("started")

    flag.touch()
    link.say(k="kill", id="a.1", grace_ms=0)
    while "exits are held back" not in (host.directory / OUTPUT_NAME).read_text():
        link.say(k="ping")
        assert link.hear() == {"k": "pong"}
    link.say(k="ping")
    assert link.hear() == {"k": "pong"}
    link.launch("a.2", "true", cwd=tmp_path)
    assert link.hear()["reason"] == "full"

    flag.unlink()
    assert link.hear()["k"] == "exited"


def test_bad_launch_fails_that_launch(host: Host) -> None:
    host.start()
    link = host.link()
    link.greet()
    link.say(k="launch", id="a.1", argv=[], env={}, cwd="/")

    assert link.hear()["k"] == "failed"


def test_a_command_that_makes_the_launcher_its_tracer_is_killed_when_it_stops(host: Host, tmp_path: Path) -> None:
    launcher = host.start()
    link = host.link()
    link.greet()
    script = "import ctypes, signal; ctypes.CDLL(None).ptrace(0, 0, 0, 0); signal.raise_signal(signal.SIGWINCH)"

    link.launch("a.1", sys.executable, "-c", script, cwd=tmp_path)

    # Where the kernel forbids tracing, the signal is ignored.
    assert link.hear_kind("exited")["code"] in (-signal.SIGKILL, 0) and launcher.poll() is None


@pytest.mark.parametrize("status", [0, 3])
@pytest.mark.parametrize("grace_ms", [0, 5_000])
@pytest.mark.parametrize("leftover", ["", "sleep 999 &"], ids=["alone", "with-a-leftover"])
def test_a_command_that_ends_while_the_launcher_stands_still_does_not_count_as_killed(
    host: Host, tmp_path: Path, status: int, grace_ms: int, leftover: str
) -> None:
    """A launcher that has waited for its disk finds the command's end and the kill for its time limit together."""
    launcher = host.start_as_subreaper()
    link = host.link()
    link.greet()
    os.mkfifo(tmp_path / "go")
    link.launch("a.1", "sh", "-c", f"{leftover} read line <go; exit {status}", cwd=tmp_path)
    command = psutil.Process(link.hear_kind("started")["pid"])

    launcher.send_signal(signal.SIGSTOP)
    os.waitid(os.P_PID, launcher.pid, os.WSTOPPED)
    link.say(k="kill", id="a.1", grace_ms=grace_ms)
    (tmp_path / "go").write_text("\n")
    until(lambda: command.status() == psutil.STATUS_ZOMBIE, "the command has ended")
    launcher.send_signal(signal.SIGCONT)

    exited = link.hear_kind("exited")
    assert exited["code"] == status
    assert exited["killed"] is False


def test_inputs_leave_descriptors_for_other_launches(host: Host, tmp_path: Path) -> None:
    launcher = host.start()
    link = host.link()
    link.greet()
    resource.prlimit(launcher.pid, resource.RLIMIT_NOFILE, (40, 40))
    for n in range(40):
        link.say(k="launch", id=f"a.{n}", argv=["cat"], env={}, cwd=str(tmp_path), input=True)
    answers = {one["id"]: one for one in (link.hear() for _ in range(40))}  # a failure can overtake a delayed start
    link.launch("b.1", "true", cwd=tmp_path)

    refusals = [one["text"] for one in answers.values() if one["k"] != "started"]
    assert answers["a.0"]["k"] == "started" and refusals and all("ulimit -n" in text for text in refusals)
    assert link.hear_kind("exited")["code"] == 0


def test_inputs_are_not_limited_by_the_soft_limit_that_tasks_get(host: Host, tmp_path: Path) -> None:
    launcher = host.start()
    link = host.link()
    link.greet()
    resource.prlimit(launcher.pid, resource.RLIMIT_NOFILE, (40, 400))
    for n in range(40):
        argv = ["sh", "-c", "read more; exit $(($(ulimit -Sn) + more))"]
        link.say(k="launch", id=f"a.{n}", argv=argv, env={}, cwd=str(tmp_path), input=True)

    assert {link.hear()["k"] for _ in range(40)} == {"started"}
    link.say(k="input", id="a.39", operation="o", offset=0, data=b"2\n", end=True)
    assert link.hear_kind("exited")["code"] == 42


def test_an_idle_launcher_exits_and_keeps_unacknowledged_exits(host: Host, tmp_path: Path) -> None:
    first, link = host.start_and_greet(idle_s=0.05)
    link.launch("a.1", "false", cwd=tmp_path)
    assert link.hear_kind("exited")["code"] == 1
    link.close()
    assert first.wait(PATIENCE_S) == 0
    host.start()

    assert [(c["id"], c["ended"], c["code"]) for c in host.link().greet()] == [("a.1", True, 1)]


def test_the_launcher_stays_until_its_last_container_ends(host: Host, tmp_path: Path) -> None:
    launcher, link = host.start_and_greet(idle_s=0.05)
    link.launch("a.1", "sh", "-c", "while ! test -e go; do sleep 0.01; done", cwd=tmp_path)
    link.hear_kind("started")
    link.close()
    with pytest.raises(subprocess.TimeoutExpired):
        launcher.wait(0.25)
    (tmp_path / "go").touch()

    assert launcher.wait(PATIENCE_S) == 0


def test_a_stopped_launcher_exits_when_nothing_runs(host: Host, tmp_path: Path) -> None:
    launcher = host.start()
    link = host.link()
    link.greet()
    link.launch("a.1", "sleep", "100", cwd=tmp_path)
    link.hear_kind("started")
    link.say(k="shutdown")
    link.launch("a.2", "true", cwd=tmp_path)
    assert link.hear_kind("failed")["text"] == "the launcher was told to stop"
    link.say(k="kill", id="a.1", grace_ms=0)

    assert link.hear_kind("exited")["code"] == -9
    assert launcher.wait(PATIENCE_S) == 0


def test_last_words_of_an_agent_count_even_if_it_does_not_wait_for_answers(host: Host, tmp_path: Path) -> None:
    launcher = host.start()
    for number in range(20):
        link = host.link()
        link.greet()
        link.launch(f"a.{number}", "sleep", "100", cwd=tmp_path)
        link.say(k="ping")
        assert link.hear_kind("pong")
        link.say(k="kill", id=f"a.{number}", grace_ms=0)
        link.say(k="shutdown" if number == 19 else "ping")
        link.close()

    assert launcher.wait(PATIENCE_S) == 0


def test_a_new_agent_is_told_of_launches_that_the_last_one_asked_for_and_did_not_live_to_see(
    host: Host, tmp_path: Path
) -> None:
    host.start()
    link = host.link()
    link.greet()
    wanted = {f"a.{number}" for number in range(10 * LAUNCHES_A_TURN)}
    for container_id in wanted:
        link.launch(container_id, "sleep", "100", cwd=tmp_path)
    link.close()

    while (again := host.link()).first_word() == "refused":
        pass  # what the last one said is still being read
    listed = again.listing()

    assert {entry["id"] for entry in listed} == wanted
    assert all(entry["pid"] for entry in listed)


def test_damaged_log_is_named_and_nothing_is_started(host: Host) -> None:
    host.directory.mkdir()
    (host.directory / "exits.log").write_text("this is not a log of exits at all")

    assert host.start().wait(PATIENCE_S) == 1
    assert "cannot work in" in (host.directory / OUTPUT_NAME).read_text()


def test_nothing_of_ours_is_handed_on_to_tasks(host: Host, tmp_path: Path) -> None:
    host.start()
    link = host.link()
    link.greet()
    link.launch("a.1", "/bin/sh", "-c", "readlink /proc/$$/fd/*", cwd=tmp_path)
    link.hear_kind("exited")

    assert (tmp_path / "stdout").read_text().split() == ["/dev/null", f"{tmp_path}/stdout", f"{tmp_path}/stderr"]


def test_the_launcher_imports_no_large_module() -> None:
    program = (
        "import sys, mesos_actor.isolation.launcher.launcher\n"
        "print(sorted({'msgspec', 'zmq', 'psutil', 'asyncio', 'ctypes', 'pathlib', 'subprocess', 'threading',"
        "'logging', 'dataclasses', 'json', 'tempfile', 'inspect'} & set(sys.modules)))"
    )
    paths = _command(Path("/"), 0).argv[-3]
    assert "import sys; sys.path += " in paths
    setup = paths.partition("; from")[0]

    result = subprocess.run(
        [sys.executable, "-I", "-S", "-c", f"{setup}\n{program}"], capture_output=True, text=True, check=True
    )

    assert result.stdout.strip() == ("[]" if hasattr(os, "pidfd_open") else "['ctypes']")  # see portable_calls


def test_a_child_that_does_not_reach_its_program_delays_no_other_launch(host: Host, tmp_path: Path) -> None:
    host.start()
    link = host.link()
    link.greet()
    for name, program in (("late", "/bin/true"), ("failing", "/not/there"), ("killed", "/bin/true")):
        os.mkfifo(tmp_path / name)  # the child blocks when it opens its output
        link.say(k="launch", id=name, argv=[program], env={}, cwd=str(tmp_path), out=name, limits={"core": [0, 0]})

    link.launch("other", "/bin/true", cwd=tmp_path)
    assert link.hear_kind("exited")["id"] == "other"
    link.say(k="kill", id="killed", grace_ms=60_000)
    assert link.hear_kind("exited")["id"] == "killed"
    with (tmp_path / "failing").open("rb"):
        assert link.hear_kind("failed")["id"] == "failing"
    with (tmp_path / "late").open("rb"):
        assert link.hear_kind("exited")["code"] == 0
