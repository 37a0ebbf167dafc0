"""The leader's part for unfetched results: it names old and lost ones in `status`, and notes fetches and deletions
among the saved ones.

It stores nothing. Agents repeat their reports, and the masters' stores are asked from time to time. A master that has
missed a fetch or a deletion learns of it from the others when it is asked.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from itertools import islice

from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.composition import on_event, timer
from mesos_actor.actors.master_parts.inspection.problem_source import ProblemSource
from mesos_actor.actors.master_parts.leader_term import LeaderTerm
from mesos_actor.actors.master_parts.problems.problem import Problem, command, counted, named
from mesos_actor.actors.master_parts.state.entries import AgentEntry
from mesos_actor.features.results.rights import delete_refusal, may_delete, may_delete_checkpoint
from mesos_actor.features.results.workdirs import RESULTS
from mesos_actor.protocol.access import first_role
from mesos_actor.protocol.ids import Address, AgentId, FrameworkId, OperationId, id_number
from mesos_actor.protocol.job_keys import acting_in
from mesos_actor.protocol.messages.containers import FetchNoted, ResultsFetched
from mesos_actor.protocol.messages.results import (
    AskSavedJobs,
    DeleteResults,
    JobResults,
    ReportResults,
    ResultsDeleted,
    SavedJobs,
)
from mesos_actor.protocol.ownership import may_act_for
from mesos_actor.protocol.senders import Sender

TIMER = "old-results"
"""The timer at which the masters' stores are asked for old results."""
FIRST_POLL_US = 300 * SECOND_US
"""How long after its election a leader asks the stores."""
POLL_US = 3_600 * SECOND_US
"""The usual interval at which the stores are asked."""
MAX_JOBS = 20
"""The most jobs that get a problem of each kind, so that they do not crowd out other problems."""
MASTERS = "the masters"
"""The name of the place of saved results."""

type Places = dict[str, JobResults]
"""The name of each place that has results of one job, and those results."""


class Reminders(ProblemSource):
    """The part of the leader that knows which unfetched results are old or lost."""

    def __init__(self, term: LeaderTerm) -> None:
        self._cluster = term.cluster
        self._access = term.cluster.access
        self._tables = term.tables
        self._checkpoints = term.checkpoints
        self._reports: dict[AgentId, ReportResults] = {}
        self._old_saved: tuple[JobResults, ...] = ()

    @handles(ReportResults, sender=Sender.AGENT)
    def on_report(self, _ctx: Context, agent: AgentEntry, message: ReportResults) -> None:
        if message.old or message.lost:
            self._reports[agent.agent_id] = message
        else:
            self._reports.pop(agent.agent_id, None)

    @on_event("term_began")
    def begin(self, ctx: Context, _records: object) -> None:
        self._poll_later(ctx, FIRST_POLL_US)

    def _poll_later(self, ctx: Context, delay_us: int) -> None:
        max_age_us = self._tables.settings.results_max_age_ms * 1_000
        self._tables.timers.arm(ctx, TIMER, min(delay_us, max(SECOND_US, max_age_us)))

    @timer(TIMER)
    def on_timer(self, ctx: Context, _rest: str) -> None:
        self._reports = {name: report for name, report in self._reports.items() if name in self._cluster.agents}
        self._poll(ctx)
        self._poll_later(ctx, self._tables.settings.chore_interval_us(POLL_US))

    def _poll(self, ctx: Context) -> None:
        ctx.send(RESULTS, AskSavedJobs(OperationId(f"old-{ctx.now_us}"), "find-old"))

    # -- fetches and deletions

    @handles(ResultsFetched, sender=Sender.ANYBODY)
    def on_fetched(self, ctx: Context, sender: Address, message: ResultsFetched) -> None:
        question = AskSavedJobs(message.operation_id, "mark-fetched", message.framework_id, message.containers)
        ctx.send(RESULTS, replace(question, client=sender, principal=ctx.principal))

    @handles(DeleteResults, sender=Sender.ANYBODY)
    def on_delete(self, ctx: Context, sender: Address, message: DeleteResults) -> None:
        question = AskSavedJobs(message.operation_id, "delete", message.framework_id)
        ctx.send(RESULTS, replace(question, client=sender, principal=ctx.principal))

    @handles(SavedJobs, sender=Sender.PORT)
    def on_saved_jobs(self, ctx: Context, _sender: Address, message: SavedJobs) -> None:
        question = message.question
        if question.action == "find-old":
            self._old_saved = message.jobs
        elif not question.is_authorized and self._is_allowed(question, message.jobs):
            ctx.send(RESULTS, replace(question, is_authorized=True))
        elif question.is_authorized or not message.jobs:
            self._confirm(ctx, message)
        else:
            ctx.send(question.client, delete_refusal(question.principal, question.operation_id))

    def _is_allowed(self, question: AskSavedJobs, saved: tuple[JobResults, ...]) -> bool:
        if not saved:  # the stores still note a deletion, since the hosts that know of it may leave
            ended = self._cluster.removed.get(question.framework_id) if question.action == "delete" else None
            return ended is not None and may_delete(self._access, question.principal, ended.info)

        job = saved[0]
        if question.action == "delete":
            return may_delete(self._access, question.principal, job.owner)
        return may_act_for(job.owner.principal, acting_in(question.principal, job.owner.roles))

    def _confirm(self, ctx: Context, message: SavedJobs) -> None:
        question = message.question
        job = question.framework_id
        if any(old.framework_id == job for old in self._old_saved):
            self._old_saved = tuple(old for old in self._old_saved if old.framework_id != job)
            self._poll(ctx)  # a part of the job may still be unfetched
        if question.action == "mark-fetched":
            ctx.send(question.client, FetchNoted(question.operation_id))
            return

        agents = [
            name
            for name, report in self._reports.items()
            for results in (*report.old, *report.lost)
            if results.framework_id == job and self._access.may_see(question.principal, results.owner)
        ]
        agents += (  # a drain may have copied a checkpoint to a host on which the job has never run
            holding.agent_id
            for holding in self._checkpoints.holdings_of_job(job)
            if may_delete_checkpoint(self._access, question.principal, holding.part.writer)
        )
        problem = f"{counted(message.silent_masters, 'master')} did not answer" if message.silent_masters else ""
        tasks = sum(results.tasks for results in message.jobs)
        ctx.send(question.client, ResultsDeleted(question.operation_id, tasks, problem, tuple(dict.fromkeys(agents))))

    # -- what `status` says

    def problems(self, principal: str) -> Iterator[Problem]:
        hosts = self._cluster.agents
        reports = [(hosts[name].info.hostname, report) for name, report in self._reports.items() if name in hosts]
        lost = [(host, results) for host, report in reports for results in report.lost]
        old = [(host, results) for host, report in reports for results in report.old]
        old += ((MASTERS, results) for results in self._old_saved)
        yield from map(_of_lost, self._visible_jobs(principal, lost))
        yield from map(_of_old, self._visible_jobs(principal, old))

    def _visible_jobs(self, principal: str, found: Iterable[tuple[str, JobResults]]) -> Iterator[Places]:
        """Yield the places of each job that the asker may see, the asker's own jobs first."""
        own: dict[FrameworkId, Places] = defaultdict(dict)
        others: dict[FrameworkId, Places] = defaultdict(dict)
        for place, results in found:
            if self._access.may_see(principal, results.owner):
                (own if results.owner.principal == principal else others)[results.framework_id][place] = results
        return islice((own | others).values(), MAX_JOBS)


def _of_old(places: Places) -> Problem:
    first = next(iter(places.values()))
    number = str(id_number(first.framework_id))
    return Problem(
        kind="results-unfetched",
        severity="warning",
        title=f"Nobody has fetched the output files of job {number}",
        text=f"They are old, and take space on {named(list(places))} until they are fetched or deleted.",
        remedy=f"Fetch them where the job was submitted, or delete them with: {command('files', 'delete', number)}",
        command=command("wait", number),
        framework_id=first.framework_id,
        role=first_role(first.owner),
    )


def _of_lost(places: Places) -> Problem:
    first = next(iter(places.values()))
    number = str(id_number(first.framework_id))
    tasks = sum(results.tasks for results in places.values())
    delete = command("files", "delete", number)
    return Problem(
        kind="results-lost",
        severity="warning",
        title=f"Unfetched output files of job {number} are lost",
        text=f"The disk of {named(list(places))} was full, and took the files of {counted(tasks, 'task')}.",
        remedy=f"Run those instances again, or give up all of the job's files with: {delete}",
        command=command("submit", "--again", number),
        count=tasks,
        framework_id=first.framework_id,
        role=first_role(first.owner),
    )
