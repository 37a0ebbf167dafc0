"""The simulated network: implements the contract of `transport/transport.py` on virtual time, with planned faults.

Each message is one frame, encoded and decoded by the real codec, and numbered and checked by the real link.py. Links
behave like ZeroMQ over TCP:

- A link to `tcp://...` opens on first use, from either side. Without a listener, messages wait; after
  `connect_timeout_us` they are dropped and the loss is reported. A `peer:...` is reachable only while its link is open.
- A node in `refusals` cannot be dialled by the hosts listed there, as an invited agent cannot by the masters. They
  reach it only over a link that it has opened.
- When a process dies, its links close. Messages that it sent still arrive, because the kernel delivers them; messages
  to it are lost. Peers are notified one latency later, and what they send until then is lost too.
- During a partition frames are dropped, and after `silence_us` the link closes for both hosts.
- A paused process that listens loses a link once its peer's ping has been unanswered for `silence_us`, and is notified
  after it has handled earlier events. A paused `peer:...` is not pinged, and keeps its links.
- During a stall, frames and the closing of the link are held and delivered afterwards, and no new link opens. After
  `silence_us` the link closes.
- A link preserves order: a late frame holds up later ones. With `fifo=False` they overtake it, and link.py then drops
  it as out of order.
"""

import random
import re
from collections.abc import Callable, Container
from functools import lru_cache, partial
from math import floor

import msgspec

from mesos_actor.protocol.errors import LocalError, PeerError
from mesos_actor.protocol.ids import Address, Node, Principal, actor_of, address, node_of
from mesos_actor.protocol.messages.base import Message
from mesos_actor.simulation.world.faults import Fate
from mesos_actor.simulation.world.plan import NORMAL, Plan
from mesos_actor.simulation.world.schedule import Schedule
from mesos_actor.transport.codec import Batch, read_frame
from mesos_actor.transport.link import FrameVerdict, Incoming, Outgoing
from mesos_actor.transport.settings import LISTENER_INTERVALS
from mesos_actor.transport.transport import Deliver, LinkLost

_LATE = FrameVerdict.LATE
_FOREVER_US = 1 << 62
_DIALABLE = re.compile(r"tcp://[^/\s]+:[0-9]{1,5}")
_join_address = lru_cache(maxsize=1_024)(address)


@lru_cache(maxsize=1_024)
def split_address(where: Address) -> tuple[Node, str]:
    """Return the node and the actor of an address."""
    return node_of(where), actor_of(where)


class NetworkSettings(msgspec.Struct, frozen=True, kw_only=True):
    """The latency, bandwidth and timeouts of the simulated network. Times are in virtual microseconds."""

    latency_us: int = 500
    """The time that a message takes from one host to another."""
    jitter_us: int = 200
    """Maximum random extra latency per frame. A link's n-th frame gets the same jitter in all runs of a seed."""
    bytes_per_s: int = 0
    """The rate from each host to each other host, which their links share. Frames wait for their turn. 0: no limit."""
    silence_us: int = 6_000_000
    """How long two hosts may be cut off before their link has ended (as TransportSettings.heartbeat_timeout_ms)."""
    ping_us: int = 2_000_000
    """Silence after which a client pings a process that listens (as TransportSettings.heartbeat_interval_ms)."""
    connect_timeout_us: int = 5_000_000
    """How long messages wait for a link to open (as TransportSettings.connect_timeout_ms)."""
    max_queued_messages: int = 100_000
    """Messages that wait for one link to open; past it the newest is dropped and counted."""
    fifo: bool = True
    """If false, late frames are overtaken until faults end."""


class Half(msgspec.Struct, eq=False):
    """One direction of a simulated network link."""

    outgoing: Outgoing
    incoming: Incoming = msgspec.field(default_factory=Incoming)
    last_arrival_us: int = 0


class Stalled(msgspec.Struct, eq=False):
    """A stalled direction of the simulated network between two hosts. `held` is sent when the stall ends."""

    begin_us: int
    until_us: int
    held: list[Callable[[], None]] = []


class SimulatedLink:
    """A simulated connection between two nodes for one epoch, from its first use to its end."""

    __slots__ = ("alive", "ending", "halves", "hosts", "knowing", "open", "waiting")

    def __init__(self, source: SimTransport, destination: Node, epoch: int) -> None:
        self.halves = {source.node: Half(Outgoing(epoch)), destination: Half(Outgoing(epoch))}
        self.hosts: frozenset[str] = frozenset()
        """The hosts at both ends, once the link is open."""
        self.alive = True
        """If false, no more frames are delivered."""
        self.open = False
        self.ending = False
        """One end is gone or the epoch is over, but not all ends have been notified."""
        #: the ends that opened the link or received from it; they are notified when it closes
        self.knowing = [source]
        #: messages that wait for this link to open or, after it closed, for both sides' notification and a new link
        self.waiting: list[tuple[SimTransport, Batch]] = []


class SimTransport:
    """The simulated `Transport`, through which one process sends and receives messages."""

    def __init__(
        self, network: Network, host: str, node: Node, principal: Principal, deliver: Deliver, link_lost: LinkLost
    ) -> None:
        self.node = node
        self.host = host
        """The host name used in the plan."""
        self.principal = principal
        self.deliver = deliver
        self.link_lost = link_lost
        self.closed = False
        self.refused = ""
        """Why the last message that could not be encoded was dropped."""
        self._network = network
        self._queue: list[tuple[Node, Batch]] = []
        #: node -> its link as it was used last; it may have ended since
        self.recent: dict[Node, SimulatedLink] = {}

    def send(self, to: Address, sender: str, cause: str, message: Message) -> None:
        if self.closed:
            return
        batch = Batch()
        node, actor = split_address(to)
        try:
            batch.add(actor, sender, cause, message)
        except LocalError as error:
            self._network.counts["refused"] += 1
            self.refused = str(error)
            return
        self._queue.append((node, batch))

    def flush(self) -> None:
        if self._queue:
            queue, self._queue = self._queue, []
            for node, batch in queue:
                self._network.transmit(self, node, batch)

    def watch(self, node: Node) -> None:
        if not self.closed:
            self._network.link(self, node)

    def close(self) -> None:
        """Close the transport. Messages already sent arrive before peers are notified."""
        self.flush()
        self._network.detach(self)


class Network:
    """The simulated network, with all nodes and links. It has no clock of its own, and delivers everything through
    `schedule`.
    """

    def __init__(self, schedule: Schedule, plan: Plan, seed: int, settings: NetworkSettings) -> None:
        self.settings = settings
        self.counts = {"delivered": 0, "lost": 0, "doubled_or_late": 0, "full": 0, "no_link": 0, "refused": 0}
        """Message counts by outcome."""
        self.counts |= {"unreadable": 0, "spoofed": 0}
        self._schedule = schedule
        self._plan = plan
        self._seed = seed
        #: (source host, destination host) -> jitter generator, from 0 to 1. Each link has its own, so that a fault on
        #: one link does not affect the others, which allows shrinking
        self._jitters: dict[tuple[str, str], Callable[[], float]] = {}
        self._ends: dict[Node, SimTransport] = {}
        #: the two nodes, sorted -> their link
        self._links: dict[tuple[Node, Node], SimulatedLink] = {}
        #: partitioned (source host, destination host) -> the sequence number of the cut
        self._cuts: dict[tuple[str, str], int] = {}
        self._epoch = 0
        self._cut_number = 0
        self._busy_until_us: dict[tuple[str, str], int] = {}
        #: (source host, destination host) -> what is held up there
        self._stalls: dict[tuple[str, str], Stalled] = {}
        self.refusals: dict[Node, Container[str]] = {}
        """Node -> the hosts whose handshakes it refuses."""
        self.on_fault: Callable[[str, str, bytes], None] = lambda source, destination, frame: None
        """Called for every frame to which the plan applies a fault."""

    # -- ends -----------------------------------------------------------------------------------------------------

    def attach(
        self, host: str, node: Node, principal: Principal, deliver: Deliver, link_lost: LinkLost
    ) -> SimTransport:
        """The transport of a process called `node` on `host`, known to others as `principal`. Raises LocalError when
        the node is taken."""
        if node in self._ends:
            raise LocalError(f"node {node!r}: already in use; give each host one of its own")
        end = self._ends[node] = SimTransport(self, host, node, principal, deliver, link_lost)
        for pair, link in list(self._links.items()):
            if node in pair:
                self._try_open(pair, link)
        return end

    def detach(self, end: SimTransport) -> None:
        """Remove the transport of a process that has ended. Messages already sent still arrive."""
        if end.closed:
            return
        end.closed = True
        del self._ends[end.node]
        for pair, link in list(self._links.items()):
            if end.node in pair and link.open:
                link.open = False
                link.ending = True
                other = next((host for host in link.hosts if host != end.host), end.host)
                stalled = self._stalls.get((end.host, other))
                if stalled is None:
                    self._end_after_the_last(end.node, pair, link)
                else:
                    stalled.held.append(partial(self._end_after_the_last, end.node, pair, link))

    def _end_after_the_last(self, node: Node, pair: tuple[Node, Node], link: SimulatedLink) -> None:
        last_us = max(self._schedule.now_us, link.halves[node].last_arrival_us)
        self._schedule.at(last_us, self._end, pair, link)

    # -- links ----------------------------------------------------------------------------------------------------

    def link(self, source: SimTransport, node: Node) -> SimulatedLink | None:
        """Return the link to `node`, opening it if needed, or None if that is impossible."""
        pair = _pair(source.node, node)
        found = self._links.get(pair)
        if found is not None:
            source.recent[node] = found
            return found
        if _DIALABLE.fullmatch(node) is None:
            self._schedule.after(0, self._tell, source, node)
            return None
        if source.host in self.refusals.get(node, ()):
            self._schedule.after(self.settings.connect_timeout_us, self._tell_unless_linked, source, node)
            return None
        self._epoch += 1
        opened = self._links[pair] = SimulatedLink(source, node, self._epoch)
        self._try_open(pair, opened)
        if not opened.open:
            self._schedule.after(self.settings.connect_timeout_us, self._give_up, pair, opened)
        return opened

    def transmit(self, source: SimTransport, node: Node, batch: Batch) -> None:
        """Send one message."""
        link = source.recent.get(node)
        if link is None or link.ending:
            link = self.link(source, node)
        if link is None:
            self.counts["no_link"] += 1
        elif link.ending and source in link.knowing:
            self.counts["lost"] += 1
        elif link.open:
            half = link.halves[source.node]
            frame = batch.frame(source.node, half.outgoing.epoch, half.outgoing.stamp())
            self.carry(source, self._ends[node], link, frame)
        elif len(link.waiting) >= self.settings.max_queued_messages:
            self.counts["full"] += 1
        else:
            link.waiting.append((source, batch))
            if source not in link.knowing:  # the other side has dialled first, but each would notice its own timeout
                link.knowing.append(source)

    def carry(self, source: SimTransport, destination: SimTransport, link: SimulatedLink, frame: bytes) -> None:
        """Transmit a frame, applying its fate from the plan."""
        settings = self.settings
        draw = self._jitters.get((source.host, destination.host)) or self._jitter(source.host, destination.host)
        jitter_us = floor(draw() * (settings.jitter_us + 1))  # 3 times as fast as randrange
        fate = self._plan.fate(source.host, destination.host)
        fifo = settings.fifo or self._plan.calm
        if fate != NORMAL:
            self.on_fault(source.host, destination.host, frame)
            fifo = fifo and not self._plan.overtaken(source.host, destination.host)
        if not fate:
            self.counts["lost"] += 1
        elif self._stalls and (stalled := self._stalls.get((source.host, destination.host))) is not None:
            # No jitter, so that frames sent later cannot arrive first.
            stalled.held.append(partial(self._put_on_its_way, source, destination, link, frame, fate, 0, fifo=True))
        else:
            self._put_on_its_way(source, destination, link, frame, fate, jitter_us, fifo)

    def _put_on_its_way(
        self,
        source: SimTransport,
        destination: SimTransport,
        link: SimulatedLink,
        frame: bytes,
        fate: Fate,
        jitter_us: int,
        fifo: bool,
    ) -> None:
        half = link.halves[source.node]
        schedule = self._schedule
        usual_us = schedule.now_us + self.settings.latency_us + jitter_us
        if self.settings.bytes_per_s:
            usual_us += self._sending_us(source.host, destination.host, len(frame))
        arrival_us = usual_us + fate[0]
        if arrival_us < half.last_arrival_us:
            if fifo:
                arrival_us = half.last_arrival_us
        elif fifo or not self.settings.fifo:
            half.last_arrival_us = arrival_us
        schedule.at(arrival_us, self._arrive, source, destination, link, frame)

        if len(fate) > 1:
            for extra_us in fate[1:]:
                schedule.at(usual_us + extra_us, self._arrive, source, destination, link, frame)

    def _sending_us(self, source: str, destination: str, size_bytes: int) -> int:
        """Queue a frame behind those that are being sent, and return the time until its last byte has left."""
        now_us = self._schedule.now_us
        begin_us = max(now_us, self._busy_until_us.get((source, destination), 0))
        end_us = begin_us + size_bytes * 1_000_000 // self.settings.bytes_per_s
        self._busy_until_us[source, destination] = end_us
        return end_us - now_us

    def _jitter(self, source: str, destination: str) -> Callable[[], float]:
        draw = random.Random(f"{self._seed}/network/{source}/{destination}").random
        return self._jitters.setdefault((source, destination), draw)

    def _arrive(self, source: SimTransport, destination: SimTransport, link: SimulatedLink, data: bytes) -> None:
        if not link.alive or destination.closed or (self._cuts and (source.host, destination.host) in self._cuts):
            self.counts["lost"] += 1
            return
        try:
            frame, unreadable = read_frame(data)
        except PeerError:
            self.counts["unreadable"] += 1
            return
        if frame.node != source.node:
            self.counts["spoofed"] += 1
            return
        if link.halves[source.node].incoming.judge(frame.epoch, frame.sequence) is _LATE:
            self.counts["doubled_or_late"] += 1
            return
        if destination not in link.knowing:
            link.knowing.append(destination)
        self.counts["delivered"] += 1
        for envelope in frame.envelopes:
            sender = _join_address(frame.node, envelope.sender)
            destination.deliver(envelope.to, sender, source.principal, envelope.cause, envelope.message)
        for item in unreadable:
            answer = item.refusal()
            if answer is not None:
                destination.send(address(source.node, item.sender), item.to, item.cause, answer)
                destination.flush()

    def _try_open(self, pair: tuple[Node, Node], link: SimulatedLink) -> None:
        ends = [self._ends.get(node) for node in pair]
        first, other = ends
        if link.open or link.ending or first is None or other is None or self.is_cut(first.host, other.host):
            return
        link.open = True
        link.hosts = frozenset({first.host, other.host})
        waiting, link.waiting = link.waiting, []
        for source, batch in waiting:
            if not source.closed:  # what a process had queued ends with it
                self.transmit(source, other.node if source is first else first.node, batch)

    def _give_up(self, pair: tuple[Node, Node], link: SimulatedLink) -> None:
        if not link.open and not link.ending:
            self.counts["lost"] += len(link.waiting)
            link.waiting.clear()
            self._end(pair, link)

    def _end(self, pair: tuple[Node, Node], link: SimulatedLink) -> None:
        """End the link's epoch. Until both sides are notified, their messages are lost."""
        if not link.alive:
            return
        link.alive = False
        link.open = False
        link.ending = True
        self._schedule.after(self.settings.latency_us, self._told, pair, link)

    def _told(self, pair: tuple[Node, Node], link: SimulatedLink) -> None:
        del self._links[pair]
        for end in link.knowing:
            self._tell(end, pair[0] if end.node == pair[1] else pair[1])
        for source, batch in link.waiting:  # sent by a process that started after the link closed
            if not source.closed:
                self.transmit(source, pair[0] if source.node == pair[1] else pair[1], batch)

    def _tell_unless_linked(self, end: SimTransport, node: Node) -> None:
        if _pair(end.node, node) not in self._links:
            self._tell(end, node)

    def _tell(self, end: SimTransport, node: Node) -> None:
        if not end.closed:
            end.link_lost(node)

    # -- faults ---------------------------------------------------------------------------------------------------

    def cut(self, first: str, other: str, *, one_way: bool = False) -> None:
        """Frames from host `first` to `other` vanish, and the other way round unless `one_way`."""
        self._cut_number += 1
        for pair in ((first, other),) if one_way else ((first, other), (other, first)):
            self._cuts[pair] = self._cut_number
        self._schedule.after(self.settings.silence_us, self._fall_silent, first, other, self._cut_number)

    def stall(self, source: str, destination: str, lasts_us: int | None = None) -> None:
        """Hold messages in this direction for `lasts_us`, or until all links are healed. The link may time out
        meanwhile. An overlapping stall extends the current one."""
        now_us = self._schedule.now_us
        pair = (source, destination)
        stalled = self._stalls.setdefault(pair, Stalled(now_us, now_us))
        if stalled.begin_us == now_us:
            self._schedule.after(self.settings.silence_us, self._fall_silent_by, pair, stalled)
        stalled.until_us = max(stalled.until_us, _FOREVER_US if lasts_us is None else now_us + lasts_us)
        if lasts_us is not None:
            self._schedule.after(lasts_us, self._go_on, pair, stalled)

    def _fall_silent_by(self, pair: tuple[str, str], stalled: Stalled) -> None:
        if self._stalls.get(pair) is stalled and stalled.until_us > self._schedule.now_us:
            for nodes, link in list(self._links.items()):
                if link.hosts == {*pair} and (link.open or link.ending):
                    self._end(nodes, link)

    def _go_on(self, pair: tuple[str, str], stalled: Stalled) -> None:
        if self._stalls.get(pair) is stalled and stalled.until_us <= self._schedule.now_us:
            self._release(pair)
            self._open_waiting()

    def _release(self, pair: tuple[str, str]) -> None:
        for go in self._stalls.pop(pair).held:
            go()

    def heal(self, first: str | None = None, other: str | None = None) -> None:
        """Undo the cuts between two hosts. Without hosts, undo all cuts and stalls."""
        if first is None:
            for pair in list(self._stalls):
                self._release(pair)
        for pair in [pair for pair in self._cuts if first is None or set(pair) == {first, other}]:
            del self._cuts[pair]
        self._open_waiting()

    def _open_waiting(self) -> None:
        for nodes, link in list(self._links.items()):
            self._try_open(nodes, link)

    def break_links(self, first: str, other: str) -> None:
        """End every link between the two hosts, as a reset connection does; the next use opens a new one."""
        for pair, link in list(self._links.items()):
            if link.open and link.hosts == {first, other}:
                self._end(pair, link)

    def _fall_silent(self, first: str, other: str, number: int) -> None:
        if self._cuts.get((first, other)) == number:
            self.break_links(first, other)

    def stands_still(self, node: Node, is_paused_after: Callable[[int], bool]) -> None:
        """Note that the process `node` has stopped answering pings. `is_paused_after(us)` says whether the process is
        still paused that long from now.

        Peers count from the pause, which is the latest that real ones notice: those count from the last frame.
        """

        def give_up(after_us: int, peer_listens: bool) -> None:
            if is_paused_after(after_us):
                for pair, link in list(self._links.items()):
                    if link.open and node in pair and all(map(_DIALABLE.fullmatch, pair)) == peer_listens:
                        self._end(pair, link)

        if _DIALABLE.fullmatch(node):
            for intervals, peer_listens in ((1, False), (LISTENER_INTERVALS, True)):
                after_us = intervals * self.settings.ping_us + self.settings.silence_us
                if is_paused_after(after_us):
                    self._schedule.after(after_us, give_up, after_us, peer_listens)

    def drops(self, source: str, destination: str) -> bool:
        """Whether a partition drops the frames from one host to another."""
        return (source, destination) in self._cuts

    @property
    def has_cuts(self) -> bool:
        """Whether any two hosts are cut off from each other, or stalled."""
        return bool(self._cuts or self._stalls)

    def is_cut(self, first: str, other: str) -> bool:
        """Whether no link between the two hosts can open."""
        return any(pair in self._cuts or pair in self._stalls for pair in ((first, other), (other, first)))


def _pair(first: Node, other: Node) -> tuple[Node, Node]:
    return (first, other) if first < other else (other, first)
