"""Programs that know only Slurm run their examples on a real cluster: `scripts/try-integrations slurm -- -k NAME`."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from mesos_actor.testing import LocalCluster

HOSTS = ("127.0.0.2", "127.0.0.3")
"""The agents' names. Lightning connects to the first node by its name."""
SNAKEMAKE = "snakemake --executor slurm --jobs 2 --slurm-init-seconds-before-status-checks 2"
DRIVERS = {
    "submitit": ("python submitit_jobs.py", ["job: 12", "array: [11, 22, 33]", "(1, 3)]", "training: 2 runs"]),
    "dask_cluster": ("python dask_cluster.py", ["sum: 285"]),
    "dask_runner": ("srun -n 4 python dask_runner.py", ["2 workers: 11"]),
    "snakemake": (f"{SNAKEMAKE} && echo total: $(cat total.txt)", ["total: 13"]),
    "snakemake_failure": (f"! {SNAKEMAKE} broken", ["Error in rule broken", "SLURM status is: 'FAILED'"]),
    "parsl": ("python parsl_apps.py", ["nodes: 2", "block: RUNNING"]),
    "lightning": (
        "sbatch --wait lightning.sbatch && cat lightning.out",
        ["node 0 of 2: slope 3.00", "node 1 of 2: slope 3.00"],
    ),
}
"""Each driver's command, and parts of its output."""


@pytest.fixture
def environment(tmp_path: Path) -> Iterator[dict[str, str]]:
    """The variables for commands against a new cluster, with Slurm's commands on the PATH."""
    with LocalCluster(tmp_path, agents=0, resources="cpus:4;mem:8192") as cluster:
        variables = cluster.environment()
        for host in HOSTS:
            cluster.start_agent(host)
        subprocess.run(["mesos-actor", "slurm", "install", tmp_path / "bin"], env=variables, check=True)
        yield variables | {"PATH": f"{tmp_path / 'bin'}:{variables['PATH']}"}


@pytest.mark.parametrize("name", DRIVERS)
def test_example(name: str, environment: dict[str, str], tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    command, expected = DRIVERS[name]
    directory = shutil.copytree(Path(__file__).parents[1], tmp_path / "example")

    subprocess.run(["bash", "-c", command], cwd=directory, env=environment, timeout=300, check=True)

    output = "".join(capfd.readouterr())
    assert all(part in output for part in expected), output
