"""Creates or changes the cron job that a job file describes."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from mesos_actor.features.job_client.shell import jobs
from mesos_actor.features.job_client.shell.admitting import advice
from mesos_actor.features.job_client.shell.admitting.admission import admit, shapes_of
from mesos_actor.features.job_client.shell.admitting.image_pins import ImagePins
from mesos_actor.features.job_client.shell.finding.lookup import attempts_of, label, runs_of
from mesos_actor.features.jobs.hosting.submission import Submission
from mesos_actor.features.jobs.shell.cron_schedule import CronSchedule
from mesos_actor.features.jobs.specs.cron import cron_spec
from mesos_actor.features.jobs.specs.front_ends import CRON
from mesos_actor.features.jobs.summary import CRON_LABEL, has_ended
from mesos_actor.protocol import instructions
from mesos_actor.protocol.errors import InvalidInput, Unavailable
from mesos_actor.protocol.suggestions import command
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.progress import tell

if TYPE_CHECKING:
    from mesos_actor.features.job_client.shell.submitting.job_file import JobFile
    from mesos_actor.protocol.rows.jobs import Applied, JobRow


def apply_cron_job(cluster: Connection, source: JobFile, role: str) -> Applied:
    """Create or change the cron job of a file. Raises InvalidInput, Unavailable."""
    with source.located():
        cron = cron_spec(source.data)
        CronSchedule(cron.timing.schedule, cron.timing.time_zone)
    spec = cron.batch

    data = jobs.with_role(cluster, source.data, role)
    is_role_chosen = "role" in source.data or data["role"] != spec.role
    jobs.check_name_in_other_roles(cluster, "cron", spec.name, data["role"], is_role_chosen=is_role_chosen)
    spec = cron_spec(data).batch

    def find_own() -> list[JobRow]:
        return [job for job in jobs.cron_jobs(cluster, spec.name) if jobs.is_in_team(job, spec.role)]

    pins = ImagePins(cluster, spec.role, lambda: [shown.get("spec") for shown in jobs.describe(cluster, find_own())])
    data = admit(cluster, CRON, data, spec, pins=pins, find_owners_job=lambda: jobs.owners_job(find_own())).data
    advice.warn(cluster, f"a run of {spec.name}", spec.role, shapes_of(spec))

    for job in jobs.cron_jobs(cluster, spec.name):
        if job["name"] == spec.name and jobs.is_in_team(job, spec.role) and job.get("job", {}).get("complete"):
            before = jobs.instruct(cluster, job["framework_id"], instructions.Show())
            after = jobs.instruct(cluster, job["framework_id"], instructions.Apply(data))
            jobs.take_over(cluster, job)
            return jobs.changed("cron", job, before["spec"], after["spec"])

    return jobs.created("cron", spec.name, jobs.submit(cluster, Submission("cron", data)))


def admit_rerun(cluster: Connection, run: JobRow) -> bool:
    """Return whether a rerun of `run` belongs to its cron job, which must exist and take this user's requests. Raises
    InvalidInput if the cron job allows no further run now, and Unavailable."""
    cron_jobs = cluster.query("frameworks", {"framework_id": run["labels"][CRON_LABEL]})
    if not cron_jobs or has_ended(cron_jobs[0]):
        return False
    try:
        overlap = jobs.instruct(cluster, cron_jobs[0]["framework_id"], instructions.Show())["overlap"]
    except InvalidInput:  # the rerun of a colleague without rights is a separate job
        return False

    own = {attempt["number"] for attempt in cluster.ask(partial(attempts_of, job=run))}
    runs = cluster.ask(partial(runs_of, cron_job=cron_jobs[0]))
    active = [other["number"] for other in runs if not has_ended(other) and other["number"] not in own]
    if active and overlap == "skip":
        raise InvalidInput(
            f"the runs of {label(cron_jobs[0])} must not overlap, and job {active[-1]} is active; repeat this after: "
            f"{command('wait', active[-1])}"
        )
    return True


def hand_over_rerun(cluster: Connection, run: JobRow, rerun_id: str) -> None:
    """Have the cron job count a submitted rerun among its active runs."""
    try:
        jobs.instruct(cluster, run["labels"][CRON_LABEL], instructions.AdoptRerun(rerun_id, run["framework_id"]))
    except (InvalidInput, Unavailable) as error:  # the rerun exists, so the user needs its number in any case
        tell(f"the cron job has not learnt of this rerun, and may start a run beside it: {error}")
