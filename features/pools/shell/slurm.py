"""The provider whose hosts are jobs of a Slurm cluster, each on one node. (HyperQueue: automatic allocation)"""

import math
import os
import re
import shlex
import time

from mesos_actor.features.pools.shell.provider import (
    PoolFacts,
    ProviderBusy,
    ProviderError,
    ProviderRefused,
    run_program,
)
from mesos_actor.features.pools.spec import SlurmTable
from mesos_actor.isolation.allotment import AGENT_MEM_MB
from mesos_actor.protocol.resources.bundle import MILLI

ENDED_STATES = frozenset(("BF", "CA", "CD", "DL", "F", "NF", "OOM", "PR", "TO"))
"""The Slurm states of a job that has ended. A job in any other state may run, also in one that a later Slurm adds."""
OPTION_VARIABLES = ("SBATCH_", "SQUEUE_", "SCANCEL_")
"""The prefixes of the environment variables that set options of Slurm's commands. Those could multiply a job, or hide
it.
"""
TURNED_AWAY = re.compile(
    r"Batch job submission failed: Resource temporarily unavailable"
    r"|Unable to contact slurm controller \(connect failure\)"
    r"|(kex|ssh)_exchange_identification: "
)
"""What Slurm's commands and ssh print when a request was not taken for now: the controller's table of jobs is full, the
controller is away, or sshd has too many logins at once. They have no exit status for that. A socket that has timed out
is not among these, since the job may exist.
"""
REFUSED = re.compile(
    r"Batch job submission failed: "
    r"(Invalid (account|partition|qos|generic resource|feature)|Job violates |Requested |Access/permission denied)"
    r"|sbatch: unrecognized option"
)
"""What sbatch prints when it or the controller has rejected the job."""


class SlurmProvider:
    """A `Provider` whose hosts are Slurm jobs. The marks are in the job's name, since some sites overwrite
    its comment.
    """

    def __init__(self, table: SlurmTable, facts: PoolFacts) -> None:
        self._table = table
        self._facts = facts
        self._suffix = f"@{facts.pool}.{facts.cluster_id}"
        self._deadline_s = time.monotonic() + facts.timeout_s

    def launch(self, host: str, script: str) -> None:
        amounts = {name: math.ceil(milli / MILLI) for name, milli in self._facts.resources.scalars().items()}
        defaults = ["--chdir=/", "--output=/dev/null", f"--cpus-per-task={amounts['cpus']}"]
        if not self._table.values_of("--mem", "--mem-per-cpu", "--mem-per-gpu"):
            defaults.append(f"--mem={amounts['mem'] + AGENT_MEM_MB}M")
        defaults += self._gpu_options(amounts.get("gpus", 0))

        # A requeued job could not join, because its invitation is spent.
        minutes = math.ceil(self._facts.lifetime_s / 60)
        fixed = [f"--job-name={host}{self._suffix}", "--nodes=1", "--ntasks=1", f"--time={minutes}", "--no-requeue"]
        self._run("sbatch", *defaults, *self._table.options, *fixed, stdin=script)

    def _gpu_options(self, gpus: int) -> list[str]:
        """Return what asks for the host's GPUs, unless the pool's own options do. `--gres` names other things too."""
        generic = [item.partition(":")[0] for value in self._table.values_of("--gres") for item in value.split(",")]
        counts = self._table.values_of("--gpus", "--gpus-per-node", "--gpus-per-socket", "--gpus-per-task")
        if not gpus or counts or {"gpu", "gres/gpu"}.intersection(generic):
            return []
        return [f"--gpus-per-node={gpus}" if generic else f"--gres=gpu:{gpus}"]  # a later --gres would replace ours

    def list_hosts(self) -> set[str]:
        return set(self._list_jobs().values())

    def terminate(self, host: str, instance_id: str = "") -> None:
        # By name, since the list does not lag, and a controller that has lost its state gives out the same ids again.
        job_ids = [job_id for job_id, name in self._list_jobs().items() if name == host]
        if job_ids:
            self._run("scancel", "--quiet", *job_ids)

    def _list_jobs(self) -> dict[str, str]:
        """Return the host of each of the pool's jobs, by the job's id."""
        listing = self._run("squeue", "--me", "--all", "--states=all", "--noheader", "--format=%i %t %j")
        jobs = {}
        for line in listing.splitlines():
            match line.split():
                case [job_id, state, name] if name.endswith(self._suffix) and state not in ENDED_STATES:
                    jobs[job_id] = name.removesuffix(self._suffix)
        return jobs

    def _run(self, *words: str, stdin: str = "") -> str:
        if self._table.ssh:
            command = ["ssh", "-oBatchMode=yes", "--", self._table.ssh, shlex.join(words)]
        else:
            command = ["env", *(f"-u{name}" for name in os.environ if name.startswith(OPTION_VARIABLES)), *words]
        try:
            return run_program(command, self._deadline_s - time.monotonic(), stdin=stdin)
        except ProviderError as error:
            if TURNED_AWAY.search(str(error)):
                raise ProviderBusy(str(error)) from None
            if REFUSED.search(str(error)):
                raise ProviderRefused(str(error)) from None
            raise
