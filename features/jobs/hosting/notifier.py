"""The leader's side of the key `notify`: passes the end of each job that has the label to the port `notices`, which
sends mail.

Nothing is stored, so a master that dies loses the notices that it has not delivered yet. None is sent twice.
"""

from __future__ import annotations

from collections.abc import Mapping

from mesos_actor.actors.actor import Context
from mesos_actor.actors.composition import on_event
from mesos_actor.actors.master_parts.inspection.queries import Candidate, View, number_position
from mesos_actor.actors.master_parts.leader_term import LeaderTerm
from mesos_actor.features.jobs.specs.notify import NOTIFY_LABEL, NOTIFY_QUERY, are_addresses
from mesos_actor.protocol.ids import local
from mesos_actor.protocol.messages.jobs import SendNotice
from mesos_actor.protocol.messages.registry import ClusterRecords, Command, FrameworkRecord, RemoveFramework

PORT = local("notices")
"""The address of the port that mails notices."""


class Notifier:
    """The part of a master that has a notice mailed when a job ends. Only masters with a mail program have
    this part.
    """

    def __init__(self, term: LeaderTerm) -> None:
        term.operators.add_query(NOTIFY_QUERY, (self._answer, number_position))

    def _answer(self, _view: View, _match: Mapping[str, str], _after: int) -> list[Candidate]:
        """Answer the query `notify` with no rows. A client only needs to see that the query exists."""
        return []

    @on_event("committed")
    def _committed(self, ctx: Context, command: Command, records: ClusterRecords) -> None:
        if not isinstance(command, RemoveFramework):
            return
        for record in records:
            if isinstance(record, FrameworkRecord) and record.framework_id == command.framework_id:
                self._notify(ctx, record)

    def _notify(self, ctx: Context, job: FrameworkRecord) -> None:
        recipients = job.info.labels.get(NOTIFY_LABEL)
        if recipients is None:
            return
        if are_addresses(recipients):  # any framework can set the label
            ctx.send(PORT, SendNotice(recipients, job.framework_id, job.info.name, job.info.principal, job.outcome))
        else:
            ctx.warn("mail_failed", text=f"the label {NOTIFY_LABEL} of {job.framework_id} is no list of addresses")
