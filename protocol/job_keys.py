"""The permissions of a job's key: the credential (`Command.credential`) with which a task acts for the job's owner.

Whoever shares the task's Unix user may get at the key, so the key must give nothing beyond the job's role:

    job:ann/ads     the principal of its connections, and of its messages that are not DELEGATED; it has no rights
    /job/ann/ads    the **limited** principal of the other messages; it has the role `ads`, and owns nothing
    ann             what a master or an agent makes of that, for a message that concerns only `ads` and the roles below
"""

from collections.abc import Iterable, Sequence

from mesos_actor.protocol.ids import Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.ownership import JOB_PRINCIPAL, TRUSTED

LIMITED_PRINCIPAL = "/job/"
"""The prefix of a principal that is limited to a job's role. No key file can have such a name."""

SECRET_PREFIX = "credential/"
"""The prefix of the credential's files among the secrets of a launch. No user's secret has a slash in its name."""

GANG_SECRET = "gang/key"
"""The name of `environment.GANG_KEY` among the secrets of a launch."""

DELEGATED = frozenset(
    name
    for names in (
        "Query QueryHistory Watch SubmitJob ReadJob Instruct Teardown KillByOperator PutSecret ResolveImage",
        "ReadFile ListFiles WriteFile StartExec AttachContainer SignalContainer ReadExec WriteExec ControlExec",
        "Subscribe Unsubscribe Heartbeat Accept AcceptGang Decline Revive Suppress RequestDemand AnswerInverseOffer",
        "Kill SetTimeLimits Reconcile Acknowledge ReconcileOperations AcknowledgeOperation ToExecutor StopExecutor",
        "AcknowledgeArray InstructionDone ReportProgress StartForward FindRemovals ResultsFetched SendWorkdir",
    )
    for name in names.split()
)
"""The class names of the messages that a job's key may send for its owner: those that run and follow work. None is an
operator's request, a master's or an agent's.
"""


def key_principal(user: str, roles: Sequence[str]) -> Principal:
    """Return the principal of a job's key, from its record's `user` and the job's roles. The tasks of a framework with
    several roles share one key, which therefore gets none of these roles."""
    return Principal(f"{user}/{roles[0] if len(roles) == 1 else ''}")


def account_of(principal: Principal) -> Principal:
    """Return the principal against whose limits a connection counts. A member can invent roles, and must not get more
    that way.
    """
    return Principal(principal.partition("/")[0]) if principal.startswith(JOB_PRINCIPAL) else principal


def acting_as(principal: Principal, message: Message) -> Principal:
    """Return who counts as the sender of a message from a job's key."""
    if type(message).__name__ not in DELEGATED:
        return account_of(principal)

    name = principal.removeprefix(JOB_PRINCIPAL)
    owner, has_role, _ = name.partition("/")
    return Principal(LIMITED_PRINCIPAL + name if has_role and owner not in TRUSTED else owner)


def split_limited(principal: str) -> tuple[Principal, str | None]:
    """Return the owner and the role of a limited principal; for any other principal, itself and None."""
    if not principal.startswith(LIMITED_PRINCIPAL):
        return Principal(principal), None
    owner, _, role = principal.removeprefix(LIMITED_PRINCIPAL).partition("/")
    return Principal(owner), role


def owner_of(principal: str) -> Principal:
    """Return the person behind a principal, for names and bounds. Rights must not be taken from the result."""
    owner, _ = split_limited(principal)
    return owner


def acting_in(principal: str, roles: Sequence[str]) -> Principal:
    """Return the owner of a limited principal if its role includes all of `roles`; otherwise `principal`."""
    owner, own = split_limited(principal)
    if own and roles and all(is_within(role, (own,)) for role in roles):
        return owner
    return Principal(principal)


def is_within(role: str, roles: Iterable[str]) -> bool:
    """Whether `role` is one of `roles`, or below one."""
    return any(role == own or role.startswith(f"{own}/") for own in roles)
