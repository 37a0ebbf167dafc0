"""`join --ephemeral` with real processes."""

import contextlib
import os
import re
import signal

import pytest

from mesos_actor.runtime.local_processes import LocalProcess
from tests.cluster.members import become_member
from tests.cluster.real_cluster import ISOLATION, Cluster, is_alive, until

IN_SLURM = {"SLURM_JOB_ID": "7", "SLURM_CPUS_ON_NODE": "1", "SLURM_MEM_PER_NODE": "500"}


def invite(cluster: Cluster) -> list[str]:
    _, *join = cluster.ok("invite", "agent").split()
    return [*join, "--ephemeral", "--isolation", ISOLATION.name, "--work-dir", str(cluster.file("rented"))]


def start_with_task(cluster: Cluster) -> tuple[LocalProcess, list[int]]:
    """Return an agent that runs a member's task, and the processes that it has started."""
    cluster.start_master()
    env = IN_SLURM | {"SLURM_JOB_END_TIME": "9000000000", "MESOS_ACTOR_AGENT_LEAVE_TIMEOUT": "10s"}
    agent = cluster.spawn_cli(*invite(cluster), env=env)
    become_member(cluster)
    cluster.batch("long", shell="exec sleep 987", mem=32)
    cluster.until_task("t.0", "RUNNING")
    others = [pid for pid in cluster.pids_with("rented/ephemeral-") if pid != agent.pid]
    assert len(others) >= 2, "the launcher and the janitor"
    (task,) = cluster.pids_with("sleep 987")
    return agent, [task, *others]


@pytest.mark.parametrize("signalled", ["every process", pytest.param("the agent", marks=pytest.mark.thorough)])
def test_an_ephemeral_agent_offers_its_allocation_and_cleans_up_after_sigterm(bare: Cluster, signalled: str) -> None:
    agent, children = start_with_task(bare)
    (host,) = bare.json("hosts")
    assert host["ephemeral"] is True
    assert host["resources"]["cpus"] == 1
    assert host["resources"]["mem"] == 372
    assert host["ends_us"] / 1e6 == pytest.approx(9_000_000_000 - 30, abs=10)

    for pid in children if signalled == "every process" else ():  # as `scancel` does
        with contextlib.suppress(ProcessLookupError):  # it has ended with its parent
            os.kill(pid, signal.SIGTERM)
    agent.signal(signal.SIGTERM)
    ended = agent.ended()

    assert ended.status == 0, ended
    assert not any(map(is_alive, children))
    assert list(bare.file("rented").iterdir()) == []
    assert [row["state"] for row in bare.rows("agents")] == ["gone"]
    assert bare.task("t.0")["state"] == "KILLED"
    assert [job["outcome"] for job in bare.rows("frameworks") if job.get("outcome")] == []


def test_a_host_that_was_removed_in_its_absence_ends_its_tasks(bare: Cluster) -> None:
    agent, (task, *_) = start_with_task(bare)
    bare.user_env = {}  # the test itself is the operator
    (host,) = bare.json("hosts")
    agent.signal(signal.SIGSTOP)
    bare.master.kill()  # so that the request to exit has no connection to wait in
    bare.master.start()

    bare.ok("gone", host["agent_id"])
    until(lambda: re.search(r'"retired_until_us": ?[1-9]', bare.ok("registry", "export")), "its key is retired")
    agent.signal(signal.SIGCONT)

    agent.ended()
    assert not is_alive(task)
    assert "handshakes_refused" not in bare.logs()


@pytest.mark.thorough
def test_a_killed_ephemeral_agent_leaves_no_tasks_or_key(bare: Cluster) -> None:
    agent, children = start_with_task(bare)

    agent.signal(signal.SIGKILL)

    until(lambda: not any(map(is_alive, children)), "its processes have ended")
    assert not list(bare.file("rented").rglob("agent.key"))
    assert list(bare.file("rented").rglob("stdout"))


@pytest.mark.thorough
def test_two_ephemeral_agents_share_a_machine_and_leave_on_time(bare: Cluster) -> None:
    bare.start_master()
    agents = [bare.spawn_cli(*invite(bare), *times) for times in (("--idle-exit", "2s"), ("--ends-in", "20s"))]
    assert [agent.ended(60).status for agent in agents] == [0, 0], bare.logs()
    assert [row["state"] for row in bare.rows("agents")] == ["gone", "gone"]

    _, *join = bare.ok("invite", "agent").split()
    assert "add --ephemeral" in bare.cli(*join, "--ends-in", "1h").err
    assert "leave out --no-start" in bare.cli(*join, "--ephemeral", "--no-start").err
