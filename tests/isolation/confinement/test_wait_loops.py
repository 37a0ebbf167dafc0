"""The processes beside a container. This process is their launcher."""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from mesos_actor.isolation.confinement import entry
from mesos_actor.isolation.confinement.wait_loops import INPUT
from mesos_actor.isolation.launcher.process_tree import children_of, descendants_of, kill_descendants, stat_of
from mesos_actor.isolation.spawn_errors import SpawnError
from mesos_actor.runtime.system import syscalls
from tests.cluster.real_cluster import until

CHILD = """
import json, os, signal, sys, threading
from mesos_actor.isolation.confinement import entry
signal.signal(signal.SIGINT, signal.SIG_DFL)
threading.Thread().start()  # the C library now has signal handlers
while len(os.listdir("/proc/self/task")) > 1:
    os.sched_yield()
entry.enter(json.loads(sys.argv[1]))
os.execv("/bin/sh", ["sh", "-c", sys.argv[2]])
"""
TIMEOUT_S = 60
Start = Callable[..., "subprocess.Popen[bytes]"]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    """Starts a script in a pid namespace, and waits until it has written `ready`."""
    if subprocess.call(["unshare", "-Urpf" if os.geteuid() else "-pf", "true"]):
        pytest.skip("this host does not allow namespaces")
    apart: dict[str, Any] = {"namespaces": ["pid"]}
    if os.geteuid():
        apart = {"namespaces": ["user", "pid"], "uid_map": [[0, os.geteuid(), 1]], "gid_map": [[0, os.getegid(), 1]]}
    started: list[subprocess.Popen[bytes]] = []

    def start(script: str, **fields: Any) -> subprocess.Popen[bytes]:
        with (tmp_path / "out").open("wb") as out:
            command = [sys.executable, "-c", CHILD, json.dumps(apart | fields), script]
            started.append(subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=out))
        until(lambda: b"ready" in (tmp_path / "out").read_bytes(), "the command runs")
        return started[-1]

    yield start
    for process in started:
        if process.poll() is None:
            kill_descendants(process.pid)
            process.kill()
        process.wait()


def test_a_terminal_passes_more_than_it_can_buffer_and_the_stop_signal(start: Start, tmp_path: Path) -> None:
    typed = b"".join(b"%d," % number for number in range(20_000))
    script = f"trap 'exit 9' USR1; stty raw -echo; echo ready; head -c {len(typed)} | dd bs=999 status=none; "
    relay = start(script + "while :; do sleep 0.01; done", terminal=True, stop_signal=signal.SIGUSR1)

    Path(f"/proc/{relay.pid}/fd/{INPUT}").write_bytes(typed)
    until(lambda: (tmp_path / "out").read_bytes() == b"ready\n" + typed, "all input has come back")
    relay.terminate()

    assert relay.wait(TIMEOUT_S) == 9


def test_only_others_signals_are_forwarded_and_a_kill_waits_for_all_processes(start: Start, tmp_path: Path) -> None:
    slow = "(while kill -0 $$ 2>/dev/null; do sleep 0.01; done; sleep 0.05; echo last) &"
    waiter = start(f"trap 'echo HUP' HUP; trap 'exit 3' USR1; {slow} echo ready; while :; do sleep 0.01; done")
    (init,) = children_of(waiter.pid)
    until(lambda: Path(f"/proc/{init}/comm").read_text() == "mesos-init\n", "init has blocked SIGTERM")

    waiter.send_signal(signal.SIGHUP)
    os.kill(init, signal.SIGTERM)
    subprocess.run(["sh", "-c", f"kill -USR1 {waiter.pid}"], check=True)

    assert waiter.wait(TIMEOUT_S) == 3
    assert (tmp_path / "out").read_text() == "ready\nlast\n"


def test_stops_do_not_end_the_helpers(start: Start) -> None:
    """A stop interrupts a wait as the freezer does."""
    relay = start("ulimit -c 0; kill -32 1; kill -33 1; echo ready; exec sleep 1000", terminal=True)
    *helpers, command = relay.pid, *descendants_of(relay.pid)

    def are_all(state: bytes) -> bool:
        return all((stat := stat_of(pid)) and stat.state == state for pid in helpers)

    for number, state in ((signal.SIGSTOP, b"T"), (signal.SIGCONT, b"S")):
        until(lambda: are_all(b"T") or are_all(b"S"), "they wait")
        for pid in helpers:
            os.kill(pid, number)
        until(partial(are_all, state), f"they have got signal {number}")

    os.kill(command, signal.SIGSEGV)
    assert relay.wait(TIMEOUT_S) == -signal.SIGSEGV


def test_an_unknown_processor_is_refused_instead_of_making_other_system_calls(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(syscalls, "PROCESSOR", "ppc64le")
    with pytest.raises(OSError, match="ppc64le"):
        syscalls.signal_descriptor(bytes(8))
    with pytest.raises(SpawnError, match="ppc64le"):
        entry.enter({"cwd": "/missing"})
