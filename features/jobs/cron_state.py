"""What a cron job's scheduler knows, for the modules that only read it."""

import msgspec

from mesos_actor.actors.built_in_framework import BuiltInFramework
from mesos_actor.features.jobs.cron_runs import Run
from mesos_actor.features.jobs.cron_times import FinishedRecord, TimeSet
from mesos_actor.features.jobs.deployed import Deployed
from mesos_actor.features.jobs.specs.cron import CronSpec, MakeSchedule, Schedule
from mesos_actor.protocol.messages.jobs import Restore


class Cursor(msgspec.Struct):
    """The progress of a cron job. All scheduled times up to `handled_s` have been handled."""

    handled_s: int
    next_run: int = 1
    suspended: bool = False


class CronState(BuiltInFramework):
    """The state of a cron job's scheduler. `Cron` loads, changes and stores it."""

    spec: CronSpec
    schedule: Schedule

    def __init__(self, make_schedule: MakeSchedule) -> None:
        self.deployed = Deployed({}, self.persist)
        self.cursor = Cursor(0)
        #: Set by whoever has read the log, before the start.
        self.restore = Restore()
        #: number -> run, oldest first
        self.runs: dict[int, Run] = {}
        #: The scheduled times that have finished, so that a backfill runs none twice.
        self.finished = TimeSet(FinishedRecord(), make_schedule)
        #: The owed times that have failed or were missed.
        self.arrears = TimeSet(FinishedRecord(), make_schedule)
        #: Why the latest submission was refused.
        self.problem = ""

    @property
    def is_paused(self) -> bool:
        """Whether the job's owner or a restore has suspended the schedule."""
        return self.cursor.suspended or self.restore.is_held

    def active(self) -> list[Run]:
        """Return the runs that have not ended, oldest first."""
        return [run for run in self.runs.values() if not run.outcome]
