"""A member's job with generic resources, and every field of the listings about it."""

from __future__ import annotations

import tempfile
from pathlib import Path

from mesos_actor.features.slurm.shell import squeue
from tests.cluster.members import become_member, can_have_members
from tests.cluster.real_cluster import Cluster
from tests.cluster.slurm.table import run_case

SCRIPT = """
chmod 777 .
cat >job <<'END'
#!/bin/sh
#SBATCH --gres=gpu:2080ti:2,gres/fpga:1, --ntasks-per-gpu=2 --tmp=1G --hint=nomultithread
srun -l printenv CUDA_VISIBLE_DEVICES | sort | xargs
srun -n1 --gpu-bind=none printenv CUDA_VISIBLE_DEVICES SLURM_JOB_GPUS SLURM_STEP_GPUS SLURM_LAUNCH_NODE_IPADDR | xargs
sinfo -h -O Gres:,GresUsed:
squeue -h -o '%b %d'
squeue -h -O "$SQUEUE_ALL_NAMES" | wc -l
END
sbatch -W -o out job 2>&1 >/dev/null
cat out
sacct -nXP -o ReqTRES --units=M
sacct -nXP -o ALL | wc -l
scancel 0 2>&1; echo "status $?"
"""


def test_a_member_gets_generic_resources(bare: Cluster) -> None:
    bare.start_master()
    bare.start_agent("n1", "--attributes", "gpu:2080ti", resources="cpus:4;mem:4096;disk:2048;gpus:2;fpga:2")
    bare.ok("slurm", "install", str(bare.directory / "bin"))
    become_member(bare)
    bare.ok("submit", "--hold", "--", "true")
    env = bare.environment()
    env["PATH"] = f"{bare.directory}/bin:{env['PATH']}"
    env["SQUEUE_ALL_NAMES"] = ",".join(name for field in squeue.FIELDS for name in field.names.split())

    # A member's task has its own /tmp.
    with tempfile.TemporaryDirectory(dir="/run" if can_have_members() else None) as directory:
        Path(directory).chmod(0o755)
        output, errors = run_case(SCRIPT, Path(directory) / "case", env)

    assert output.splitlines() == [
        "sbatch: warning: ignoring --hint: tasks are not bound to sockets, cores or threads",
        "0: 0 1: 0 2: 1 3: 1",
        "0,1 0,1 0,1 127.0.0.1",
        "gpu:2080ti:2,fpga:2 gpu:2080ti:2,fpga:1",
        "gres:gpu:2080ti:2,gres:fpga:1 1G",
        "1",
        "cpu=4,gres/gpu=2,gres/fpga=1,mem=4096M,node=1",
        "1",
        "scancel: error: Kill job error on job id 0: it is no job of sbatch, srun or salloc; use: mesos-actor cancel 0",
        "status 1",
    ], errors
