"""The record of a cron job's run."""

import msgspec

from mesos_actor.protocol import instructions
from mesos_actor.protocol.task_state import state_of_outcome


class Run(msgspec.Struct):
    """The record of one run of a cron job. `framework_id` is empty until its batch exists, and `outcome` until the run
    has ended.
    """

    number: int
    scheduled_s: int
    manual: bool = False
    framework_id: str = ""
    outcome: str = ""
    ended_s: int = 0
    replaced_by: int = 0
    """The number of the run that waits for the teardown of this one."""
    is_outdated: bool = False
    """The job's tasks were changed after this run was added."""
    rerun_of: str = ""
    """For a user's rerun: the batch of the first attempt."""
    is_queued: bool = False
    """It waits for its turn, so its batch has certainly not been submitted."""
    backfill_limit: int = 0
    """For a run of a backfill: it waits while this many such runs are under way."""
    is_cancelled: bool = False
    """A person has withdrawn it: its backfill was cancelled, or its time was given up."""
    submitted_s: int = 0
    last_s: int = 0
    """For an entry that stands for several times without a batch: the last of them."""
    rerun: instructions.Rerun | None = None
    """What to submit in place of a whole run, until that batch exists."""

    @property
    def until_s(self) -> int:
        """The last of the times that it stands for."""
        return self.last_s or self.scheduled_s

    @property
    def is_missed(self) -> bool:
        """Whether it stands for scheduled times that have certainly got no batch."""
        if not self.outcome or self.framework_id or self.manual or self.is_cancelled:
            return False
        return bool(self.last_s) or state_of_outcome(self.outcome) != "skipped"

    @property
    def has_failed(self) -> bool:
        """Whether it was to do its work and has not, unless a person has withdrawn it."""
        if not self.outcome or self.is_missed or self.replaced_by or self.is_cancelled:
            return False
        return state_of_outcome(self.outcome) not in ("finished", "skipped")
