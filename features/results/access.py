"""The leader's access control for saved results: an agent saves only under its own id, and a reader needs the same
rights as at that agent.
"""

from msgspec.structs import replace

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.agent_parts.client_requests import read_refusal_text
from mesos_actor.actors.master_parts.leader_term import LeaderTerm
from mesos_actor.actors.master_parts.state.entries import AgentEntry
from mesos_actor.features.results.workdirs import RESULTS, workdir_reply
from mesos_actor.protocol.ids import Address
from mesos_actor.protocol.messages.containers import FindRemovals, ListFiles, ReadFile, RemovalsFound
from mesos_actor.protocol.messages.results import ArchiveAnswer, AskArchive, SaveResults
from mesos_actor.protocol.messages.scheduler import Refused
from mesos_actor.protocol.senders import Sender


class ResultsAccess:
    """The part of the leader that authorizes saves and reads of results, and passes them to the port `results`. It has
    no state: its users repeat what is not answered.
    """

    def __init__(self, term: LeaderTerm) -> None:
        self._access = term.cluster.access
        self._tables = term.tables

    @handles(SaveResults, sender=Sender.AGENT)
    def on_save(self, ctx: Context, agent: AgentEntry, message: SaveResults) -> None:
        pieces = tuple(replace(piece, team=self._team_of(piece.owner.principal)) for piece in message.pieces)
        ctx.send(RESULTS, AskArchive(agent.address, ctx.principal, agent.agent_id, replace(message, pieces=pieces)))

    def _team_of(self, principal: str) -> str:
        is_limited = self._access.enforced and not self._access.has(principal, "all")
        return self._access.team_of(principal) if is_limited else ""

    @handles(ReadFile, ListFiles, sender=Sender.ANYBODY)
    def on_read(self, ctx: Context, sender: Address, message: ReadFile | ListFiles) -> None:
        ctx.send(RESULTS, AskArchive(sender, ctx.principal, message.agent_id, message))

    @handles(FindRemovals, sender=Sender.ANYBODY)
    def on_find_removals(self, ctx: Context, sender: Address, message: FindRemovals) -> None:
        ctx.send(sender, RemovalsFound(message.operation_id, kept_ms=self._tables.settings.results_max_age_ms))

    @handles(ArchiveAnswer, sender=Sender.PORT)
    def on_answer(self, ctx: Context, _sender: Address, message: ArchiveAnswer) -> None:
        if message.workdir:
            ctx.send(message.client, workdir_reply(message))
        elif message.owner is None or self._access.may_read_sandboxes(message.principal, message.owner):
            ctx.send(message.client, message.answer)
        else:
            text = read_refusal_text(message.principal)
            ctx.send(message.client, Refused("unauthorized", text, operation_id=message.answer.operation_id))
