"""The step of `apply` for a cron job, and the admission of its runs' reruns."""

from collections.abc import Iterator
from functools import partial

import msgspec

from mesos_actor.features.job_client.shell import jobs
from mesos_actor.features.job_client.shell.admitting import advice
from mesos_actor.features.job_client.shell.admitting.admission import admit, shapes_of
from mesos_actor.features.job_client.shell.admitting.image_pins import ImagePins
from mesos_actor.features.job_client.shell.finding.lookup import attempts_of, label, runs_of
from mesos_actor.features.job_client.shell.submitting.claims import Claim
from mesos_actor.features.job_client.shell.submitting.steps import Step, Survey, refuse_other_role
from mesos_actor.features.job_client.shell.submitting.time_zones import with_time_zone
from mesos_actor.features.jobs.shell.cron_schedule import CronSchedule
from mesos_actor.features.jobs.specs.cron import cron_spec
from mesos_actor.features.jobs.specs.differences import Difference, difference_lines, differences
from mesos_actor.features.jobs.specs.front_ends import CRON
from mesos_actor.features.jobs.summary import CRON_LABEL, has_ended
from mesos_actor.protocol import instructions
from mesos_actor.protocol.errors import InvalidInput, Unavailable
from mesos_actor.protocol.suggestions import command
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.progress import tell
lazy from mesos_actor.features.job_client.shell.backfills import describe_times, read_owed
lazy from mesos_actor.features.job_client.shell.submitting.job_file import JobFile
lazy from mesos_actor.protocol.rows import JsonObject
lazy from mesos_actor.protocol.rows.jobs import Applied, JobRow


class CronStep(Step):
    """Creates the cron job of a file, or changes its future runs."""

    kind = "cron"

    def __init__(self, cluster: Connection, source: JobFile, role: str) -> None:
        with source.located():
            cron = cron_spec(source.data)
            CronSchedule(cron.timing.schedule, cron.timing.time_zone)
        super().__init__(cluster, cron.batch.name)
        self._written = source.data
        self._role = role
        self._pins: ImagePins | None = None
        #: The keys with the role; after `compare`, as they were admitted.
        self._data = source.data
        self._unadmitted = source.data
        #: The times that wait in the job's queue, and that the change would drop.
        self._dropped: list[str] = []
        #: The stored keys before the change; empty if the job is new.
        self._before: JsonObject = {}
        self._is_own = False
        self._changes: list[Difference] = []

    def find(self, survey: Survey) -> None:
        self._data = survey.with_role(self._written, self._role)
        role = self._data["role"]
        self.job = survey.find(self.kind, self.name, role, is_role_chosen="role" in self._written or role != "*")

    def compare(self, survey: Survey, *, dry_run: bool) -> None:
        spec = cron_spec(self._data).batch
        if self.job is not None:
            state = survey.take_state(self.job) or self._instruct(self.job, instructions.Show())
            self._before = state["spec"]
            self._is_own = survey.is_own(self.job)
            refuse_other_role(self.job, spec.role, state["role"])
            self.claim = Claim.of(self.job, state, self.source)
            self._dropped = _list_queue(state) if self._data.get("overlap") != "queue" else []

        self._unadmitted = with_time_zone(self._data, self._before)
        self._admit(dry_run=dry_run)
        self._changes = differences(self._before, msgspec.to_builtins(cron_spec(self._data).to_file()))
        if self._changes:
            advice.warn(self.cluster, f"a run of {self.name}", spec.role, shapes_of(spec))

    @property
    def is_applied(self) -> bool:
        return self.job is not None and not self._changes

    def _admit(self, *, dry_run: bool) -> None:
        data = self._unadmitted
        spec = cron_spec(data).batch
        self._pins = self._pins or ImagePins(self.cluster, spec.role, lambda: self._before)
        find_owners_job = partial(jobs.owners_job, self.job)
        self._data = admit(
            self.cluster, CRON, data, spec, pins=self._pins, find_owners_job=find_owners_job, dry_run=dry_run
        ).data

    def _describe_schedule(self) -> str:
        return f"{self._data['schedule']} ({self._data['time_zone']})"

    def plan(self) -> Iterator[Applied]:
        if self.job is None:
            lines = [f"{self.name}: would be created, with the schedule {self._describe_schedule()}"]
        elif self._changes:
            lines = [f"{self.name}: its future runs would change", *difference_lines(self._changes)]
            lines += [f"  would drop its queue, {describe_times(self._dropped)}"] if self._dropped else []
        else:
            lines = [f"{self.name}: the file is unchanged"]
        yield self.planned(lines)

    def change(self) -> Iterator[Applied]:
        is_sent = self.job is None or self._changes or not self._is_own
        if is_sent and self.needs_new_admission:
            self._admit(dry_run=False)
        if self.job is None:
            created = jobs.created("cron", self.name, self.create(self._data))
            if "time_zone" not in self._written:
                created["lines"][0] += f", with the schedule {self._describe_schedule()}"
            yield created
            return

        assert self.claim is not None
        state = self.claim.apply(self.cluster, self._data) if is_sent else None
        if state is not None:
            jobs.take_over(self.cluster, self.job)
        self.claim.adopt(self.cluster)

        applied = jobs.changed("cron", self.job, self._before, state["spec"] if state else self._before)
        if state is not None and self._dropped:
            # Some may have started since the plan.
            started = {run["scheduled"] for run in state["runs"] if run["framework_id"]}
            if dropped := [time for time in self._dropped if time not in started]:
                applied["lines"].append(f"  dropped its queue, {describe_times(dropped)}")
        yield applied

    def _instruct(self, job: JobRow, instruction: instructions.AnyInstruction) -> JsonObject:
        return jobs.instruct(self.cluster, job["framework_id"], instruction)


def _list_queue(job: JsonObject) -> list[str]:
    """Return the owed times that wait only because the job has `overlap = "queue"`."""
    backfilled = {run["run"] for run in job["runs"] if run["backfill"]}
    return [owed["scheduled"] for owed in read_owed(job) if owed["state"] == "queued" and owed["run"] not in backfilled]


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
    if active and overlap in ("skip", "queue"):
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
