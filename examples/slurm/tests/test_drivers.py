"""Programs that know only Slurm run their examples on a real cluster.

scripts/release/try-integrations slurm -- -k NAME
"""

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from mesos_actor.testing import LocalCluster

HOSTS = ("127.0.0.2", "127.0.0.3")
"""The agents' names. Lightning connects to the first node by its name."""
USER = "nobody" if os.geteuid() == 0 else None
"""As on a login node, a program runs as the same Unix user as its jobs. None: as we do."""
SNAKEMAKE = "snakemake --executor slurm --jobs 2 --slurm-init-seconds-before-status-checks 2"
TORCHX = "uvx --python '<3.14' torchx@0.7.0"
"""It needs an older Python and urllib3 than mesos-actor, and so an environment of its own."""
PARSL_PYTHON = "uv run --no-project --python '<3.15' --with parsl==2026.12.14 python"
"""Parsl pickles with dill 0.4.1, which fails under Python 3.15."""
DRIVERS = {
    "submitit": ("python submitit_jobs.py", ["job: 12", "array: [11, 22, 33]", "(1, 3)]", "training: 2 runs"]),
    "dask_cluster": ("python dask_cluster.py", ["sum: 285"]),
    "dask_runner": ("srun -n 4 python dask_runner.py", ["2 workers: 11"]),
    "snakemake": (f"{SNAKEMAKE} && echo total: $(cat total.txt)", ["total: 13"]),
    "snakemake_failure": (f"! {SNAKEMAKE} broken", ["Error in rule broken", "SLURM status is: 'FAILED'"]),
    "parsl": (f"{PARSL_PYTHON} parsl_apps.py", ["nodes: 2", "block: RUNNING"]),
    "lightning": (
        "sbatch --wait lightning.sbatch && cat lightning.out",
        ["node 0 of 2: slope 3.00", "node 1 of 2: slope 3.00"],
    ),
    "batchtools": ("Rscript batchtools.R", ["sum: 13 errors: 1 expired: 0"]),
    "torchx": (
        f"{TORCHX} run --wait -s slurm utils.echo --num_replicas 2 --msg 'replica ${{replica_id}}' && grep . *.out",
        ["SUCCEEDED", "echo-0.out:replica 0", "echo-1.out:replica 1"],
    ),
    "reportseff": (
        "sbatch --wait -t 5 --wrap 'srun timeout 5 yes >/dev/null; true' && reportseff --parsable",
        ["|COMPLETED|"],
    ),
    "reframe": ("reframe -C reframe_settings.json -c reframe_check.py -r", ["Ran 1/1 test case(s)", "(0 failure(s)"]),
}
"""Each driver's command, and parts of its output."""


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[LocalCluster]:
    with LocalCluster(tmp_path, agents=0, resources="cpus:4;mem:8192") as cluster:
        for host in HOSTS:
            cluster.start_agent(host)
        yield cluster


@pytest.fixture
def directory() -> Iterator[Path]:
    """A copy of the examples, where both the programs and their jobs can write. A team's /tmp is its own."""
    with tempfile.TemporaryDirectory(dir="/var/cache" if USER else Path.home()) as name:
        shutil.copytree(Path(__file__).parents[1], name, dirs_exist_ok=True)
        shutil.chown(name, USER or os.geteuid())
        yield Path(name)


@pytest.fixture
def environment(cluster: LocalCluster, directory: Path) -> dict[str, str]:
    """The variables of a team's member, with Slurm's commands on the PATH."""
    operator = cluster.environment()
    member = operator | {
        "MESOS_ACTOR_KEY_DIR": str(directory / "keys"),
        "PATH": f"{directory}/bin:{operator['PATH']}",
        "HOME": str(directory),
    }
    if USER:
        member |= {"USER": USER, "LOGNAME": USER}

    join = subprocess.check_output(["mesos-actor", "invite", "user", "alice"], env=operator, text=True)
    subprocess.run(join.split(), env=member, user=USER, check=True)
    team = ["@lab", "--members", "alice", "--roles", "lab", "--users", USER or ":agent"]
    subprocess.run(["mesos-actor", "access", "set", *team], env=operator, check=True)
    subprocess.run(["mesos-actor", "slurm", "install", directory / "bin"], env=member, user=USER, check=True)
    return member


@pytest.mark.parametrize("name", DRIVERS)
def test_example(name: str, environment: dict[str, str], directory: Path, capfd: pytest.CaptureFixture[str]) -> None:
    command, expected = DRIVERS[name]

    subprocess.run(["bash", "-c", command], cwd=directory, env=environment, user=USER, timeout=300, check=True)

    output = "".join(capfd.readouterr())
    assert all(part in output for part in expected), output


def test_batchspawner_keeps_its_job_through_an_outage(
    cluster: LocalCluster, environment: dict[str, str], directory: Path
) -> None:
    command = ["python", "spawner.py", "MESOS_ACTOR_MASTERS", "MESOS_ACTOR_KEY_DIR"]
    pipe = subprocess.PIPE
    with subprocess.Popen(
        command, cwd=directory, env=environment, user=USER, stdin=pipe, stdout=pipe, text=True
    ) as spawner:

        def poll() -> str:
            assert spawner.stdout is not None
            print(file=spawner.stdin, flush=True)
            return spawner.stdout.readline().strip()

        cluster.until(lambda: poll() == "running")
        cluster.members["master"].crash()
        assert poll() == "kept"

        cluster.start_master()
        cluster.until(lambda: poll() == "running")
        assert spawner.communicate()[0] == "ended\n"
