"""Invariants of jobs: one scheduler at a time, no task launched twice, and one batch per time of a cron job."""

from __future__ import annotations

from ...features.jobs.cron import CRON_LABEL, SCHEDULED_TIME
from ...features.jobs.hosting.log import JobLog
from ...features.jobs.hosting.submission import read_state
from ...protocol.ids import FrameworkId
from ...protocol.messages.base import Message
from ...protocol.messages.jobs import SubmitJob, WriteJob
from ...protocol.messages.scheduler import Accept, Subscribe
from ..cluster.cluster import SimCluster
from ..world.trace import Event
from .base import ClusterInvariant, TaskKey


class OneSchedulerPerJob(ClusterInvariant):
    """The leader takes a job's subscription only from the scheduler that it assigned last."""

    name = "one-scheduler-per-job"
    looks_at = (Subscribe, WriteJob)

    def look(self, event: Event) -> None:
        assert isinstance(event.message, Subscribe | WriteJob)
        master = self.sim.leading()
        entry = None if master is None else master.cluster.frameworks.get(event.message.framework_id)
        if entry is not None and entry.job is not None and entry.connected and entry.address != entry.scheduler:
            self.fail(f"{entry.address} acts for {entry.framework_id}, which is assigned to {entry.scheduler!r}")


class JobsRepeatNothing(ClusterInvariant):
    """The successive schedulers of a job never launch one task id twice, or start two runs for one time."""

    name = "jobs-repeat-nothing"

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._launched: set[TaskKey] = set()
        #: (cron job, scheduled time) -> the operation that submits its batch
        self._runs: dict[tuple[FrameworkId, str], str] = {}
        self._repeated = ""
        sim.world.listen(Accept, self._sent)
        sim.world.listen(SubmitJob, self._sent)

    def _sent(self, host: str, message: Message) -> None:
        if not host.startswith("schedulers"):
            return
        if isinstance(message, Accept):
            keys = {(message.framework_id, task.task_id) for launch in message.operations for task in launch.tasks}
            if twice := keys & self._launched:
                self._repeated = f"{host} launched {min(twice)} again"
            self._launched |= keys
        elif isinstance(message, SubmitJob):
            log = JobLog()
            log.replay(message.chunks)
            run, _ = read_state(log.state)
            key = (FrameworkId(run.labels[CRON_LABEL]), run.spec["task"][0]["env"][SCHEDULED_TIME])
            if self._runs.setdefault(key, message.operation_id) != message.operation_id:
                self._repeated = f"{host} submitted a second batch for {key}"

    def finish(self) -> None:
        if self._repeated:
            self.fail(self._repeated)


JOBS: tuple[type[ClusterInvariant], ...] = (OneSchedulerPerJob, JobsRepeatNothing)
"""The job invariants that `cluster` checks."""
