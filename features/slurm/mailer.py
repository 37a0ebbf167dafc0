"""The part of the leader that triggers mail about Slurm jobs. It notes which jobs that want mail have changed, and
gives its port `mail` their rows of `query` from before and after. A process of the port reads them, so a user's log
cannot delay the leader.

Nothing is stored. A new leader begins with the jobs as they are, so a change of leader can lose mails.
"""

from collections.abc import Mapping

import msgspec

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.composition import on_event, timer
from mesos_actor.actors.master_parts.inspection.queries import Candidate, View, number_position
from mesos_actor.actors.master_parts.leader_term import LeaderTerm
from mesos_actor.actors.master_parts.state.entries import FrameworkEntry
from mesos_actor.features.slurm import mail, request
from mesos_actor.features.slurm.query import job_row, tasks_of
from mesos_actor.protocol.ids import Address, FrameworkId, local
from mesos_actor.protocol.messages.bounds import MAX_DATA_BYTES, MAX_FEW
from mesos_actor.protocol.messages.jobs import MailSent, SendMail
from mesos_actor.protocol.messages.registry import ClusterRecords, Command, FrameworkRecord
from mesos_actor.protocol.senders import Sender

PORT = local("mail")
"""The address of the port that writes the mails, and passes them to the outbox."""
COLLECT_US = SECOND_US
"""How long changes of jobs are collected before their mails are sent."""
CLOCK_US = 30 * SECOND_US
"""How often running jobs are looked at for TIME_LIMIT_50 and the like."""
MAX_BATCH_BYTES = 4 << 20
"""The size above which one SendMail takes no further change."""
MAX_WATCHED_BYTES = 256 << 20
"""Limit on the memory of the jobs that are watched for mail. Ended jobs stay until their turn, so a port that is
too slow would let them add up.
"""


class Mailer:
    """The part of the leader that watches Slurm jobs for changes that need a mail; only masters with a mail program
    have it. It keeps at most one SendMail in flight.
    """

    def __init__(self, term: LeaderTerm) -> None:
        self._cluster = term.cluster
        self._timers = term.tables.timers
        #: Each job that wants mail -> its row at the last look, as JSON.
        self._rows: dict[FrameworkId, bytes] = {}
        self._watched_bytes = 0
        #: Those that may have changed since.
        self._changed: dict[FrameworkId, None] = {}
        self._is_sending = False

        term.operators.add_query(mail.QUERY, (self._answer, number_position))

    def _answer(self, _view: View, _match: Mapping[str, str], after: int) -> list[Candidate]:
        """One row. A client only needs to see that the query exists."""
        if after >= 1:
            return []
        return [("1", lambda: {"enabled": True}, 1)]

    @on_event("framework_loaded")
    def recover(self, ctx: Context, framework: FrameworkEntry) -> None:
        if _wants_mail(framework):
            self._watch(ctx, framework)

    @on_event("committed")
    def _committed(self, ctx: Context, _command: Command, records: ClusterRecords) -> None:
        for record in records:
            if not isinstance(record, FrameworkRecord):
                continue
            if record.framework_id in self._rows:
                self._note_change(ctx, record.framework_id)
            elif _wants_mail(record) and not record.removed:
                self._watch(ctx, record)

    def _watch(self, ctx: Context, job: FrameworkEntry | FrameworkRecord) -> None:
        row = job_row(self._cluster, ctx.now_us, job, tasks=[])
        self._keep_row(ctx, job.framework_id, msgspec.json.encode(row))
        self._timers.arm(ctx, "mail-clock", CLOCK_US)

    def _keep_row(self, ctx: Context, framework_id: FrameworkId, row: bytes) -> None:
        if self._watched_bytes + len(row) > MAX_WATCHED_BYTES:
            ctx.warn("mail_failed", text=f"{len(self._rows)} jobs wait for mail, so {framework_id} may miss some")
            return
        self._rows[framework_id] = row
        self._watched_bytes += len(row)

    def _note_change(self, ctx: Context, framework_id: FrameworkId) -> None:
        self._changed[framework_id] = None
        self._timers.arm(ctx, "mail", COLLECT_US)

    @timer("mail-clock")
    def note_time(self, ctx: Context, _rest: str) -> None:
        for framework in filter(None, map(self._cluster.frameworks.get, self._rows)):
            if framework.tasks and "TIME_LIMIT_" in framework.info.labels.get(mail.LABEL, ""):
                self._note_change(ctx, framework.framework_id)
        if self._rows:
            self._timers.arm(ctx, "mail-clock", CLOCK_US)

    @timer("mail")
    def send_changes(self, ctx: Context, _rest: str) -> None:
        if self._is_sending:
            return

        changes: list[bytes] = []
        size_bytes = 0
        while self._changed and size_bytes < MAX_BATCH_BYTES and len(changes) < MAX_FEW:
            framework_id = next(iter(self._changed))
            change = self._take_change(ctx, framework_id)
            if len(change) > MAX_DATA_BYTES:
                ctx.warn("mail_failed", text=f"job {framework_id} is too large to tell its states")
            elif change:
                changes.append(change)
                size_bytes += len(change)

        if changes:
            self._is_sending = True
            ctx.send(PORT, SendMail(tuple(changes)))

    def _take_change(self, ctx: Context, framework_id: FrameworkId) -> bytes:
        """Return an item of `SendMail.changes`; nothing if the job is forgotten."""
        cluster = self._cluster
        del self._changed[framework_id]
        before = self._rows.pop(framework_id)
        self._watched_bytes -= len(before)
        job = cluster.removed.get(framework_id) or cluster.frameworks.get(framework_id)
        if job is None or not _wants_mail(job):
            return b""

        completed = (framework for framework in cluster.completed.frameworks if framework.framework_id == framework_id)
        framework = cluster.frameworks.get(framework_id) or next(completed, None)
        after = msgspec.json.encode(job_row(cluster, ctx.now_us, job, tasks_of(framework, with_ended=True)))
        if isinstance(job, FrameworkEntry):
            self._keep_row(ctx, framework_id, after)
        return b"[%b,%b]" % (before, after)

    @handles(MailSent, sender=Sender.PORT)
    def on_sent(self, ctx: Context, _sender: Address, message: MailSent) -> None:
        self._is_sending = False
        if message.error:
            ctx.warn("mail_failed", text=message.error)
        if self._changed:
            self._timers.arm(ctx, "mail", COLLECT_US)


def _wants_mail(job: FrameworkEntry | FrameworkRecord) -> bool:
    return job.job is not None and mail.LABEL in job.info.labels and request.LABEL in job.info.labels
