"""Pools with the command provider, whose instances are real agents on this machine."""

import contextlib
import json
import os
import shlex
import shutil
import signal
import sys
from pathlib import Path
from typing import Any

import pytest

from mesos_actor import ClusterExecutor
from tests.cluster.members import become_member
from tests.cluster.real_cluster import LIMIT_S, Cluster, until
from tests.cluster.real_masters import Masters

START = 'sh -c "$POOL_SCRIPT" - --work-dir "$PWD/$POOL_HOST" > $POOL_HOST.err 2>&1 & echo $! > instances/$POOL_HOST'
TERMINATE = "kill $(cat instances/$POOL_HOST) || true; rm -f instances/$POOL_HOST"


def apply_pool(cluster: Cluster, launch: str = START) -> Path:
    """Return the directory that has a file with the process id of each instance."""
    lines = {"launch": launch, "terminate": TERMINATE, "list": "ls instances"}
    pool = {
        "name": "spot",
        "resources": "cpus:1.5;mem:512",
        "isolation": "process",
        "max": 3,
        "start_after": "0s",
        "idle_time": "2s",
        "list_delay": "0s",
        "program": f"{shlex.quote(sys.executable)} -m mesos_actor",
        "commands": {key: f"cd {shlex.quote(str(cluster.directory))}; {line}" for key, line in lines.items()},
    }
    (cluster.directory / "instances").mkdir()
    cluster.ok("pool", "apply", cluster.write_file("pool.json", json.dumps(pool)))
    return cluster.directory / "instances"


def busy_hosts(cluster: Cluster) -> set[str]:
    return {task["hostname"] for task in cluster.rows("tasks", state="RUNNING")}


def pool_row(cluster: Cluster) -> Any:
    return cluster.json("pool", "show", "spot")


@pytest.mark.thorough
def test_a_members_batch_goes_from_no_host_to_three_and_back(tmp_path: Path, cluster_keys: Path) -> None:
    with contextlib.closing(Masters(tmp_path / "cluster", shutil.copytree(cluster_keys, tmp_path / "keys"))) as cluster:
        cluster.form()
        instances = apply_pool(cluster, f"mkdir failed-boot 2> /dev/null && exit; {START}")
        become_member(cluster)

        line = 'trap "echo $MESOS_ACTOR_INDEX > out; exit 0" USR1; echo ready; while :; do sleep 0.2 & wait; done'
        job = cluster.batch("b", shell=line, cpus=1, mem=64, instances=3, output_files=["out=out-%a"])
        until(lambda: "a host is starting" in " ".join(cluster.ok("why", job).split()), "why names the pool")
        until(lambda: "did not join" in pool_row(cluster)["problem"], "the failed boot is noticed")
        until(lambda: len(busy_hosts(cluster)) == 3, "three hosts work")

        lost = min(busy_hosts(cluster))
        os.kill(int((instances / lost).read_text()), signal.SIGKILL)
        (instances / lost).unlink()
        cluster.kill(next(n for n in cluster.numbers if cluster.names[n - 1] in cluster.rows("status")[0]["leader"]))
        until(lambda: len(busy_hosts(cluster) - {lost}) == 3, "the lost host is replaced", 2 * LIMIT_S)

        tasks = [task["task_id"] for task in cluster.rows("tasks", state="RUNNING")]
        until(lambda: all("ready" in cluster.ok("logs", task) for task in tasks), "the tasks take the signal")
        cluster.ok("signal", job, "USR1")
        until(lambda: not pool_row(cluster)["hosts"], "all hosts have left")
        assert not any(instances.iterdir())
        assert len(list(cluster.directory.glob("spot-*.err"))) == 4
        assert pool_row(cluster)["host_hours"] > 0

        cluster.ok("wait", job, "--output-dir", str(tmp_path / "results"))
        assert [path.read_text() for path in sorted(tmp_path.glob("results/out-*"))] == ["0\n", "1\n", "2\n"]

        cluster.user_env = {}
        assert not [key for key in cluster.rows("keys") if key["kind"] == "agent"]


def test_a_failing_command_is_a_problem_in_its_own_words_without_the_token(bare: Cluster) -> None:
    bare.start_master()
    apply_pool(bare, 'echo "$POOL_SCRIPT: no power for slot $POOL_SLOT" >&2; exit 3')
    bare.batch("b", shell="true")
    until(lambda: pool_row(bare)["problem"], "the launch has failed")

    status = " ".join(bare.cli("status").out.split())
    assert "no power for slot 0 (exit status 3)" in status
    assert "join TOKEN --ephemeral" in status
    assert "failing" in bare.ok("pool", "show", "spot")
    assert [row["tasks"] for row in bare.json("pool", "demand")] == [1]

    bare.ok("pool", "remove", "spot")
    until(lambda: not bare.json("pool", "list"), "the pool is gone")


def test_python_calls_start_a_host(bare: Cluster) -> None:
    bare.start_master()
    apply_pool(bare)
    with ClusterExecutor(masters=bare.masters, key_dir=bare.key_dir) as executor:
        assert executor.submit(abs, -1).result(LIMIT_S) == 1
