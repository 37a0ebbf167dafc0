"""Messages and values for access control: the access table, the audit log, secrets, and invitations."""

from typing import Annotated, Literal

from msgspec import Meta

from mesos_actor.protocol.ids import FrameworkId, OperationId, Principal, Role
from mesos_actor.protocol.messages.base import Message, Value
from mesos_actor.protocol.messages.bounds import Few, Id, Many, Text
from mesos_actor.protocol.messages.quotas import Quota, TimeLimit

# -- secrets: values that tasks get as files, and that specs name without holding them ---------------------------------

MAX_SECRET_BYTES = 64 << 10
"""The largest size of a secret's value."""


class SecretValue(Value, frozen=True):
    """A secret in clear text. It is sent only over encrypted links, and never persisted."""

    name: Id[str]
    data: Annotated[bytes, Meta(max_length=MAX_SECRET_BYTES)]

    def __repr__(self) -> str:
        return f"SecretValue({self.name!r}, {len(self.data)} bytes)"


class PutSecret(Message, frozen=True):
    """A request to create or replace a secret of a role, for a principal that may use the role. Answer:
    OperationResult.

    If the name has `passed_variables.LASTING_PREFIX` and the owner has such a secret with an equal value in the role,
    that one is renewed instead. The answer's data is the name to use. So equal variables give equal definitions, and
    the name tells nothing about them.
    """

    operation_id: Id[OperationId]
    role: Id[Role]
    secret: SecretValue
    job: Id[FrameworkId] = FrameworkId("")
    """For such a name: the job whose owner is to own the secret; empty: the sender owns it."""
    dry_run: bool = False
    """Store nothing, and only answer."""


class RemoveSecret(Message, frozen=True):
    """A request to delete a secret of a role. Running tasks keep their copies. Answer: OperationResult."""

    operation_id: Id[OperationId]
    role: Id[Role]
    name: Id[str]


# -- invitations -------------------------------------------------------------------------------------------------------


class PublishedKeys(Value, frozen=True):
    """The contents of the cluster's key files that a host receives when it joins."""

    text: Text = ""
    """The content of `cluster.pub`."""
    agents_secret: Id[str] = ""
    """The content of `agents.key`, for agents only."""

    def __repr__(self) -> str:
        return f"PublishedKeys({self.text!r})"


class Invite(Message, frozen=True):
    """An operator's request to create an invitation, whose holder may register `uses` keys of its own. Answer:
    OperationResult.
    """

    operation_id: Id[OperationId]
    public: Id[str]
    """The invitation's key. Its secret is only in the token."""
    user: Id[str]
    """The principal of the keys that the invitation admits; empty: they are agents' keys."""
    uses: int
    valid_ms: int
    key_valid_ms: int = 0
    """How long each of a user's keys lasts after it was registered; 0: until it is revoked."""


class Join(Message, frozen=True):
    """A request from the holder of an invitation to register a key. Answer: OperationResult, whose `data` is
    PublishedKeys. A repeat gets the same answer, and uses nothing up.
    """

    operation_id: Id[OperationId]
    public: Id[str]
    """The public key to register. Empty: only check whether the invitation is valid."""
    hostname: Id[str]


HttpSecretKind = Literal["http", "sasl", "link", "session"]
"""The kinds of HTTP secrets. `http` and `sasl` are for programs. A `link` admits nobody, but can be exchanged once for
a browser's `session`.
"""


class HttpSecret(Value, frozen=True):
    """The digest, user and kind of an HTTP secret, by which a server recognises the secret."""

    digest: Id[str]
    user: Id[Principal]
    kind: HttpSecretKind


class SetHttpSecret(Message, frozen=True):
    """An operator's request to register a program's secret in place of the user's previous one. Answer:
    OperationResult.
    """

    operation_id: Id[OperationId]
    digest: Id[str]
    user: Id[Principal]
    kind: Literal["http", "sasl"]
    valid_ms: int = 0
    """The secret's lifetime; 0: until it is revoked."""


class SignIn(Message, frozen=True):
    """A request to register a sign-in link to the web page for the sender. Answer: OperationResult, whose `data` is the
    masters' URL.
    """

    operation_id: Id[OperationId]
    digest: Id[str]
    link: Id[str] = ""
    """If set, the sender's link with this digest is spent, and `digest` is that of a session."""
    signs_out: Id[str] = ""
    """If set, the sender's session with this digest ends instead, unless it has ended already. `digest` is then
    empty."""


class RevokeKeys(Message, frozen=True):
    """An operator's request to remove keys, HTTP secrets and invitations; see RemoveKeys. The id of a user's key in a
    file bans that key. Answer: OperationResult.
    """

    operation_id: Id[OperationId]
    name: Id[str]
    spares_hosts: bool = False


# -- the access table and the audit log --------------------------------------------------------------------------------


class AccessRule(Value, frozen=True):
    """The rights of one principal or group. A principal has the rights of its own rule and of its groups' rules."""

    name: Id[str]
    """A principal, or `@` and the name of a group."""
    members: Few[Id[Principal]] = ()
    """The principals of a group."""
    users: Few[Id[str]] = ()
    """The Unix users that tasks may run as; the first is the default. `:agent` stands for the agent's own user,
    and `:own` for the account with each principal's name."""
    roles: Few[Id[Role]] = ()
    """The roles that frameworks may use, each with the roles below it."""
    rights: Few[Id[str]] = ()
    """Keys of `RIGHTS` in protocol/access.py."""
    network: Id[str] = ""
    """The network of tasks that ask for the host's: `host` or `bridge`. The first rule that names one decides."""
    segment: Id[str] = ""
    """`1` to `15`: other segments' containers cannot reach its tasks' published ports. `open`: they can. The first rule
    that names one decides."""


class AccessTable(Value, frozen=True):
    """The cluster's access control table: all access rules, ordered by name."""

    rules: Few[AccessRule] = ()
    enforced: bool = False
    """False: the rules are ignored, and every client may use any role and user and see every task."""


class ChangeAccess(Message, frozen=True):
    """An operator's request to add or replace access `rules`, and to delete those named in `removed`. Answer:
    OperationResult.
    """

    operation_id: Id[OperationId]
    rules: Few[AccessRule] = ()
    removed: Few[Id[str]] = ()
    enforced: bool = True


class RoleWeight(Value, frozen=True):
    """A role's weight in fair sharing, in thousandths."""

    role: Id[Role]
    weight_milli: int


class Teams(Value, frozen=True):
    """The content of a file of teams: the access table, and the roles' quotas, weights and time limits."""

    table: AccessTable = AccessTable()
    quotas: Many[Quota] = ()
    weights: Many[RoleWeight] = ()
    time_limits: Few[TimeLimit] = ()


class ApplyTeams(Message, frozen=True):
    """An operator's request to replace the access table and all quotas, weights and time limits atomically. Answer:
    OperationResult.
    """

    operation_id: Id[OperationId]
    based_on: Id[str]
    """The digest of the teams that the sender has seen. The request is refused if they have changed since."""
    dry_run: bool
    """Change nothing. The answer's `data` has a line for the objection that `force` would override, if there is
    one, and for each waiting job that the new limits would never let start."""
    force: bool
    """Accept quotas that would otherwise be refused, as with `UpdateQuotas.force`."""
    teams: Teams


class AuditLine(Value, frozen=True):
    """An entry of the audit log: one request that a leader has received."""

    position: tuple[int, int]
    """The leader's term, and the request's number in that term."""
    time_us: int
    principal: str
    source: str
    """The IP address that the request came from."""
    order: str
    """The text of the request."""
    answer: str = ""
    """`ok`, or the reason and text of the refusal; empty if the request is not answered, or its leader died first."""


class OrderServed(Message, frozen=True):
    """A message that reports a request which a master's port has answered itself. The master passes it on to the
    leader, for the audit log.
    """

    principal: Id[str]
    source: Id[str]
    """From a port, the node that sent the request; between masters, as in AuditLine."""
    order: Id[str]
    answer: Id[str]


class ContainersEntered(Message, frozen=True):
    """A message in which an agent reports requests to run a command in a container, attach to it or signal it, for the
    audit log.
    """

    requests: Few[OrderServed]
