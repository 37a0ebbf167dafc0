"""A member's job with generic resources, and every field of the listings about it."""

import json
import os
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
TOLD = """
chmod 777 .
cat >job <<'END'
#!/bin/sh
#PBS -S /bin/bash
[ "$SLURM_JOB_UID:$SLURM_JOB_GID" = "$(id -u):$(id -g)" ] && ids=own
echo $(nproc) $ids $((SLURM_JOB_END_TIME - SLURM_JOB_START_TIME)) ${GOMAXPROCS-unset}
grep Cpus_allowed: /proc/self/status >mask.$SLURM_JOB_ID
sleep 600
END
plain=$(sbatch --parsable -t 10 -w n1 -o plain job)
wide=$(sbatch --parsable -t 10 -N2 --hold -o wide job)
scontrol update JobId=$wide TimeLimit=20
squeue -j $wide --json | tr -d '\\n'; echo
scontrol release $wide
until [ -s mask.$plain ] && [ -s mask.$wide ]; do sleep 0.1; done
srun --jobid $wide --overlap -N2 nproc | xargs >steps
squeue -j $wide --json | tr -d '\\n'; echo
cat plain wide steps
srun --jobid $plain --overlap grep Cpus_allowed: /proc/self/status | cmp - mask.$plain && echo same
sort -u mask.* | wc -l
scancel $plain $wide
srun --mem=0 sh -c 'echo ${SLURM_MEM_PER_NODE-unset}'
scontrol show node n1 | grep -cE 'CPULoad=[0-9]|FreeMem=[0-9]'
scontrol show partition | grep -o 'TRES=.*'
"""


def run_script(cluster: Cluster, script: str) -> tuple[str, str]:
    env = cluster.environment()
    env["PATH"] = f"{cluster.directory}/bin:{env['PATH']}"
    env["SQUEUE_ALL_NAMES"] = ",".join(name for field in squeue.FIELDS for name in field.names.split())
    env.pop("OMP_NUM_THREADS", None)  # nproc would print it

    # A member's task has its own /tmp.
    with tempfile.TemporaryDirectory(dir="/run" if can_have_members() else None) as directory:
        Path(directory).chmod(0o755)
        return run_case(script, Path(directory) / "case", env)


def test_a_job_and_its_tools_are_told_what_it_has(bare: Cluster) -> None:
    bare.start_master()
    for name in ("n1", "n2"):
        bare.start_agent(name, resources="cpus:2;mem:1024")
    bare.ok("slurm", "install", str(bare.directory / "bin"))
    become_member(bare)

    output, errors = run_script(bare, TOLD)

    lines = output.splitlines()
    masks = str(min(2, len(os.sched_getaffinity(0))))
    told = ["1 own 600 unset", "1 own 1200 unset", "1 1", "same", masks, "unset"]
    assert lines[2:] == [*told, "2", "TRES=cpu=4,mem=2G,node=2"], errors

    held, running = (json.loads(line)["jobs"][0] for line in lines[:2])
    assert held["job_state"] == ["PENDING"]
    assert held["job_resources"] is None
    assert running["job_state"] == ["RUNNING"]
    assert running["time_limit"] == {"set": True, "infinite": False, "number": 20}
    assert [node["name"] for node in running["job_resources"]["nodes"]["allocation"]] == ["n1", "n2"]


def test_a_member_gets_generic_resources(bare: Cluster) -> None:
    bare.start_master()
    bare.start_agent("n1", "--attributes", "gpu:2080ti", resources="cpus:4;mem:4096;disk:2048;gpus:2;fpga:2")
    bare.ok("slurm", "install", str(bare.directory / "bin"))
    become_member(bare)
    bare.ok("submit", "--hold", "--", "true")
    output, errors = run_script(bare, SCRIPT)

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
