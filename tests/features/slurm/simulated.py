"""A simulated cluster for Slurm's jobs."""

from collections.abc import Callable
from typing import Any

from mesos_actor.features.jobs.hosting.submission import Submission
from mesos_actor.features.slurm import mail
from mesos_actor.features.slurm.allocation import Allocation
from mesos_actor.features.slurm.listing import LIVE, QUERY, ListingEntry, jobs_of
from mesos_actor.features.slurm.planning import batch_of
from mesos_actor.features.slurm.request import LABEL
from mesos_actor.features.slurm.scheduler import SlurmJob
from mesos_actor.protocol.ids import FrameworkId, id_number
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.testing import Run, SimCluster, cluster
from tests.features.jobs.job_cluster import ask, data_of, rows
from tests.features.slurm.jobs import host, planned

SECOND = Run(duration_us=1_000_000)
FOREVER = Run(duration_us=None)


def slurm_cluster(
    script: Callable[[Allocation], Run], masters: int = 1, seed: int = 0, agents: int = 2, **options: Any
) -> SimCluster:
    """`script` says how a job's script behaves. The other nodes wait."""

    def runs(launch: LaunchContainer) -> Run:
        job = Allocation.of(launch.command.env | launch.env)
        return FOREVER if job.node else script(job)

    return cluster(agents, seed, resources="cpus:2;mem:1024;ports:[31000-31009]", masters=masters, runs=runs, **options)


def sbatch(
    sim: SimCluster,
    line: str,
    *after: tuple[str, FrameworkId],
    principal: str = "ann",
    labels: dict[str, str] | None = None,
    **fields: Any,
) -> FrameworkId:
    request, group, _ = planned(line, [host("n1", 2), host("n2", 2)])
    request = request._replace(dependencies=[(kind, id_number(other)) for kind, other in after], **fields)
    spec = batch_of(request, group, "*", [other for _, other in after])
    labels = {LABEL: request.encode(), **(labels or {})}
    if request.mail_types:
        labels[mail.LABEL] = ",".join(request.mail_types)
    job = Submission("batch", spec, labels, "slurm")
    message = job.message(f"submit-{len(sim.world.hosts)}", SlurmJob(spec), len(request.indexes()))
    return FrameworkId(data_of(ask(sim, message, principal)))


def entries(sim: SimCluster) -> list[ListingEntry]:
    return [one for job in jobs_of(rows(sim, QUERY)) for entry in job.entries for one in entry.one_by_one()]


def listed(sim: SimCluster) -> dict[str, str]:
    return {one.id: f"{one.state} {one.reason if one.state in LIVE else one.exit_code}" for one in entries(sim)}
