"""Which tasks get a shortcut, and what its stop hook writes. The agent plans it from variables that a user has set."""

import json
import subprocess
import threading
import time
from pathlib import Path

import pytest

from mesos_actor.features.slurm.allocation import NODES, PACKED, REQUEST
from mesos_actor.features.slurm.request import PLAIN_COMMAND
from mesos_actor.features.slurm.shell import sandbox
from mesos_actor.features.slurm.shell.nodes import script
from mesos_actor.features.slurm.shell.nodes.plain import MAX_UNPACKED_BYTES, plan_shortcut, plan_stand_in
from mesos_actor.protocol import environment
from mesos_actor.protocol.messages.values import Command, Uri
from tests.features.slurm.jobs import planned

COMMAND = Command(PLAIN_COMMAND, uris=(Uri("script", data=b"#!/bin/sh\n"),))
PASSED = {"env": {}, "arguments": [], "umask": 0o022, "directory": "/home/ann"}
WRONG_VALUES: list[object] = [None, 1.5, [None], {"name": None}]


def variables_of(line: str) -> dict[str, str]:
    return {
        REQUEST: planned(line).request.encode(),
        PACKED: sandbox.pack(PASSED),
        NODES: '[["n1", 1]]',
        environment.FRAMEWORK_ID: "c-0042-x",
        environment.SANDBOX: "/sandbox",
        "PATH": "/bin",
    }


@pytest.mark.parametrize("line", ["-N2", "-t5 --signal=B:USR1"])
def test_a_job_that_needs_the_node_has_no_shortcut(line: str) -> None:
    assert plan_shortcut(COMMAND, variables_of(line), "n1") is None


@pytest.mark.parametrize("hostname", ["known", "unknown"])
def test_several_tasks_have_a_shortcut_once_the_name_resolves(monkeypatch: pytest.MonkeyPatch, hostname: str) -> None:
    may_answer = threading.Event()
    monkeypatch.setattr(script, "resolves", lambda name: may_answer.wait(10) and name == "known")
    env = variables_of("-N1 -n2")
    assert plan_shortcut(COMMAND, env, hostname) is None

    (thread,) = (thread for thread in threading.enumerate() if thread.name == "own-name")
    may_answer.set()
    thread.join()

    assert (plan_shortcut(COMMAND, env, hostname) is not None) == (hostname == "known")


def test_the_request_of_a_client_of_0_2_0_has_a_stand_in() -> None:
    code = """fifo="$MESOS_SANDBOX/.slurm/control"
for _ in $(seq 100); do [ -p "$fifo" ] && exec printf "$0" >"$fifo"; sleep 0.1; done; exit 1"""

    stand_in = plan_stand_in(Command(("/bin/sh", "-c", code, "\\312")))

    assert stand_in is not None
    assert stand_in.signal == 10
    assert stand_in.to_session is True


def test_nothing_malformed_or_large_has_a_shortcut() -> None:
    env = variables_of("")
    assert plan_shortcut(COMMAND, env, "n1") is not None

    request = json.loads(env[REQUEST])
    changes = [{name: text} for name in (REQUEST, PACKED, NODES) for text in ("", "[]", "{}", "AAAA", "[" * 1_000)]
    changes.append({PACKED: sandbox.pack(PASSED | {"arguments": ["x" * MAX_UNPACKED_BYTES]})})
    for value in WRONG_VALUES:
        changes += [{PACKED: sandbox.pack(PASSED | {name: value})} for name in PASSED]
        changes += [{REQUEST: json.dumps(request | {name: value})} for name in request if request[name] != value]

    assert [change for change in changes if plan_shortcut(COMMAND, env | change, "n1")] == []


@pytest.mark.parametrize(("elapsed_s", "is_due"), [(0, False), (300, True), (600, False)])
def test_the_line_names_the_time_limit_when_that_is_due(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, elapsed_s: int, is_due: bool
) -> None:
    errors = tmp_path / "errors"
    errors.touch()
    (tmp_path / "date").write_text(f"#!/bin/sh\necho {1_000 + elapsed_s} NOW")
    (tmp_path / "date").chmod(0o755)
    monkeypatch.setattr(time, "time", lambda: 1_000)
    shortcut = plan_shortcut(COMMAND, variables_of(f"-t5 -e {errors}"), "n1")
    assert shortcut is not None

    subprocess.run(shortcut.stop_hook, env={"PATH": str(tmp_path)}, check=True)

    cause = " DUE TO TIME LIMIT" if is_due else ""
    assert errors.read_text() == f"slurmstepd: error: *** JOB 42 ON n1 CANCELLED AT NOW{cause} ***\n"
