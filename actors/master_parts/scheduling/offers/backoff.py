"""Offer back-off: frameworks that let offers expire, or keep returning them unused, get fewer offers, and later.

**Unanswered offers.** A framework that lets an offer expire is "silent" until it answers one. A principal's silent
frameworks are "in doubt", and while it has any, so are its new frameworks: a thousand that never answer hold no more
resources than one. Frameworks in doubt take turns: only one at a time gets an offer, and only one offer. Silent and new
frameworks wait in separate queues. Each turn without an answer doubles the delay of its queue. An answer clears the
doubt about the framework and resets that delay. So a new framework is served at once even if another one hangs.
A framework that gets no offer in its turn, for example because it suppresses offers, passes the turn on and keeps its
right to one offer.

**Returned offers.** A framework that declines everything without a filter, or revives and uses nothing, gets the same
offers again at once, a few times. After that the pauses grow until it launches a task.

Pure: the master reports events and asks which frameworks must wait. (Binary exponential back-off, as in RFC 6298 5.5.)
"""

from collections.abc import Callable, Iterable

import msgspec

from mesos_actor.protocol.backoff import Backoff
from mesos_actor.protocol.ids import FrameworkId, Principal

FIRST_PAUSE_US = 5_000_000
"""The first pause in the exponential back-off of frameworks that let offers expire."""
MAX_PAUSE_US = 300_000_000
"""The longest pause between two turns of a principal's frameworks in doubt."""
IDLE_TURN_US = 250_000
"""How long a framework without an offer keeps its turn while others wait."""
FREE_RETURNS = 10
"""How often a framework may return everything and be offered it again without a pause."""
FIRST_REST_US = 10_000
"""The first pause for a framework that has returned its offers more than FREE_RETURNS times."""
MAX_REST_US = 1_000_000
"""The longest pause for a framework that keeps returning its offers. (Mesos: until the next batch of offers,
after 1 s)
"""


class Line(msgspec.Struct, eq=False):
    """A queue of frameworks in offer back-off, which wait for their turn to get an offer."""

    #: last in, first out: the newest framework is the most likely to answer
    waiting: dict[FrameworkId, None] = {}
    #: pauses after consecutive turns without an answer
    pauses_us: Backoff[int] = msgspec.field(default_factory=lambda: Backoff(FIRST_PAUSE_US, MAX_PAUSE_US))
    #: when the next turn may begin
    next_us: int = 0

    def back_off(self, now_us: int) -> None:
        self.next_us = now_us + self.pauses_us.next()


class PrincipalBackoff(msgspec.Struct, eq=False):
    """The offer back-off state of one principal's frameworks."""

    new: Line = msgspec.field(default_factory=Line)
    silent: Line = msgspec.field(default_factory=Line)
    #: the framework whose turn it is; empty if none
    turn: FrameworkId = FrameworkId("")
    turn_is_new: bool = False
    turn_check_us: int = 0
    #: frameworks that passed their turn on without an offer
    idle: set[FrameworkId] = set()
    #: retain the state until then, even with empty queues: a silent framework may return under another name
    until_us: int = 0

    def holds(self, framework: FrameworkId) -> bool:
        """Whether the framework is waiting for its turn."""
        return framework in self.new.waiting or framework in self.silent.waiting

    def drop(self, framework: FrameworkId) -> None:
        self.idle.discard(framework)
        self.new.waiting.pop(framework, None)
        self.silent.waiting.pop(framework, None)
        if self.turn == framework:
            self.turn = FrameworkId("")


class OfferBackoff:
    """The back-off state of all frameworks that let offers expire or keep returning them unused."""

    def __init__(self) -> None:
        self._backoffs: dict[Principal, PrincipalBackoff] = {}
        #: framework -> how often it has given back everything since it last launched something
        self._returns: dict[FrameworkId, int] = {}
        #: framework -> the end of its pause
        self._rests: dict[FrameworkId, int] = {}
        #: frameworks that have answered an offer since they were last in doubt
        self._present: set[FrameworkId] = set()
        #: frameworks whose return was counted, and that have been sent no offers since
        self._counted: set[FrameworkId] = set()
        #: framework -> how often its first offers were rescinded early
        self._early: dict[FrameworkId, int] = {}

    def __bool__(self) -> bool:
        """Whether any framework is held back."""
        return bool(self._backoffs or self._rests)

    def is_clear(self, framework: FrameworkId) -> bool:
        """Whether using an offer leaves the framework's back-off state unchanged, which is the common case."""
        return framework in self._present and framework not in self._returns

    def has_answered(self, framework: FrameworkId) -> bool:
        """Whether the framework has answered an offer since it connected or last let an offer expire."""
        return framework in self._present

    def first_patience_ms(self, framework: FrameworkId, least_ms: int, most_ms: int) -> int:
        """The time that the framework has for its first answer. It grows, so that a slow framework is not starved."""
        return Backoff(least_ms, most_ms, self._early.get(framework, 0)).wait

    def is_backed_off(self, framework: FrameworkId, principal: Principal) -> bool:
        """Whether the framework is limited to at most one offer at a time."""
        backoff = self._backoffs.get(principal)
        return backoff is not None and (
            framework == backoff.turn or framework in backoff.idle or backoff.holds(framework)
        )

    def is_eligible(self, framework: FrameworkId, principal: Principal) -> bool:
        """Whether the framework may receive offers now."""
        backoff = self._backoffs.get(principal)
        return framework not in self._rests and (backoff is None or not backoff.holds(framework))

    # -- what happens

    def joined(self, framework: FrameworkId, principal: Principal) -> None:
        """Record that the framework has connected or reconnected."""
        backoff = self._backoffs.get(principal)
        if backoff is not None and not self.is_backed_off(framework, principal) and framework not in self._present:
            backoff.new.waiting[framework] = None

    def lapsed(
        self,
        framework: FrameworkId,
        principal: Principal,
        others: Iterable[FrameworkId],
        now_us: int,
        is_job: bool = False,
    ) -> None:
        """Record that the framework let offers expire. `others` are the principal's connected frameworks. A job's pause
        does not grow: its scheduler is late when the masters are slow, and the pause would outlast that."""
        backoff = self._backoffs.get(principal)
        if backoff is None:
            backoff = self._backoffs[principal] = PrincipalBackoff()
            backoff.new.waiting = {other: None for other in others if other not in self._present}
        if framework in backoff.silent.waiting:
            return  # an older offer: the framework is already known to be silent
        is_new = backoff.turn_is_new if backoff.turn == framework else framework in backoff.new.waiting
        backoff.drop(framework)
        self._present.discard(framework)
        backoff.silent.waiting = {framework: None} | backoff.silent.waiting
        if not is_job:
            (backoff.new if is_new else backoff.silent).back_off(now_us)
        backoff.silent.next_us = max(backoff.silent.next_us, now_us + FIRST_PAUSE_US)
        backoff.until_us = now_us + MAX_PAUSE_US

    def answered(self, framework: FrameworkId, principal: Principal) -> bool:
        """Record that the framework accepted or declined an outstanding offer. Returns whether a back-off ends."""
        if framework in self._present:
            return False
        self._present.add(framework)
        backoff = self._backoffs.get(principal)
        if backoff is None or not self.is_backed_off(framework, principal):
            return False
        if backoff.turn == framework:
            line = backoff.new if backoff.turn_is_new else backoff.silent
            line.next_us = 0
            line.pauses_us.reset()
        backoff.drop(framework)
        return True

    def used(self, framework: FrameworkId) -> bool:
        """Record that the framework launched a task. Returns whether that ends a pause."""
        self._returns.pop(framework, None)
        return self._rests.pop(framework, None) is not None

    def offered(self, framework: FrameworkId) -> None:
        """Record that the framework was sent offers."""
        self._counted.discard(framework)

    def declined(self, framework: FrameworkId, now_us: int) -> bool:
        """Record a decline without a filter. Offers that were sent together count as one return, even if they are
        declined one by one. Returns whether the framework must pause."""
        if framework in self._counted:
            return False
        self._counted.add(framework)
        return self.returned(framework, now_us)

    def returned(self, framework: FrameworkId, now_us: int) -> bool:
        """Record that the framework returned everything and wants it again at once. Returns whether it must pause."""
        count = self._returns[framework] = self._returns.get(framework, 0) + 1
        if count <= FREE_RETURNS:
            return False
        self._rests[framework] = now_us + Backoff(FIRST_REST_US, MAX_REST_US, count - FREE_RETURNS - 1).wait
        return True

    def pause(self, framework: FrameworkId, now_us: int, had_offers: bool) -> None:
        """Offer the framework nothing for FIRST_PAUSE_US. If it `had_offers`, it gets twice the time for the next."""
        self._early[framework] = self._early.get(framework, 0) + had_offers
        self._rests[framework] = now_us + FIRST_PAUSE_US

    def left(self, framework: FrameworkId, principal: Principal) -> None:
        """Record that the framework has disconnected."""
        self._returns.pop(framework, None)
        self._rests.pop(framework, None)
        self._early.pop(framework, None)
        self._counted.discard(framework)
        self._present.discard(framework)
        backoff = self._backoffs.get(principal)
        if backoff is not None:
            backoff.drop(framework)

    # -- what is due

    def due(self, now_us: int, has_offer: Callable[[FrameworkId], object] = lambda _: True) -> list[FrameworkId]:
        """The frameworks that may receive offers again from now on."""
        found = [framework for framework, until_us in self._rests.items() if until_us <= now_us]
        for framework in found:
            del self._rests[framework]
        for principal, backoff in list(self._backoffs.items()):
            if backoff.turn and backoff.turn_check_us <= now_us:
                backoff.turn_check_us = now_us + IDLE_TURN_US
                if not has_offer(backoff.turn):
                    backoff.idle.add(backoff.turn)
                    backoff.turn = FrameworkId("")
            for line in (backoff.new, backoff.silent) if not backoff.turn else ():
                if line.waiting and line.next_us <= now_us:
                    backoff.turn = line.waiting.popitem()[0]
                    backoff.turn_is_new = line is backoff.new
                    backoff.turn_check_us = now_us + IDLE_TURN_US
                    found.append(backoff.turn)
                    break
            if not (backoff.turn or backoff.new.waiting or backoff.silent.waiting) and backoff.until_us <= now_us:
                del self._backoffs[principal]
        return found

    def next_us(self) -> int | None:
        """When to call `due` next; None if no framework is waiting."""
        times = list(self._rests.values())
        for backoff in self._backoffs.values():
            if not backoff.turn:
                lines = [line.next_us for line in (backoff.new, backoff.silent) if line.waiting]
                times.append(min(lines, default=backoff.until_us))
            elif backoff.new.waiting or backoff.silent.waiting:
                times.append(backoff.turn_check_us)
        return min(times, default=None)
