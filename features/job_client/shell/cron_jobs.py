"""Creates or changes the cron job of a file."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ....protocol import instructions
from ....runtime.connection import Connection
from ...jobs.hosting.submission import Submission
from ...jobs.shell.cron_schedule import CronSchedule
from ...jobs.specs.cron import cron_spec
from ...jobs.specs.jobs import batch_spec
from . import advice, jobs
from .image_pins import ImagePins
from .workdirs import with_sent_workdirs

if TYPE_CHECKING:
    from ....protocol.rows.jobs import Applied
    from .job_file import JobFile


def apply_cron_job(cluster: Connection, source: JobFile, role: str) -> Applied:
    """Create or change the cron job of a file. Raises InvalidInput, Unavailable."""
    with source.located():
        spec = cron_spec(source.data)
        CronSchedule(spec.schedule, spec.time_zone)

    data = jobs.with_role(cluster, source.data, role)
    is_role_chosen = "role" in source.data or data["role"] != spec.role
    jobs.check_namesakes(cluster, "cron", spec.name, data["role"], is_role_chosen=is_role_chosen)
    spec = cron_spec(data)

    # Only for the refusal: each run gets the default of its own day.
    run = batch_spec(spec.batch({}))
    advice.apply_time_limits(cluster, run, spec.batch({}))
    advice.warn(cluster, f"a run of {spec.name}", spec.role, run.task)
    advice.check_can_notify(cluster, spec.notify)
    data = with_sent_workdirs(cluster, spec.role, data)

    def read_current() -> object:
        own = [job for job in jobs.cron_jobs(cluster, spec.name) if jobs.is_in_team(job, spec.role)]
        return [shown.get("spec") for shown in jobs.describe(cluster, own)]

    data = ImagePins(cluster, spec.role, read_current).pin_groups(data, run.task)

    for job in jobs.cron_jobs(cluster, spec.name):
        if job["name"] == spec.name and jobs.is_in_team(job, spec.role) and job.get("job", {}).get("complete"):
            before = jobs.instruct(cluster, job["framework_id"], instructions.Show())
            after = jobs.instruct(cluster, job["framework_id"], instructions.Apply(data))
            jobs.take_over(cluster, job)
            return jobs.changed("cron", job, before["spec"], after["spec"])

    return jobs.created("cron", spec.name, jobs.submit(cluster, Submission("cron", data)))
