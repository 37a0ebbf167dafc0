"""The operator's health check as a real process, and the port that repeats it."""

import asyncio
import os
import subprocess
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from mesos_actor.isolation.health.host import check_noexec
from mesos_actor.isolation.health.port import HealthCheck, HealthPort
from mesos_actor.isolation.health.program import MAX_LINE_CHARS, HealthProgram, on_daemon_thread
from mesos_actor.protocol.messages.containers import ReportCondition
from tests.patience import PATIENCE_S


def script(directory: Path, text: str) -> HealthProgram:
    path = directory / "check me"
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)
    return HealthProgram(path)


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("echo all is well", ""),
        ("echo first; printf 'ERROR:  nhc:  no \\033scratch\\n\\n' >&2; exit 1", "ERROR: nhc: no scratch"),
        ("sleep 9999 & echo its watchdog keeps the pipe open; exit 1", "its watchdog keeps the pipe open"),
        ("exec >&- 2>&-; exit 3", "exited with status 3, and printed nothing"),
        ("kill -9 0", "was ended by signal 9, and printed nothing"),
        ("head -c 3000000 /dev/zero | tr '\\0' x; exit 1", "x" * MAX_LINE_CHARS),
    ],
    ids=["passes", "last line", "helper", "silent", "kills its group", "floods"],
)
def test_the_last_line_of_a_failure_is_the_problem(tmp_path: Path, text: str, problem: str) -> None:
    assert script(tmp_path, text).run().removeprefix(f"{tmp_path}/check me ") == problem


def test_a_missing_program_is_a_failure(tmp_path: Path) -> None:
    assert f"{tmp_path}/nhc" in HealthProgram(tmp_path / "nhc").run()


def test_a_check_that_hangs_is_killed_with_its_children(tmp_path: Path) -> None:
    os.mkfifo(fifo := tmp_path / "fifo")
    program = script(tmp_path, f"sleep 9999 >'{fifo}' & wait")

    async def kill_it() -> str:
        ended: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        program.begin(ended.set_result)
        with fifo.open() as child:
            program.kill()
            assert child.read() == ""
        return await asyncio.wait_for(ended, PATIENCE_S)

    assert "signal 9" in asyncio.run(kill_it())


def test_a_check_that_cannot_be_killed_makes_the_host_sick_and_is_not_started_twice() -> None:
    runs: list[Callable[[str], None]] = []
    timers: list[Callable[[], None]] = []
    sent: list[ReportCondition] = []
    program: Any = SimpleNamespace(begin=runs.append, kill=lambda: None)
    outlet: Any = SimpleNamespace(
        send=lambda _to, message: sent.append(message), call_later=lambda _us, call: timers.append(call)
    )
    port = HealthPort(on_daemon_thread, HealthCheck(program, interval_ms=1_000, timeout_ms=2_000))
    port.start(outlet)

    timers.pop()()
    assert [(condition.kind, bool(condition.text)) for condition in sent] == [
        ("health-check", True),
        ("unchecked", False),
    ]
    assert len(runs) == 1
    assert timers == []
    assert port.findings() == (sent[0],)

    runs[0]("")  # a result after the time limit does not count
    timers.pop()()
    assert len(runs) == 2
    assert port.findings() == (sent[0],)


def test_noexec_is_found_also_for_a_directory_that_does_not_exist_yet(tmp_path: Path) -> None:
    # Not every host has a mount with noexec, so a child makes one in namespaces of its own.
    script = 'mount -t tmpfs -o noexec tmpfs "$0" && echo mounted && read -r _'
    command = ["unshare", "--map-root-user", "--mount", "sh", "-c", script, str(tmp_path)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as child:
        assert child.stdout is not None
        if not child.stdout.readline():
            pytest.skip("needs user namespaces")

        assert check_noexec(Path(f"/proc/{child.pid}/root{tmp_path}/work/agent")).blocks_launches
    assert check_noexec(tmp_path / "agent").text == ""
