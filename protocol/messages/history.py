"""Messages of the history: tasks, frameworks and daily usage, kept by every master outside the registry.

Each row has one author and is merged by a rule that ignores order and repetition, so any message may be sent again.

    agent                 leader                its history port            another master's history port
    ReportHistory    ──▶  StoreHistory     ──▶
                                                                       ◀──  PullHistory(after=7)
                                                PulledHistory(position=9)  ──▶
                                                                       ◀──  PullHistory(after=9)
                     ◀──  HistoryConfirmed ◀──  HistoryReplicated           (a majority has the rows)
"""

from typing import Annotated, Literal

from msgspec import Meta

from mesos_actor.protocol.ids import Address, AgentId, OperationId
from mesos_actor.protocol.messages.base import Message, Value
from mesos_actor.protocol.messages.bounds import Few, Id, Many, Match, Text

MAX_ROWS = 2_500
"""The most rows of one history table in one message."""
MAX_RECORD_BYTES = 2 << 20
"""The largest size of one ended job's record, deflated. A larger job is kept without its definition."""
MAX_IDS = 99
"""The most ids of tasks or jobs in one query to the history."""
ENDED_JOBS = "jobs/ended"
"""The query that lists ended jobs; see features/history/ended_jobs.py."""
FORGOTTEN_JOBS = "jobs/forgotten"
"""The query that says which jobs may have existed although the cluster no longer knows them."""
REQUEUED = "REQUEUED"
"""The `reason` of a task that has ended in order to run again. No sum counts it as failed."""
DAY_US = 86_400 * 1_000_000
"""The microseconds in a day."""


class LaunchOrigin(Value, frozen=True, array_like=True):
    """The leader's facts about a task's launch, for the history. Times are on the leader's clock."""

    accepted_us: int = 0
    offered_us: int = 0
    submitted_us: int = 0
    """When the task's batch or `run` was submitted; 0 for other frameworks."""
    cause: Id[str] = ""
    """The `cause` of the launch's log lines: the id of the accepted offer."""


class TaskHistory(Value, frozen=True, array_like=True, omit_defaults=False):
    """A row of the history for one launch of a task, written by its agent. The row that has ended, or else was seen
    later, replaces another. Times are microseconds since 1970; 0: it has not happened, or is unknown.
    """

    run_id: Id[str]
    agent_id: Id[str]
    hostname: Id[str] = ""
    framework_id: Id[str] = ""
    framework_name: Id[str] = ""
    task_id: Id[str] = ""
    name: Id[str] = ""
    principal: Id[str] = ""
    role: Id[str] = ""
    user: Id[str] = ""
    state: Id[str] = ""
    reason: Id[str] = ""
    message: Id[str] = ""
    exit_status: int | None = None
    signal: int | None = None
    cpus_milli: int = 0
    gpus_milli: int = 0
    mem_bytes: int = 0
    disk_bytes: int = 0
    cpu_time_ms: int | None = None
    """The CPU time used. It is measured for commands, like the next field."""
    memory_peak_bytes: int | None = None
    cause: Id[str] = ""
    """This field and the next three are those of LaunchOrigin."""
    submitted_us: int = 0
    offered_us: int = 0
    accepted_us: int = 0
    launched_us: int = 0
    """When the agent received the task. This time and the following ones are on its clock."""
    started_us: int = 0
    killing_us: int = 0
    ended_us: int = 0
    seen_us: int = 0
    """When the agent wrote this row."""
    command: Id[str] = ""
    """The beginning of its command line. Only those who may read its job's definition get it."""
    time_limit_ms: int = 0
    gang_size: int = 0
    """The number of ranks in its gang; 0: it is in none."""
    priority: int = 0
    gpu_time_ms: int | None = None
    """How long its GPUs have computed, added up, if that was measured."""
    item: Id[str] = ""
    """The beginning of its instance's item of `each`. It is guarded like `command`."""
    checkpoint_from: Id[str] = ""
    """The attempt whose checkpoint folder it was given; empty if it was given none."""


class UsageHistory(Value, frozen=True, array_like=True, omit_defaults=False):
    """A row of the history with the resources that one principal used in one role on one agent and day. The counters
    only grow, so the larger value wins.
    """

    day: int
    """Days since 1970, in UTC."""
    principal: Id[str]
    role: Id[str]
    agent_id: Id[str]
    hostname: Id[str] = ""
    tasks: int = 0
    """Tasks that ended on this day; the next two counters also count at a task's end."""
    failed: int = 0
    cpu_time_ms: int = 0
    cpu_ms: int = 0
    """Allocated cpus times milliseconds; likewise the next two."""
    gpu_ms: int = 0
    mem_mib_ms: int = 0
    gpu_time_ms: int = 0
    """Measured, and counted at a task's end."""


class FrameworkHistory(Value, frozen=True, array_like=True, omit_defaults=False):
    """A row of the history for a batch, service or other framework, written by the leader from the registry. The later
    end wins.
    """

    framework_id: Id[str]
    name: Id[str] = ""
    kind: Id[str] = ""
    principal: Id[str] = ""
    role: Id[str] = ""
    """Its roles, separated by spaces."""
    outcome: Id[str] = ""
    submitted_us: int = 0
    ended_us: int = 0
    cron_id: Id[str] = ""
    """The cron job whose run it claims to be."""
    rerun_of: Id[str] = ""
    """The batch that it claims to run again."""
    record: Annotated[bytes, Meta(max_length=MAX_RECORD_BYTES)] = b""
    """After its end: its labels, definition and instances' outcomes; see features/history/job_rows.py."""


class Horizon(Value, frozen=True, array_like=True, omit_defaults=False):
    """The history's deletion watermark: the latest end and the highest number among the jobs that any master has
    deleted. The larger value wins.
    """

    name: Id[str] = "frameworks"
    ended_us: int = 0
    number: int = -1


class HistoryRows(Value, frozen=True):
    """A batch of rows for the history's tables: tasks, usage, frameworks and deletion watermarks."""

    tasks: Annotated[tuple[TaskHistory, ...], Meta(max_length=MAX_ROWS)] = ()
    usage: Annotated[tuple[UsageHistory, ...], Meta(max_length=MAX_ROWS)] = ()
    frameworks: Annotated[tuple[FrameworkHistory, ...], Meta(max_length=MAX_ROWS)] = ()
    horizons: Few[Horizon] = ()

    def __len__(self) -> int:
        return len(self.tasks) + len(self.usage) + len(self.frameworks) + len(self.horizons)


class AccountingState(Value, frozen=True):
    """An agent's persisted position in usage accounting: which tasks and what time its counters include."""

    enabled: bool = False
    """Whether the last leader kept a history."""
    counted: int = 0
    """The number of the last ended task that the counters include."""
    accrued_us: int = 0
    """The counters include all live tasks up to this time."""
    boot_id: str = ""


# -- between an agent and the leader ----------------------------------------------------------------------------------


class ReportHistory(Message, frozen=True):
    """An agent's message to the leader with its new rows for the history. Repeated until the answer, HistoryConfirmed,
    arrives.
    """

    number: int
    """Random, and echoed in the answer."""
    rows: HistoryRows


class HistoryConfirmed(Message, frozen=True):
    """The leader's acknowledgement to an agent that a majority of the masters has stored its history report."""

    number: int
    pause_ms: int = 0
    """How long the agent should collect rows for its next report; longer in a larger cluster."""


# -- between a client and the leader ----------------------------------------------------------------------------------


class QueryHistory(Message, frozen=True):
    """A client's query of the history; see features/history/shell/queries.py. Answer: QueryResult, or Refused."""

    operation_id: Id[OperationId]
    table: Literal["tasks", "frameworks", "usage"]
    match: Match = {}
    """Column -> alternatives, separated by commas. A role includes the roles below it. `words` searches the ids and
    items of tasks."""
    group_by: Few[Id[str]] = ()
    """Return sums by these columns."""
    since_us: int = 0
    until_us: int = 0
    """Only what overlaps this period; 0: it has no end."""
    after: Text = ""
    """The `next` of the page before."""
    limit: int = 1_000
    view: Literal["", "newest", "sums"] = ""
    """For the tasks of the jobs that `match` names: only each instance's newest, or one row that sums them up."""


# -- between a master and its history port ----------------------------------------------------------------------------


class StoreHistory(Message, frozen=True):
    """The leader's request to its history port to merge rows into the history. Answer: HistoryReplicated, or none if
    they cannot be stored now.
    """

    author: AgentId
    """Only an author's latest request is answered."""
    number: int
    rows: HistoryRows


class HistoryReplicated(Message, frozen=True):
    """The history port's reply that a majority of the masters has stored the rows of a StoreHistory or, without an
    `author`, of a StoreJobs.
    """

    author: AgentId
    number: int


class ReadHistory(Message, frozen=True):
    """A query of the history that the leader has authorized, and passes to its history port. Answer: HistoryRead."""

    client: Address
    query: QueryHistory
    principal: str
    roles: Many[str] | None
    """The client sees the rows of its principal and of these roles; None: all rows."""
    agents: Many[str]
    """The agents that the leader expects to report. Unended tasks of other agents are LOST."""
    command_roles: Many[str] | None = ()
    """Like `roles`, for the tasks' commands and items."""
    ahead_us: int = 0
    """`WallClock.ahead_us` of the master, since the rows' times are those of the wall clock."""


class HistoryRead(Message, frozen=True):
    """The history port's reply to a query (ReadHistory): a page as in QueryResult, or a `reason` and `text` as in
    Refused.
    """

    client: Address
    operation_id: OperationId
    rows: tuple[str, ...] = ()
    next: str = ""
    reason: str = ""
    text: str = ""
    gap: str = ""


# -- between a backup's client and a history port ---------------------------------------------------------------------


class ExportHistory(Message, frozen=True):
    """A request to export the history's rows that changed after a position of the receiver's store. Answer:
    ExportedHistory, or Refused.
    """

    operation_id: Id[OperationId]
    after: int = 0
    pull: int = 0
    """The `pull` of the page before; 0 begins an export."""


class ExportedHistory(Message, frozen=True):
    """A reply with one page of an export of the history. With the defaults, it says that this master keeps no
    history.
    """

    operation_id: Id[OperationId]
    store: Id[str] = ""
    position: int = 0
    pull: int = 0
    """The number of the store's first PullHistory since the export began."""
    rows: HistoryRows = HistoryRows()
    more: bool = False
    has_caught_up: bool = True
    """The store has all rows that were confirmed when the export began."""


# -- between the history ports of two masters -------------------------------------------------------------------------


class PullHistory(Message, frozen=True):
    """One master's request to another for the history's rows that changed after a position of the receiver's store,
    which also confirms the earlier rows. Answer: PulledHistory.
    """

    member: Id[str]
    """The sender's name in the list of masters."""
    own_store: Id[str]
    store: Id[str]
    """The id of the store to which `after` refers. Another store answers from its beginning."""
    after: int
    number: int
    problem: Id[str] = ""
    """Why the sender cannot write its store. If that is not even open, `own_store` is empty and there is no answer."""
    is_settled: bool = False
    """The receiver has confirmed all of the sender's changes, so it need not pull soon."""


class PulledHistory(Message, frozen=True):
    """A master's reply to PullHistory: the history's rows between the positions `after` and `position` of its store."""

    member: Id[str]
    store: Id[str]
    after: int
    position: int
    number: int
    """The number of the request that this answers."""
    rows: HistoryRows = HistoryRows()
    more: bool = False
