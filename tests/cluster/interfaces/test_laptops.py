"""The client on a user's own computer: on another system than Linux, and when it is killed."""

from pathlib import Path

from tests.cluster.interfaces.laptop import python
from tests.cluster.real_cluster import Cluster, until

KILLED = """
import os, time, mesos_actor

class Idle(mesos_actor.Actor):
    def ping(self): pass

pool = mesos_actor.ClusterExecutor(name="killed", cpus=0.1, mem=64)
pool.submit(abs, 1).result()
mesos_actor.Cluster(namespace="killed").spawn(Idle).ask(Idle.ping).result()
os.kill(os.getpid(), 9)
"""


def test_the_client_needs_nothing_that_only_linux_has_and_prints_no_warning(shared: Cluster) -> None:
    ended = python(shared, str(Path(__file__).with_name("without_linux.py")))

    assert ended.returncode == 0, ended.stderr
    assert "warning" not in ended.stderr


def test_the_work_of_a_killed_program_ends_long_before_its_failover_timeout(shared: Cluster) -> None:
    run = shared.spawn_cli("run", "--name", "killed", "--cpus", "0.1", "--shell", "--", "echo up; exec sleep 86439")
    until(run.out, "the task runs")
    run.signal(9)
    assert python(shared, "-c", KILLED).returncode == -9

    until(lambda: not shared.pids_with("sleep 86439"), "the command has ended")
    until(lambda: {row["state"] for row in shared.rows("frameworks", name="killed")} == {"removed"}, "both are removed")
    (actors,) = shared.rows("frameworks", name="actors-killed")
    until(lambda: not shared.rows("tasks", framework_id=actors["framework_id"], state="RUNNING"), "the actor has ended")
    shared.ok("cancel", actors["framework_id"])
