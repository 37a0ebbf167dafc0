"""A process put together: what it refuses before it starts, and who may touch its keys."""

import os
import socket
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import Any, cast

import pytest

from mesos_actor.apps.daemon.agent_assembly import AgentAssembly
from mesos_actor.apps.daemon.config import load_config
from mesos_actor.apps.daemon.process import Daemon, notify_ready, take_notify_socket
from mesos_actor.isolation.pipeline.exit_reports import ExitReporter
from mesos_actor.isolation.selection import Choice, possible_here
from mesos_actor.protocol.errors import ConfigError
from mesos_actor.protocol.ids import Address, ContainerId, Principal
from mesos_actor.protocol.messages.containers import ForgetContainer, RecoverContainers
from mesos_actor.protocol.messages.records import UserRecord
from mesos_actor.runtime.logs import MemoryLog
from mesos_actor.runtime.loop import Runtime
from mesos_actor.runtime.storage.checksummed import seal_line
from mesos_actor.runtime.store import SqliteStore, is_unused
from mesos_actor.runtime.work_directory import STORE_FILE
from mesos_actor.transport.security import create_cluster_key, user_key


def test_systemd_is_told_and_child_processes_are_not(monkeypatch: pytest.MonkeyPatch) -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as systemd:
        systemd.bind("")  # any free abstract name
        monkeypatch.setenv("NOTIFY_SOCKET", "@" + systemd.getsockname()[1:].decode())

        notify_ready(take_notify_socket())

        assert systemd.recv(100) == b"READY=1"
        assert "NOTIFY_SOCKET" not in os.environ


RESOURCES = "cpus:1;mem:64;disk:64;ports:[1-2]"


@pytest.fixture
def opened() -> Iterator[list[Runtime]]:
    runtimes: list[Runtime] = []
    yield runtimes
    for runtime in runtimes:
        assert runtime._store is not None
        runtime._store.close()


def host(tmp_path: Path, **options: object) -> Daemon:
    return Daemon(load_config({"work_dir": str(tmp_path / "w"), "resources": RESOURCES, **options}, {}))


def agent(tmp_path: Path) -> Daemon:
    user_key()
    return host(tmp_path, masters="127.0.0.1:5050", role_as="agent", isolation="process")


class Keys:
    """A transport, as far as executors' keys go."""

    def __init__(self) -> None:
        self.changed: list[str] = []

    def authorize_executor(self, container_id: ContainerId) -> None:
        self.changed.append(f"+{container_id}")

    def revoke_executor(self, container_id: ContainerId) -> None:
        self.changed.append(f"-{container_id}")


class Quiet:
    """An outlet that nobody listens to."""

    def log(self, event: str, level: str = "info", **fields: Any) -> None:
        """Nothing is printed."""

    def send(self, *_: Any) -> None:
        """Nothing is sent."""


def isolation_of(process: Daemon) -> Choice:
    return AgentAssembly(process.config, process.part.role == "both", process.log, pytest.fail)._isolation()


def test_only_the_own_agent_touches_the_keys_of_executors(tmp_path: Path, opened: list[Runtime]) -> None:
    process, keys = agent(tmp_path), Keys()
    runtime = process._runtime()
    opened.append(runtime)
    process.listener.transport = keys
    port: Any = next(cell.port for cell in runtime._ports if cell.name == "containerizer")
    port._inner._inner._inner._reporter = ExitReporter(cast(Any, Quiet()), lambda: ())
    executor = ContainerId("e.0123456789ab")
    for message in (ForgetContainer(executor), RecoverContainers((), executors=(executor,))):
        port.on_message(Address("peer:1/x"), "", Principal("bob"), message)
        port.on_message(Address("peer:1/x"), "", Principal("cluster"), message)

    assert keys.changed == []


def test_a_work_directory_cannot_change_its_role(tmp_path: Path, opened: list[Runtime]) -> None:
    opened.append(agent(tmp_path)._runtime())

    with pytest.raises(ConfigError, match=r"holds the state of agent, and this would be a one-host cluster"):
        host(tmp_path)._runtime()


@pytest.mark.parametrize("initialize", [None, True])
def test_no_master_starts_beside_a_restored_one_host_cluster(tmp_path: Path, initialize: bool | None) -> None:
    user_key()
    (tmp_path / "w" / "registry").mkdir(parents=True)
    master = host(tmp_path, masters="127.0.0.1:5050", role_as="master", initialize=initialize)

    with pytest.raises(ConfigError, match=r"holds the registry of a one-host cluster.*repeat `registry import`"):
        master._runtime()
    assert not (tmp_path / "w" / "master").exists()


def test_a_start_that_failed_leaves_a_directory_that_anything_may_be_started_on(
    tmp_path: Path, opened: list[Runtime]
) -> None:
    SqliteStore(tmp_path / "w" / STORE_FILE).close()
    opened.append(agent(tmp_path)._runtime())

    used = SqliteStore(tmp_path / "u" / STORE_FILE)
    used.apply([("agent", "identity", UserRecord(b"x"))])
    used.commit()
    used.close()
    assert not is_unused(used.path)


def test_a_damaged_port_is_not_taken_for_another(tmp_path: Path) -> None:
    process = agent(tmp_path)
    process.listener.log = log = MemoryLog()
    path = process.listener._port_file()
    path.parent.mkdir(parents=True)
    path.write_text(seal_line("port 40123"))
    assert process.listener._remembered_port() == 40_123
    whole = path.read_bytes()
    for data in [whole[:at] for at in range(len(whole))] + [whole.replace(b"4", b"5", 1), b"\xff" + whole[1:]]:
        path.write_bytes(data)
        assert process.listener._remembered_port() == 0
    assert f"{path}: is damaged" in log.events("port_forgotten")[0]["text"]


def test_stored_state_is_private_to_its_owner(tmp_path: Path, opened: list[Runtime]) -> None:
    opened.append(agent(tmp_path)._runtime())

    assert stat.S_IMODE((tmp_path / "w" / "agent" / STORE_FILE).stat().st_mode) == 0o600


def test_a_key_that_a_master_does_not_share_is_explained_once(tmp_path: Path) -> None:
    create_cluster_key(tmp_path / "mine")
    process = host(tmp_path, masters="127.0.0.1:5050", role_as="agent", key_dir=str(tmp_path / "mine"))
    process.listener.log = log = MemoryLog()
    for event, node, count in (
        ("handshakes_failed", "tcp://10.9.9.9:1", 2),
        ("link_ended", "tcp://127.0.0.1:5050", 1),
    ):
        process.listener._on_report(event, {"node": node, "count": count})
    assert log.events("not_admitted") == []

    for count in (1, 2, 4, 8):
        process.listener._on_report("handshakes_failed", {"node": "tcp://127.0.0.1:5050", "count": count})

    (line,) = log.events("not_admitted")
    assert line["level"] == "error"
    assert line["master"] == "tcp://127.0.0.1:5050"
    assert f"{tmp_path / 'mine'} does not hold this master's key" in line["text"]
    assert "--key-dir" in line["text"]
    assert len(log.events("handshakes_failed")) == 5


def test_a_master_that_does_not_know_us_is_explained_at_once(tmp_path: Path) -> None:
    process = host(tmp_path, masters="127.0.0.1:5050", role_as="agent", insecure=True)
    process.listener.log = log = MemoryLog()
    process.listener._on_report("refused.by-peer", {"node": "tcp://127.0.0.1:5050", "count": 1})

    (line,) = log.events("not_admitted")
    assert "--insecure" in line["text"]


@pytest.mark.skipif(possible_here().name == "cgroups", reason="not applicable: this host can do cgroups")
def test_only_an_ordinary_users_agent_runs_without_limits(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    process = host(tmp_path, masters="127.0.0.1:5050", role_as="agent")
    process.log = MemoryLog()

    monkeypatch.setattr("os.geteuid", lambda: 1000)
    assert "are not kept apart" in isolation_of(process).warning

    monkeypatch.setattr("os.geteuid", lambda: 0)
    with pytest.raises(ConfigError, match=r"isolation: cgroups cannot be used on this host: .*--isolation process"):
        isolation_of(process)


@pytest.mark.skipif(possible_here().name == "cgroups", reason="not applicable: this host can do cgroups")
def test_a_one_host_cluster_runs_without_limits_and_warns(tmp_path: Path) -> None:
    process = host(tmp_path)
    process.log = log = MemoryLog()

    choice = isolation_of(process)

    assert choice.name == "process"
    assert "are not kept apart" in choice.warning
    assert len(log.events("isolation")) == 1
