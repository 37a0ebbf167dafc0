"""A worker from a zygote is its task like an executed one, and is executed where a fork would show."""

from __future__ import annotations

import json
import os
import signal
import sys
import venv
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from mesos_actor.features.calls.environment import Environment
from mesos_actor.isolation.launcher.process_tree import children_of, stat_of
from mesos_actor.isolation.launcher.program import Program
from mesos_actor.isolation.launcher.wire import OUTPUT_NAME
from mesos_actor.isolation.launcher.zygotes import IDLE_S, Zygotes, _key_of
from tests.isolation.launcher.launcher_host import Host, _until

pytestmark = [pytest.mark.cluster, pytest.mark.slow]

WORKER = """
import json, os, signal, sys
if __name__ == "__main__":
    proc = lambda name: open(f"/proc/self/{name}").read()
    seen = {
        "env": dict(os.environ), "environ": sorted(proc("environ").split("\\0")), "cmdline": proc("cmdline"),
        "argv": sys.argv, "path": sys.path, "cwd": os.getcwd(), "stdin": sys.stdin.read(), "parent": os.getppid(),
        "leads": os.getsid(0) == os.getpid(), "descriptors": os.listdir("/proc/self/fd"), "limits": proc("limits"),
        "status": [line for line in proc("status").splitlines() if line.startswith(("SigBlk", "Umask", "Uid"))],
        "signals": [str(signal.getsignal(number)) for number in range(1, 32)], "main": sys.modules["__main__"].__file__,
    }
    print(json.dumps([not int(proc("stat").split()[8]) & 0x40, seen]), flush=True)
    if "MESOS_STAY" in os.environ:
        signal.pause()
    sys.exit("to stderr")
"""


class Workers:
    """A launcher, and a Python environment that has the module `worker`."""

    def __init__(self, top: Path) -> None:
        self.top, self.sandbox = top, top / "sandbox"
        self.sandbox.mkdir()
        venv.create(top / "venv", symlinks=True)
        (self.packages,) = top.glob("venv/lib/*/site-packages")
        (self.packages / "ours.pth").write_text("\n".join(filter(None, sys.path)))
        (self.packages / "worker.py").write_text(WORKER)
        (self.packages / "__pycache__").mkdir()
        self.host = Host(top / "launcher")
        self.host.start_as_subreaper()
        self.link = self.host.link()
        self.link.greet()

    def fields(self, name: str = "fork:worker", **env: str) -> dict[str, Any]:
        env |= {"MESOS_ACTOR_PYTHON": f"{self.top}/venv/bin/python", "MESOS_CONTAINER_ID": "c", "LANG": "C.UTF-8"}
        return {
            "argv": [*Environment().command("worker").argv[:3], name, "an argument"],
            "env": env,
            "cwd": str(self.sandbox),
        }

    def run(self, name: str = "fork:worker", **env: str) -> tuple[bool, dict[str, Any]]:
        """Return whether the worker was executed, and what it saw."""
        self.link.say(k="launch", id="c", **self.fields(name, **env))
        assert self.link.hear_kind("exited")["code"] == 1
        self.link.say(k="forget", ids=["c"])
        assert (self.sandbox / "stderr").read_text().endswith("to stderr\n")
        was_executed, seen = json.loads((self.sandbox / "stdout").read_text().splitlines()[-1])
        return was_executed, seen

    def zygotes(self) -> list[int]:
        return children_of(self.host.launchers[0].pid)


@pytest.fixture
def workers(tmp_path: Path) -> Iterator[Workers]:
    made = Workers(tmp_path)
    yield made
    made.host.close()


def test_a_forked_worker_sees_what_an_executed_one_sees_and_nothing_of_an_earlier_one(workers: Workers) -> None:
    assert not workers.run(MESOS_ACTOR_EXECUTOR_KEY="secret")[0]
    (zygote,) = workers.zygotes()

    (was_executed, forked), (is_executed, executed) = workers.run(), workers.run("sh")

    assert was_executed is False
    assert is_executed is True
    assert workers.zygotes() == [zygote]
    assert forked == executed


def test_a_forked_worker_outlives_its_zygote_and_agent_and_is_killed_like_any_task(workers: Workers) -> None:
    workers.link.say(k="launch", id="c", **workers.fields(MESOS_STAY="1"))
    pid = workers.link.hear_kind("started")["pid"]
    workers.link.close()

    link = workers.host.link()
    assert [(one["pid"], one["ended"]) for one in link.greet()] == [(pid, False)]
    _until(lambda: workers.zygotes() == [pid])
    assert (stat := stat_of(pid)) is not None and not stat.has_executed
    link.say(k="kill", id="c", grace_ms=10_000)

    assert link.hear_kind("exited")["code"] == -signal.SIGTERM


def test_a_worker_is_executed_if_its_zygote_is_out_of_date_or_cannot_start(workers: Workers) -> None:
    assert not workers.run()[0]

    (workers.packages / "worker.py").write_text(
        f"import threading\nthreading.Thread(target=threading.Event().wait, daemon=True).start()\n{WORKER}"
    )
    (workers.packages / "new.pth").write_text(str(workers.top))

    assert [(executed, str(workers.top) in seen["path"]) for executed, seen in (workers.run(), workers.run())] == [
        (True, True)
    ] * 2
    assert "has started a thread" in (workers.host.directory / OUTPUT_NAME).read_text()


def test_a_worker_that_cannot_enter_its_cgroup_does_not_run(workers: Workers) -> None:
    workers.link.say(k="launch", id="c", cgroup=f"{workers.top}/gone/cgroup.procs", **workers.fields())

    assert "cannot enter the cgroup" in workers.link.hear_kind("failed")["text"]
    assert len(workers.zygotes()) == 1 and not (workers.sandbox / "stdout").exists()


def program(env: dict[str, str] | None = None, description: str = "", **fields: Any) -> Program:
    argv = list(Environment(description).command("keyword").argv)
    return Program(argv, {"MESOS_ACTOR_PYTHON": sys.executable, **(env or {})}, "/", **fields)


def test_only_unconfined_workers_of_our_user_in_the_same_environment_share_a_zygote() -> None:
    apart = [
        program(user="nobody"),
        program(confine={"namespaces": ["mount"]}),
        program(team="@a"),
        program(limits={"stack": (1, 1)}),
        program({"PYTHONPATH": "."}),
        program(description='{"python": "3.12", "digest": "0"}'),
    ]
    others = [program(), program({"TZ": "UTC"}), program({"MESOS_ACTOR_PYTHON": "/other"})]

    assert {_key_of(one) for one in apart} == {None}
    assert len({_key_of(one) for one in others} - {None}) == len(others)
    assert _key_of(program({"MESOS_CONTAINER_ID": "c"}, '{"python": "p", "files": {}}')) == _key_of(program())


def test_a_zygote_without_workers_ends() -> None:
    zygotes = Zygotes(pytest.fail)
    assert zygotes.must_wait(program())
    (pid,) = zygotes.pids

    def has_started() -> bool:
        zygotes.on_time(0, set())
        return not zygotes.must_wait(program())

    _until(has_started)
    zygotes.on_time(IDLE_S + 1, set())

    assert zygotes.next_time() is None and os.waitpid(pid, 0)
