"""Invariants of the replicated registry: linearizability, and the externally visible part of the five properties in
figure 3 of the Raft paper, checked after every event of a master's process."""

import math
import re
from collections.abc import Iterator

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.actors.master_parts.state.cluster_state import ClusterState
from mesos_actor.protocol.ids import OperationId
from mesos_actor.protocol.messages.access import HttpSecret
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.raft import (
    Appended,
    AppendEntries,
    ChangeMasters,
    ChunkTaken,
    InstallChunk,
    TakeOver,
    Vote,
)
from mesos_actor.protocol.messages.registry import (
    AddHttpSecrets,
    Committed,
    HttpSecretRecord,
    InvitationRecord,
    KeyRecord,
    Leading,
    Propose,
)
from mesos_actor.raft.rules.registry_records import RegistryState
from mesos_actor.raft.state_machine import decode_proposal, disks_named_in
from mesos_actor.simulation.checks.base import ClusterInvariant
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.simulation.cluster.masters import SimMaster
from mesos_actor.simulation.world.trace import Event

COMPARE_EVERY_US = 10 * SECOND_US
"""The interval at which the leader's state is compared with the registry."""
_LISTS = re.compile(b"FoundCluster|ChangeMembers")
_STEPS = ("port_timer", "start", AppendEntries, Appended, InstallChunk, ChunkTaken, Vote, Propose, Committed, Leading)


class OneLeaderATerm(ClusterInvariant):
    """Invariant of election safety: no two replicas ever lead in the same term."""

    name = "one-leader-a-term"
    looks_at = _STEPS

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        #: term -> the host that led in it
        self._leaders: dict[int, str] = {}

    def look(self, event: Event) -> None:
        master = self.sim.master_on.get(event.host)
        if master is not None and master.host.process is not None:
            engine = master.replica.engine
            if engine.leads and self._leaders.setdefault(engine.term, event.host) != event.host:
                self.fail(f"{event.host} and {self._leaders[engine.term]} both lead in term {engine.term}")


class LeadersGetTheirTime(ClusterInvariant):
    """Invariant: a follower starts an election only after its leader has been silent for the election timeout, unless
    it has lost a link, or was asked to take over.
    """

    name = "leaders-get-their-time"
    looks_at = ("port_timer", "start", "link_lost", AppendEntries, Vote, TakeOver)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        #: host -> (the term, the time on its own clock) of its leader's last message
        self._heard: dict[str, tuple[int, float]] = {}
        #: host -> the last term in which it was asked to take over
        self._asked: dict[str, int] = {}

    def look(self, event: Event) -> None:
        message = event.message
        if type(message) is TakeOver:
            self._asked[event.host] = max(self._asked.get(event.host, 0), message.origin.term)
        elif event.kind in ("start", "link_lost"):
            self._heard.pop(event.host, None)
        elif type(message) is AppendEntries or event.host in self._heard:
            master = self.sim.master_on.get(event.host)
            if master is not None and master.running is not None:
                self._judge(master, message)

    def _judge(self, master: SimMaster, message: Message | None) -> None:
        replica = master.replica
        engine = replica.engine
        if engine.state == "follower":
            if type(message) is AppendEntries and message.origin.term == engine.term:
                self._heard[master.name] = (engine.term, replica.now_s)
            return
        term, heard_s = self._heard.pop(master.name, (-1, -math.inf))
        timeout_ms = replica.election_timeout_ms or master.settings.timing.election_min_ms
        silent_ms = (replica.now_s - heard_s) * 1_000
        if engine.term == term + 1 and self._asked.get(master.name) != term and silent_ms < timeout_ms:
            self.fail(f"{master.name} starts an election after {silent_ms:.0f} of {timeout_ms} ms of silence")


class OneHistory(ClusterInvariant):
    """Invariant of state machine safety and leader completeness: all replicas apply the same entry at each index.
    Acknowledged entries are never lost, and every later leader has them before it acts. A restore begins a new history.
    """

    name = "one-history"
    looks_at = _STEPS

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._begin_history(restores=0)

    def _begin_history(self, restores: int) -> None:
        self._restores = restores
        #: index -> (term, data, who applied it first)
        self._applied: dict[int, tuple[int, bytes, str]] = {}
        #: host -> how much of its `applied` was compared
        self._seen: dict[str, int] = {}
        #: index -> the operation that was answered as committed there
        self._acknowledged: dict[int, OperationId] = {}
        #: term -> its last acknowledged index
        self._last_acknowledged: dict[int, int] = {}

    def look(self, event: Event) -> None:
        master = self.sim.master_on.get(event.host)
        if master is not None and len(master.restores) > self._restores:
            self._begin_history(len(master.restores))
        if master is not None and len(master.applied) != self._seen.get(event.host):
            self._compare(master)
        message = event.message
        if type(message) is Committed and event.sender == "/registry":
            self._acknowledge(message)
        elif type(message) is Leading and event.sender == "/registry":
            self._judge_leader(event.host, message)

    def _compare(self, master: SimMaster) -> None:
        seen = self._seen.get(master.name, 0)
        for index, term, data in master.applied[seen:]:
            first = self._applied.setdefault(index, (term, data, master.name))
            if first[:2] != (term, data):
                self.fail(
                    f"entry {index} is {data[:60]!r} of term {term} for {master.name}, and was {first[1][:60]!r} of "
                    f"term {first[0]} for {first[2]}"
                )
        self._seen[master.name] = len(master.applied)

    def _acknowledge(self, message: Committed) -> None:
        self._acknowledged[message.index] = message.operation_id
        self._judge_acknowledged(message.index)
        term = self._applied[message.index][0]
        self._last_acknowledged[term] = max(self._last_acknowledged.get(term, 0), message.index)

    def _judge_acknowledged(self, index: int) -> None:
        operation_id = self._acknowledged[index]
        found = self._applied.get(index)
        proposal = decode_proposal(found[1]) if found is not None else None
        if proposal is None or proposal.operation_id != operation_id:
            self.fail(f"{operation_id} was acknowledged as entry {index}, and that is {proposal}")

    def _judge_leader(self, host: str, message: Leading) -> None:
        """Check leader completeness. The message may be stale, so entries acknowledged in later terms are exempt."""
        needed = max((last for term, last in self._last_acknowledged.items() if term <= message.term), default=0)
        for master in self.sim.masters:
            if master.name == host and master.up and master.replica.engine.applied_index < needed:
                self.fail(
                    f"{host} leads in term {message.term} and knows of {master.replica.engine.applied_index} "
                    f"entries, but entry {needed} was acknowledged"
                )

    def finish(self) -> None:
        """Check that each acknowledged operation occurs once, and that equal applied logs give equal states."""
        for index in self._acknowledged:
            self._judge_acknowledged(index)
        images: dict[int, tuple[bytes, str]] = {}
        for master in self.sim.masters:
            if master.up:
                replica = master.replica
                first = images.setdefault(replica.engine.applied_index, (replica.machine.image(), master.name))
                if first[0] != replica.machine.image():
                    self.fail(f"{master.name} and {first[1]} have applied the same entries and differ")


class InvitationsAreNotOverused(ClusterInvariant):
    """Invariant: no invitation admits more keys than it allows, or a key after it has expired, whichever
    masters lead.
    """

    name = "invitations-are-not-overused"
    looks_at = (Committed, Leading)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        #: invitation -> as it was first seen, and the keys that it has ever admitted
        self._seen: dict[str, tuple[InvitationRecord, set[str]]] = {}

    def look(self, event: Event) -> None:
        if not isinstance(event.message, Committed | Leading) or event.sender != "/registry":
            return
        for record in event.message.records:
            if isinstance(record, InvitationRecord):
                self._seen.setdefault(record.key_id, (record, set()))
        for record in event.message.records:
            if isinstance(record, KeyRecord) and record.invitation_id in self._seen:
                invitation, keys = self._seen[record.invitation_id]
                keys.add(record.public)
                if len(keys) > invitation.uses:
                    self.fail(f"invitation {invitation.key_id} is for {invitation.uses}, and has admitted {len(keys)}")
                if record.since_us >= invitation.expires_us:
                    self.fail(f"invitation {invitation.key_id} has admitted {record.key_id} after its expiry")


class LinksWorkOnce(ClusterInvariant):
    """Invariant: no login link to the web page gives more than one session, or a session to another user, whichever
    masters lead.
    """

    name = "links-work-once"
    looks_at = (Propose, Committed, Leading)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        # Links and sessions are named by their digests.
        self._user_of_link: dict[str, str] = {}
        self._link_of_session: dict[str, str] = {}
        self._session_of_link: dict[str, str] = {}

    def look(self, event: Event) -> None:
        message = event.message
        if isinstance(message, Propose) and isinstance(message.command, AddHttpSecrets) and message.command.new:
            self._link_of_session[message.command.new.secret.digest] = message.command.link
        elif isinstance(message, Committed | Leading) and event.sender == "/registry":
            for record in message.records:
                if isinstance(record, HttpSecretRecord):
                    self._check(record.secret)

    def _check(self, secret: HttpSecret) -> None:
        if secret.kind == "link":
            self._user_of_link[secret.digest] = secret.user
        elif secret.kind == "session" and (link := self._link_of_session.get(secret.digest)):
            if self._user_of_link.get(link, secret.user) != secret.user:
                self.fail(f"a link of {self._user_of_link[link]} has given {secret.user} a session")
            if self._session_of_link.setdefault(link, secret.digest) != secret.digest:
                self.fail(f"a link of {secret.user} has given a second session")


class MastersChangeInSteps(ClusterInvariant):
    """Invariant: a leader proposes a list of masters only when the previous one is committed, and a snapshot holds the
    list that was committed at its index.
    """

    name = "masters-change-in-steps"
    looks_at = ("start", InstallChunk, ChangeMasters)

    def look(self, event: Event) -> None:
        master = self.sim.master_on.get(event.host)
        if master is None or not master.up:
            return
        replica = master.replica
        if isinstance(event.message, ChangeMasters):
            unsure = (
                replica.journal.entries(replica.engine.commit_index + 1, 1 << 62) if replica.leadership.ready else []
            )
            if sum(b"Member" in data and disks_named_in(data) is not None for data, _, _ in unsure) > 1:
                self.fail(f"{master.name} has proposed a change of the masters before the previous one is committed")
            return
        index = replica.engine.applied_index
        found = sorted(replica.machine.state.members)
        entries = {at: data for master in self.sim.masters for at, _, data in master.applied if at <= index}
        named = (disks_named_in(entries[at]) for at in sorted(entries, reverse=True) if _LISTS.search(entries[at]))
        committed = next((sorted(master.disks) for master in named if master is not None), found)
        if found and found != committed:
            self.fail(f"{master.name} has the masters {found} at entry {index}, and committed are {committed}")


class LeaderAgreesWithRegistry(ClusterInvariant):
    """Invariant: the hosts, quotas and weights that the leader acts on are the stored ones, so a change of leader
    changes none.
    """

    name = "leader-agrees-with-registry"
    looks_at = ("timer batch",)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._next_us = 0
        #: The differences at the last look. The leader hears of a write a moment after the registry has applied it.
        self._differences: set[str] = set()

    def look(self, event: Event) -> None:
        if event.time_us < self._next_us or (leader := self.leader_on(event.host)) is None:
            return
        self._next_us = event.time_us + COMPARE_EVERY_US
        stored = self.sim.master_on[event.host].replica.machine.state
        differences = {f"in term {leader.term}, {text}" for text in _differences(leader.cluster, stored)}
        if lasting := differences & self._differences:
            self.fail(min(lasting))
        self._differences = differences


def _differences(cluster: ClusterState, stored: RegistryState) -> Iterator[str]:
    for agent in cluster.agents.values():
        record = stored.agents.get(agent.agent_id)
        if agent.connected and (record is None or record.state != "admitted"):
            yield f"{agent.agent_id} is in use, and is stored as {record.state if record else 'unknown'}"

    quotas = {role: record.quota for role, record in stored.quotas.items()}
    if quotas != cluster.quotas:
        yield f"the leader has the quotas {cluster.quotas}, and stored are {quotas}"
    weights = {role: record.weight_milli for role, record in stored.weights.items()}
    if weights != cluster.weights:
        yield f"the leader has the weights {cluster.weights}, and stored are {weights}"


class RegistryIsLinearizable(ClusterInvariant):
    """Invariant: the clients' reads and writes are linearizable, with one register per role: each call appears to take
    effect at one instant between its start and its end (Herlihy and Wing 1990).
    """

    name = "registry-is-linearizable"

    def finish(self) -> None:
        if problem := self.sim.asked.contradiction():
            self.fail(problem)
