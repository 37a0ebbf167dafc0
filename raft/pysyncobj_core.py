"""The adapter to pysyncobj, which provides Raft's terms, elections, vote rule and commit rule. No other module uses
pysyncobj.

Stock pysyncobj 0.3.17 loses acknowledged writes under ordinary faults and unpickles untrusted data. So only the tick of
`SyncObj` (campaigning, committing, stepping down) and its vote handling are used. The followers' log, replication,
snapshots, the state machine, the journal and the network are ours (replica.py). We override private names of exactly
this version, so the version and the source are checked at import.

We load a private copy of the module and replace its clock and poller there, so other users of pysyncobj in the same
program are not affected.
"""

import hashlib
import importlib.util
import math
import random
import sys
import zlib
from collections.abc import Callable
from pathlib import Path
from types import ModuleType
from typing import Any, Literal, Protocol

import msgspec
from pysyncobj.config import SyncObjConf
from pysyncobj.node import Node
from pysyncobj.transport import Transport

from mesos_actor.protocol.errors import ConfigError
from mesos_actor.raft.log import Journal
from mesos_actor.runtime.socket_repair import restore_inet_ntop

restore_inet_ntop()

PINNED_VERSION = "0.3.17"
"""The one version of pysyncobj that this module works with."""
PINNED_SHA256 = "e8bdf06797085d734df86e24ab4802fe87893dff77268565ec036f7ad4a1cfe4"
"""The hash of pysyncobj/syncobj.py."""
_OWN_NAME = "pysyncobj._mesos_actor_engine"

type State = Literal["follower", "candidate", "leader"]
_STATES: tuple[State, ...] = ("follower", "candidate", "leader")
_LEADER = _STATES.index("leader")


class Timing(msgspec.Struct, frozen=True, kw_only=True):
    """Raft timing in milliseconds. The election timeout is random between its two bounds."""

    election_min_ms: int = 500
    """The shortest silence of the leader after which a follower stands for election."""
    election_max_ms: int = 1_000
    """The longest silence of the leader after which a follower stands for election."""
    heartbeat_ms: int = 100
    """The time between the leader's heartbeats."""
    idle_factor: float = 3.5
    """Heartbeats are this many times further apart while nothing is written or read, and all followers answer."""
    fallback_ms: int = 1_000
    """A leader steps down after this long without replies from a majority."""
    lost_link_ms: int = 100
    """A follower whose link to the leader broke (kill -9 closes it at once) requests votes within this time."""
    max_doublings: int = 4
    """How often elections that do not last may double the timeouts."""


class ElectionBackoff:
    """Exponential back-off for Raft's election timeouts. It doubles them with each term that is over soon, and halves
    them for each SETTLED_S that a term lasts.

    The first two elections in a row change nothing, since the second may be due to a split vote.
    """

    SETTLED_S = 30.0

    def __init__(self, term: int, max_doublings: int) -> None:
        self._max_level = max_doublings + 1
        self.is_excused = False
        """Whether the next election has a cause other than a timeout: a broken link to the leader, or a transfer."""
        self._term = term
        self._since_s = -math.inf
        self._level = 0

    def slowdown(self, term: int, now_s: float) -> int:
        """Note the current term, and return the factor for the timeouts."""
        periods = int(min(self._max_level, (now_s - self._since_s) / self.SETTLED_S))
        level = max(0, self._level - periods)
        if term != self._term:
            level = min(self._max_level, level + (not periods and not self.is_excused))
            self._term = term
            self._since_s = now_s
            self._level = level
            self.is_excused = False
        return 1 << max(0, level - 1)

    def has_noted(self, term: int) -> bool:
        """Whether `slowdown` has seen this term, after which its factor can only fall."""
        return term == self._term


class Hooks(Protocol):
    """Callbacks from the Raft engine to the replica that owns it."""

    def ask_for_vote(self, peer: str, term: int, last_index: int, last_term: int) -> None: ...
    def give_vote(self, peer: str, term: int) -> None: ...
    def send_entries(self) -> None:
        """Send every follower what it lacks, or a heartbeat."""


def load(source: Path | None = None) -> ModuleType:
    """A private copy of pysyncobj.syncobj. Raises ConfigError unless it is exactly the pinned one."""
    version = importlib.import_module("pysyncobj.version").VERSION
    found = importlib.util.find_spec("pysyncobj")
    assert found is not None and found.origin is not None
    path = source or Path(found.origin).with_name("syncobj.py")
    digest = hashlib.sha256(path.read_bytes()).hexdigest()
    if version != PINNED_VERSION or digest != PINNED_SHA256:
        raise ConfigError(
            f"pysyncobj: version {version} with source {digest[:12]} is installed, but the registry is built on "
            f"exactly {PINNED_VERSION} with {PINNED_SHA256[:12]}; install pysyncobj=={PINNED_VERSION}"
        )
    spec = importlib.util.spec_from_file_location(_OWN_NAME, path)
    assert spec is not None and spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    sys.modules[_OWN_NAME] = module
    spec.loader.exec_module(module)
    module.monotonicTime = lambda: _CLOCK[0]  # type: ignore[attr-defined]
    module.createPoller = lambda *_: _NoPoller()  # type: ignore[attr-defined]
    return module


_CLOCK = [0.0]
"""The time in seconds of the replica that is being called; every call of a RaftEngine sets it first."""


class _NoPoller:
    def poll(self, _timeout_s: float) -> None:
        """Does nothing: the owner drives the engine."""


_MODULE = load()
_SyncObj: Any = _MODULE.SyncObj


class _Peer(Node):  # type: ignore[misc]
    """A node with a deterministic hash, so that set order does not depend on the process's string hashing."""

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self._hash = zlib.crc32(name.encode())

    def __hash__(self) -> int:
        return self._hash


class _Votes(Transport):  # type: ignore[misc]
    """A pysyncobj Transport that carries only vote requests and votes."""

    @property
    def ready(self) -> Literal[True]:
        return True

    def __init__(self, hooks: Hooks) -> None:
        super().__init__(None, None, None)
        self._hooks = hooks

    def send(self, node: Any, message: dict[str, Any]) -> bool:
        if message["type"] == "request_vote":
            self._hooks.ask_for_vote(node.id, message["term"], message["last_log_index"], message["last_log_term"])
        elif message["type"] == "response_vote":
            self._hooks.give_vote(node.id, message["term"])
        else:
            raise AssertionError(f"pysyncobj sent {message['type']}")
        return True


class _Core(_SyncObj):  # type: ignore[misc]
    """SyncObj with everything but elections and the commit rule taken out."""

    _SyncObj__raftState: int
    _SyncObj__raftCurrentTerm: int
    _SyncObj__votedForNodeId: str | None
    _SyncObj__raftLeader: _Peer | None
    _SyncObj__selfNode: _Peer
    _SyncObj__otherNodes: set[_Peer]
    _SyncObj__raftCommitIndex: int
    _SyncObj__raftLastApplied: int
    _SyncObj__raftElectionDeadline: float
    _SyncObj__newAppendEntriesTime: float

    def __init__(self, me: str, others: tuple[str, ...], timing: Timing, hooks: Hooks, rng: random.Random) -> None:
        self._hooks = hooks
        self._timing = timing
        self._rng = rng
        self.slowdown = 1
        config = SyncObjConf(
            autoTick=False,
            appendEntriesPeriod=timing.heartbeat_ms / 1_000,
            raftMinTimeout=timing.election_min_ms / 1_000,
            raftMaxTimeout=timing.election_max_ms / 1_000,
            connectionTimeout=max(3.5, timing.election_max_ms / 1_000),
        )
        peers = [_Peer(other) for other in others]
        super().__init__(_Peer(me), peers, config, nodeClass=_Peer, transport=_Votes(hooks))
        for peer in peers:
            self._SyncObj__connectedNodes.add(peer)  # sends are bounded and may be lost anyway

    # Names as Python mangles them in SyncObj.

    def _SyncObj__generateRaftTimeout(self) -> float:
        timing = self._timing
        timeout_ms = timing.election_min_ms + (timing.election_max_ms - timing.election_min_ms) * self._rng.random()
        return self.slowdown * timeout_ms / 1_000

    def _SyncObj__sendAppendEntries(self) -> None:
        self._SyncObj__newAppendEntriesTime = _CLOCK[0] + self._timing.heartbeat_ms / 1_000
        self._hooks.send_entries()

    def _SyncObj__applyLogEntries(self) -> bool:
        return False  # the owner applies, in bounded pieces

    def _checkCommandsToApply(self) -> None:
        """Does nothing: commands go into the log by `RaftEngine.append`."""

    def _SyncObj__tryLogCompaction(self) -> None:
        """Does nothing: the owner takes snapshots."""


class RaftEngine:
    """A wrapper of pysyncobj that keeps a replica's term, vote, role and commit index. Times are seconds of the owner's
    monotonic clock.

    `tick` must be called only while everything in the journal is synced: it counts this replica's own copy.
    """

    def __init__(
        self,
        me: str,
        others: tuple[str, ...],
        journal: Journal,
        hooks: Hooks,
        timing: Timing,
        rng: random.Random,
        now_s: float,
    ) -> None:
        _CLOCK[0] = now_s
        self.me = me
        self.others = others
        self.journal = journal
        self._timing = timing
        self._core = _Core(me, others, timing, hooks, rng)
        self._peers = {other: _Peer(other) for other in others}
        self._core._SyncObj__raftLog = journal
        self._core._SyncObj__needLoadDumpFile = False
        self._core._SyncObj__raftCurrentTerm = max(journal.getCurrentTerm(), journal.last_term)
        voted_for = journal.getVotedForNodeId() if journal.getCurrentTerm() >= journal.last_term else None
        self._core._SyncObj__votedForNodeId = voted_for
        self.rebase(journal.first_index)

    def set_members(self, me: str, others: tuple[str, ...], now_s: float) -> None:
        """Count majorities among these members from now on. A new member has acknowledged nothing, and has just been
        heard.
        """
        core = self._core
        before = self._peers
        self.me = me
        self.others = others
        self._peers = {other: _Peer(other) for other in others}
        core._SyncObj__selfNode = _Peer(me)
        core._SyncObj__otherNodes = set(self._peers.values())
        core._SyncObj__connectedNodes = set(self._peers.values())
        if self.leads:
            core._SyncObj__raftLeader = core._SyncObj__selfNode
        for other in self._peers.keys() - before.keys():
            self.matched(other, 0)
            self.heard_from(other, now_s)

    # -- status -------------------------------------------------------------------------------------------------------

    @property
    def state(self) -> State:
        return _STATES[self._core._SyncObj__raftState]

    @property
    def leads(self) -> bool:
        return self._core._SyncObj__raftState == _LEADER

    @property
    def term(self) -> int:
        return self._core._SyncObj__raftCurrentTerm

    @property
    def voted_for(self) -> str | None:
        return self._core._SyncObj__votedForNodeId

    @property
    def leader(self) -> str:
        """The leader as known to this replica; empty if none."""
        node = self._core._SyncObj__raftLeader
        return "" if node is None else str(node.id)

    @property
    def commit_index(self) -> int:
        return self._core._SyncObj__raftCommitIndex

    @property
    def applied_index(self) -> int:
        return self._core._SyncObj__raftLastApplied

    @applied_index.setter
    def applied_index(self, index: int) -> None:
        assert self.applied_index <= index <= self.commit_index
        self._core._SyncObj__raftLastApplied = index

    @property
    def election_deadline_s(self) -> float:
        return self._core._SyncObj__raftElectionDeadline

    @election_deadline_s.setter
    def election_deadline_s(self, at_s: float) -> None:
        self._core._SyncObj__raftElectionDeadline = at_s

    @property
    def slowdown(self) -> int:
        """The factor by which election timeouts, and a leader's wait for its majority, are longer than in `Timing`."""
        return self._core.slowdown

    @slowdown.setter
    def slowdown(self, factor: int) -> None:
        self._core.slowdown = factor

    @property
    def next_heartbeat_s(self) -> float:
        return self._core._SyncObj__newAppendEntriesTime

    # -- time ---------------------------------------------------------------------------------------------------------

    def tick(self, now_s: float, grace_s: float, may_be_busy: Callable[[str, float], bool]) -> None:
        """Campaign after the election timeout, commit entries that a majority has, and step down if no majority has
        answered for `fallback_ms` and `grace_s`. A follower counts as answering while `may_be_busy(name, silent_s)`."""
        assert not self.journal.dirty, "the commit rule counts our own copy, which must be safe"
        _CLOCK[0] = now_s
        config = self._core.conf
        timeout_s = self._timing.fallback_ms / 1_000 * self.slowdown + grace_s
        is_excused = self.leads and self._has_busy_majority(now_s, timeout_s, may_be_busy)
        config.leaderFallbackTimeout = math.inf if is_excused else timeout_s
        if self.leads or now_s > self.election_deadline_s:  # otherwise pysyncobj has nothing to do
            self._core.doTick(0.0)
        config.leaderFallbackTimeout = timeout_s  # for `tick_at_rest`

    def _has_busy_majority(self, now_s: float, timeout_s: float, may_be_busy: Callable[[str, float], bool]) -> bool:
        """Whether we have a majority only with the followers that may be busy. Nobody is probed otherwise."""
        answered_s = self._core._SyncObj__lastResponseTime
        silences_s = {name: now_s - answered_s[peer] for name, peer in self._peers.items()}
        overdue = [name for name, silent_s in silences_s.items() if silent_s >= timeout_s]
        spare = len(self.others) // 2
        if len(overdue) <= spare:
            return False
        return sum(not may_be_busy(name, silences_s[name]) for name in overdue) <= spare

    def tick_at_rest(self, now_s: float) -> float | None:
        """Like `tick` while the whole log is committed. Returns when the next tick is due; or None, having done
        nothing, if a timeout may have passed."""
        core = self._core
        if core._SyncObj__raftState != _LEADER:
            deadline_s = core._SyncObj__raftElectionDeadline
            return deadline_s if now_s <= deadline_s else None

        overdue_s = now_s - core.conf.leaderFallbackTimeout
        for answered_s in core._SyncObj__lastResponseTime.values():
            if answered_s <= overdue_s:
                return None

        if now_s > core._SyncObj__newAppendEntriesTime:
            _CLOCK[0] = now_s
            core._SyncObj__sendAppendEntries()
        return core._SyncObj__newAppendEntriesTime

    def postpone_election(self, now_s: float) -> None:
        """Restart the random election timeout, because a leader exists or may exist."""
        self._core._SyncObj__raftElectionDeadline = now_s + self._core._SyncObj__generateRaftTimeout()

    def postpone_idle_election(self, leader: str, now_s: float, luck: float) -> None:
        """Restart the election timeout after an idle heartbeat of `leader`. `luck` is random, from 0 to 1.

        Its lower bound rises by the longer pause, so a leader may stall for as long as otherwise. Its upper bound
        stays, so a silent one is replaced as soon. Random times in that narrow range would split more votes, so the
        followers, whose logs are equal, take turns in the order of their names.
        """
        timing = self._timing
        followers = 1
        position = 0
        for other in self.others:
            if other != leader:
                followers += 1
                position += other < self.me

        core = self._core
        least_ms = timing.election_min_ms + (timing.idle_factor - 1) * timing.heartbeat_ms
        turn_ms = max(0, timing.election_max_ms - least_ms) / followers
        turns = position + luck / 2
        core._SyncObj__raftElectionDeadline = now_s + core.slowdown * (least_ms + turns * turn_ms) / 1_000

    def plan_heartbeat(self, now_s: float, is_idle: bool) -> None:
        """Put off the next heartbeat after an idle one. Otherwise, end such a pause."""
        pause_s = self._timing.heartbeat_ms / 1_000
        self._core._SyncObj__newAppendEntriesTime = (
            now_s + self._timing.idle_factor * pause_s if is_idle else min(self.next_heartbeat_s, now_s + pause_s)
        )

    # -- terms and votes ----------------------------------------------------------------------------------------------

    def adopt_term(self, term: int, voted_for: str | None = None) -> None:
        """Become a follower in a newer term, with no known leader."""
        assert term > self.term
        self._core._SyncObj__setCurrentTerm(term, voted_for)
        self.step_down()

    def step_down(self) -> None:
        """Become a follower in the same term."""
        self._core._SyncObj__setState(0)
        self._core._SyncObj__raftLeader = None

    def follow(self, leader: str, now_s: float, grace_s: float) -> None:
        """Accept `leader` as the leader of the current term, and add `grace_s` to the next election timeout."""
        self.postpone_election(now_s + grace_s)
        self._core._SyncObj__setState(0)
        self._core._SyncObj__raftLeader = self._peers.get(leader) or _Peer(leader)  # it may be newer than our list

    def on_vote_request(self, candidate: str, term: int, last_index: int, last_term: int, now_s: float) -> None:
        """Pass a vote request to pysyncobj. If it grants the vote, it records it and calls `give_vote`."""
        _CLOCK[0] = now_s
        message = {"type": "request_vote", "term": term, "last_log_index": last_index, "last_log_term": last_term}
        self._core._SyncObj__onMessageReceived(_Peer(candidate), message)

    def count_vote(self, voter: str, term: int, now_s: float) -> None:
        """Count a vote for us. Call at most once per voter and term: pysyncobj counts messages."""
        _CLOCK[0] = now_s
        self._core._SyncObj__onMessageReceived(self._peers[voter], {"type": "response_vote", "term": term})

    # -- the log ------------------------------------------------------------------------------------------------------

    def append(self, data: bytes) -> int:
        """Append a command as leader and return its index."""
        assert self.leads
        index = self.journal.last_index + 1
        self.journal.add(data, index, self.term)
        return index

    def matched(self, peer: str, index: int) -> None:
        """Record that `peer` has durably stored our log up to `index`."""
        self._core._SyncObj__raftMatchIndex[self._peers[peer]] = index

    def heard_from(self, peer: str, now_s: float) -> None:
        """`peer` answered in our term: it counts towards the majority that keeps a leader in office."""
        self._core._SyncObj__lastResponseTime[self._peers[peer]] = now_s

    def commit(self, index: int) -> None:
        """The leader says that everything up to `index` is committed."""
        assert index <= self.journal.last_index
        self._core._SyncObj__raftCommitIndex = max(self.commit_index, index)

    def rebase(self, index: int) -> None:
        """Set the commit and applied indexes to those of a snapshot at `index`."""
        self._core._SyncObj__raftCommitIndex = index
        self._core._SyncObj__raftLastApplied = index
