"""A rotation of the cluster's key on real processes, none of which is restarted for it."""

import os
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

import mesos_actor
from mesos_actor.protocol.ids import Role
from mesos_actor.protocol.messages.access import PutSecret, SecretValue
from mesos_actor.runtime import client
from mesos_actor.runtime.connection import Connection
from tests.cluster.real_cluster import LIMIT_S, Cluster, gate, until


@pytest.fixture
def own(tmp_path: Path) -> Iterator[Cluster]:
    cluster = Cluster(tmp_path, tmp_path / "home" / ".config" / "mesos-actor" / "keys")
    cluster.all_processes.make_keys()
    shutil.copytree(cluster.key_dir, tmp_path / "agent-keys")
    try:
        cluster.start_master()
        cluster.start_agent("h1", "--key-dir", str(tmp_path / "agent-keys"))
        yield cluster
    finally:
        cluster.close()
        shutil.rmtree((tmp_path / "h1" / "agent" / "secrets").resolve(), ignore_errors=True)


def test_frameworks_executors_and_secrets_outlive_a_rotation(own: Cluster, tmp_path: Path) -> None:
    def copy_keys() -> None:
        shutil.copytree(own.key_dir, tmp_path / "agent-keys", dirs_exist_ok=True)

    secret = PutSecret(client.new_id(), Role("*"), SecretValue("db", b"swordfish"))
    Connection(own.masters, str(own.key_dir), timeout_s=LIMIT_S).request(secret)
    waiting = own.spawn_cli("run", "--cpus", "0.1", "--shell", "--", f"{gate(tmp_path / 'go')}; echo done")
    with mesos_actor.ClusterExecutor(masters=own.masters, key_dir=own.key_dir, max_workers=1, lane=False) as pool:
        worker = pool.submit(os.getpid).result(LIMIT_S)
        until(lambda: any(row["state"] == "RUNNING" for row in own.rows("tasks")), "the command runs")

        own.ok("keys", "rotate")
        assert "1 processes do not know the new key" in own.cli("keys", "retire").err
        copy_keys()
        until(lambda: own.cli("keys", "retire").status == 0, "the previous key is retired")
        copy_keys()
        until(lambda: all("listening_with_new_key" in one.err() for one in (own.master, own.agent)), "new keys")
        until(lambda: own.registrations("h1") >= 2, "the agent has found its master again")

        assert pool.submit(os.getpid).result(LIMIT_S) == worker  # without the lane, through the agent
    (tmp_path / "go").touch()
    assert waiting.ended().out == "done\n"
    assert own.ok("run", "--secret", "db", "--shell", "--", "cat $MESOS_ACTOR_SECRETS/db").strip() == "swordfish"
