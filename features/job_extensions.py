"""The schedulers and report origins that other features add to jobs. Each function imports its own modules, so that a
client loads no scheduler.

Apart from `extensions`, because a scheduler process must not load the master, nor a master the schedulers.
"""

from collections.abc import Callable
from typing import Any

lazy from mesos_actor.actors.built_in_framework import BuiltInFramework
lazy from mesos_actor.features.jobs.report.origin import Origin
lazy from mesos_actor.features.jobs.specs.jobs import BatchSpec
lazy from mesos_actor.features.slurm.report import slurm_origin
lazy from mesos_actor.features.slurm.scheduler import SlurmJob
lazy from mesos_actor.features.user_actors.supervisor import supervisor_of
lazy from mesos_actor.protocol.rows.jobs import JobRow


def load_schedulers() -> dict[str, Callable[[Any], BuiltInFramework]]:
    """Return, for each kind of job or `Submission.scheduler`, the function that makes a scheduler from a spec."""
    return {"actors": supervisor_of, "slurm": SlurmJob}


def load_origin(job: JobRow, spec: BatchSpec | None) -> Origin:
    """Return what tells the job's report how the job was submitted."""
    return slurm_origin(job, spec) or Origin(job, spec)
