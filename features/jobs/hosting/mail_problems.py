"""What `status` says about the mails that the leader could not deliver."""

from collections.abc import Iterator, Sequence

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.master_parts.inspection.problem_source import ProblemSource
from mesos_actor.actors.master_parts.leader_term import LeaderTerm
from mesos_actor.actors.master_parts.problems.problem import Problem, counted
from mesos_actor.protocol.ids import Address
from mesos_actor.protocol.messages.jobs import MailFailure, ReportMail
from mesos_actor.protocol.senders import Sender


class MailProblems(ProblemSource):
    """The part of the leader that knows its outbox's failures. Only masters with a mail program have this part."""

    def __init__(self, term: LeaderTerm) -> None:
        self._cluster = term.cluster
        self._failures: tuple[MailFailure, ...] = ()

    @handles(ReportMail, sender=Sender.PORT)
    def on_report(self, _ctx: Context, _sender: Address, message: ReportMail) -> None:
        self._failures = message.failures

    def problems(self, principal: str) -> Iterator[Problem]:
        is_operator = self._cluster.access.has(principal, "all")
        visible = [failure for failure in self._failures if is_operator or failure.owner == principal]
        for is_lost in (True, False):
            failures = [failure for failure in visible if failure.is_lost == is_lost]
            if failures:
                yield _describe(failures, is_operator)


def _describe(failures: Sequence[MailFailure], is_operator: bool) -> Problem:
    example = failures[-1]
    count = sum(failure.count for failure in failures)
    # What a script prints may hold a password, or the secret address of a chat.
    output = f": {example.output}" if is_operator and example.output else "."
    remedy = "Check the job's addresses. An operator can check the leading master's mail program."
    return Problem(
        kind="mail-lost" if example.is_lost else "mail-delayed",
        severity="warning",
        title=f"{counted(count, 'notification')} {'could not be' if example.is_lost else 'cannot be'} delivered",
        text=f"For job {example.job_number}, {example.reason}{output}",
        remedy=remedy if example.is_lost else f"{remedy} Each notification is tried for a day.",
        since_us=min(failure.since_us for failure in failures),
        count=count,
    )
