"""What the members of a team do on a real cluster: their homes, and a colleague's jobs."""

from pathlib import Path

import pytest

from tests.cluster.members import UNIX_USER, become_member, can_have_members, invite
from tests.cluster.real_cluster import Cluster, until

pytestmark = pytest.mark.skipif(not can_have_members(), reason="needs root, and a Python that other users can run")


def problem_kinds(cluster: Cluster) -> list[str]:
    return [problem["kind"] for problem in cluster.rows("problems")]


def check_homes(cluster: Cluster, alice: dict[str, str], bob: dict[str, str]) -> None:
    home = cluster.cli("run", "--shell", "--", "echo mine >~/notes && echo ~", env=alice).out.strip()
    assert cluster.cli("run", "--shell", "--", "cat ~/notes", env=alice).out == "mine\n"
    assert int(cluster.cli("run", "--", "printenv", "MESOS_ACTOR_HOME_QUOTA_BYTES", env=alice).out) > 0

    looked = cluster.cli("run", "--shell", "--", f"ls ~/..; cat {home}/notes", env=bob)
    assert looked.out.split() == [Path(home).name.replace("alice", "bob")]
    assert "No such file" in looked.err


def test_a_team_from_its_invitations_until_a_member_leaves(cluster: Cluster) -> None:
    alice = invite(cluster, "alice")
    bob = invite(cluster, "bob")
    assert problem_kinds(cluster) == []
    cluster.ok("access", "set", "@ads", "--members", "alice,bob", "--roles", "ads,lab", "--users", ":agent")
    assert problem_kinds(cluster) == ["users-run-as-root"]
    cluster.ok("access", "set", "@ads", "--users", UNIX_USER)
    assert problem_kinds(cluster) == []
    check_homes(cluster, alice, bob)

    command = 'shell = "exec sleep 999"\ncpus = 0.1\n'
    cluster.write_file("service.toml", f'name = "wiki"\n{command}volume = {{ name = "pages", size = 8 }}')
    cluster.write_file("cron.toml", f'name = "report"\nschedule = "0 0 1 1 *"\n[[task]]\nname = "t"\n{command}')
    applies = (("service", "apply", "service.toml", "--wait"), ("cron", "apply", "cron.toml"))
    for apply in applies:
        assert cluster.cli(*apply, env=alice).status == 0
        assert cluster.cli(*apply, env=bob).status != 0
        assert "--role ads" in cluster.cli(*apply).err  # the operator would start a second one, as root
        assert cluster.cli(*apply, "--role", "lab", env=bob).status == 0

    cluster.ok("access", "set", "@ads", "--members", "bob", "--force")
    assert problem_kinds(cluster) == ["owner-left"] * 2
    for apply in applies:
        applied = cluster.cli(*apply, env=bob)
        assert "from alice" in applied.err and applied.out.strip().isdecimal()

    jobs = [job for job in cluster.rows("frameworks") if "job" in job]
    assert [(job["principal"], *job["roles"]) for job in jobs] == [("bob", "ads"), ("bob", "lab")] * 2
    until(lambda: not problem_kinds(cluster), "nothing is wrong")


DRIVER = """name = "crawl"
[[task]]
name = "driver"
shell = "echo workers at {{ service.workers.host }}; sleep 600"
cpus = 0.1
[[service]]
name = "workers"
shell = "echo token $TOKEN; sleep 600"
cpus = 0.1
ports = 1
"""
SAVING = "trap 'echo saved; exit' USR1; echo began; while :; do sleep 0.1; done"


def test_what_a_driver_owns_ends_with_it(cluster: Cluster) -> None:
    become_member(cluster)
    path = cluster.directory / "crawl.toml"
    path.write_text(DRIVER)
    assert cluster.cli("submit", "--env", "TOKEN", str(path), env={"TOKEN": "passed"}).status == 0
    options = ("--name", "side", "--parent", "crawl", "--preemptible", "--stop-signal", "USR1", "--cpus", "0.1")
    cluster.ok("submit", *options, "--shell", "--", SAVING)
    until(lambda: "workers at 127." in cluster.cli("logs", "crawl").out, "the driver finds its workers")
    until(lambda: "token passed" in cluster.cli("logs", "workers-0").out, "the workers have the driver's variables")
    until(lambda: "began" in cluster.cli("logs", "side").out, "the start")
    assert [job["name"] for job in cluster.rows("frameworks") if "mesos-actor/preemptible" in job["labels"]] == ["side"]

    cluster.ok("cancel", "crawl")

    until(lambda: "saved" in cluster.cli("logs", "side").out, "the stop signal")
    until(lambda: all(job["state"] == "removed" for job in cluster.rows("frameworks")), "the end of all")
