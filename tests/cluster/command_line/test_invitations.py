"""`invite`, `join`, `keys` and `context`, with a real master and a real agent."""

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
    command = cluster.ok("invite", "user", "ann", "--users", ":agent").split()[1:]
    assert laptop(*command).status == 0
    assert laptop(*command).status == 0
    assert "used already" in laptop(*command, "--context", "second").err
    assert "second" not in laptop("context", "list").out
    assert cluster.spawn_cli("run", "--name", "t", "--", "echo", "hello", env=UNSET).ended().out == "hello\n"
    assert "processes asked: 2" in cluster.cli("reload").err
    files = b"".join(path.read_bytes() for one in (work_dir, cluster.all_processes.home) for path in one.rglob("*.key"))
    assert load_keys(cluster.key_dir).secret not in files

    cluster.ok("access", "set", "bob", "--users", ":agent", "--roles", "lab")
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


def test_operators_hear_what_a_revocation_leaves_open(bare: Cluster) -> None:
    bare.start_master()
    bare.start_agent("h1")
    assert bare.cli(*bare.ok("invite", "user", "ann").split()[1:], env=UNSET).status == 0
    assert bare.cli("submit", "--credential", "--", "sleep", "999", env=UNSET).status == 0
    until(lambda: bare.rows("keys", source="job"), "the job has its credential")
    (job,) = bare.rows("frameworks")
    advice = f"mesos-actor cancel {job['number']}"
    assert advice not in bare.cli("invite", "user", "ann").err + bare.cli("invite", "user", "bob").err

    warnings = bare.cli("keys", "revoke", "ann").err
    assert advice in warnings
    assert advice in bare.cli("invite", "user", "ann").err

    bare.ok(*advice.split()[1:])
    assert advice not in bare.cli("invite", "user", "ann").err


def test_apply_names_the_jobs_that_a_lost_user_or_a_lower_limit_would_stop(bare: Cluster) -> None:
    def apply(users: str, cpus: int) -> Ended:
        file = bare.directory / "teams.toml"
        file.write_text(f'[teams.lab]\nmembers = ["ann"]\nusers = {users.split()}\neach_user = "cpus:{cpus}"')
        return bare.cli("apply", str(file))

    bare.start_master()
    assert apply("nobody daemon games", 4).status == 0
    assert bare.cli(*bare.ok("invite", "user", "ann").split()[1:], env=UNSET).status == 0
    task = 'command = ["true"]\nuser = "daemon"\ncpus = 2'
    job = bare.directory / "job.toml"
    for command, text in (
        (("submit",), f'name = "once"\n[[task]]\nname = "t"\n{task}'),
        (("cron", "apply"), f'name = "yearly"\nschedule = "0 0 29 2 *"\n[[task]]\nname = "t"\n{task}'),
    ):
        job.write_text(text)
        submitted = bare.cli(*command, str(job), env=UNSET)
        assert submitted.status == 0, submitted.err
    until(lambda: bare.rows("demand"), "the batch waits")

    refused = apply("nobody", 1)
    assert refused.status == 1
    assert refused.err.count("run tasks as 'daemon'") == 2
    assert "would wait for ever: a task needs" in refused.err
    assert apply("nobody daemon", 2).status == 0
