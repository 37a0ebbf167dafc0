"""The leader's handling of invitations to the cluster: stores them, registers the keys of those who join, and notifies
the agents.
"""

import re

import msgspec

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.composition import after_commit, recovers
from mesos_actor.actors.master_parts.access.authorizer import MAX_NAME_CHARS, MAX_PUSHED_BYTES
from mesos_actor.actors.master_parts.access.first_table import NEEDS_TABLE
from mesos_actor.actors.master_parts.access.job_keys import JobKeys
from mesos_actor.actors.master_parts.access.logins import Logins
from mesos_actor.actors.master_parts.state.key_table import KeyFiles
from mesos_actor.actors.master_parts.state.registry_client import Operation, RegistryClient, request_of
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.protocol.ids import Address
from mesos_actor.protocol.keys import UNKNOWN_INVITATION, invitation_error, key_id, redemption_error
from mesos_actor.protocol.messages.access import Invite, Join, PublishedKeys, RevokeKeys
from mesos_actor.protocol.messages.registry import (
    AddInvitation,
    AddJobKey,
    BanKey,
    BannedKeyRecord,
    Committed,
    InvitationRecord,
    KeyRecord,
    RedeemInvitation,
    RemoveKeys,
)
from mesos_actor.protocol.messages.scheduler import OperationResult
from mesos_actor.protocol.ownership import AGENT_PRINCIPAL, INVITED_PRINCIPAL
from mesos_actor.protocol.senders import Sender

JOB_KEY_PUSHED_BYTES = 256 << 10
"""The most bytes pushed to agents at once when a job's key is added or removed. It replaces MAX_PUSHED_BYTES, because
that may happen many times a second.
"""
NO_AGENTS_KEY = "The leading master lacks the key with which agents listen; rotate the cluster's key, and try again"


class Invitations(TermPart):
    """The leader's part that handles requests to invite, to join and to revoke keys. Keeps `cluster.keys` equal to the
    registry's records.
    """

    def __init__(self, tables: TermTables, registry: RegistryClient, job_keys: JobKeys, logins: Logins) -> None:
        super().__init__(tables)
        self.table = tables.cluster.keys
        self.registry = registry
        self.job_keys = job_keys
        self.logins = logins

    @recovers(KeyRecord)
    def recover_key(self, ctx: Context, record: KeyRecord) -> None:
        self.table.put(record)
        if record.framework_id:
            self.job_keys.watch(ctx)

    @recovers(InvitationRecord)
    def recover_invitation(self, _ctx: Context, record: InvitationRecord) -> None:
        self.table.put(record)

    @recovers(BannedKeyRecord)
    def recover_ban(self, _ctx: Context, record: BannedKeyRecord) -> None:
        self.table.ban(record.public)

    def use_files(self, ctx: Context, files: KeyFiles) -> None:
        """Follow this master's key directory."""
        self.table.use_files(files)
        self.composition.emit("users_added", ctx)
        self.logins.publish(ctx)

    def _propose(
        self,
        ctx: Context,
        sender: Address,
        message: Invite | Join | RevokeKeys,
        command: AddInvitation | RedeemInvitation | RemoveKeys | BanKey,
    ) -> None:
        # Without the id, a delayed duplicate could bring back what was revoked, or revoke what came later.
        request_id = f"{ctx.principal} {type(message).__name__} {message.operation_id}" if message.operation_id else ""
        self.registry.propose(ctx, (ctx.principal, message), command, request_of(ctx, sender, message), request_id)

    @handles(Invite, sender=Sender.OPERATOR)
    def on_invite(self, ctx: Context, sender: Address, message: Invite) -> None:
        problem = invitation_error(message.user, message.uses, message.valid_ms, message.key_valid_ms)
        if not problem and message.user and not self.cluster.access.enforced:
            problem = NEEDS_TABLE
        if problem := problem or self._agents_error(message.user):
            self.replies.refuse(ctx, sender, message, "invalid", problem)
            return
        expires_us = ctx.now_us + message.valid_ms * 1_000
        command = AddInvitation(
            message.public, message.user, message.uses, expires_us, ctx.principal, ctx.now_us, message.key_valid_ms
        )
        self._propose(ctx, sender, message, command)

    def _agents_error(self, user: str) -> str | None:
        published = self.table.files.published
        return NO_AGENTS_KEY if not user and published.text and not published.agents_secret else None

    @after_commit(AddInvitation)
    def invited(self, ctx: Context, operation: Operation, committed: Committed) -> None:
        self._apply(committed)
        self.composition.emit("users_added", ctx)
        self.registry.answer_done(ctx, operation)

    @after_commit(AddJobKey)
    def job_key_added(self, ctx: Context, operation: Operation, committed: Committed) -> None:
        """Send a job's committed key to the agents. The job's own hosts come first, because a program such as `srun`
        contacts them as soon as it starts.
        """
        self._apply(committed)
        assert isinstance(operation.command, AddJobKey)
        if job := self.cluster.frameworks.get(operation.command.framework_id):
            agent_ids = dict.fromkeys(task.agent_id for task in job.tasks.values())
            agents = filter(None, map(self.cluster.agents.get, agent_ids))
            self.logins.push(ctx, (agent for agent in agents if agent.connected))

        self.logins.publish(ctx, JOB_KEY_PUSHED_BYTES)
        self.job_keys.watch(ctx)

    def _apply(self, committed: Committed) -> None:
        for record in committed.records:
            if isinstance(record, KeyRecord | InvitationRecord):
                self.table.put(record)

    @handles(Join, sender=Sender.ANYBODY)
    def on_join(self, ctx: Context, sender: Address, message: Join) -> None:
        """Handle a request to join with an invitation's token. Only a request that may succeed reaches the registry, so
        a spent token writes nothing. The registry decides between those that race.
        """
        name = ctx.principal.removeprefix(INVITED_PRINCIPAL)
        invitation = self.table.invitations.get(name) if name != ctx.principal else None
        known = self.table.keys.get(key_id(message.public))
        if invitation is None:
            self.replies.refuse(ctx, sender, message, "invalid", UNKNOWN_INVITATION)
        elif known is not None and known.is_expired:
            self.replies.refuse(
                ctx, sender, message, "invalid", "This invitation's key has expired; get a new invitation"
            )
        elif known is not None and known.invitation_id == name and not known.retired_until_us:
            self._welcome(ctx, sender, message, known)  # the first answer was lost
        elif problem := redemption_error(invitation, ctx.now_us) or self._agents_error(invitation.user):
            self.replies.refuse(ctx, sender, message, "invalid", problem)
        elif not message.public:
            ctx.send(sender, OperationResult(message.operation_id, ok=True))
        else:
            hostname = re.sub(r"[^A-Za-z0-9._-]", "_", message.hostname[:MAX_NAME_CHARS])
            self._propose(ctx, sender, message, RedeemInvitation(name, message.public, hostname, ctx.now_us))

    @after_commit(RedeemInvitation)
    def joined(self, ctx: Context, operation: Operation, committed: Committed) -> None:
        self._apply(committed)
        key = next((record for record in committed.records if isinstance(record, KeyRecord)), None)
        if key is None:  # a repeated request, whose key has been revoked since
            self.registry.answer_refused(ctx, operation, "invalid", UNKNOWN_INVITATION)
            return
        ctx.log("key_joined", key=key.key_id, user=key.user, hostname=key.hostname, invited_by=key.invited_by)
        if key.user:
            self.logins.publish(ctx)
        for request in operation.requests:
            assert isinstance(request.message, Join)
            self._welcome(ctx, request.sender, request.message, key)

    def _welcome(self, ctx: Context, to: Address, message: Join, key: KeyRecord) -> None:
        published = self.table.files.published
        data = msgspec.msgpack.encode(PublishedKeys(published.text) if key.user else published)
        ctx.send(to, OperationResult(message.operation_id, ok=True, data=data))

    @handles(RevokeKeys, sender=Sender.OPERATOR)
    def on_revoke_keys(self, ctx: Context, sender: Address, message: RevokeKeys) -> None:
        for public, user in self.table.files.authorized.items():
            if key_id(public.decode()) == message.name and not user.startswith(AGENT_PRINCIPAL):
                self._propose(ctx, sender, message, BanKey(public.decode(), user))
                return
        self._propose(ctx, sender, message, RemoveKeys(message.name, message.spares_hosts))

    @after_commit(BanKey)
    def banned(self, ctx: Context, operation: Operation, committed: Committed) -> None:
        for record in committed.records:
            if isinstance(record, BannedKeyRecord):
                self.table.ban(record.public)
        self.revoked(ctx, operation, committed)

    @after_commit(RemoveKeys)
    def revoked(self, ctx: Context, operation: Operation, committed: Committed) -> None:
        self._apply(committed)
        self.logins.publish(ctx, MAX_PUSHED_BYTES if operation.requests else JOB_KEY_PUSHED_BYTES)
        self.registry.answer_done(ctx, operation)
