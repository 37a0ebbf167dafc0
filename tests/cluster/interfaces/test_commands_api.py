"""`mesos_actor.Commands` on a real cluster: the examples of docs/python/commands.md, and what is not simulated."""

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from mesos_actor import CommandFailed, Commands, CommandState, InvalidInput, LocalError, Unavailable
from mesos_actor.testing import LocalCluster

PAGE = Path(__file__).parents[3] / "docs/python/commands.md"
EXAMPLES = re.findall(r"```python\n(.*?)```", PAGE.read_text(), re.DOTALL)
LIMIT_S = 60


@pytest.fixture(scope="module")
def two_agents(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    with LocalCluster(tmp_path_factory.mktemp("commands"), resources="cpus:2;mem:512;ports:[31000-31009]") as cluster:
        yield cluster


def test_commands_on_a_real_cluster(two_agents: LocalCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """(One test, so that parallel workers do not each start a cluster.)"""
    monkeypatch.setenv("MESOS_ACTOR_MASTERS", two_agents.masters)
    monkeypatch.setenv("MESOS_ACTOR_KEY_DIR", str(two_agents.key_dir))
    assert len(EXAMPLES) == 5
    for example in EXAMPLES:
        exec(example, {})  # noqa: S102
    _a_wrong_gang_queues_nothing()
    _callbacks_cannot_break_the_scheduler()
    _the_exit_of_the_interpreter_kills_the_jobs()


def _a_wrong_gang_queues_nothing() -> None:
    large = {"data": bytes(3_000_000)}
    wrong: list[tuple[str | list[str], dict[str, Any], str]] = [
        ("true", {}, "not a list"),
        (["true", ""], {}, "command"),
        (["true"] * 501, {}, "more than 500 items"),
        (["true"], {"retries": 1}, "not retried"),
        (["true"], {"constraints": ["rack:UNIQUE"]}, "only relation"),
        (["true"] * 9, {"files": large}, "exceed"),
        (["true"], {"stop_signal": "NONE"}, "stop_signal: 'NONE' is not one of"),
        (["true"], {"packages": ["six"], "container": {"image": "python"}}, "cannot be added to an image"),
    ]
    with Commands() as commands:
        for gang, options, text in wrong:
            with pytest.raises(InvalidInput, match=text):
                commands.start_gang(gang, **options)
        assert not commands.unfinished


def _callbacks_cannot_break_the_scheduler() -> None:
    chunks: list[tuple[str, bytes]] = []
    refused: list[LocalError] = []

    def on_output(stream: str, data: bytes) -> None:
        chunks.append((stream, data))
        try:
            sleeper.output().read()
        except LocalError as error:
            refused.append(error)
        raise SystemExit

    with Commands() as commands:
        sleeper, never = commands.start(["sleep", "600"]), commands.start(["true"], mem=9_999)
        job = commands.start("echo out; echo err >&2", on_output=on_output)
        assert not job.done.cancel()
        assert job.done.result(LIMIT_S).ok
        assert sorted(chunks) == [("stderr", b"err\n"), ("stdout", b"out\n")] and len(refused) == 2
        assert job.output("stderr").tail(2) == b"r\n"
        assert commands.unfinished == [sleeper, never]
        with pytest.raises(Unavailable, match="No such file"):
            job.output("missing").read()

    assert sleeper.state is never.state is CommandState.KILLED
    assert isinstance(never.started.exception(0), CommandFailed)
    assert not sleeper.signal(15).result(0)
    with pytest.raises(Unavailable, match="closed"):
        job.output().read()
    with pytest.raises(LocalError, match="closed"):
        commands.start(["true"])


def _the_exit_of_the_interpreter_kills_the_jobs() -> None:
    """Also after Ctrl-C has interrupted a wait for the jobs."""
    program = """
import contextlib, signal, mesos_actor
commands = mesos_actor.Commands()
job = commands.start(["sleep", "600"])
job.started.result()
job.done.add_done_callback(lambda done: print(done.result().state, done.result().signal))
signal.signal(signal.SIGALRM, signal.default_int_handler)
commands.close(kill=False, wait=False)
with contextlib.suppress(KeyboardInterrupt):
    signal.setitimer(signal.ITIMER_REAL, 0.1)
    commands.close(kill=False)
"""
    ended = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=LIMIT_S, check=True)

    assert ended.stdout == "KILLED 15\n"
    assert ended.stderr == ""
