"""The leader's side of the key `notify`: passes notices to the port `notices`, which sends mail.

A job with the label gets a notice when it ends, when `status` gains a problem of it, and when that problem is over.
Problems of one kind count as one, except that each new series of a cron job's failures is told. The registry has
the problems that were told, so that a new leader neither repeats them nor forgets their ends. A notice is sent before
it is stored: if the leader dies in between, the notice comes twice, which is better than silence.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from itertools import islice

from mesos_actor.actors.actor import SECOND_US, Context
from mesos_actor.actors.composition import after_commit, after_refusal, on_event, timer
from mesos_actor.actors.master_parts.inspection.queries import Candidate, View, number_position
from mesos_actor.actors.master_parts.leader_term import LeaderTerm
from mesos_actor.actors.master_parts.problems.listing import problems
from mesos_actor.actors.master_parts.problems.problem import Problem
from mesos_actor.actors.master_parts.state.entries import FrameworkEntry
from mesos_actor.actors.master_parts.state.registry_client import Operation
from mesos_actor.features.jobs.specs.notify import NOTIFY_LABEL, NOTIFY_QUERY, are_addresses
from mesos_actor.features.jobs.summary import CRON_LABEL
from mesos_actor.protocol.ids import FrameworkId, local
from mesos_actor.protocol.messages.jobs import ProblemNotice, SendNotice
from mesos_actor.protocol.messages.registry import (
    ClusterRecords,
    Command,
    Committed,
    FrameworkRecord,
    ProposalRefused,
    RemoveFramework,
    SetToldProblems,
)
from mesos_actor.protocol.ownership import LOCAL

PORT = local("notices")
"""The address of the port that mails notices."""
LOOK_US = 10 * SECOND_US
"""The interval at which the problems are looked at while any job has `notify`."""
FIRST_LOOK_US = 30 * SECOND_US
"""How long a new leader lets agents and schedulers come back before it looks."""
QUIET_US = 90 * SECOND_US
"""How long a problem must be absent to be over. A crash loop has good moments, and a new leader needs a minute to see
some problems again.
"""
MAX_OWNERS = 4
"""The most owners whose new problems are told in one look, since each costs a pass over all jobs."""
MAX_WRITES = 16
"""The most writes of told problems that wait for the registry."""
MAX_TITLE_CHARS = 200
"""The most characters of a problem's title that are stored."""
_LOOK = "notify-look"

JobProblem = tuple[FrameworkId, str]
"""A job, and the kind of a problem."""


class Notifier:
    """The part of a master that has notices of jobs mailed. Only masters with a mail program have this part."""

    def __init__(self, term: LeaderTerm) -> None:
        self._cluster = term.cluster
        self._registry = term.registry
        self._operators = term.operators
        self._timers = term.tables.timers
        #: Each live job with `notify` -> the kind of each problem that was told -> the problem's title.
        self._told: dict[FrameworkId, dict[str, str]] = {}
        self._unstored: dict[FrameworkId, None] = {}
        #: Since when a problem that was told has been absent.
        self._absent_us: dict[JobProblem, int] = {}
        #: The present problems that only an operator may see.
        self._hidden: set[JobProblem] = set()
        term.operators.add_query(NOTIFY_QUERY, (self._answer, number_position))

    def _answer(self, _view: View, _match: Mapping[str, str], _after: int) -> list[Candidate]:
        """Answer the query `notify` with no rows. A client only needs to see that the query exists."""
        return []

    @on_event("term_began")
    def _recover(self, ctx: Context, records: ClusterRecords) -> None:
        for record in records:
            if isinstance(record, FrameworkRecord):
                self._watch(ctx, record, FIRST_LOOK_US)

    @on_event("committed")
    def _committed(self, ctx: Context, command: Command, records: ClusterRecords) -> None:
        for record in records:
            if not isinstance(record, FrameworkRecord):
                continue
            self._watch(ctx, record, LOOK_US)
            if isinstance(command, RemoveFramework) and record.framework_id == command.framework_id:
                self._send(ctx, record, record.outcome)

    def _watch(self, ctx: Context, job: FrameworkRecord, delay_us: int) -> None:
        if job.removed or NOTIFY_LABEL not in job.info.labels:
            self._told.pop(job.framework_id, None)
            self._unstored.pop(job.framework_id, None)
        elif job.framework_id not in self._told:
            self._told[job.framework_id] = dict(job.told_problems)
            self._timers.arm(ctx, _LOOK, delay_us)

    def _send(
        self, ctx: Context, job: FrameworkRecord | FrameworkEntry, outcome: str, problem: ProblemNotice | None = None
    ) -> None:
        recipients = job.info.labels.get(NOTIFY_LABEL)
        if recipients is None:
            return
        if are_addresses(recipients):  # any framework can set the label
            ctx.send(
                PORT, SendNotice(recipients, job.framework_id, job.info.name, job.info.principal, outcome, problem)
            )
        else:
            ctx.warn("mail_failed", text=f"the label {NOTIFY_LABEL} of {job.framework_id} is no list of addresses")

    # -- problems

    @timer(_LOOK)
    def look(self, ctx: Context, _rest: str) -> None:
        if not self._told:
            return

        present = dict(self._problems_for(ctx, LOCAL))
        self._tell_ends(ctx, present)
        is_complete = self._tell_new(ctx, present)
        self._store(ctx)
        self._timers.arm(ctx, _LOOK, LOOK_US if is_complete else SECOND_US)

    def _problems_for(self, ctx: Context, principal: str) -> Iterator[tuple[JobProblem, Problem]]:
        """Yield the problems of watched jobs that `status` shows to this user. A cron job stands for its runs."""
        frameworks = self._cluster.frameworks
        for problem in problems(self._operators.view(ctx, principal)):
            job = frameworks.get(FrameworkId(problem.framework_id))
            if job is None or problem.agent_id:
                continue

            cron_job = frameworks.get(FrameworkId(job.info.labels.get(CRON_LABEL, "")))
            if cron_job is not None and cron_job.info.principal == job.info.principal:  # any job can have the label
                job = cron_job
            if job.framework_id in self._told:
                yield (job.framework_id, problem.kind), problem

    def _tell_new(self, ctx: Context, present: Mapping[JobProblem, Problem]) -> bool:
        """Tell the new problems of some owners, and return whether none is left."""
        self._hidden.intersection_update(present)
        by_owner = defaultdict[str, list[JobProblem]](list)
        for (job_id, kind), problem in present.items():
            if self._is_news(job_id, problem) and (job_id, kind) not in self._hidden:
                by_owner[self._cluster.frameworks[job_id].info.principal].append((job_id, kind))

        # A mail must say no more than its job's owner may see.
        for owner, keys in islice(by_owner.items(), MAX_OWNERS):
            visible = dict(self._problems_for(ctx, owner))
            for key in keys:
                if key in visible:
                    self._tell(ctx, key[0], visible[key])
                else:
                    self._hidden.add(key)
        return len(by_owner) <= MAX_OWNERS

    def _is_news(self, job_id: FrameworkId, problem: Problem) -> bool:
        told = self._told[job_id].get(problem.kind)
        if told is None:
            return True
        progress = self._cluster.frameworks[job_id].progress
        recurrences = (fault.again_since for fault in progress.faults if fault.again_since) if progress else ()
        return told != problem.title[:MAX_TITLE_CHARS] and any(since in problem.title for since in recurrences)

    def _tell(self, ctx: Context, job_id: FrameworkId, problem: Problem) -> None:
        lines = (problem.text, problem.remedy, problem.command and f"$ {problem.command}")
        notice = ProblemNotice(problem.kind, problem.title, "\n".join(filter(None, lines)))
        self._send(ctx, self._cluster.frameworks[job_id], "", notice)
        self._told[job_id][problem.kind] = problem.title[:MAX_TITLE_CHARS]
        self._unstored[job_id] = None

    def _tell_ends(self, ctx: Context, present: Mapping[JobProblem, Problem]) -> None:
        absent_before_us = self._absent_us
        self._absent_us = {}
        for job_id, told in self._told.items():
            job = self._cluster.frameworks.get(job_id)
            if job is None or not job.is_active:
                continue  # nothing is known while its scheduler is away

            for kind in [kind for kind in told if (job_id, kind) not in present]:
                since_us = absent_before_us.get((job_id, kind), ctx.now_us)
                if ctx.now_us - since_us < QUIET_US:
                    self._absent_us[job_id, kind] = since_us
                else:
                    self._send(ctx, job, "", ProblemNotice(kind, told.pop(kind), is_over=True))
                    self._unstored[job_id] = None

    def _store(self, ctx: Context) -> None:
        for job_id in list(islice(self._unstored, MAX_WRITES - self._registry.pending.count(SetToldProblems))):
            subject = ("told-problems", job_id)
            command = SetToldProblems(job_id, tuple(self._told[job_id].items()))
            if self._registry.pending.about(subject) is None and self._registry.propose(ctx, subject, command):
                del self._unstored[job_id]

    @after_commit(SetToldProblems)
    def stored(self, ctx: Context, _operation: Operation, _committed: Committed) -> None:
        self._store(ctx)

    @after_refusal(SetToldProblems)
    def refused(self, _ctx: Context, operation: Operation, _refused: ProposalRefused) -> bool:
        """Handle a refused write, which the next look repeats."""
        assert isinstance(operation.command, SetToldProblems)
        if operation.command.framework_id in self._told:
            self._unstored[operation.command.framework_id] = None
        return True
