"""The change feed: finds the leader, watches it for changes, and applies them to the mirror."""

from collections.abc import Callable, Sequence

from mesos_actor.actors.actor import SECOND_US, Actor, Context, anybody, handles
from mesos_actor.actors.composition import Composition, timer
from mesos_actor.actors.leader_search import LeaderSearch
from mesos_actor.features.gateway.answers import answer
from mesos_actor.features.gateway.mirroring.mirror import Event, Mirror
from mesos_actor.features.gateway.mirroring.read_barrier import ReadBarrier
from mesos_actor.features.gateway.routes import Handler, Route
from mesos_actor.protocol.backoff import Repeats
from mesos_actor.protocol.ids import Address, Node, node_of
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.http import HttpRequest
from mesos_actor.protocol.messages.scheduler import Refused
from mesos_actor.protocol.messages.watching import Changes
from mesos_actor.protocol.senders import Sender

ASK_AGAIN_US = 10 * SECOND_US
"""After this much silence the Watch is repeated; a live leader answers a repeat immediately."""
WATCH_TIMER = "watch"
"""The name of the timer that repeats an unanswered Watch, or tries the next master."""
NEXT_TIMER = "next-watch"
"""The name of the timer that sends a Watch which the rate limit has delayed."""
BARRIER_TIMER = "read-barrier"
"""The name of the timer that checks the HTTP requests which wait at the read barrier."""
BARRIER_RETRY_US = SECOND_US // 2
"""The interval of the read barrier's timer, and the first delay before a Watch is repeated for waiting requests."""
MAX_BARRIER_RETRY_US = 4 * SECOND_US
"""The longest delay of the exponential back-off between repeats of a Watch for waiting HTTP requests. The leader
computes an answer to each, so frequent repeats would keep it overloaded.
"""
INTERVAL_US = 40_000
"""The average time between two Watches that the rate limit, a token bucket, allows."""
BURST = 25
"""The most Watches that the rate limit allows at once. Without the limit, a busy scheduler causes two round trips to
the leader for each task.
"""


class Feed:
    """The part of a gateway that keeps its mirror of the leader's state up to date, and calls `on_events` with the
    resulting events.

    The actor calls `start` at startup, `link_lost` for every lost link, and `refused` for every refused Watch.
    The rate limit does not apply while `is_streamed` returns True, because a batch omits short-lived frameworks.
    HTTP requests go through `admit` to `serve`.
    """

    def __init__(
        self,
        masters: Sequence[Address],
        mirror: Mirror,
        on_events: Callable[[Context, list[Event]], None],
        is_streamed: Callable[[], bool],
        serve: Handler,
    ) -> None:
        self.mirror = mirror
        self.leader = Address("")
        """The leader's address; empty while no master answers."""
        self.contacts = 0
        """How often a leader was found. What was sent before the latest time may be lost."""
        self._search = LeaderSearch(masters)
        self._on_events = on_events
        self._is_streamed = is_streamed
        self._next_us = 0
        self._is_repeated = False
        """Whether the Watch was repeated and is still unanswered."""
        self.barrier = ReadBarrier()
        self._urgent_repeats: Repeats[Address] = Repeats(BARRIER_RETRY_US, MAX_BARRIER_RETRY_US)
        self._serve = serve
        self._is_serving_overdue = False

    @property
    def is_current(self) -> bool:
        """Whether the mirror may answer for the leader."""
        return self.mirror.whole and bool(self.leader) and not self._is_serving_overdue

    def admit(self, ctx: Context, request: HttpRequest, route: Route | None) -> None:
        """Serve a request once the mirror has every write that was acknowledged before it. If no leader confirms that
        in time, `is_current` is False while it is served. Change requests wait too, since the mirror validates them."""
        needs_mirror = route is not None and route.reads_cluster and request.principal
        if not needs_mirror or not self.is_current:
            self._serve(ctx, request)
            return
        if not self.barrier.has_space_for(request):
            answer(ctx, request, 503, "Too many of your HTTP requests wait for the leading master; try again later")
            return

        self.barrier.hold(request, ctx.now_us)
        if len(self.barrier) == 1:
            self._ask_urgently(ctx)
            ctx.set_timer(BARRIER_TIMER, BARRIER_RETRY_US)

    def _ask_urgently(self, ctx: Context) -> None:
        """Have the leader answer the Watch although nothing has changed. It does so for one that is repeated."""
        if not self._urgent_repeats.admit(self.leader, ctx.now_us):
            return

        ctx.cancel_timer(NEXT_TIMER)
        ctx.send(self.leader, self.mirror.question)
        if not self.mirror.question.copied:  # the pages of a copy are never held back
            ctx.send(self.leader, self.mirror.question)

    @timer(BARRIER_TIMER)
    def check_barrier(self, ctx: Context, _rest: str) -> None:
        """End the waits that are too long, and make up for a lost Watch or answer."""
        self._is_serving_overdue = True
        for request in self.barrier.release_overdue(ctx.now_us):
            self._serve(ctx, request)
        self._is_serving_overdue = False

        if self.barrier:
            ctx.set_timer(BARRIER_TIMER, BARRIER_RETRY_US)
            if self.leader:
                self._ask_urgently(ctx)

    def start(self, ctx: Context) -> None:
        """Send the Watch to the current candidate for leader."""
        ctx.watch(node_of(self._search.current))
        ctx.send(self._search.current, self.mirror.question)
        ctx.set_timer(WATCH_TIMER, self._search.pause_us(ctx.rng))

    @handles(Changes, sender=Sender.ASKED)
    def on_changes(self, ctx: Context, sender: Address, message: Changes) -> None:
        """Apply the response to the latest Watch and send the next Watch. Stale responses are ignored."""
        if sender != self._search.current or message.operation_id != self.mirror.question.operation_id:
            return
        if not self.leader:
            self.leader = sender
            self.contacts += 1
            self._search.found()
        self._is_repeated = False
        self._urgent_repeats.clear()
        events = self.mirror.apply(message)
        ready = list(self.barrier.release_ready(message))

        if self.barrier:
            self._ask_urgently(ctx)
        elif ready or message.copied or self._is_streamed():
            ctx.send(sender, self.mirror.question)
        else:
            self._ask_within_rate(ctx)
        ctx.set_timer(WATCH_TIMER, ASK_AGAIN_US)

        # Events first: a stream that one of the requests opens begins with a state that includes them.
        if events:
            self._on_events(ctx, events)
        for request in ready:
            self._serve(ctx, request)

    def _ask_within_rate(self, ctx: Context) -> None:
        self._next_us = max(self._next_us, ctx.now_us - BURST * INTERVAL_US) + INTERVAL_US
        if self._next_us > ctx.now_us:
            ctx.set_timer(NEXT_TIMER, self._next_us - ctx.now_us)
        else:
            ctx.send(self.leader, self.mirror.question)

    @timer(NEXT_TIMER)
    def ask_next(self, ctx: Context, _rest: str) -> None:
        """Send the Watch that the rate limit has delayed."""
        if self.leader:
            ctx.send(self.leader, self.mirror.question)

    def refused(self, ctx: Context, sender: Address, message: Refused) -> None:
        """Try the leader that the refusal names, or continue the search."""
        if sender != self._search.current:
            return
        self.leader = Address("")
        if self._search.follow(message.leader):
            self.start(ctx)
        else:
            ctx.set_timer(WATCH_TIMER, self._search.retry_us(ctx.rng))

    def link_lost(self, ctx: Context, node: Node) -> None:
        """Search for the leader again if the lost link was the leader's."""
        if node == node_of(self._search.current):
            self.leader = Address("")
            self._search.lost()
            ctx.set_timer(WATCH_TIMER, self._search.retry_us(ctx.rng))

    @timer(WATCH_TIMER)
    def ask_again(self, ctx: Context, _rest: str) -> None:
        """Repeat an unanswered Watch once, then try the next master."""
        if self.leader and not self._is_repeated:
            self._is_repeated = True
            ctx.send(self.leader, self.mirror.question)
            ctx.set_timer(WATCH_TIMER, ASK_AGAIN_US)
            return
        self.leader = Address("")
        self._is_repeated = False
        self._search.advance()
        self.start(ctx)


class FeedActor(Actor):
    """The base class of actors that mirror the leader's state through a `Feed`. Its constructor sets `feed`, and then
    calls `compose`.
    """

    feed: Feed

    def compose(self, *parts: object) -> None:
        """Pass messages and timers to this actor, its feed and `parts`."""
        self._parts = Composition()
        self._parts.add((self, self.feed, *parts), {**self.guards, Sender.ASKED: anybody})

    def on_message(self, ctx: Context, sender: Address, message: Message) -> None:
        self._parts.on_message(ctx, sender, message)

    def on_timer(self, ctx: Context, name: str) -> None:
        self._parts.on_timer(ctx, name)

    def on_link_lost(self, ctx: Context, node: Node) -> None:
        self.feed.link_lost(ctx, node)
