"""The one rule by which a pool paces its calls to any provider.

Few calls are in flight. When the provider turns one away with "not now", the pool pauses, halves their number, and
repeats the call. Each other answer allows one more again. Providers limit each action by itself, so each has a `Pace`.
"""

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol.backoff import Backoff

MAX_CALLS = 8
"""The most unanswered calls of one pool and action. By default, sshd drops logins from the tenth at once on."""
FIRST_PAUSE_US = SECOND_US
"""The pause after a provider has turned a call away. It doubles while the provider takes none."""
MAX_PAUSE_US = 8 * SECOND_US
"""The longest such pause."""
PATIENCE_US = 120 * SECOND_US
"""How long a provider may turn every call away, before that counts as a failure and shows in `status`."""


class Pace:
    """How many calls of one action a provider is given at a time."""

    def __init__(self) -> None:
        self._window = MAX_CALLS
        self._pauses = Backoff(FIRST_PAUSE_US, MAX_PAUSE_US)
        self._resume_us = 0
        #: Since when every call has been turned away.
        self._busy_since_us: int | None = None

    def count_allowed(self, in_flight: int, now_us: int) -> int:
        """How many more calls may begin now."""
        return 0 if now_us < self._resume_us else max(0, self._window - in_flight)

    def speed_up(self) -> None:
        """Note a call that the provider has dealt with."""
        self._window = min(MAX_CALLS, self._window + 1)
        self._pauses.reset()
        self._busy_since_us = None

    def slow_down(self, asked_us: int, now_us: int) -> None:
        """Note a call that the provider has turned away."""
        if self._busy_since_us is None or asked_us > self._resume_us + PATIENCE_US:
            self._busy_since_us = now_us
        if asked_us >= self._resume_us:  # calls that were in flight together count once
            self._window = max(1, self._window // 2)
            self._resume_us = now_us + self._pauses.next()

    def is_patient(self, now_us: int) -> bool:
        """Whether a call that was turned away is simply repeated."""
        return self._busy_since_us is None or now_us < self._busy_since_us + PATIENCE_US
