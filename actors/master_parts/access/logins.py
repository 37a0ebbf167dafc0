"""The leader's handling of HTTP logins and of the expiry of keys. It also tells agents and gateways whom to admit.

A secret is made by its holder, and only its digest is registered. A browser signs in with two of them:

    `page --link`  ── SignIn(link's digest) ─────────────────────────────────────▶ leader
    browser        ── link, session ──▶ gateway ── SignIn(session's, link's) ────▶ leader

The registry exchanges the link for the session in one step, so a link works once, whichever masters are asked.
"""

import hashlib
from collections import deque
from collections.abc import Callable, Iterable
from itertools import islice
from typing import NamedTuple

import msgspec

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.composition import after_commit, recovers, timer
from mesos_actor.actors.master_parts.access.authorizer import MAX_PUSHED_BYTES
from mesos_actor.actors.master_parts.state.entries import AgentEntry
from mesos_actor.actors.master_parts.state.registry_client import Operation, PendingRequest, RegistryClient, request_of
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.protocol.ids import Address
from mesos_actor.protocol.keys import (
    LINK_VALID_MS,
    NAME_ADVICE,
    PAGE_KINDS,
    SECRET_DIGEST,
    SESSION_VALID_MS,
    is_http_user,
    key_id,
    lifetime_error,
)
from mesos_actor.protocol.messages.access import HttpSecret, SetHttpSecret, SignIn
from mesos_actor.protocol.messages.registry import (
    AddHttpSecrets,
    Committed,
    ExpireKeys,
    HttpSecretRecord,
    KeyRecord,
    SecretFilesRecord,
)
from mesos_actor.protocol.messages.scheduler import OperationResult
from mesos_actor.protocol.ownership import LOCAL, TRUSTED
from mesos_actor.protocol.senders import Sender

RETRY_US = 10 * SECOND_US
"""The delay before the write that expires keys is retried."""
POLL_US = 10_000
"""The interval at which the leader checks whether the gateways have received a new HTTP secret."""
MAX_WAIT_US = 2 * SECOND_US
"""How long a silent gateway delays the answer to whoever has registered a secret."""
MAX_EXPIRED = 1_000
"""The most keys and HTTP secrets that one registry write expires."""
NO_PAGE = "The leading master serves no HTTP; leave out --link, or have the masters started with --http on"


class _Unanswered(NamedTuple):
    request: PendingRequest
    position: int
    """The position in the change log just after the request's secret was added."""
    deadline_us: int


class Logins(TermPart):
    """The leader's part that registers HTTP secrets and expires keys and secrets. It keeps the HTTP secrets of
    `cluster.keys` equal to the registry's.
    """

    def __init__(
        self, tables: TermTables, registry: RegistryClient, have_gateways_reached: Callable[[int], bool]
    ) -> None:
        super().__init__(tables)
        self.table = tables.cluster.keys
        self.registry = registry
        self.page_url = tables.process.page_url
        """Where browsers reach the masters; empty if this master serves no HTTP."""
        self.have_gateways_reached = have_gateways_reached
        self._unanswered: deque[_Unanswered] = deque()
        self._published: tuple[HttpSecret, ...] = ()

    @recovers(HttpSecretRecord)
    def recover_secret(self, _ctx: Context, record: HttpSecretRecord) -> None:
        self.table.put_secret(record)

    @recovers(SecretFilesRecord)
    def skip_secret_files(self, _ctx: Context, _record: SecretFilesRecord) -> None:
        """Ignore the record of secret files, which only the registry needs."""

    def publish(self, ctx: Context, max_bytes: int = MAX_PUSHED_BYTES) -> None:
        """Send the key table to the agents and the gateways, and schedule the next expiry. Call it after each change of
        the table.
        """
        connected = (agent for agent in self.cluster.agents.values() if agent.connected)
        self.push(ctx, connected, max_bytes)

        secrets = self.table.http_secrets
        if secrets != self._published:
            self._published = secrets
            self.cluster.changes.note(("master",))

        if ends_us := self._ends_us():
            self.timers.reset(ctx, "key-expiry", max(0, min(ends_us.values()) - ctx.now_us))

    def push(self, ctx: Context, agents: Iterable[AgentEntry], max_bytes: int = MAX_PUSHED_BYTES) -> None:
        """Send the table to as many of `agents` as fit in `max_bytes`. The others get it with a launch or a ping."""
        table_bytes = len(msgspec.msgpack.encode(self.table.for_agents))
        for agent in islice(agents, max_bytes // table_bytes):
            agent.send_keys(ctx, self.term.number, self.table)

    # -- new secrets

    @handles(SetHttpSecret, sender=Sender.OPERATOR)
    def on_set_secret(self, ctx: Context, sender: Address, message: SetHttpSecret) -> None:
        self._add(ctx, sender, message, HttpSecret(message.digest, message.user, message.kind), message.valid_ms)

    @handles(SignIn, sender=Sender.OWNER)
    def on_sign_in(self, ctx: Context, sender: Address, message: SignIn) -> None:
        if message.signs_out:
            self._sign_out(ctx, sender, message)
        elif not is_http_user(ctx.principal) or ctx.principal not in self.table.key_holders():
            self.replies.refuse(ctx, sender, message, "unauthorized", "Only a user with a valid key can sign in")
        elif message.link:
            self._add(ctx, sender, message, HttpSecret(message.digest, ctx.principal, "session"), SESSION_VALID_MS)
        elif self.page_url:
            self._add(ctx, sender, message, HttpSecret(message.digest, ctx.principal, "link"), LINK_VALID_MS)
        else:
            self.replies.refuse(ctx, sender, message, "invalid", NO_PAGE)

    def _add(
        self, ctx: Context, sender: Address, message: SetHttpSecret | SignIn, secret: HttpSecret, valid_ms: int
    ) -> None:
        if problem := _secret_error(secret) or lifetime_error(valid_ms):
            self.replies.refuse(ctx, sender, message, "invalid", problem)
            return

        expires_us = ctx.now_us + valid_ms * 1_000 if valid_ms else 0
        record = HttpSecretRecord(key_id(secret.digest), secret, ctx.principal, ctx.now_us, expires_us)
        if secret.kind in PAGE_KINDS and secret.user in TRUSTED and (key_ids := self._cluster_key_ids()):
            # During a rotation both keys have one principal, so the sender may hold only the previous key.
            record = msgspec.structs.replace(record, cluster_key_id=key_ids[-1])
        link = message.link if isinstance(message, SignIn) else ""
        command = AddHttpSecrets((), record, link)
        # Without the id, a delayed duplicate could bring back what was spent or revoked.
        request_id = f"{ctx.principal} {secret.kind} {record.key_id}"
        self.registry.propose(ctx, (ctx.principal, message), command, request_of(ctx, sender, message), request_id)

    def _cluster_key_ids(self) -> list[str]:
        """Return a name for each valid key of the cluster, the current one first."""
        keys = self.cluster.secrets.keys()
        return [hashlib.blake2b(digest_size=8, key=key, person=b"session").hexdigest() for key in keys]

    @after_commit(AddHttpSecrets)
    def added(self, ctx: Context, operation: Operation, committed: Committed) -> None:
        for record in committed.records:
            if isinstance(record, HttpSecretRecord):
                self.table.put_secret(record)
        self.publish(ctx)

        position = self.cluster.changes.end
        self._unanswered += (_Unanswered(request, position, ctx.now_us + MAX_WAIT_US) for request in operation.requests)
        self.answer(ctx, "")

    @timer("secret-answers")
    def answer(self, ctx: Context, _rest: str) -> None:
        """Answer once the gateways know the secret, because its holder uses it at once."""
        while self._unanswered:
            request, position, deadline_us = self._unanswered[0]
            if ctx.now_us < deadline_us and not self.have_gateways_reached(position):
                self.timers.arm(ctx, "secret-answers", POLL_US)
                return
            self._unanswered.popleft()
            assert isinstance(request.message, SetHttpSecret | SignIn)
            result = OperationResult(request.message.operation_id, ok=True, data=self.page_url.encode())
            ctx.send(request.sender, result)

    # -- expiry

    def _sign_out(self, ctx: Context, sender: Address, message: SignIn) -> None:
        record = self.table.secrets.get(key_id(message.signs_out))
        if record is None:
            ctx.send(sender, OperationResult(message.operation_id, ok=True))
        elif record.secret != HttpSecret(message.signs_out, ctx.principal, "session"):
            self.replies.refuse(ctx, sender, message, "unauthorized", "You can sign out only a session of your own")
        else:
            # The registry lets no member expire anything, so the leader proposes this in its own name.
            request = PendingRequest(sender, LOCAL, message)
            self.registry.propose(ctx, (ctx.principal, message), ExpireKeys((record.key_id,)), request)

    def _ends_us(self) -> dict[str, int]:
        """Return when each key and secret that has an end is due, by its id."""
        keys = self.table.keys.values()
        ends_us = {key.key_id: key.expires_us for key in keys if key.expires_us and not key.is_expired}
        holders = self.table.key_holders()
        valid_key_ids = ("", *self._cluster_key_ids())
        for record in self.table.secrets.values():
            has_key = record.user in holders and record.cluster_key_id in valid_key_ids
            if record.secret.kind in PAGE_KINDS and not has_key:
                ends_us[record.key_id] = 0
            elif record.expires_us:
                ends_us[record.key_id] = record.expires_us
        return ends_us

    @timer("key-expiry")
    def expire(self, ctx: Context, _rest: str) -> None:
        due = sorted(name for name, end_us in self._ends_us().items() if end_us <= ctx.now_us)
        if due:
            self.registry.propose(ctx, "key-expiry", ExpireKeys(tuple(due[:MAX_EXPIRED])))
            self.timers.arm(ctx, "key-expiry", RETRY_US)  # in case the write fails
        else:
            self.publish(ctx)

    @after_commit(ExpireKeys)
    def expired(self, ctx: Context, operation: Operation, committed: Committed) -> None:
        for record in committed.records:
            if isinstance(record, KeyRecord):
                self.table.put(record)
                ctx.log("key_expired", key=record.key_id, user=record.user)
        self.publish(ctx)
        self.registry.answer_done(ctx, operation)


def _secret_error(secret: HttpSecret) -> str | None:
    if not is_http_user(secret.user):
        return f"{secret.user!r} cannot be the name of a user: {NAME_ADVICE}"
    return None if SECRET_DIGEST.fullmatch(secret.digest) else "digest: give a SHA-256 as 64 hex digits in lower case"
