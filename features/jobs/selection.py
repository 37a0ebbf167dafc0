"""Decides which jobs a list has, for the command `jobs` and the web page."""

from collections.abc import Sequence
from typing import NamedTuple

from mesos_actor.features.jobs.summary import CRON_LABEL, kind_of, state_of
from mesos_actor.protocol.task_state import ENDED_JOB_STATES
lazy from mesos_actor.protocol.rows.jobs import JobStanding


class JobSelection(NamedTuple):
    """A filter that selects the jobs to list. An empty field selects all."""

    owner: str = ""
    state: str = ""
    since_us: int = 0
    until_us: int = 0
    """The period in which they ended. A period without an end includes the live jobs."""

    def has_live(self, job: JobStanding) -> bool:
        """Whether this live job is selected."""
        return self.owner in ("", job["principal"]) and self.state in ("", state_of(job)) and not self.until_us

    def has_ended_jobs(self) -> bool:
        """Whether any ended job can be selected."""
        return self.state in ("", *ENDED_JOB_STATES)

    def match(self) -> dict[str, str]:
        """Return the filter for the query of ended jobs."""
        return {name: str(value) for name, value in self._asdict().items() if value}

    def cron_ids(self, all_live: Sequence[JobStanding]) -> list[str]:
        """Return the cron jobs whose last selected run is listed. The other ended runs would fill the list."""
        with_live_run = {job["labels"].get(CRON_LABEL) for job in all_live if self.has_live(job)}
        cron_jobs = (job for job in all_live if kind_of(job) == "cron" and self.owner in ("", job["principal"]))
        return [job["framework_id"] for job in cron_jobs if job["framework_id"] not in with_live_run]
