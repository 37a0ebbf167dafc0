"""Messages between registry replicas (mailbox `registry` of each master's process), and from operators to a replica.

Messages between replicas carry an `Origin`: the sender's disk, cluster and term. A replica accepts them only from a
holder of the cluster's key. Any of them may be lost, duplicated, delayed or reordered; raft/replica.py
needs no delivery guarantees. (Names and fields: Raft paper, figures 2 and 13; dissertation 9.6.)
"""

import msgspec

from mesos_actor.protocol.ids import Address, ClusterId, OperationId, Term
from mesos_actor.protocol.messages.base import Message, Value
from mesos_actor.protocol.messages.bounds import Few, Id
from mesos_actor.protocol.messages.timings import Timings
from mesos_actor.protocol.releases import FIRST_ROLLING

MAX_BACKUP_BYTES = 1 << 30
"""The largest registry backup file; a larger one is refused unread. 100,000 agents with their attributes take about 40
MB.
"""
DISK_CONDITION = "disk"
"""The kind of condition (`disk of HOST:PORT`) by which the leader reports a master's full or read-only disk."""
SLOW_DISK_CONDITION = "slow disk"
"""The kind of condition (`slow disk of HOST:PORT`) by which the leader reports a master's slow disk."""
SILENT_CONDITION = "silence"
"""The kind of condition (`silence of HOST:PORT`) by which the leader reports a follower that does not answer."""
WAITING = "waiting"
"""The reason in an answer to ChangeMasters when the leader cannot judge the request yet."""
CHANGING = "changing"
"""The reason in an answer to ChangeMasters while the change is in progress."""
UNCHANGED = "unchanged"
"""The reason in an answer to ChangeMasters when the committed list of masters is as the request wants it."""
MAX_REPLICAS = 7
"""The most masters in a cluster. Each stores the registry, and every write waits for a majority."""


class Origin(Value, frozen=True):
    """The identity and term of the Raft replica that has sent a message. `cluster_id` is empty until known;
    `storage_id` names its disk, not its host.
    """

    cluster_id: ClusterId
    storage_id: str
    term: Term
    release: str = str(FIRST_ROLLING)
    """The sender's release, without its patch number."""


class LogEntry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One entry of the Raft log."""

    index: int
    term: Term
    data: bytes


class RequestVote(Message, frozen=True):
    """A Raft candidate's request for a vote for the term in `origin`. `pre`: a pre-vote (dissertation 9.6), which
    changes no term. `transfer`: the leader requested this election, so the rule that protects a live leader does not
    apply.
    """

    origin: Origin
    last_index: int
    last_term: Term
    pre: bool = False
    transfer: bool = False


class Vote(Message, frozen=True):
    """A Raft replica's answer to RequestVote; `term` is the requested term."""

    origin: Origin
    term: Term
    granted: bool
    pre: bool = False


class AppendEntries(Message, frozen=True):
    """The Raft leader's message with its log entries after (`prev_index`, `prev_term`); none for a heartbeat. The
    answer echoes `round`. Reads wait until a majority has confirmed their round.
    """

    origin: Origin
    prev_index: int
    prev_term: Term
    commit_index: int
    round: int
    entries: tuple[LogEntry, ...] = ()
    time_us: int = 0
    """When it was sent, by the leader's clock."""
    ahead_us: int = 0
    """How far the receiver's clock is ahead of the leader's, where they differ by more than a second."""
    is_idle: bool = False
    """Every follower has everything, so the next heartbeat comes later than usual."""


class Appended(Message, frozen=True):
    """A Raft follower's answer to AppendEntries. `ok`: the follower's log matches and is durable up to `next_index` -
    1. Otherwise the leader must resend from `next_index`; 0 means that it is not the leader of the term in `origin`.
    """

    origin: Origin
    round: int
    next_index: int
    ok: bool
    time_us: int = 0
    """The send time, on the follower's clock."""
    asked_us: int = 0
    """The `time_us` of the message being answered."""
    disk_problem: str = ""
    """Why the follower's disk is full or read-only; empty if it is not."""
    syncs: Timings | None = None
    """How long the follower's last syncs took; None if it does not say."""


class InstallChunk(Message, frozen=True):
    """A chunk of the Raft leader's snapshot of the entries up to `index`. `checksum` covers the whole snapshot."""

    origin: Origin
    round: int
    index: int
    checksum: int
    total_bytes: int
    offset_bytes: int
    data: bytes


class ChunkTaken(Message, frozen=True):
    """A Raft follower's report of how much of the snapshot at `index` it has received. The leader continues
    from there.
    """

    origin: Origin
    round: int
    index: int
    received_bytes: int


class TakeOver(Message, frozen=True):
    """The Raft leader's request to an up-to-date follower to start an election now (dissertation 3.10, TimeoutNow)."""

    origin: Origin


class Hello(Message, frozen=True):
    """The handshake message of a Raft replica that founds a cluster, replaces a lost disk or joins. Answer: Hello with
    `answer` set.

    An initialized member participates only once it knows that all members are initialized. If the cluster's records
    list another disk under its name, it has lost its disk and must report that instead of voting.
    """

    origin: Origin
    members: tuple[str, ...]
    founding: bool
    learner: bool = False
    base_digest: str = ""
    answer: bool = False
    disk: str = ""
    """From a leader to an unrecognised disk: the disk registered for that master, as of `index`."""
    index: int = 0
    heard: dict[str, str] = {}
    """From a founding member: every master it knows of, including itself, with its disk."""
    on_record: bool = False
    """In an answer: the requester's disk is the one registered for its master."""
    joining: bool = False
    """From a learner: it is a new master, which waits for an operator to add it."""
    removed: str = ""
    """In answer to any message from this disk: its master was removed."""


# -- from operators -------------------------------------------------------------------------------------------------


class DescribeMember(Message, frozen=True):
    """A query for the status of any Raft replica. Answer: MemberDescription."""

    operation_id: Id[OperationId]


class Peer(Value, frozen=True):
    """The Raft leader's view of a follower: its last durable index and the time since its last answer."""

    name: str
    match_index: int
    silent_ms: int
    ahead_ms: int | None = None
    """How far its clock is ahead of the leader's."""


class MemberDescription(Message, frozen=True):
    """A reply with a Raft replica's status. `state`: `leader`, `follower`, `candidate`, `founding` (waits for the other
    members), `learner` (replaces a lost disk, cannot vote yet), `joining` (waits to be added). `silent_ms`: time since
    the leader's last message; -1: none yet. Only a leader sets `peers`.
    """

    operation_id: OperationId
    name: str
    state: str
    origin: Origin
    leader: Address
    first_index: int
    last_index: int
    commit_index: int
    applied_index: int
    snapshot_index: int
    log_bytes: int
    silent_ms: int
    missing: tuple[str, ...] = ()
    """Members that it waits for."""
    peers: tuple[Peer, ...] = ()
    condition: str = ""
    """A problem with its host; empty: none known."""
    condition_since_us: int = 0
    joining: tuple[str, ...] = ()
    """New masters that wait to be added."""
    removed: tuple[str, ...] = ()
    """Former masters."""
    version: str = ""
    """The replica's version of mesos-actor."""


class ChangeMasters(Message, frozen=True):
    """An operator's request to the leading replica to add or remove the master at `name` (`host:port`). Each request
    takes the change a step further, so repeat it. Answer: Refused with `not-leading`, or an OperationResult that is
    never `ok`, with the reason WAITING, CHANGING, UNCHANGED (which after CHANGING means that it is done) or `invalid`.
    """

    operation_id: OperationId
    name: str
    adds: bool


class TransferLeadership(Message, frozen=True):
    """An operator's request to the leading replica to transfer leadership to the master at `to` (`host:port`; empty:
    the most up-to-date one). Answer: OperationResult, once another master leads or the transfer fails.
    """

    operation_id: OperationId
    to: str = ""


class ReadRegistry(Message, frozen=True):
    """An operator's request to read the whole registry in pieces. Use `index` 0 first, then the `index` of the answer.
    A follower serves only `stale` reads, from its applied state. Answer: RegistryPiece, or Refused.
    """

    operation_id: OperationId
    stale: bool = False
    index: int = 0
    offset_bytes: int = 0


class RegistryPiece(Message, frozen=True):
    """A piece of the registry as of `index`, in the UTF-8 JSON format of raft/backup.py. `leader`, `silent_ms`: as in
    MemberDescription. A leader's data is at least as recent as the request."""

    operation_id: OperationId
    index: int
    total_bytes: int
    offset_bytes: int
    data: bytes
    leader: Address = Address("")
    silent_ms: int = 0


# -- between the mailboxes `masters` of a master and of an agent or a client -------------------------------------------


class WatchMasters(Message, frozen=True):
    """A request to a master to subscribe to the list of masters. Answer: MasterList, now and after each change while
    the link lasts.
    """


class MasterList(Message, frozen=True):
    """A message that lists the present and the former masters, as `host:port`. A newer list has more `changes`; with 0
    it says nothing.
    """

    changes: int = 0
    names: Few[Id[str]] = ()
    removed: Few[Id[str]] = ()
