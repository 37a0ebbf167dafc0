"""Decides whether to restart an actor that has ended, with OTP's terms and limits. Pure: the caller acts on it.

Source: Erlang/OTP, stdlib `supervisor` (sup_princ.md "Tuning the intensity"; supervisor.erl `add_restart`). The actors
of a process share no state, so only the one that ended is restarted (`one_for_one`).
"""

from collections import deque
from typing import Literal

from mesos_actor.protocol.errors import InternalError

RestartType = Literal["permanent", "transient", "temporary"]
"""An actor's restart policy. `permanent`: always restarted, even after a normal stop. `transient`: restarted only after
a failure. `temporary`: never restarted.
"""

INTENSITY = 1
"""Restarts allowed within the period (OTP's default)."""
PERIOD_US = 5_000_000
"""The sliding window in which restarts are counted (OTP's default: 5 s)."""


class Supervisor:
    """An OTP-style supervisor, which allows the actors of one process `intensity` restarts within PERIOD_US."""

    def __init__(self, intensity: int = INTENSITY) -> None:
        self._intensity = intensity
        #: when the restarts within the last period took place; never longer than the intensity
        self._restarts_us: deque[int] = deque()

    def restarts(self, name: str, restart: RestartType, normally: bool, now_us: int) -> bool:
        """Whether to restart `name`, which has ended by Stop (`normally`) or by raising. Raises InternalError after too
        many restarts: the process must end."""
        if restart == "temporary" or (restart == "transient" and normally):
            return False
        while self._restarts_us and self._restarts_us[0] <= now_us - PERIOD_US:
            self._restarts_us.popleft()
        if len(self._restarts_us) >= self._intensity:
            raise InternalError(
                f"actor {name!r} ended once more after {len(self._restarts_us)} restarts within "
                f"{PERIOD_US / 1e6:g} s (intensity {self._intensity}): giving up"
            )
        self._restarts_us.append(now_us)
        return True
