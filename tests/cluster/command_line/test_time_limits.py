"""The operator's time limits on every path of the command line and of Slurm's commands."""

import subprocess
import sys
from pathlib import Path

from tests.cluster.real_cluster import LIMIT_S, Cluster, until

REFUSAL = "a time limit of 3h is above the maximum of 2h for the partition 'main'"
CRON = 'name = "c"\nschedule = "0 0 1 1 *"\n[[task]]\nname = "t"\ncommand = ["sleep", "999"]\n'


def test_every_command_shows_the_default_and_refuses_more_than_the_maximum(cluster: Cluster, tmp_path: Path) -> None:
    def slurm(line: str) -> str:
        command = [sys.executable, "-m", "mesos_actor.slurm", *line.split()]
        env = cluster.environment()
        ended = subprocess.run(
            command, cwd=tmp_path, env=env, text=True, capture_output=True, timeout=LIMIT_S, check=False
        )
        return (ended.stderr if ended.returncode else ended.stdout).strip()

    cluster.ok("time-limit", "set", "--partition", "main", "--max", "2h")
    cluster.ok("time-limit", "set", "--partition", "main", "--default", "30m")
    assert cluster.ok("time-limit", "list").split()[-5:] == ["partition", "main", "30m", "2h", "none"]
    assert slurm("sinfo -h -o %L/%l") == "30:00/2:00:00"
    assert "DefaultTime=00:30:00 MaxTime=02:00:00" in slurm("scontrol -o show partition")

    job = cluster.ok("submit", "--hold", "--", "true").strip()
    number = slurm("sbatch --parsable --hold --wrap true")
    cluster.ok("cron", "apply", cluster.write_file("cron.toml", CRON))
    cluster.ok("cron", "trigger", "c")
    cron_run = cluster.until_task("t.0", "RUNNING")["framework_id"]
    assert all('time_limit = "30m"' in cluster.ok("show", "--definition", name) for name in (job, cron_run))
    assert slurm("squeue -h -o %l") == "30:00"

    long_cron = cluster.write_file("long.toml", CRON + 'time_limit = "3h"')
    lines = ("submit --time-limit 3h -- true", "run --time-limit 3h -- true", f"update {job} --time-limit 3h")
    for line in (*lines, f"cron apply {long_cron}"):
        ended = cluster.cli(*line.split())
        assert ended.status != 0 and REFUSAL in ended.err, ended
    for line in ("sbatch -t 180 --wrap true", f"scontrol update job={number} TimeLimit=+150"):
        assert REFUSAL in slurm(line)
    assert "an unlimited time is above" in cluster.cli("update", job, "--time-limit", "0").err

    cluster.ok("update", job, "--time-limit", "2h")
    cluster.ok("time-limit", "set", "--partition", "main", "--default", "none", "--max", "10m")
    cluster.ok("release", number)
    until(lambda: slurm("squeue -h -o %r") == "PartitionTimeLimit", "the job waits for a higher maximum")

    cluster.ok("time-limit", "remove", "--partition", "main")
    cluster.ok("update", job, "--time-limit", "3h")


def test_a_roles_idle_limit_warns_and_then_ends_a_run(cluster: Cluster) -> None:
    cluster.ok("time-limit", "set", "--role", "lab", "--idle", "2s")
    cluster.ok("time-limit", "set", "--role", "lab", "--max", "1h")  # leaves the idle limit as it is

    done = cluster.cli("run", "--role", "lab", "--", "sleep", "600")

    assert done.status == 124
    assert done.err.index("Idle, and will be ended") < done.err.index("Ended at its idle limit")


def test_a_run_gets_more_time_up_to_the_maximum(cluster: Cluster) -> None:
    cluster.ok("time-limit", "set", "--partition", "main", "--default", "30m", "--max", "2h")
    cluster.spawn_cli("run", "--name", "shell", "--", "sleep", "999")
    cluster.until_task("shell.0", "RUNNING")

    assert REFUSAL in cluster.cli("update", "shell", "--time-limit", "3h").err
    assert "cannot be held" in cluster.cli("hold", "shell").err

    cluster.ok("update", "shell", "--time-limit", "2h")
    cluster.ok("cancel", "shell")
    until(lambda: " 2h\n" in cluster.ok("show", "shell"), "the report has the new limit")
