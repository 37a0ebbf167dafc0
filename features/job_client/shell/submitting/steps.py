"""The steps of a deployment: what `apply` does with one definition, and the survey of the cluster that all steps share.

See applying.py for the sequence in which the steps' methods are called.
"""

import time
from abc import ABC, abstractmethod
from collections.abc import Collection, Iterator, Sequence
from functools import cached_property
from typing import Any, ClassVar, Literal

from mesos_actor.features.job_client.shell import jobs
from mesos_actor.features.jobs.summary import kind_of, submitted_kind
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.variables import services_in_variables
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.progress import tell
lazy from mesos_actor.features.job_client.shell.submitting.claims import Claim, Superseded
lazy from mesos_actor.features.jobs.deployed import source_labels
lazy from mesos_actor.features.jobs.hosting.submission import Submission
lazy from mesos_actor.protocol.instructions import Source
lazy from mesos_actor.protocol.rows import JsonObject
lazy from mesos_actor.protocol.rows.jobs import Applied, JobRow

FRESH_S = 60.0
"""How long a step relies on its admission. The masters drop the folders and secrets that no job claims, so a step that
has waited longer for its turn is admitted again.
"""


class Survey:
    """What the cluster has of a deployment's jobs. Each question is asked once, and for all jobs together."""

    def __init__(self, cluster: Connection, names: Collection[str], *, lists_all: bool = False) -> None:
        self._cluster = cluster
        self._only_name = next(iter(names)) if len(names) == 1 and not lists_all else ""
        self._roles: dict[tuple[str, str, str], str] = {}
        self._states: dict[str, JsonObject] = {}

    @cached_property
    def live_jobs(self) -> list[JobRow]:
        """The jobs that have not ended; at least those with one of the deployment's names."""
        return jobs.named(self._cluster, self._only_name)

    @cached_property
    def _secrets_set_us(self) -> dict[tuple[str, str], int]:
        return {(row["role"], row["name"]): row["since_us"] for row in self._cluster.query("secrets")}

    @cached_property
    def _asker(self) -> str:
        return str(self._cluster.query("access")[0]["asker"])

    def is_own(self, job: JobRow) -> bool:
        """Whether this user owns the job. Anybody else sends even an unchanged definition, so that the cluster checks
        the rights, and a job whose owner has left is taken over."""
        return job["principal"] == self._asker

    def secret_set_us(self, role: str, name: str) -> int:
        """Return when the secret of this role, or else of its nearest parent, got its value; 0 if there is none."""
        while role and (role, name) not in self._secrets_set_us:
            role = role.rpartition("/")[0]
        return self._secrets_set_us.get((role, name), 0)

    def with_role(self, data: dict[str, Any], role: str, volume_owner: str = "") -> dict[str, Any]:
        """Like `jobs.with_role`."""
        question = (data.get("role", role), role, volume_owner)
        if question not in self._roles:
            self._roles[question] = jobs.with_role(self._cluster, data, role, volume_owner)["role"]
        return data | {"role": self._roles[question]}

    def find(self, kind: str, name: str, role: str, *, is_role_chosen: bool) -> JobRow | None:
        """Return the service or cron job that a definition would change. Raises InvalidInput if the definition would
        touch a job of another role, or double one by mistake."""
        same_named = [job for job in self.live_jobs if kind_of(job) == kind and job["name"] == name]
        submitted = [job for job in same_named if submitted_kind(job) == kind]
        in_team = [job for job in submitted if jobs.is_in_team(job, role)]
        if submitted and not in_team:
            _check_second_job(name, role, submitted[0]["roles"][0], is_role_chosen=is_role_chosen)
        if in_team:
            return in_team[0] if in_team[0]["job"]["complete"] else None

        # Any framework can take a service's name and labels. One of another role must not be sent the definition.
        return next((job for job in same_named if "job" not in job and role in job["roles"]), None)

    def read_states(self, found: Sequence[JobRow]) -> None:
        """Ask the schedulers of several jobs at once for their states. Whoever is silent is asked again by its step."""
        if len(found) > 1:
            answers = zip(found, jobs.describe(self._cluster, found), strict=True)
            self._states = {job["framework_id"]: state for job, state in answers if "away" not in state}

    def take_state(self, job: JobRow) -> JsonObject | None:
        """Return the job's answer to `read_states`, once."""
        return self._states.pop(job["framework_id"], None)


def _check_second_job(name: str, role: str, other: str, *, is_role_chosen: bool) -> None:
    """Say so if a new job has the name of one in another team's role. Raises InvalidInput unless the user or the access
    table has chosen `role`: an operator who applies a team's file would start it again, with all rights."""
    if not is_role_chosen:
        same = 'write role = "*"' if other == "*" else f"add --role {other}"
        raise InvalidInput(
            f"role: {name} exists in the role {other!r}; to change that job, {same}, and for a second job, write role "
            f'= "{role}"'
        )
    tell(f"{name} is new in the role {role!r}; the job in {other!r} stays as it is")


def refuse_other_role(job: JobRow, role: str, stored_role: str) -> None:
    """Raise InvalidInput if a definition for `role` would change a job of another role under the same top-level one."""
    if role not in (stored_role, *job["roles"]):
        raise InvalidInput(
            f"role: {job['name']} runs in the role {job['roles'][0]!r}, which shares its names and secrets with "
            f"{role!r}. Give each environment a top-level role of its own; to move the job, remove it first"
        )


def services_named_in(written: object) -> list[str]:
    """Return the services that the placeholders of a parsed job file name."""
    if isinstance(written, dict):
        written = [value for key, value in written.items() if key not in ("template", "files")]
    if isinstance(written, list):
        return [name for item in written for name in services_named_in(item)]
    return services_in_variables(written) if isinstance(written, str) else []


class Step(ABC):
    """One definition of a deployment. Each method raises InvalidInput if it is refused, and Unavailable."""

    kind: ClassVar[Literal["batch", "service", "cron", "pool", "teams"]]

    def __init__(self, cluster: Connection, name: str) -> None:
        self.cluster = cluster
        self.name = name
        #: The live job that the definition changes, once it is found.
        self.job: JobRow | None = None
        #: The names of the steps of its file that must be complete first.
        self.after: Sequence[str] = ()
        #: The version of its job that the deployment has seen last, from `compare` on.
        self.claim: Claim | None = None
        #: The file that its job is to name as its own. None if the definition is in no file.
        self.source: Source | None = None
        self._begun_s = time.monotonic()

    def needed_services(self) -> Sequence[str]:
        """Return the services without whose addresses the change cannot become complete."""
        return ()

    def find(self, survey: Survey) -> None:  # noqa: B027 - only some kinds of definition change a job
        """Settle the role, and set `job`."""

    def compare(self, survey: Survey, *, dry_run: bool) -> None:  # noqa: B027 - some have nothing more to check
        """Have the definition admitted, and work out what it changes. No job changes yet."""

    @abstractmethod
    def plan(self) -> Iterator[Applied]:
        """Yield what `change` would do."""

    def await_turn(self) -> None:  # noqa: B027 - only a batch has to
        """Wait for whatever must have ended before the change."""

    @abstractmethod
    def change(self) -> Iterator[Applied]:
        """Begin the change, and yield what was done."""

    def wait(self) -> bool:
        """Return True when the change is complete, or False if it waits for a person. Raises MesosActorError if it has
        failed."""
        return True

    @property
    def is_applied(self) -> bool:
        """Whether `compare` has found a job that has this definition."""
        return False

    @property
    def needs_new_admission(self) -> bool:
        """Whether earlier steps have taken so long that the masters may have dropped what this one has sent."""
        return time.monotonic() - self._begun_s > FRESH_S

    def create(self, spec: JsonObject) -> str:
        """Create the step's service or cron job, and return its id. Raises Superseded if somebody else has done so."""
        assert self.kind in ("service", "cron")
        try:
            framework_id = jobs.submit(self.cluster, Submission(self.kind, spec, source_labels(self.source)))
        except jobs.NameTaken:
            raise Superseded(self.name, "created") from None
        self.claim = Claim.of_new(framework_id, self.name)
        return framework_id

    def planned(self, lines: Sequence[str]) -> Applied:
        """Return the record of a dry run."""
        return {"kind": self.kind, "name": self.name, "change": "planned", "lines": list(lines)}
