"""The step of `apply` for a batch, which is never changed: each deployment starts a new one."""

from collections.abc import Iterator, Sequence
from functools import partial
from itertools import count

from mesos_actor.features.job_client.shell import jobs
from mesos_actor.features.job_client.shell.submitting.batches import draft_of_source, start_batch
from mesos_actor.features.job_client.shell.submitting.job_file import JobFile
from mesos_actor.features.job_client.shell.submitting.steps import Step, Survey, services_named_in
from mesos_actor.features.jobs.summary import HOPELESS, kind_of, state_of
from mesos_actor.protocol.errors import MesosActorError
from mesos_actor.protocol.ids import id_number
from mesos_actor.protocol.suggestions import command
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.progress import activity, tell
lazy from mesos_actor.features.job_client.shell.waiting import first_look, wait_for_jobs, when_over
lazy from mesos_actor.protocol.rows.jobs import Applied, JobRow

LOOKS_A_STATUS = 300
"""After so many looks at a batch, about five minutes, a deployment asks whether the batch can ever start."""


class BatchStep(Step):
    """Starts the batch of a file as a new job, as `submit FILE` does. It is complete when the batch has finished."""

    kind = "batch"

    def __init__(self, cluster: Connection, source: JobFile, role: str, *, is_in_folder: bool) -> None:
        self._draft = draft_of_source(cluster, source, role)
        super().__init__(cluster, self._draft.data["name"])
        self._is_in_folder = is_in_folder
        self._started_id = ""

    def needed_services(self) -> Sequence[str]:
        return services_named_in(self._draft.written)

    def compare(self, survey: Survey, *, dry_run: bool) -> None:
        # A batch is admitted when it starts. In a folder, a refusal must come before the earlier files' changes.
        if self._is_in_folder and not dry_run:
            start_batch(self.cluster, self._draft, dry_run=True)

    def plan(self) -> Iterator[Applied]:
        planned = start_batch(self.cluster, self._draft, dry_run=True)
        if self._is_in_folder:
            planned["lines"] = [f"{self.name}: would run", *(f"  {line}" for line in planned["lines"])]
        yield planned

    def await_turn(self) -> None:
        earlier = [job for job in jobs.named(self.cluster, self.name) if kind_of(job) == "batch"]
        if earlier:
            role = jobs.with_role(self.cluster, self._draft.data, "*")["role"]
            earlier = [job for job in earlier if job["roles"] == [role]]

        for job in earlier:
            running = f"the batch {self.name} has not ended as job {job['number']}"
            cancel = f"to end the earlier batch, use: {command('cancel', job['number'])}"
            if self._is_in_folder:  # two migrations of one database must not overlap
                tell(f"{running}, and this deployment waits for it; {cancel}")
                self._await_end(job["framework_id"])
            elif job is earlier[-1]:
                # For every other kind of file, a second `apply` changes the job, so a user may expect that here too.
                tell(f"{running}. apply never changes a batch, but starts another; {cancel}")

    def change(self) -> Iterator[Applied]:
        applied = start_batch(self.cluster, self._draft)
        self._started_id = applied["framework_id"]
        yield applied

    def wait(self) -> bool:
        job = self._await_end(self._started_id)
        if state_of(job) != "finished":
            raise MesosActorError(f"the batch {self.name} {job['outcome']}; see: {command('show', job['number'])}")
        tell(f"the batch {self.name} has finished")
        return True

    def _await_end(self, framework_id: str) -> JobRow:
        self.cluster = self.cluster.patient()
        with activity(f"waiting for the batch {self.name} ({id_number(framework_id)})"):
            job = self.cluster.ask(partial(when_over, framework_id=framework_id, limit_s=0))
            awaited = self.cluster.ask(partial(first_look, job=job))
            [end] = wait_for_jobs(self.cluster, [awaited], on_progress=partial(self._fail_if_hopeless, count(1)))
        if not end.has_all_output and framework_id == self._started_id:
            raise MesosActorError(f"a part of the output of the batch {self.name} could not be brought here")
        return end.job

    def _fail_if_hopeless(self, looks: Iterator[int], job: JobRow, _others: int) -> None:
        if next(looks) % LOOKS_A_STATUS:
            return
        for problem in self.cluster.query("problems"):
            if problem["kind"] in HOPELESS and problem["framework_id"] == job["framework_id"]:
                raise MesosActorError(
                    f"{problem['title']}. The batch stays in the queue; see: {command('why', job['number'])}"
                )
