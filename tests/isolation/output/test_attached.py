"""A task that waits for its reader notices nothing, and always goes on."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
from collections.abc import Iterator

import psutil
import pytest

from mesos_actor.isolation.launcher.process_tree import stat_of
from mesos_actor.isolation.output import attached
from mesos_actor.isolation.output.attached import AttachedReader
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.containers import OutputConsumed
from tests.cluster.real_cluster import until

FAR_AHEAD = {"stdout": 100}
CAUGHT_UP = {"stdout": 0}
Family = tuple[int, int]


@pytest.fixture
def family() -> Iterator[Family]:
    """The ids of a shell and of its child, which has a session of its own."""
    with subprocess.Popen(["sh", "-c", "setsid sh -c 'echo $$; exec sleep 600'; :"], stdout=subprocess.PIPE) as shell:
        assert shell.stdout is not None
        child = psutil.Process(int(shell.stdout.readline()))
        yield shell.pid, child.pid
        shell.kill()
        with contextlib.suppress(psutil.NoSuchProcess):
            child.kill()


@pytest.fixture
def signals(monkeypatch: pytest.MonkeyPatch) -> list[tuple[int, int]]:
    sent: list[tuple[int, int]] = []
    monkeypatch.setattr(attached, "signal_if_same", lambda pid, _stat, number: sent.append((pid, number)))
    return sent


def reader_of(pid: int, consumed_bytes: int = 0) -> AttachedReader:
    reader = AttachedReader(may_be_paused=False)
    reader.note(OutputConsumed(ContainerId("c"), "stdout", consumed_bytes, pid))
    return reader


def test_a_parent_never_runs_while_its_job_is_stopped(family: Family, signals: list[tuple[int, int]]) -> None:
    parent, child = family
    reader = reader_of(parent)

    reader.regulate(FAR_AHEAD, 10)
    assert signals == [(parent, signal.SIGSTOP)]

    reader.regulate(FAR_AHEAD, 10)
    reader.regulate(CAUGHT_UP, 10)
    assert signals[-3:] == [(child, signal.SIGSTOP), (child, signal.SIGCONT), (parent, signal.SIGCONT)]


def test_a_process_that_loses_its_parent_during_the_pause_goes_on(family: Family) -> None:
    parent, child = map(psutil.Process, family)
    reader = reader_of(parent.pid)
    reader.regulate(FAR_AHEAD, 10)
    reader.regulate(FAR_AHEAD, 10)
    until(lambda: child.status() == psutil.STATUS_STOPPED, "the pause")

    parent.kill()
    os.waitid(os.P_PID, parent.pid, os.WEXITED | os.WNOWAIT)
    reader.regulate(FAR_AHEAD, 10)
    reader.regulate(CAUGHT_UP, 10)

    assert child.status() != psutil.STATUS_STOPPED


def test_a_later_process_with_the_same_id_is_left_alone(
    family: Family, signals: list[tuple[int, int]], monkeypatch: pytest.MonkeyPatch
) -> None:
    parent, _ = family
    with monkeypatch.context() as earlier:
        earlier.setattr(attached, "stat_of", lambda _pid: stat_of(os.getpid()))
        reader = reader_of(parent)

    reader.regulate(FAR_AHEAD, 10)
    assert not signals


def test_what_follows_a_truncation_is_unread(family: Family, signals: list[tuple[int, int]]) -> None:
    parent, _ = family
    reader = reader_of(parent, 1_000)

    reader.note(OutputConsumed(ContainerId("c"), "stdout", 0, parent))
    reader.regulate(FAR_AHEAD, 10)

    assert (reader.consumed_bytes, signals) == ({"stdout": 0}, [(parent, signal.SIGSTOP)])
