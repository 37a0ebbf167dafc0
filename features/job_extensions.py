"""The schedulers and report origins that other features add to jobs. Each function imports its own modules, so that a
client loads no scheduler.

Apart from `extensions`, because a scheduler process must not load the master, nor a master the schedulers.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from mesos_actor.actors.built_in_framework import BuiltInFramework
    from mesos_actor.features.jobs.report.origin import Origin
    from mesos_actor.features.jobs.specs.jobs import BatchSpec
    from mesos_actor.protocol.rows.jobs import JobRow


def load_schedulers() -> dict[str, Callable[[Any], BuiltInFramework]]:
    """Return, for each kind of job or `Submission.scheduler`, the function that makes a scheduler from a spec."""
    from mesos_actor.features.slurm.scheduler import SlurmJob
    from mesos_actor.features.user_actors.supervisor import supervisor_of

    return {"actors": supervisor_of, "slurm": SlurmJob}


def load_origin(job: JobRow, spec: BatchSpec | None) -> Origin:
    """Return what tells the job's report how the job was submitted."""
    from mesos_actor.features.jobs.report.origin import Origin
    from mesos_actor.features.slurm.report import slurm_origin

    return slurm_origin(job, spec) or Origin(job, spec)
