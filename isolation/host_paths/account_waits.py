"""Holds launches back until their Unix user is looked up and, for a team's task, the user's home directory is
available.

Launches of one user share one lookup, on a thread of its own. The answer serves further launches for MAX_AGE_S. What
happens next depends on the home's state (home_states.py):

    PRESENT, NONE   the launch goes on
    UNMOUNTED       the launch waits. After MAX_UNMOUNTED_S it is given back, so that another host can run it.
                    A home that stays away for MAX_AWAY_S counts as missing, so that no task is given back for ever
    MISSING         launches wait until the home has been missing for MAX_MISSING_S. Then they go on without it, as a
                    login does: HOME names the missing directory. A user for whom the agent has provided a home keeps it

`<work_dir>/known_homes/<user id>` has the path of a home that was present, a NUL, and the home's mount point. A reboot
must not make us forget them.
"""

import contextlib
import os
import threading
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import NamedTuple

from mesos_actor.isolation.host_paths import accounts
from mesos_actor.isolation.host_paths.home_states import NO_HOME, HomeState
from mesos_actor.isolation.host_paths.processes import cancelled_by, helper_of
from mesos_actor.isolation.pipeline.isolator import IsolatorError
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.ports import Outlet
from mesos_actor.runtime.system.threads import Threads

MAX_MISSING_S = 30.0
"""How long a home may be missing before launches go on without it."""
MAX_UNMOUNTED_S = 300.0
"""How long a launch waits for an unmounted home before it is given back."""
MAX_AWAY_S = 3_600.0
"""How long a home may be unmounted before it counts as missing."""
LOOK_AGAIN_S = 1.0
"""The interval between checks of a home for which launches wait."""

type Outcome = HomeState | IsolatorError
"""The outcome of a wait: the home's state, or an error. The state is PRESENT if the launch's home does not matter."""


class _Question(NamedTuple):
    user: str
    needs_home: bool


class _Waiter(NamedTuple):
    cancelled: threading.Event
    then: Callable[[Outcome], None]
    since_s: float


class _Lookup:
    """What is known about one question, and who waits for it."""

    def __init__(self) -> None:
        #: The oldest first.
        self.waiters: dict[ContainerId, _Waiter] = {}
        #: Cancels the lookup that runs; None if none does.
        self.running: threading.Event | None = None
        #: The home that is being looked at or waited for; empty while the name service is asked. Set by the thread.
        self.home = ""
        #: The last answer, and its time.
        self.state: HomeState | None = None
        self.answered_s = 0.0
        self.missing_since_s = 0.0


def _question_of(launch: LaunchContainer) -> _Question | None:
    command = launch.command
    if accounts.is_own_user(command.user):
        return None
    if not command.image:
        return _Question(command.user, needs_home=launch.is_of_a_team)

    # An image resolves its own user, unless it is a team's.
    user, _, group = command.user.partition(":")
    if not launch.is_of_a_team or (user.isdecimal() and group.isdecimal()):
        return None
    return _Question(user, needs_home=False)


def _way_out(user: str) -> str:
    return f"if it is gone for good: usermod --home {NO_HOME} {user}"


class AccountWaits:
    """Holds back the launches of one agent that wait for a Unix account or a home directory. Use it on the loop, which
    it never blocks.
    """

    def __init__(self, work_dir: Path, outlet: Outlet) -> None:
        self._known_homes = work_dir / "known_homes"
        self._provided_homes = work_dir / "homes"
        self._outlet = outlet
        self._threads = Threads(1, "accounts")
        #: Only existing accounts stay here without a waiter.
        self._lookups: dict[_Question, _Lookup] = {}
        self._is_timer_set = False
        accounts.own_name()

    def close(self) -> None:
        self._threads.close()
        for lookup in self._lookups.values():
            if lookup.running is not None:
                lookup.running.set()

    def known_state(self, launch: LaunchContainer) -> HomeState | None:
        """Return the state of the launch's home if the launch may go on now; None if it must `wait`."""
        question = _question_of(launch)
        if question is None:
            return HomeState.PRESENT

        lookup = self._lookups.get(question)
        if lookup is None or lookup.waiters or not self._lets_through(lookup):
            return None

        # A missing home may appear at any moment, and the next task must then not be told that it is missing.
        max_age_s = LOOK_AGAIN_S if lookup.state is HomeState.MISSING else accounts.MAX_AGE_S
        return lookup.state if self._now_s() - lookup.answered_s < max_age_s else None

    def wait(self, launch: LaunchContainer, cancelled: threading.Event, then: Callable[[Outcome], None]) -> None:
        """Call `then` once the launch may go on or has failed, unless `cancelled` is set before."""
        question = _question_of(launch)
        assert question is not None
        lookup = self._lookups.setdefault(question, _Lookup())
        lookup.waiters[launch.container_id] = _Waiter(cancelled, then, self._now_s())
        if len(lookup.waiters) == 1:
            self._begin(question, lookup)
        self._set_timer()

    def explain(self, launch: LaunchContainer) -> str:
        """Say what the launch waits for; empty if it does not wait here."""
        question = _question_of(launch)
        lookup = None if question is None else self._lookups.get(question)
        if question is None or lookup is None or launch.container_id not in lookup.waiters:
            return ""

        is_hanging = lookup.running is not None and self._now_s() - lookup.answered_s > 3 * LOOK_AGAIN_S
        if not lookup.home:
            return f"the name service does not answer for the user {question.user}"
        if is_hanging:
            return f"the home directory {lookup.home} does not answer"
        return f"the home directory {lookup.home} is missing or not mounted; {_way_out(question.user)}"

    def _now_s(self) -> float:
        return self._outlet.now_us() / 1_000_000

    def _lets_through(self, lookup: _Lookup) -> bool:
        if lookup.state is HomeState.MISSING:
            return self._now_s() - lookup.missing_since_s >= MAX_MISSING_S
        return lookup.state in (HomeState.PRESENT, HomeState.NONE)

    def _set_timer(self) -> None:
        if not self._is_timer_set:
            self._is_timer_set = True
            self._outlet.call_later(int(LOOK_AGAIN_S * 1_000_000), self._on_timer)

    def _on_timer(self) -> None:
        self._is_timer_set = False
        if self._threads.is_closed:
            return

        for question, lookup in self._lookups.items():
            lookup.waiters = {name: waiter for name, waiter in lookup.waiters.items() if not waiter.cancelled.is_set()}
            if lookup.waiters:
                self._begin(question, lookup)
                self._set_timer()
            elif lookup.running is not None:
                lookup.running.set()

    def _begin(self, question: _Question, lookup: _Lookup) -> None:
        if lookup.running is None:
            lookup.running = threading.Event()
            work = partial(self._look, question, lookup, lookup.running)
            self._threads.run(work, partial(self._on_answer, question, lookup), repr(question))

    def _look(self, question: _Question, lookup: _Lookup, cancelled: threading.Event) -> Outcome:
        """Look up the account and its home. Runs on a thread."""
        try:
            with cancelled_by(cancelled):
                if lookup.state not in (HomeState.MISSING, HomeState.UNMOUNTED):
                    lookup.home = ""
                owner = accounts.look_up(question.user)
                if owner is None or not question.needs_home:
                    return HomeState.PRESENT
                lookup.home = owner.home
                return self._look_at_home(owner)
        except accounts.AccountError as error:
            return IsolatorError("spawn", str(error))
        except OSError as error:
            return IsolatorError("host", f"cannot look up the user {question.user!r}: {error.strerror}")

    def _look_at_home(self, owner: accounts.Owner) -> HomeState:
        record = self._known_homes / str(owner.user_id)
        known_home, _, known_point = os.fsdecode(record.read_bytes() if record.exists() else b"").partition("\0")
        seen_on = known_point if known_home == owner.home else ""
        with helper_of(owner.reader()) as helper:
            state = HomeState(helper.call("find_home_state", owner.home, owner.user_id, seen_on))
            point = helper.call("find_mount_point", owner.home) if state is HomeState.PRESENT else seen_on

        if point != seen_on:
            with contextlib.suppress(OSError):  # a full disk is reported elsewhere, and the next lookup tries again
                self._known_homes.mkdir(mode=0o700, exist_ok=True)
                record.write_bytes(os.fsencode(f"{owner.home}\0{point}"))
        if state is HomeState.MISSING and any(self._provided_homes.glob(f"*-{owner.user_id}")):
            return HomeState.NONE
        return state

    def _on_answer(self, question: _Question, lookup: _Lookup, outcome: Outcome) -> None:
        was_cancelled = lookup.running is not None and lookup.running.is_set()
        lookup.running = None
        if was_cancelled and lookup.waiters:  # these came after the others had gone
            self._begin(question, lookup)
            return

        if isinstance(outcome, IsolatorError):
            del self._lookups[question]
            self._release(lookup, len(lookup.waiters), outcome)
            return

        now_s = self._now_s()
        # While nobody looked, the home may have been there.
        was_unwatched = outcome is HomeState.UNMOUNTED and now_s - lookup.answered_s > MAX_AWAY_S
        if outcome is not lookup.state or was_unwatched:
            lookup.missing_since_s = now_s
        lookup.state = outcome
        lookup.answered_s = now_s
        if self._lets_through(lookup):
            self._release(lookup, len(lookup.waiters), outcome)
        elif outcome is HomeState.UNMOUNTED and now_s - lookup.missing_since_s >= MAX_AWAY_S:
            self._release(lookup, len(lookup.waiters), HomeState.MISSING)
        else:
            overdue = sum(now_s - waiter.since_s >= MAX_UNMOUNTED_S for waiter in lookup.waiters.values())
            text = f"the home directory {lookup.home} is not mounted on this host; {_way_out(question.user)}"
            self._release(lookup, overdue, IsolatorError("host", text))

    @staticmethod
    def _release(lookup: _Lookup, count: int, outcome: Outcome) -> None:
        """End the wait of the `count` oldest waiters."""
        released = [lookup.waiters.pop(name) for name in list(lookup.waiters)[:count]]
        for waiter in released:
            if not waiter.cancelled.is_set():
                waiter.then(outcome)
