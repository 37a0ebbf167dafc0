"""Messages between the leader and its history port about jobs that have ended.

    registry                    leader                     its history port
    Committed(RemoveFramework)  ──▶  StoreJobs        ──▶
                                     HistoryReplicated ◀──      (a majority has the job)
    ArchiveFrameworks           ◀──                             (the registry may drop the job)

The history gives an ended job back as the record that the registry had, so the same code answers for both.
"""

from mesos_actor.protocol.ids import Address, Node
from mesos_actor.protocol.messages.base import Message, Value
from mesos_actor.protocol.messages.history import Horizon
from mesos_actor.protocol.messages.jobs import ReadJob
from mesos_actor.protocol.messages.questions import Query
from mesos_actor.protocol.messages.registry import FrameworkRecord


class StoreJobs(Message, frozen=True):
    """The leader's request to its history port to merge admitted and ended jobs into the history. Answer: as for a
    StoreHistory without an author.
    """

    number: int
    records: tuple[FrameworkRecord, ...]
    """The jobs' records, with times of the wall clock."""


class JobFilter(Value, frozen=True, kw_only=True):
    """A filter that selects ended jobs, the last to end first. An empty field selects all."""

    framework_id: str = ""
    numbers: tuple[int, ...] = ()
    or_lower: bool = False
    """A number that no job has means the next lower one, as for the tasks of a Slurm array."""
    name: str = ""
    owner: str = ""
    state: str = ""
    since_us: int = 0
    until_us: int = 0
    """The period of the job's end."""
    cron_ids: tuple[str, ...] = ()
    """The runs of these cron jobs."""
    latest_runs: bool = False
    """Only one run of each cron job."""
    reruns_of: tuple[str, ...] = ()
    before: tuple[int, str] | None = None
    """The end and the id of the last job of the page before."""
    limit: int = 1

    @property
    def lists_runs(self) -> bool:
        """Whether it selects the runs of cron jobs, which would fill a general list."""
        return bool(self.framework_id or self.numbers or self.name or self.cron_ids or self.reruns_of)


class FindJobs(Message, frozen=True, kw_only=True):
    """The leader's request to its history port for the ended jobs that a client's `query` needs. Answer: JobsFound, or
    a HistoryRead with a reason.
    """

    client: Address
    principal: str
    query: Query | ReadJob
    wanted: JobFilter
    top_roles: tuple[str, ...] | None
    """Only the principal's jobs, and those in or below these roles; None: all. The leader checks each job again."""
    with_logs: bool = False
    unstored: tuple[FrameworkRecord, ...] = ()
    """The wanted jobs that the history may still lack."""


class JobsFound(Message, frozen=True):
    """The history port's reply to FindJobs: a page of ended jobs, with times of the wall clock."""

    request: FindJobs
    records: tuple[FrameworkRecord, ...]
    has_more: bool
    horizon: Horizon


class CancelReads(Message, frozen=True):
    """A message to the history port that cancels the queries of a process that has disconnected. There is no answer."""

    node: Node
