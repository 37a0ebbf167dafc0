"""An agent's registration: it finds the leading master, registers, and notices when it must do so again.

Source: Mesos src/slave/slave.cpp `doReliableRegistration`, `registered`, `ping`, `pingTimeout`.
"""

from collections.abc import Callable

import msgspec

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.agent_parts.update_streams import UpdateStreams
from mesos_actor.actors.composition import timer
from mesos_actor.actors.leader_search import LeaderSearch
from mesos_actor.actors.settings import AgentSettings
from mesos_actor.protocol.backoff import Backoff
from mesos_actor.protocol.ids import Address, AgentId, Node, Term, address, local, node_of
from mesos_actor.protocol.known_masters import KnownMasters
from mesos_actor.protocol.location import known
from mesos_actor.protocol.message_sizes import MAX_REQUEST_BYTES
from mesos_actor.protocol.messages.agents import (
    NoteRelease,
    Ping,
    Pong,
    RegisterAgent,
    Registered,
    RegistrationPart,
    RegistrationPartReceived,
    RunTasks,
)
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import Lease
from mesos_actor.protocol.messages.records import AgentIdentityRecord
from mesos_actor.protocol.messages.scheduler import ASK_ELSEWHERE, OTHER_TERM, Refused
from mesos_actor.protocol.ownership import GONE, TRUSTED
from mesos_actor.protocol.releases import Release, parse_release
from mesos_actor.protocol.senders import Sender

IDENTITY_KEY = "identity"
"""The key of the record that holds the agent's identity."""
REGISTER_TIMER = "register"
"""The timer for the next attempt to register."""
PING_TIMER = "ping"
"""The timer that fires when the master's pings have stopped."""


UNKNOWN_TERM = Term(0)
"""The placeholder for a leader's term that is not known."""
MAX_QUEUED_TASKS = 1_000
"""Limit on tasks whose launch waits for a pending registration; further ones are refused."""
US_PER_TASK = 100
"""Time allowed for the master to process each reported task before the registration is retried."""
PART_BYTES = 1 << 20
"""The size of a RegistrationPart. Only one is in flight, so that a registration of any size fits the link's queue."""
RECOVERY_TIMEOUT_FACTOR = 8
"""The timeout of a registration grows by this multiple of `Ping.recovery_ms`. A retry invalidates the reply to the
previous attempt, so early retries multiply the work of a leader that is already behind."""
NEW_AGENT_TIMEOUT_US = 8_000_000
"""The additional timeout of a new agent's repeated request to the leader. No ping has told that agent how large the
cluster is, and a leader that has not replied at once is probably admitting thousands of others."""
MAX_REDIAL_US = 4_000_000
"""The longest pause after a master could not be reached. The back-off spares a busy leader, not an absent one, and an
agent must be back before the leader gives it up after an outage."""
LEASE_PERCENT = 90
"""The duration of a lease, in percent of the ping timeout. The rest allows for the time that the ping was on
its way.
"""
UNFIT_POLL_US = 1_000_000
"""The interval at which an agent that is unfit to register checks again."""
_MIN_PING_TIMEOUT_MS = 100
"""Lower limit on the ping timeout that a master may set."""


class Registration:
    """The agent's identity, its current master, and whether it is registered (`connected`)."""

    def __init__(
        self,
        settings: AgentSettings,
        streams: UpdateStreams,
        build_request: Callable[[Context, Registration], RegisterAgent],
        abandoned_text: Callable[[], str] = lambda: "",
        is_unfit: Callable[[Context], bool] = lambda _ctx: False,
        on_removed: Callable[[Context, str], None] | None = None,
        masters: KnownMasters | None = None,
    ) -> None:
        self.identity = AgentIdentityRecord("")
        #: The newest term seen; requests of an older one are refused.
        self.term = Term(0)
        self.master = Address("")
        self.node = Node("")
        self.connected = False
        self.is_searching = False
        self._on_removed = on_removed or self.exit
        """Is called with a master's words when that master refuses the key of this agent because it is gone."""
        self._is_unfit = is_unfit
        """Whether the leader would only give this agent up again, so that the registration must wait."""
        #: The lease for new launches; None before the first registration.
        self.lease: Lease | None = None
        #: The highest that a leader has named. The agent stores only what that release can read.
        self.cluster_release = Release(0, 0)
        self._admitted_us = 0
        self._settings = settings
        self._streams = streams
        self._build_request = build_request
        self._abandoned_text = abandoned_text
        self._search = LeaderSearch(masters or settings.masters)
        self._has_sent_request = False
        #: Number of the latest RegisterAgent. The reported state must not change until the reply: see on_registered.
        self.attempt = 0
        self._backoff_us = _backoff_of(settings)
        self._ping_timeout_us = 0
        self._ping_due_us = 0
        self._recovery_us = 0
        #: Whether NEW_AGENT_TIMEOUT_US applies to the latest request.
        self._has_new_agent_timeout = False
        #: (sender, request) of launches that wait for the registration reply
        self._queued_launches: list[tuple[Address, RunTasks]] = []
        #: The latest RegisterAgent, encoded, while it is sent in parts; and how much of it has been sent.
        self._encoded = b""
        self._sent_bytes = 0

    def use_settings(self, _ctx: Context, settings: AgentSettings) -> None:
        self._backoff_us = _backoff_of(settings)

    @property
    def masters(self) -> KnownMasters:
        return self._search.masters

    @property
    def agent_id(self) -> AgentId:
        return self.identity.agent_id

    @property
    def is_only_host(self) -> bool:
        """Whether this is the cluster of one host, which has no other host to which work could go."""
        return self._settings.masters == (address(self.node, "master"),)

    def load(self, ctx: Context, identity: AgentIdentityRecord | None) -> None:
        """Load the identity. Without a record, generate a registration id and persist it before it is sent."""
        self.node = ctx.node
        before = identity
        if before is None:
            before = AgentIdentityRecord(f"{ctx.rng.getrandbits(128):032x}", resources=self._settings.resources)
        self.identity = msgspec.structs.replace(before, location=known(before.location, self._settings.location))
        if self.identity.unsynced_boot_id is None:
            self.identity = msgspec.structs.replace(self.identity, unsynced_boot_id=self._settings.boot_id)
        if self.identity != identity:
            ctx.persist(IDENTITY_KEY, self.identity)
        self.term = self.identity.term

    def leader(self, ctx: Context, sender: Address, request: Message) -> Address | None:
        """Return the sender if it is the master that this agent registered with, and the request's term (if any) is not
        stale. Other senders are logged."""
        if sender != self.master or ctx.principal not in TRUSTED:
            ctx.warn("not_from_master", sender=sender, principal=ctx.principal, master=self.master)
            return None
        term: Term | None = getattr(request, "term", None)
        if term is not None:
            if term < self.term:
                ctx.warn("stale_term", sender=sender, term=term, newest_term=self.term)
                return None
            self.term = term
        self._streams.task_number = max(self._streams.task_number, getattr(request, "task_number", 0))
        return sender

    def candidate(self, ctx: Context, sender: Address, message: Message) -> Address | None:
        """Return the sender if it is our master or may have received our registration request. Others are logged."""
        if ctx.principal in TRUSTED and (self._has_sent_request or sender == self.master):
            return sender

        is_redirect = isinstance(message, Refused) and message.reason in ASK_ELSEWHERE
        if ctx.principal in TRUSTED and is_redirect:  # a slow follower, which the search had passed over
            ctx.log("redirected_late", sender=sender)
        else:
            ctx.warn("not_from_master", sender=sender, principal=ctx.principal, master=self.master)
        return None

    def queue_launch(self, ctx: Context, sender: Address, request: RunTasks) -> bool:
        """Queue a launch from the master that we are registering with. False for other senders, or a full queue.

        That master accepted an earlier registration attempt and has offered our resources. Nothing is launched before
        it replies to the latest attempt, because the tasks reported in that attempt must stay accurate.
        """
        if self.connected or not self._has_sent_request or sender != self._search.current or request.term < self.term:
            return False
        if ctx.principal not in TRUSTED or not request.tasks:
            return False
        if sum([len(held.tasks) for _, held in self._queued_launches]) + len(request.tasks) > MAX_QUEUED_TASKS:
            return False
        self._queued_launches.append((sender, request))
        ctx.log("order_held", sender=sender, framework=request.framework_id, tasks=len(request.tasks))
        return True

    def confirmed_launches(self, sender: Address, message: Registered) -> list[RunTasks]:
        """Return the queued launches that the registration reply confirms, and discard the rest: the master may have
        dropped tasks that the registration did not list. What an array has queued is then reported as missing."""
        held, self._queued_launches = self._queued_launches, []
        launched = frozenset(message.launched)
        requests = []
        for who, request in held:
            tasks = tuple([task for task in request.tasks if (request.framework_id, task.task_id) in launched])
            if tasks and tasks[0].group and len(tasks) < len(request.tasks):
                continue  # a task group starts whole or not at all
            if tasks and (who, request.term) == (sender, message.term):
                requests.append(msgspec.structs.replace(request, tasks=tasks, queued_indexes=()))
        return requests

    def is_stale(self, ctx: Context, term: Term) -> bool:
        """Whether the message comes from a master with an older term than one seen before."""
        return term < self.term and ctx.principal in TRUSTED

    def find_leader(self, ctx: Context, at_once: bool) -> None:
        """Search for the leader, now or after a random delay that spreads out the cluster's agents."""
        self.connected = False
        self.is_searching = True
        self._streams.pause()
        self._has_sent_request = False
        self._queued_launches.clear()
        self._backoff_us.reset()
        ctx.cancel_timer(PING_TIMER)
        if at_once:
            self._send_request(ctx)
        else:
            ctx.set_timer(REGISTER_TIMER, ctx.rng.randrange(max(self._backoff_us.wait, self._recovery_us) + 1))

    def _send_request(self, ctx: Context, term: Term = UNKNOWN_TERM) -> None:
        """Send a registration to the current candidate, adopting `term` if it is newer. Older leaders are ignored from
        then on: the reported state must stay accurate until the candidate receives it, however late."""
        if self._is_unfit(ctx):
            self._has_sent_request = False
            ctx.set_timer(REGISTER_TIMER, UNFIT_POLL_US)
            return

        self._has_sent_request = True
        self.term = max(self.term, term)
        self._has_new_agent_timeout = not self.agent_id and self.attempt != 0 and self._search.is_sure
        attempt = ctx.rng.getrandbits(53)
        # A new agent's requests without a term are all one attempt: a leader acts on at most one of them.
        if self.term or self.agent_id or not self.attempt:
            self.attempt = attempt
        request = self._build_request(ctx, self)
        self._backoff_us.wait = max(self._backoff_us.wait, US_PER_TASK * len(request.tasks))
        request = msgspec.structs.replace(request, attempt=self.attempt, term=self.term)
        self._encoded = msgspec.msgpack.encode(request)
        self._sent_bytes = 0
        if len(self._encoded) > MAX_REQUEST_BYTES:
            self._send_part(ctx)
        else:
            self._encoded = b""
            ctx.send(self._search.current, request)
        longest_us = self._backoff_us.next()
        ctx.set_timer(REGISTER_TIMER, ctx.rng.randrange(longest_us // 2, longest_us + 1) + self._extra_timeout_us())

    def _send_part(self, ctx: Context) -> None:
        offset_bytes = self._sent_bytes
        self._sent_bytes += PART_BYTES
        data = self._encoded[offset_bytes : self._sent_bytes]
        is_last = self._sent_bytes >= len(self._encoded)
        ctx.send(self._search.current, RegistrationPart(self.attempt, offset_bytes, data, is_last))
        if is_last:
            self._encoded = b""

    @handles(RegistrationPartReceived, sender=Sender.MASTER)
    def on_part_received(self, ctx: Context, _sender: Address, message: RegistrationPartReceived) -> None:
        """Send the next part, and start the timeout again. A repeated or stale reply is ignored."""
        if (
            self._has_sent_request
            and self._encoded
            and (message.attempt, message.size_bytes) == (self.attempt, self._sent_bytes)
        ):
            self._send_part(ctx)
            self._restart_timeout(ctx)

    def _restart_timeout(self, ctx: Context) -> None:
        ctx.set_timer(REGISTER_TIMER, self._backoff_us.wait + self._extra_timeout_us())

    def _extra_timeout_us(self) -> int:
        """Return the additional time for a reply in a large cluster."""
        extra_us = NEW_AGENT_TIMEOUT_US if self._has_new_agent_timeout else RECOVERY_TIMEOUT_FACTOR * self._recovery_us
        return min(extra_us, self._backoff_us.longest)

    @timer(REGISTER_TIMER)
    def on_register_timer(self, ctx: Context, _rest: str = "") -> None:
        """The registration timed out: try the next master, with a longer back-off."""
        if self.connected or not self.is_searching:
            return
        if self._has_sent_request:
            self._search.advance()
        self._send_request(ctx)

    def on_registered(self, ctx: Context, sender: Address, message: Registered) -> bool:
        """Adopt the assigned id, and persist it before anything depends on it. Returns False for an invalid reply.

        A reply to an earlier attempt is invalid: the latest attempt is still in flight, and the master will adopt the
        state in it. If a task's end were acknowledged and the task forgotten in between, the master would consider it
        running forever.
        """
        if message.attempt != self.attempt:
            ctx.log("registered_late", sender=sender, term=message.term)
            if self._has_sent_request and sender == self._search.current:
                self._restart_timeout(ctx)  # the master is slow, and the last attempt is in flight
            return False
        mine = self.identity
        if mine.agent_id and (mine.agent_id, mine.cluster_id) != (message.agent_id, message.cluster_id):
            text = (
                f"the master takes this agent for {message.agent_id} of cluster {message.cluster_id}, but its work "
                f"directory belongs to {mine.agent_id} of cluster {mine.cluster_id}: use another work directory"
            )
            self.exit(ctx, text)
            return False
        if message.term < self.term or not message.agent_id:
            ctx.warn("registered_ignored", sender=sender, term=message.term, newest_term=self.term)
            return False
        self.term = message.term
        identity = msgspec.structs.replace(
            mine, agent_id=message.agent_id, cluster_id=message.cluster_id, term=message.term
        )
        if identity != mine:
            self.identity = identity
            ctx.persist(IDENTITY_KEY, identity)
        self.master = self._search.current = sender
        known_number = self._streams.task_number if mine.term == message.term else 0  # a reply can be repeated
        self._streams.task_number = max(known_number, message.task_number)
        self._search.found()
        self.connected = True
        self.is_searching = False
        self._has_sent_request = False
        self._ping_timeout_us = max(message.ping_timeout_ms, _MIN_PING_TIMEOUT_MS) * 1_000
        ctx.cancel_timer(REGISTER_TIMER)
        self._await_ping(ctx)
        self._note_release(ctx, message.cluster_release)
        self._admitted_us = message.admitted_us
        self._renew_lease(ctx)
        ctx.watch(node_of(sender))
        ctx.log("registered", agent=message.agent_id, master=sender, term=message.term)
        return True

    @handles(Refused, sender=Sender.MASTER)
    def on_refused(self, ctx: Context, sender: Address, message: Refused) -> None:
        """Follow a redirect to the leader, exit if the refusal is permanent, or else retry later."""
        if message.reason == GONE:
            self._on_removed(ctx, message.text)
        elif message.fatal or message.reason == "unauthorized":
            self.exit(ctx, message.text or message.reason)
        elif message.reason == OTHER_TERM:
            self._on_other_term(ctx, sender, message.term)
        elif message.reason in ASK_ELSEWHERE:
            if self.connected:
                self.find_leader(ctx, at_once=False)
            if self._is_registering_with(message.leader, message.term):
                return  # already searching: the previous master refuses each of our messages
            outdated = 0 < message.term < self.term
            if self.is_searching and not outdated and self._search.follow(message.leader):
                self._backoff_us.reset()
                self._send_request(ctx, message.term)
            elif self.is_searching:
                self._backoff_us.reset()
                ctx.set_timer(REGISTER_TIMER, self._search.retry_us(ctx.rng))
        else:
            ctx.warn("refused", sender=sender, reason=message.reason, text=message.text, about=message.about)

    def _on_other_term(self, ctx: Context, sender: Address, term: Term) -> None:
        """The candidate leads in a different term than we assumed. Unlike a redirect, this reply cannot be skipped: the
        leader is reachable at this address, whichever address it advertises."""
        if self.connected or not self._has_sent_request:
            return  # a reply to an old request
        if term > self.term:
            self._search.current = sender
            self._send_request(ctx, term)
        elif term < self.term:
            text = (
                "that master leads in an older term than this agent has heard of: another master leads, or its disk "
                "was put back"
            )
            ctx.warn("master_of_the_past", sender=sender, term=term, newest_term=self.term, text=text)

    def on_ping(self, ctx: Context, sender: Address, message: Ping, answer: Pong) -> None:
        """Reply with `answer`. Register again at once if the master does not know us or has a newer term."""
        if ctx.principal not in TRUSTED or message.term < self.term:
            ctx.warn("ping_ignored", sender=sender, principal=ctx.principal, term=message.term, newest_term=self.term)
            return
        self._search.heard(sender)
        if not self.agent_id:
            return
        ctx.send_at_once(sender, answer)  # an agent that waits for its disk is still alive
        self.check_ping_deadline(ctx)
        if self.connected and sender == self.master and message.connected:
            self.term = message.term
            self._recovery_us = min(max(0, message.recovery_ms) * 1_000, self._backoff_us.longest)
            self._await_ping(ctx)
            self._note_release(ctx, message.cluster_release)
            if not message.is_in_doubt:
                self._renew_lease(ctx)
            # No master can dial an invited agent, or one behind NAT. So the next leader's call needs a link from here.
            for follower in message.followers:
                ctx.watch(follower)
            if ctx.sometimes("agent-registers-again"):
                self.find_leader(ctx, at_once=True)
        elif (
            not message.connected
            and (self.connected or self.is_searching)
            and not self._is_registering_with(sender, message.term)
        ):
            if self.connected:
                self.find_leader(ctx, at_once=False)
            if self._search.follow(sender):
                self._send_request(ctx, message.term)

    def _note_release(self, ctx: Context, release: str) -> None:
        if parse_release(release) > self.cluster_release:
            self.cluster_release = parse_release(release)
            if self._settings.has_release_file:
                ctx.send_at_once(local("release"), NoteRelease(release))

    def _is_registering_with(self, leader: Address, term: Term) -> bool:
        """Whether we are already registering with `leader`, for `term` or a newer one."""
        return self._has_sent_request and self._search.current == leader and term <= self.term

    def _await_ping(self, ctx: Context) -> None:
        self._ping_due_us = ctx.now_us + self._ping_timeout_us
        ctx.set_timer(PING_TIMER, self._ping_timeout_us)

    def _renew_lease(self, ctx: Context) -> None:
        until_us = ctx.now_us + self._ping_timeout_us * LEASE_PERCENT // 100
        self.lease = Lease(self._admitted_us, until_us, renewed_us=ctx.now_us)

    def check_ping_deadline(self, ctx: Context) -> None:
        """Register again if the ping timer is overdue. An agent that has stalled reads old messages before its timers
        fire, and the tasks that these ask for may have run elsewhere since.
        """
        if ctx.now_us > self._ping_due_us:
            self.on_ping_timer(ctx)

    @timer(PING_TIMER)
    def on_ping_timer(self, ctx: Context, _rest: str = "") -> None:
        """The master has been silent for too long: look for the leader again."""
        if self.connected:
            ctx.warn("master_silent", master=self.master)
            self.find_leader(ctx, at_once=True)

    def on_link_lost(self, ctx: Context, node: Node) -> None:
        """Register again if the link to the master broke or the master restarted. If the link was to the current
        candidate, no reply will come, and the next candidate is tried soon."""
        if self.connected and node == node_of(self.master):
            ctx.warn("master_lost", master=self.master)
            self._search.lost()
            self._search.advance()
            self.find_leader(ctx, at_once=False)
        elif self._has_sent_request and node == node_of(self._search.current):
            self._search.lost()
            self._queued_launches.clear()  # later requests may have been lost
            pause_us = self._recovery_us or min(self._backoff_us.wait, MAX_REDIAL_US)
            ctx.set_timer(REGISTER_TIMER, ctx.rng.randrange(pause_us + 1))

    def disconnect(self, ctx: Context) -> None:
        """Disconnect, and accept no more requests from any master."""
        self.connected = self.is_searching = self._has_sent_request = False
        self._queued_launches.clear()
        self.master = Address("")
        self._streams.pause()
        ctx.cancel_timer(REGISTER_TIMER)
        ctx.cancel_timer(PING_TIMER)

    def exit(self, ctx: Context, text: str) -> None:
        """The agent was rejected permanently: report why and end the process."""
        self.disconnect(ctx)
        if left := self._abandoned_text():
            text = f"{text}. {left}"
        ctx.warn("agent_refused", text=text)
        ctx.stop(text)


def _backoff_of(settings: AgentSettings) -> Backoff[int]:
    return Backoff(settings.registration_backoff_ms * 1_000, settings.registration_backoff_max_ms * 1_000)
