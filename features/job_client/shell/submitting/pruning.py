"""`apply --prune`: removes the services and cron jobs of a role that a folder no longer names."""

from collections.abc import Iterator, Sequence

from mesos_actor.features.job_client.shell import jobs
from mesos_actor.features.job_client.shell.submitting.rollouts import wait_until_removed
from mesos_actor.features.job_client.shell.submitting.steps import Step, Survey
from mesos_actor.features.jobs.summary import submitted_kind
from mesos_actor.protocol import instructions
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.jobs import PARENT_LABEL
from mesos_actor.protocol.messages.scheduler import Teardown
from mesos_actor.runtime.connection import Connection, new_id
lazy from mesos_actor.protocol.rows.jobs import Applied, JobRow


def find_removals(cluster: Connection, survey: Survey, steps: Sequence[Step], role: str, *, force: bool) -> list[Step]:
    """Return a step for each job of exactly this role that no step changes, newest first. A service with a parent
    belongs to that job. Raises InvalidInput if no job would remain, which suggests the wrong folder or role."""
    named = {step.job["framework_id"] for step in steps if step.job is not None}
    of_role = [job for job in survey.live_jobs if job["roles"] == [role] and PARENT_LABEL not in job["labels"]]
    unnamed = [job for job in reversed(of_role) if job["framework_id"] not in named]
    removals: list[Step] = [
        _REMOVALS[kind](cluster, job) for job in unnamed if (kind := submitted_kind(job)) in _REMOVALS
    ]

    if removals and not named and not force:
        raise InvalidInput(
            f"--prune: the folder names none of the jobs of the role {role!r}, so all would be removed: "
            f"{', '.join(step.name for step in removals)}. Check the folder and the role, or add --force"
        )
    return removals


class _Removal(Step):
    def __init__(self, cluster: Connection, job: JobRow) -> None:
        super().__init__(cluster, job["name"])
        self._removed = job

    def plan(self) -> Iterator[Applied]:
        yield self.planned([f"{self.name}: would be removed, because no file names it"])

    def _record(self) -> Applied:
        line = f"removed {jobs.described(self.kind, self._removed)}, because no file names it"
        return {"kind": self.kind, "name": self.name, "change": "removed", "lines": [line]}


class _ServiceRemoval(_Removal):
    kind = "service"

    def change(self) -> Iterator[Applied]:
        jobs.instruct(self.cluster, self._removed["framework_id"], instructions.Remove())
        yield self._record()

    def wait(self) -> bool:
        wait_until_removed(self.cluster, self._removed)
        return True


class _CronRemoval(_Removal):
    kind = "cron"

    def change(self) -> Iterator[Applied]:
        self.cluster.request(Teardown(self._removed["framework_id"], new_id(), "removed"))
        yield self._record()


_REMOVALS: dict[str, type[_ServiceRemoval | _CronRemoval]] = {"service": _ServiceRemoval, "cron": _CronRemoval}
