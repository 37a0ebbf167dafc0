"""Creates or changes the cron job of a file."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ....protocol import instructions
from ....runtime.connection import Connection
from ...jobs.hosting.submission import Submission
from ...jobs.shell.cron_schedule import CronSchedule
from ...jobs.specs.cron import cron_spec
from ...jobs.specs.entrances import CRON
from . import advice, jobs
from .admission import admit, shapes_of
from .image_pins import ImagePins

if TYPE_CHECKING:
    from ....protocol.rows.jobs import Applied
    from .job_file import JobFile


def apply_cron_job(cluster: Connection, source: JobFile, role: str) -> Applied:
    """Create or change the cron job of a file. Raises InvalidInput, Unavailable."""
    with source.located():
        cron = cron_spec(source.data)
        CronSchedule(cron.timing.schedule, cron.timing.time_zone)
    spec = cron.batch

    data = jobs.with_role(cluster, source.data, role)
    is_role_chosen = "role" in source.data or data["role"] != spec.role
    jobs.check_namesakes(cluster, "cron", spec.name, data["role"], is_role_chosen=is_role_chosen)
    spec = cron_spec(data).batch

    def read_current() -> object:
        own = [job for job in jobs.cron_jobs(cluster, spec.name) if jobs.is_in_team(job, spec.role)]
        return [shown.get("spec") for shown in jobs.describe(cluster, own)]

    data = admit(cluster, CRON, data, spec, pins=ImagePins(cluster, spec.role, read_current)).data
    advice.warn(cluster, f"a run of {spec.name}", spec.role, shapes_of(spec))

    for job in jobs.cron_jobs(cluster, spec.name):
        if job["name"] == spec.name and jobs.is_in_team(job, spec.role) and job.get("job", {}).get("complete"):
            before = jobs.instruct(cluster, job["framework_id"], instructions.Show())
            after = jobs.instruct(cluster, job["framework_id"], instructions.Apply(data))
            jobs.take_over(cluster, job)
            return jobs.changed("cron", job, before["spec"], after["spec"])

    return jobs.created("cron", spec.name, jobs.submit(cluster, Submission("cron", data)))
