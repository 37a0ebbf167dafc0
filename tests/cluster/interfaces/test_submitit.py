"""submitit, unmodified, runs its examples through Slurm's commands. examples/slurm has other tools."""

import subprocess
import sys
from pathlib import Path

from tests.cluster.real_cluster import LIMIT_S, ROOT, Cluster


def test_a_job_an_array_several_tasks_and_a_requeue_at_the_time_limit(cluster: Cluster, tmp_path: Path) -> None:
    cluster.start_agent("h2")
    cluster.ok("slurm", "install", str(tmp_path / "bin"))
    env = cluster.environment()
    env["PATH"] = f"{tmp_path / 'bin'}:{env['PATH']}"

    example = [sys.executable, f"{ROOT}/examples/slurm/submitit_jobs.py"]
    output = subprocess.check_output(example, cwd=cluster.directory, env=env, text=True, timeout=4 * LIMIT_S)

    assert output.splitlines() == [
        "job: 12",
        "array: [11, 22, 33]",
        "tasks: [(0, 0), (0, 1), (1, 2), (1, 3)]",
        "training: 2 runs",
        "timed out: 1",
    ]
