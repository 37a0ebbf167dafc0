"""`invite`, `join`, `keys` and `context`, with a real master and a real agent."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest

from mesos_actor.protocol.ids import Address, ContainerId, FrameworkId
from mesos_actor.protocol.messages.containers import ReadFile
from mesos_actor.runtime.connection import Connection, new_id
from mesos_actor.runtime.local_processes import Ended
from mesos_actor.transport.security import create_client_key, load_keys
from tests.cluster.real_cluster import RESOURCES, Cluster, until
from tests.patience import UNTIL_REFUSED

UNSET = {"MESOS_ACTOR_KEY_DIR": "", "MESOS_ACTOR_MASTERS": ""}


def is_answered(key_dir: Path, agent: str) -> bool:
    question = ReadFile(ContainerId("c"), FrameworkId("f"), "stdout", 0, 1, new_id())
    to = Address(f"tcp://{agent}/agent")
    nowhere = Connection("127.0.0.1:1", key_dir)
    return nowhere.call(lambda one: one.ask(to, question, question.operation_id, 5)) is not None


def test_from_invitation_to_revocation(tmp_path: Path, cluster_keys: Path, request: pytest.FixtureRequest) -> None:
    cluster = Cluster(tmp_path / "cluster", Path(shutil.copytree(cluster_keys, tmp_path / "keys")))
    request.addfinalizer(cluster.close)
    master, work_dir = cluster.start_master(), tmp_path / "agent"

    def laptop(*arguments: str) -> Ended:
        return cluster.cli(*arguments, env=UNSET)

    def file_of_task(*options: str) -> Ended:
        return laptop("files", "cat", "t", "stdout", "--timeout", "1s", *options)

    assert "invitation" in laptop("status", "--masters", cluster.masters, *UNTIL_REFUSED).err
    assert not list(cluster.all_processes.home.iterdir())
    command = cluster.ok("invite", "agent").split()[1:]
    agent = cluster.spawn_cli(*command, "--work-dir", str(work_dir), "--resources", RESOURCES, env=UNSET)
    command = cluster.ok("invite", "user", "ann").split()[1:]
    assert [laptop(*command).status, laptop(*command).status] == [0, 0]
    assert "used already" in laptop(*command, "--context", "second").err
    assert "second" not in laptop("context", "list").out
    assert cluster.spawn_cli("run", "--name", "t", "--", "echo", "hello", env=UNSET).ended().out == "hello\n"
    assert "processes asked: 2" in cluster.cli("reload").err
    files = b"".join(path.read_bytes() for one in (work_dir, cluster.all_processes.home) for path in one.rglob("*.key"))
    assert load_keys(cluster.key_dir).secret not in files

    (cluster.key_dir / "authorized/bob.pub").write_text(create_client_key(bob := tmp_path / "bob"))
    shutil.copy(cluster.key_dir / "cluster.pub", bob)
    as_bob = ("run", "--masters", cluster.masters, "--key-dir", str(bob), "--", "echo", "hello")
    assert cluster.spawn_cli(*as_bob).ended().out == "hello\n"
    assert {(row["name"], row["source"]) for row in cluster.json("keys", "list") if row["kind"] == "user"} == {
        ("ann", "joined"),
        ("bob", "file"),
    }

    cluster.ok("keys", "rotate")
    rotated, (ann,) = load_keys(cluster.key_dir), cluster.all_processes.home.rglob("client.key")
    until(lambda: load_keys(work_dir / "agent-keys").server_public == rotated.public, "the agent follows")
    os.utime(ann.with_name("cluster.pub"), (0, 0))
    assert laptop("status").status == 0 and load_keys(ann.parent).server_public == rotated.public
    until(lambda: cluster.cli("keys", "retire").status == 0, "the agent has read its new files")
    agent.stop()
    again = cluster.start("again", "--work-dir", str(work_dir), "--resources", RESOURCES, env=UNSET)
    until(lambda: file_of_task().out == "hello\n", "a plain start finds key and masters")

    unused = cluster.ok("invite", "user", "ann").split()[1:]
    assert "ann is revoked" in cluster.ok("keys", "revoke", "ann")
    assert "revoked" in laptop("status", *UNTIL_REFUSED).err
    assert "revoked" in laptop(*unused, *UNTIL_REFUSED).err
    assert "no master of the token's cluster" in laptop(*command, *UNTIL_REFUSED).err  # it names the retired key
    cluster.ok("keys", "revoke", next(row["key_id"] for row in cluster.json("keys", "list") if row["kind"] == "agent"))
    until(lambda: not cluster.rows("agents", state="active"), "the agent is cut off")

    for process in (master, again):
        assert process.is_alive() and process.stop() == 0
    cluster.start("alone", "--work-dir", str(work_dir), "--resources", RESOURCES, env=UNSET)
    shutil.copy(cluster.key_dir / "cluster.pub", bob)
    until(lambda: is_answered(bob, cluster.ready("alone")["address"]), "the agent remembers bob")
    assert not is_answered(ann.parent, cluster.ready("alone")["address"])


def test_an_agent_exchanges_the_clusters_key_for_its_own_and_keeps_its_task(bare: Cluster) -> None:
    bare.start_master()
    agent = bare.start_agent("h1")
    bare.ok("submit", "--cpus", "0.1", "--", "sleep", "999")
    (task,) = until(lambda: bare.rows("tasks", state="RUNNING"), "the task runs")
    keys = str(bare.directory / "own-keys")
    token = bare.ok("invite", "agent").split()[-1]
    bare.ok("join", token, "--no-start", "--key-dir", keys, "--work-dir", str(bare.directory / "h1"))

    agent.stop()
    bare.start_agent("h1", "--key-dir", keys)

    bare.ok("run", "--cpus", "0.1", "--", "true")
    assert [host["agent_id"] for host in bare.rows("agents")] == [task["agent_id"]]
    assert bare.task(task["task_id"])["state"] == "RUNNING"
