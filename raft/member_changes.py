"""The leader's side of adding or removing a master; membership.py says why it is safe.

The operator repeats the request, and each repeat takes the change one step further. So a change that nobody asks for
any more is never made, and the next leader goes on with one whose leader has gone.
"""

from collections.abc import Callable, Sequence
from typing import Protocol

from msgspec import Struct

from mesos_actor.protocol import releases
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import OperationId, Term
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.raft import CHANGING, MAX_REPLICAS, UNCHANGED, WAITING, Origin
from mesos_actor.protocol.messages.registry import ChangeMembers
from mesos_actor.protocol.suggestions import command
from mesos_actor.raft.log import ALONE, Journal
from mesos_actor.raft.membership import Membership
from mesos_actor.raft.progress import EncodedSnapshot, FollowerProgress
from mesos_actor.raft.pysyncobj_core import RaftEngine
from mesos_actor.raft.state_machine import Proposal, RegistryStateMachine, encode_proposal

PATIENCE_S = 3.0
"""How long a change waits for a master to answer, and for the operator to ask again."""
STORING_S = 20.0
"""How long a change waits for a new master that has answered before. A master is silent while it stores the
snapshot.
"""
FRESH_S = 1.0
"""The time within which a master must have answered to count as present."""
MAX_JOINING = 16
"""The most masters that are remembered as waiting to be added."""

CopyCheck = Callable[[Sequence[str]], bool]
"""A function that says whether a majority of the given masters have all the data that masters keep beside the
registry.
"""


class LedReplica(Protocol):
    """The interface of a Raft replica (replica.py) that the leader's code uses."""

    journal: Journal
    machine: RegistryStateMachine
    members: Membership
    engine: RaftEngine
    now_s: float
    snapshot_index: int

    @property
    def name(self) -> str: ...
    @property
    def now_us(self) -> int: ...
    @property
    def origin(self) -> Origin: ...
    def send(self, peer: str, message: Message) -> None: ...
    def submit(self, data: bytes) -> int: ...
    def encoded_snapshot(self) -> EncodedSnapshot | None: ...


class Replication(Protocol):
    """The interface of the leader's replication (leader.py) that a membership change uses."""

    progress: dict[str, FollowerProgress]
    round: int

    @property
    def ready(self) -> bool: ...
    @property
    def transferring(self) -> bool: ...
    @property
    def replacing(self) -> str: ...
    def broadcast(self) -> None: ...
    def transfer(self, target: str) -> str: ...


class _Change(Struct, eq=False):
    name: str
    round: int
    """Only answers to this round or a later one show that a master is there."""
    began_s: float
    asked_s: float
    is_copied: CopyCheck
    storage_id: str = ""
    """The disk of the master to add, once it has greeted us."""
    has_answered: bool = False
    wanted_index: int = 0
    """The commit index at the previous request. A new master that has it keeps up."""


class MemberChanges:
    """The leader's state for adding or removing a master: the one change in preparation, and the masters that wait to
    be added.
    """

    def __init__(self, replica: LedReplica, replication: Replication) -> None:
        self._replica = replica
        self._replication = replication
        self.begin_copy_check: Callable[[], CopyCheck] = lambda: lambda _names: True
        """Called when a change begins."""
        self._change: _Change | None = None
        #: new master -> (its disk and release, when it last greeted us)
        self._greeted: dict[str, tuple[Origin, float]] = {}

    @property
    def is_pending(self) -> bool:
        """Whether a change is being prepared."""
        return self._change is not None

    def joining(self, now_s: float) -> dict[str, str]:
        """Name -> disk of the masters that wait to be added."""
        greeted = sorted(self._greeted.items())
        return {name: origin.storage_id for name, (origin, at_s) in greeted if now_s - at_s < PATIENCE_S}

    def on_greeting(self, name: str, origin: Origin) -> None:
        """Note the Hello, sent twice a second, of a master that was started with --join."""
        self._greeted.pop(name, None)
        self._greeted[name] = (origin, self._replica.now_s)
        if len(self._greeted) > MAX_JOINING:
            del self._greeted[next(iter(self._greeted))]

    def on_answer(self, progress: FollowerProgress, storage_id: str, round_: int) -> FollowerProgress | None:
        """Note a reply of the master that is being added, and return its progress; None if it is of another disk."""
        if self._change is None or storage_id != self._change.storage_id:
            return None
        self._change.has_answered = True
        progress.answered_s = self._replica.now_s
        progress.round = max(progress.round, round_)
        return progress

    def expire(self, now_s: float) -> None:
        """End a change that the operator no longer asks for."""
        if self._change is not None and now_s - self._change.asked_s > PATIENCE_S:
            self.end()

    def end(self) -> None:
        """Forget the change that is being prepared."""
        change, self._change = self._change, None
        if change is not None and change.name not in self._replica.members.names:
            self._replication.progress.pop(change.name, None)

    def advance(self, name: str, adds: bool, own_name: str) -> tuple[str, str]:
        """Take the next step of adding or removing `name`, on the leader at `own_name`. Returns the reason and the
        text of the answer to ChangeMasters. Raises InvalidInput with the cause if the change is refused."""
        replica = self._replica
        replication = self._replication
        if not replication.ready or replication.transferring or replica.members.waiting:
            return WAITING, "waiting for the leader"
        if replica.members.is_changing:
            return WAITING, "waiting for a majority to store the new list"
        names = [own_name if member == ALONE else member for member in replica.members.names]
        if (name in names) == adds:
            if not adds:
                return UNCHANGED, f"{name} is not a master; name one of {', '.join(names)}"
            return UNCHANGED, f"{name} is a master already; to give its address to a new master, remove it first"
        if self._change is None:
            self._begin(name, [*names, name] if adds else [member for member in names if member != name])
        change = self._change
        assert change is not None
        if change.name != name:
            raise InvalidInput(f"masters change one at a time, and {change.name} is in progress; try again afterwards")
        change.asked_s = replica.now_s
        try:
            return CHANGING, self._add(change, own_name) if adds else self._remove(change)
        except InvalidInput:
            self.end()
            raise

    def _begin(self, name: str, after: list[str]) -> None:
        replica = self._replica
        replication = self._replication
        if not after:
            raise InvalidInput(f"{name} is the only master; add another master first")
        if len(after) > MAX_REPLICAS:
            raise InvalidInput(f"a cluster has at most {MAX_REPLICAS} masters; remove one first")
        if replication.replacing:
            raise InvalidInput(f"the disk of {replication.replacing} is being replaced; wait for that, or stop it")
        self._change = _Change(name, replication.round + 1, replica.now_s, replica.now_s, self.begin_copy_check())
        replication.broadcast()

    def _add(self, change: _Change, own_name: str) -> str:
        replica = self._replica
        name = change.name
        joining = self.joining(self._replica.now_s)
        if name not in joining and not change.has_answered:
            waiting = f"name {' or '.join(joining)}, or " if joining else ""
            remedy = f"{waiting}run there: {command('start', '--as', 'master', '--join', '--masters', own_name)}"
            return self._wait(change, f"waiting for {name}", f"no master at {name} asks to join; {remedy}")
        if name in joining:
            self._check_release(name)
        if name in joining and change.storage_id != joining[name]:
            change.storage_id = joining[name]
            change.began_s = replica.now_s
            change.has_answered = False
            self._replication.progress[name] = FollowerProgress(
                replica.journal.last_index + 1, replica.now_s, counts=False
            )
            self._replication.broadcast()
        progress = self._replication.progress[name]
        wanted_index, change.wanted_index = change.wanted_index, replica.engine.commit_index
        silent_s = replica.now_s - progress.answered_s
        if silent_s > (STORING_S if change.has_answered else PATIENCE_S):
            raise InvalidInput(f"{name} asks to join but takes no entries; see its log, and check its --advertise")
        if silent_s > PATIENCE_S or name not in joining or not wanted_index or progress.match_index < wanted_index:
            change.began_s = replica.now_s  # the patience for the other masters begins when this one keeps up
            return f"copying the registry to {name}: entry {progress.match_index} of {change.wanted_index}"
        if text := self._obstacle(change, [*replica.members.names, name], replica.members.names):
            return text
        if replica.name == ALONE:
            replica.members.set_name(own_name)
            self._replication.progress[name] = progress
        if replica.members.unsaved:
            return "storing the leader's address"
        self._propose(
            {member: replica.members.disk_of(member) for member in replica.members.names} | {name: change.storage_id}
        )
        progress.counts = True
        replica.engine.matched(name, progress.match_index)
        return "waiting for a majority to store the new list"

    def _check_release(self, name: str) -> None:
        """Refuse a new master that is too old. It would confirm the log, get a vote, and stop on applying the log."""
        origin, _ = self._greeted[name]
        needed = self._replica.members.cluster_release
        if releases.parse_release(origin.release) < releases.parse_release(needed):
            raise InvalidInput(f"{name} runs mesos-actor {origin.release}; install {needed} there first")

    def _remove(self, change: _Change) -> str:
        replica = self._replica
        after = [member for member in replica.members.names if member != change.name]
        if text := self._obstacle(change, after, after):
            return text
        if change.name == replica.name:  # pysyncobj's commit rule always counts the leader
            progress = self._replication.progress
            successor = max(self._present(change, after), key=lambda member: progress[member].match_index)
            self.end()
            return self._replication.transfer(successor) or f"giving the lead to {successor}"
        self._propose({member: replica.members.disk_of(member) for member in after})
        return "waiting for a majority to store the new list"

    def _present(self, change: _Change, names: Sequence[str]) -> list[str]:
        """Those of `names` that have just answered."""
        since_s = self._replica.now_s - FRESH_S
        progress = self._replication.progress
        fresh = {
            name
            for name, follower in progress.items()
            if follower.round >= change.round and follower.answered_s > since_s
        }
        return [name for name in names if name in fresh or name == self._replica.name]

    def _obstacle(self, change: _Change, after: Sequence[str], holders: Sequence[str]) -> str:
        """What the change to the list `after` waits for, or empty. `holders` are on both lists."""
        present = self._present(change, after)
        needed = len(after) // 2 + 1
        if len(present) < needed:
            silent = ", ".join(name for name in after if name not in present)
            refusal = (
                f"this would lose the majority: {needed} of the {len(after)} masters would be needed, and there is no "
                f"answer from {silent}; start or remove the silent masters first"
            )
            return self._wait(change, f"waiting for {silent}", refusal)
        change.began_s = self._replica.now_s
        return "" if change.is_copied(holders) else "copying the history to a majority of the masters"

    def _wait(self, change: _Change, text: str, refusal: str) -> str:
        if self._replica.now_s - change.began_s > PATIENCE_S:
            raise InvalidInput(refusal)
        return text

    def _propose(self, disks: dict[str, str]) -> None:
        replica = self._replica
        self._change = None
        command = ChangeMembers(tuple(sorted(disks.items())), replica.now_us)
        replica.submit(encode_proposal(Proposal(OperationId("members"), Term(replica.engine.term), command)))
