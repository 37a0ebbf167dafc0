"""Processes of a cluster are started, told by their logs, and found and ended by their HOME alone."""

import os
import select
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from mesos_actor.protocol.errors import Unavailable
from mesos_actor.runtime.local_processes import ClusterProcesses, LocalProcess, free_ports, read_process
from mesos_actor.runtime.system.portable_calls import pidfd_open

SHELL = ["sh", "-c"]


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[ClusterProcesses]:
    made = ClusterProcesses(tmp_path / "cluster")
    yield made
    assert made.end() == []


def started(cluster: ClusterProcesses, line: str, *, apart: bool = False) -> LocalProcess:
    process = LocalProcess("one", cluster.directory, [*SHELL, line], cluster.environment(), apart=apart)
    process.start()
    return process


def see_environment(pid: int) -> None:
    """Return when the process's environment can be read: the kernel sets it a moment after Popen has returned."""
    while not read_process(pid, "environ"):
        os.sched_yield()


def test_all_that_has_the_home_is_ended_and_nothing_else(cluster: ClusterProcesses) -> None:
    parent = started(cluster, "sleep 60 & wait")
    near = subprocess.Popen(["sleep", "60"], env={"HOME": f"{cluster.home}x", "OTHER": f"HOME={cluster.home}"})
    try:
        see_environment(near.pid)
        while len(cluster.living()) < 2:
            os.sched_yield()
        assert parent.pid in cluster.living() and near.pid not in cluster.living()

        assert cluster.end() == []

        assert parent.stop() == -9 and near.poll() is None
    finally:
        near.kill()
        near.wait()


def test_the_waiter_of_a_container_is_ended_although_it_shows_no_environment(cluster: ClusterProcesses) -> None:
    waiter = cluster.directory / "mesos-waiter"
    waiter.symlink_to("/bin/sleep")
    parent = started(cluster, f"env -i {waiter} 60 & wait")
    children = f"task/{parent.pid}/children"
    while read_process(pid := int(read_process(parent.pid, children) or 0), "comm") != b"mesos-waiter\n":
        os.sched_yield()
    ended = pidfd_open(pid)
    try:
        assert cluster.end() == []
        assert select.select([ended], [], [], 10)[0]
    finally:
        os.close(ended)
        parent.stop()


def test_descendants_with_another_home_are_ended(cluster: ClusterProcesses) -> None:
    fifo = cluster.directory / "fifo"
    os.mkfifo(fifo)
    parent = started(cluster, f"HOME=/ sh -c 'sleep 60 & echo ready; wait; sleep 60' >{fifo} & wait")
    with fifo.open() as output:
        assert output.readline() == "ready\n"
        assert cluster.end() == []
        parent.stop()
        assert select.select([output], [], [], 10)[0], "a descendant still has the pipe"


def test_a_started_process_reports_its_address_and_can_be_restarted(cluster: ClusterProcesses) -> None:
    process = started(cluster, """echo '{"address": "h:1"}' > new && mv new one.ready && exec sleep 60""")
    process.wait_ready()
    assert process.address() == "h:1"

    process.kill()
    assert not process.is_alive()
    process.start()
    process.wait_ready()

    assert process.stop() == -15


@pytest.mark.parametrize("apart", [False, True])
def test_a_process_that_exits_at_start_shows_its_output(cluster: ClusterProcesses, apart: bool) -> None:
    process = started(cluster, "echo out; echo no space >&2; exit 3", apart=apart)

    with pytest.raises(Unavailable, match=r"(?s)one has ended; its last words:\n.*no space"):
        process.wait_ready()

    assert process.output.read_text() == ("out\n" if apart else "out\nno space\n")
    assert process.stop() == 3


def test_a_process_that_is_not_ready_in_time_is_reported(cluster: ClusterProcesses) -> None:
    process = started(cluster, "exec sleep 60")

    with pytest.raises(Unavailable, match="one takes no part after 0 s"):
        process.wait_ready(0)

    process.kill()


def test_the_parents_settings_are_not_inherited(cluster: ClusterProcesses, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MESOS_ACTOR_MASTERS", "elsewhere:5050")

    assert "MESOS_ACTOR_MASTERS" not in cluster.environment()
    command = cluster.start_command("one", "--as", "master")
    assert command[:4] == [sys.executable, "-m", "mesos_actor", "start"] and command[-2:] == ["--as", "master"]


def test_free_ports_are_different_ones() -> None:
    assert len(set(free_ports(20))) == 20


def test_a_free_port_is_not_given_out_again_before_its_owner_binds_it(monkeypatch: pytest.MonkeyPatch) -> None:
    (claimed,) = free_ports(1)
    draws = iter([claimed, *range(20_000, 31_000)])
    monkeypatch.setattr("random.randrange", lambda *_: next(draws))

    assert free_ports(1) != [claimed]
