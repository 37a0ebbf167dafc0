"""`apply --prune`: removes the services and cron jobs that a folder has made in a role, and no longer names."""

from abc import abstractmethod
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from mesos_actor.features.job_client.shell import jobs
from mesos_actor.features.job_client.shell.backfills import describe_times, read_owed
from mesos_actor.features.job_client.shell.job_requests import JobEnded
from mesos_actor.features.job_client.shell.submitting.claims import Claim
from mesos_actor.features.job_client.shell.submitting.rollouts import wait_until_removed
from mesos_actor.features.job_client.shell.submitting.steps import Step, Survey
from mesos_actor.features.jobs.deployed import FILE_LABEL, FOLDER_LABEL
from mesos_actor.features.jobs.summary import submitted_kind
from mesos_actor.protocol import instructions
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.jobs import PARENT_LABEL
from mesos_actor.protocol.messages.scheduler import Teardown
from mesos_actor.protocol.suggestions import command
from mesos_actor.runtime.connection import Connection, new_id
from mesos_actor.runtime.progress import tell
lazy from mesos_actor.protocol.rows import JsonObject
lazy from mesos_actor.protocol.rows.jobs import Applied, JobRow


class Folder(NamedTuple):
    """The folder of a deployment."""

    path: Path
    name: str
    """What the cluster knows it by (sources.py)."""
    read_files: Collection[Path]


def find_removals(
    cluster: Connection, survey: Survey, folder: Folder, steps: Sequence[Step], role: str, *, force: bool
) -> list[Step]:
    """Return a step for each job that the folder has made in exactly this role and that no step changes, newest first.
    A service with a parent belongs to that job. Raises InvalidInput if none of the folder's jobs would remain."""
    named = {step.job["framework_id"]: step.job for step in steps if step.job is not None}
    of_role = [job for job in survey.live_jobs if job["roles"] == [role] and submitted_kind(job) in _REMOVALS]
    unnamed = [job for job in reversed(of_role) if job["framework_id"] not in named]
    former_folders = {job["labels"].get(FOLDER_LABEL) for job in named.values()}

    removals: list[Step] = []
    for job in (job for job in unnamed if PARENT_LABEL not in job["labels"]):
        maker = job["labels"].get(FOLDER_LABEL)
        if maker == folder.name:
            if unread := _find_unread(folder, job["labels"].get(FILE_LABEL, "")):
                _spare(job, f"{unread} looks like its file, and was not read")
            else:
                removals.append(_REMOVALS[submitted_kind(job)](cluster, job))
        elif maker in former_folders:  # this folder may have moved, or its jobs are older than their labels
            _spare(job, f"the folder {maker} has made it" if maker else "no folder is known to have made it")

    # The same place may hold another application now, as a CI's workspace does.
    if removals and folder.name not in former_folders and not force:
        raise InvalidInput(
            f"--prune: the folder names none of the jobs that it has made in the role {role!r}, so all would "
            f"be removed: {', '.join(step.name for step in removals)}. Check the folder and the role, or add --force"
        )
    return removals


def _find_unread(folder: Folder, file_name: str) -> Path | None:
    """Return a file that seems to be a job's former file under a name or at a place that `apply` does not read."""
    name = file_name.casefold()
    stem = Path(name).stem
    for path in sorted((*folder.path.glob("*"), *folder.path.glob("*/*"))):
        found = path.name.casefold().removeprefix(".")
        if (
            name
            and path not in folder.read_files
            and (found.startswith(name) or found in (f"{stem}.yaml", f"{stem}.yml"))
        ):
            return path
    return None


def _spare(job: JobRow, cause: str) -> None:
    removal = command(submitted_kind(job), "remove", job["number"])
    tell(f"{job['name']} is not pruned, because {cause}; to remove it: {removal}")


class _Removal(Step):
    def __init__(self, cluster: Connection, job: JobRow) -> None:
        super().__init__(cluster, job["name"])
        self._removed = job
        self._state: JsonObject = {}

    def compare(self, survey: Survey, *, dry_run: bool) -> None:
        framework_id = self._removed["framework_id"]
        try:
            self._state = jobs.instruct(self.cluster, framework_id, instructions.Show(brief=True))
            if "stamp" in self._state and not survey.is_own(self._removed):  # release 0.8 lacks the instruction
                jobs.instruct(self.cluster, framework_id, instructions.CheckRights())
        except JobEnded:
            return
        except InvalidInput as error:
            raise InvalidInput(f"--prune: {self.name} cannot be removed, so nothing was changed: {error}") from None
        self.claim = Claim.of(self._removed, self._state)

    def plan(self) -> Iterator[Applied]:
        yield self.planned([f"{self.name}: would be removed, because no file names it", *self._losses("would drop")])

    def change(self) -> Iterator[Applied]:
        if self.claim is not None:
            self.claim = None
            self._remove()
        line = f"removed {jobs.described(self.kind, self._removed)}, because no file names it"
        yield {"kind": self.kind, "name": self.name, "change": "removed", "lines": [line, *self._losses("dropped")]}

    def _losses(self, verb: str) -> list[str]:
        return []

    @abstractmethod
    def _remove(self) -> None:
        """Begin the removal."""


class _ServiceRemoval(_Removal):
    kind = "service"

    def _remove(self) -> None:
        with suppress(JobEnded):  # it was being removed already
            jobs.instruct(self.cluster, self._removed["framework_id"], instructions.Remove())

    def wait(self) -> bool:
        wait_until_removed(self.cluster, self._removed)
        return True


class _CronRemoval(_Removal):
    kind = "cron"

    def _losses(self, verb: str) -> list[str]:
        owed = (
            [entry["scheduled"] for entry in read_owed(self._state) if entry["state"] != "running"]
            if self._state
            else []
        )
        is_complete = not self._state.get("owes_more")
        return [f"  {verb} what it owes, {describe_times(owed, is_complete=is_complete)}"] if owed else []

    def _remove(self) -> None:
        self.cluster.request(Teardown(self._removed["framework_id"], new_id(), "removed"))


_REMOVALS: dict[str, type[_ServiceRemoval | _CronRemoval]] = {"service": _ServiceRemoval, "cron": _CronRemoval}
