"""The leader's and the agent's handling of workdirs, the folders that clients upload for their jobs. Neither stores
anything: their users repeat what is not answered.

- A client sends the archive before it submits the job. Each piece is confirmed once a majority of the masters has it.
- A job names its workdirs in a label. From time to time the leader tells all masters which workdirs are named.
- A master copies a named workdir that it lacks. It releases the others, which then make space like saved logs.
- An agent reads only for a job that has a task there, and only what was sent for that job's team.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.composition import on_event, timer
from mesos_actor.protocol.flow import PIECE_BYTES
from mesos_actor.protocol.ids import Address, AgentId, Role, local
from mesos_actor.protocol.messages.bounds import MAX_CARRIED_BYTES
from mesos_actor.protocol.messages.containers import FileData
from mesos_actor.protocol.messages.jobs import is_batch
from mesos_actor.protocol.messages.results import (
    ArchiveAnswer,
    AskArchive,
    CollectWorkdirs,
    ReadWorkdir,
    ResultsSaved,
    SendWorkdir,
    WorkdirPiece,
)
from mesos_actor.protocol.messages.scheduler import OperationResult
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.validation.workdirs import MAX_WORKDIRS_PER_JOB, WORKDIRS_LABEL, WorkdirName
lazy from mesos_actor.actors.agent import Agent
lazy from mesos_actor.actors.master_parts.leader_term import LeaderTerm
lazy from mesos_actor.actors.master_parts.state.entries import AgentEntry, FrameworkEntry

RESULTS = local("results")
"""The address of the master's port that stores results and workdirs."""
DOWNLOADS = local("workdirs")
"""The address of the agent's port that downloads workdirs."""
WORKDIRS = AgentId("workdirs")
"""The pseudo agent id under which the store files workdirs, as it files a sandbox under its agent."""
PIECES_PER_MESSAGE = 4
"""The most pieces of a workdir in one message."""
COLLECT_US = 300 * SECOND_US
"""The interval at which the leader tells all masters which workdirs are still needed."""
QUIET_US = 6 * 3_600 * SECOND_US
"""The time without any workdir in use after which all are released, and the interval of collections from then on."""
MAX_LISTED = 10_000
"""The number of needed workdirs beyond which a collection's list is incomplete."""
RERUNS_PART = 10
"""The divisor of the store's size that bounds the archives which only reruns may need: they take at most a tenth."""
INCOMPLETE = "incomplete"
"""A store's answer to the question whether it has a whole workdir."""
GONE = (
    "the masters no longer have this folder; send it again with --workdir, or apply the job's file again, or spawn the "
    "actor again"
)
"""The error for a workdir that the masters no longer have."""


class Workdirs:
    """The part of the leader that authorizes uploads and reads of workdirs, and tells the masters which are still
    needed.
    """

    def __init__(self, term: LeaderTerm) -> None:
        self._cluster = term.cluster
        self._access = term.cluster.access
        self._tables = term.tables
        self._timers = term.tables.timers
        self._used_us = 0

    def _team_of(self, principal: str, role: str) -> str:
        """Return the team under which a workdir is stored. Empty for the role `*` of operators, and of everybody while
        there is no access table.
        """
        if role == "*":
            return self._access.team_in_role(principal, role)
        return role.partition("/")[0]

    @handles(SendWorkdir, sender=Sender.ANYBODY)
    def on_send(self, ctx: Context, sender: Address, message: SendWorkdir) -> None:
        role = self._access.resolve_role(ctx.principal, Role(message.role))
        if not self._access.may_use_role(ctx.principal, role):
            text = f"workdir: you may not use the role {role!r}; see: mesos-actor access show"
            ctx.send(sender, OperationResult(message.operation_id, ok=False, reason="unauthorized", text=text))
            return

        name = WorkdirName.parse(message.workdir)
        if name is not None:  # parsed again, because the team is a part of the client's role
            name = WorkdirName.parse(str(name._replace(team=self._team_of(ctx.principal, role))))
        if name is None or not _has_whole_pieces(message, name.size_bytes):
            text = "workdir: the archive's name is malformed, or its pieces do not match its size"
            ctx.send(sender, OperationResult(message.operation_id, ok=False, reason="invalid", text=text))
            return
        self._note_use(ctx)
        ctx.send(RESULTS, AskArchive(sender, ctx.principal, WORKDIRS, replace(message, workdir=str(name))))

    @handles(ReadWorkdir, sender=Sender.AGENT)
    def on_read(self, ctx: Context, agent: AgentEntry, message: ReadWorkdir) -> None:
        job = self._cluster.frameworks.get(message.framework_id)
        if job is None or not any(task.framework_id == job.framework_id for task in agent.tasks):
            ctx.send(agent.address, WorkdirPiece(message.operation_id, error="the job has no task on this host"))
            return

        name = WorkdirName.parse(message.workdir)
        if name is None or not self._may_read(job, name):
            text = "the folder was not sent for this job's team; send it again"
            ctx.send(agent.address, WorkdirPiece(message.operation_id, error=text))
            return
        ctx.send(RESULTS, AskArchive(agent.address, ctx.principal, WORKDIRS, message))

    def _may_read(self, job: FrameworkEntry, name: WorkdirName) -> bool:
        owner = job.info.principal
        if name.team in ("", *(self._team_of(owner, role) for role in job.info.roles)):
            return True

        # In the role `*`, a job's team changes when its owner joins one. The job must still find what it was sent with.
        is_named = str(name) in job.info.labels.get(WORKDIRS_LABEL, "").split("\n")
        return is_named and "*" in job.info.roles and name.team in self._access.possible_teams(owner)

    @on_event("term_began")
    def begin(self, ctx: Context, _records: object) -> None:
        self._note_use(ctx)

    @on_event("framework_changed")
    def on_job_changed(self, ctx: Context, job: FrameworkEntry) -> None:
        if WORKDIRS_LABEL in job.info.labels:
            self._note_use(ctx)

    def _note_use(self, ctx: Context) -> None:
        self._used_us = ctx.now_us
        self._timers.advance(ctx, "workdirs", COLLECT_US)

    @timer("workdirs")
    def collect(self, ctx: Context, _rest: str) -> None:
        named: set[str] = set()
        for job in self._cluster.frameworks.values():
            if WORKDIRS_LABEL in job.info.labels and len(named) <= MAX_LISTED:
                lines = job.info.labels[WORKDIRS_LABEL].split("\n", MAX_WORKDIRS_PER_JOB)
                named.update(filter(WorkdirName.parse, lines))
        self._keep_for_reruns(ctx, named)
        ctx.send(RESULTS, CollectWorkdirs(tuple(sorted(named)), is_complete=len(named) <= MAX_LISTED))

        if named:
            self._used_us = ctx.now_us
        is_quiet = ctx.now_us >= self._used_us + QUIET_US
        self._timers.arm(ctx, "workdirs", QUIET_US if is_quiet else COLLECT_US)

    def _keep_for_reruns(self, ctx: Context, named: set[str]) -> None:
        free_bytes = self._tables.settings.results_max_bytes // RERUNS_PART
        for name in dict.fromkeys(self._wanted_for_reruns(ctx)):
            free_bytes -= name.size_bytes
            if free_bytes < 0 or len(named) >= MAX_LISTED:
                return
            named.add(str(name))

    def _wanted_for_reruns(self, ctx: Context) -> Iterator[WorkdirName]:
        """Yield the small archives of unfinished batches, newest first. With the time after their release, they last as
        long as the files that the registry holds."""
        settings = self._tables.settings
        since_us = ctx.now_us - (settings.registry_max_age_ms - settings.results_max_age_ms) * 1_000
        for job in reversed(self._cluster.removed.values()):
            if is_batch(job.job) and job.outcome != "finished" and job.since_us > since_us:
                lines = job.info.labels.get(WORKDIRS_LABEL, "").split("\n", MAX_WORKDIRS_PER_JOB)
                names = filter(None, map(WorkdirName.parse, filter(None, lines)))
                yield from (name for name in names if name.size_bytes <= MAX_CARRIED_BYTES)


def _has_whole_pieces(message: SendWorkdir, size_bytes: int) -> bool:
    if message.offset_bytes < 0 or message.offset_bytes % PIECE_BYTES or len(message.chunks) > PIECES_PER_MESSAGE:
        return False

    offsets = range(message.offset_bytes, size_bytes, PIECE_BYTES)[: len(message.chunks)]
    return list(map(len, message.chunks)) == [min(PIECE_BYTES, size_bytes - offset) for offset in offsets]


def workdir_reply(message: ArchiveAnswer) -> OperationResult | WorkdirPiece:
    """Return what the client or the agent is told of the stores' answer about a workdir."""
    answer = message.answer
    if isinstance(answer, FileData):
        return WorkdirPiece(answer.operation_id, answer.data, answer.error)

    if not isinstance(answer, ResultsSaved):
        return OperationResult(answer.operation_id, ok=False, reason="invalid", text="workdir: it cannot be listed")

    problem = next((text for _, text in answer.refused), "")
    if problem in ("", INCOMPLETE):
        return OperationResult(answer.operation_id, ok=True, reason=problem or "exists", data=message.workdir.encode())
    text = f"workdir: the files were not stored: {problem}; send fewer, or ask an operator for more space"
    return OperationResult(answer.operation_id, ok=False, reason="full", text=text)


class WorkdirRelay:
    """The part of an agent that relays workdir downloads between the port `workdirs` and the leader, which only the
    agent knows.
    """

    def __init__(self, agent: Agent) -> None:
        self._registration = agent.registration

    @handles(ReadWorkdir, sender=Sender.PORT)
    def on_read(self, ctx: Context, _sender: Address, message: ReadWorkdir) -> None:
        if self._registration.connected:
            ctx.send(self._registration.master, message)

    @handles(WorkdirPiece, sender=Sender.LEADER)
    def on_piece(self, ctx: Context, _sender: Address, message: WorkdirPiece) -> None:
        ctx.send(DOWNLOADS, message)
