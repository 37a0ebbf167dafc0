"""What `scancel` and signals reach, and what they leave alone."""

import signal
import subprocess
import sys
from pathlib import Path

from tests.cluster.real_cluster import LIMIT_S, Cluster

SLURM = (sys.executable, "-m", "mesos_actor.slurm")


def slurm(cluster: Cluster, directory: Path, line: str) -> subprocess.CompletedProcess[str]:
    command, env = [*SLURM, *line.split()], cluster.environment()
    return subprocess.run(command, cwd=directory, env=env, text=True, capture_output=True, timeout=LIMIT_S, check=True)


def test_scancel_begins_with_dependents_and_counts_a_task_once(shared: Cluster, tmp_path: Path) -> None:
    array = int(slurm(shared, tmp_path, "sbatch --parsable --hold --array 1-5 --wrap true").stdout)
    later = int(slurm(shared, tmp_path, f"sbatch --parsable --dependency afterany:{array} --wrap true").stdout)
    slurm(shared, tmp_path, f"scancel {array}_[1-3] {array}_[2-4]")
    assert slurm(shared, tmp_path, f"squeue -h -t PD -o %i -j {array}").stdout == f"{array}_5\n"

    told = slurm(shared, tmp_path, f"scancel --verbose {array} {later}").stderr
    assert [int(line.split()[-1]) for line in told.splitlines()] == [later, array]


def test_srun_passes_on_each_user_signal(shared: Cluster, tmp_path: Path) -> None:
    script = "trap 'echo got' USR1; trap 'exit 0' USR2; echo ready; while :; do read -rt 0.1 _; done"
    command, env = [*SLURM, "srun", "--mem=64", "--time=1", "bash", "-c", script], shared.environment()
    with subprocess.Popen(command, cwd=tmp_path, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as srun:
        assert srun.stdout is not None
        for line, number in ((b"ready\n", signal.SIGUSR1), (b"got\n", signal.SIGUSR1), (b"got\n", signal.SIGUSR2)):
            assert srun.stdout.readline() == line
            srun.send_signal(number)

        assert srun.wait(LIMIT_S) == 0
