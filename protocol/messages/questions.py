"""The messages that every client needs: queries, leader discovery, and the general replies.

Each command loads this module, so it imports no other messages. `clients` and `scheduler` pass its names on.
"""

from collections.abc import Callable, Mapping

from mesos_actor.protocol.ids import Address, OperationId, Term
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.bounds import Data, Few, Id, Match, Row, Text
lazy from mesos_actor.protocol.rows.jobs import JobRow

MAX_HOLD_MS = 60_000
"""The longest time for which the leader holds back its answer to a long-polling query."""
CONDITIONS: Mapping[str, Callable[[JobRow], bool]] = {
    "started": lambda row: row["state"] != "disconnected",
    "over": lambda row: row["state"] == "removed" and not row.get("stopping"),
}
"""The conditions that a query can wait for, as tests of a framework's row: its scheduler runs or has ended; it has
ended, and so has its last task.
"""
MAX_PAGE = 1_000
"""The maximum number of rows in one reply."""


class Query(Message, frozen=True):
    """A client's query of the cluster's state. `what`: `status`, `agents`, `frameworks`, `tasks`, `offers`, `roles`,
    `why`, `events`, `maintenance`, `problems`, `access`, `audit`, `secrets`, `quotas`, `resources`, `volumes`, `keys`,
    `cluster-keys`, `queue`, `timeline`, `shares`. `match` filters by field equality (`{"framework_id": …, "task_id": …,
    "state": …}`). Answer: QueryResult, or Refused.

    `endpoints` lists the ready tasks of `{"service": …}`. `fit` says why no host can take a task; see `Needs`."""

    operation_id: Id[OperationId]
    what: Id[str]
    match: Match = {}
    after: Text = ""
    """The `next` of the page before; empty: from the start."""
    limit: int = MAX_PAGE
    until: Id[str] = ""
    """One of `CONDITIONS`, for `frameworks` with a `framework_id`: the leader holds its answer back until that is true,
    for at most `hold_ms` and `MAX_HOLD_MS`. One that holds too many answers at once."""
    hold_ms: int = 0


class QueryResult(Message, frozen=True):
    """The reply to a query: one page of results. `rows`: one JSON object each. `next`: the cursor of the next page,
    empty on the last.
    """

    operation_id: Id[OperationId]
    rows: Few[Row] = ()
    next: Text = ""
    gap: Text = ""
    """A sentence for the user if rows may be missing or outdated, as when the history cannot be written."""


class WhoLeads(Message, frozen=True):
    """A query for the address of the leading master. Any master answers with Leader."""

    operation_id: Id[OperationId] = OperationId("")


class Leader(Message, frozen=True):
    """A reply with the address of the leading master; empty if unknown. Answer to WhoLeads."""

    address: Id[Address]
    operation_id: Id[OperationId] = OperationId("")


class OperationResult(Message, frozen=True):
    """The answer to an operation that carried an id: `ok`, or a machine-readable `reason` with a text for people."""

    operation_id: Id[OperationId]
    """The id that the operation was given."""
    ok: bool
    """Whether it has succeeded."""
    reason: Text = ""
    """Why not, as a word for programs, such as `invalid` or `unknown`."""
    text: Text = ""
    """Why it has failed, for people."""
    data: Data = b""
    """The answer's content, for operations that have one."""
    cause: Text = ""
    """Why a resource operation was `invalid`, where a scheduler can act on it: its `offers` were no longer valid, or
    the volume to shrink is `unmeasured` or `too-full`."""


ASK_ELSEWHERE = frozenset({"not-leading", "deposed"})
"""Reasons of Refused after which another master should be asked."""
OTHER_TERM = "other-term"
"""The reason for refusing a RegisterAgent that was meant for another leader term."""


class Refused(Message, frozen=True):
    """The reply that refuses a message, with the reason. `fatal`: the sender's session is over (removed, failed over,
    not authorized).

    Reasons: `not-leading` (`leader` names the leader, if known), `not-subscribed`, `removed`, `failed-over`, `moved` (a
    native driver uses another gateway now), `invalid`, `unauthorized`, `malformed`, `unknown-message`, `full`,
    `other-term` (for a RegisterAgent), `other-release`. With two further reasons the message may still have taken
    effect: `unavailable` (timeout) and `deposed` (this master lost leadership before it knew the result; `leader` as
    above). A retry with the same operation id is always safe: it is applied once, under any leader."""

    reason: Text
    text: Text
    fatal: bool = False
    leader: Id[Address] = Address("")
    operation_id: Id[OperationId] = OperationId("")
    about: Id[str] = ""
    """The class of the message that was refused."""
    term: Term = Term(0)
    """The term of `leader`; 0: unknown."""
    has_expired: bool = False
    """With `removed`, for a Subscribe: the framework was away for longer than its failover timeout."""
