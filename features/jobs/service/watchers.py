"""The clients that wait for a change of a service, such as `apply --wait`. Pure.

A client's `Show` names the digest of the state that it has seen, and is answered when the state has another one.
Nothing is stored: a client whose question is lost with the scheduler asks again.
"""

import hashlib
import json
from typing import NamedTuple

from mesos_actor.features.jobs.service.state import ServiceState
from mesos_actor.protocol.instructions import HOLD_S
from mesos_actor.protocol.messages.scheduler import Instruction

MAX_WATCHERS = 4
"""The most questions that are held. Further ones are answered at once, so that the leader's limit on a job's open
instructions leaves space for changes.
"""


class _Watcher(NamedTuple):
    instruction: Instruction
    digest: str
    until_us: int


class Watchers:
    """The held questions of one service."""

    def __init__(self, state: ServiceState) -> None:
        self._state = state
        self._held: list[_Watcher] = []

    def digest(self, now_us: int) -> str:
        """Return a digest of all that decides whether a change is complete or has failed."""
        state = self._state
        facts = (state.version, state.spec.instances, state.ready, state.stopping, state.progress(now_us))
        return hashlib.blake2b(json.dumps(facts).encode(), digest_size=8).hexdigest()

    def hold(self, instruction: Instruction, digest: str, now_us: int) -> bool:
        """Keep the question if the state still has this digest. Returns whether it is kept."""
        if len(self._held) >= MAX_WATCHERS or digest != self.digest(now_us):
            return False
        self._held.append(_Watcher(instruction, digest, now_us + round(HOLD_S * 1_000_000)))
        return True

    def take_due(self, now_us: int) -> list[Instruction]:
        """Return the questions that are to be answered now, and forget them."""
        if not self._held:
            return []
        digest = self.digest(now_us)
        due = [watcher for watcher in self._held if watcher.digest != digest or watcher.until_us <= now_us]
        self._held = [watcher for watcher in self._held if watcher not in due]
        return [watcher.instruction for watcher in due]

    def next_wake_us(self, now_us: int) -> int:
        """Return when a question's time is over, or an instance becomes healthy; 0 if no question is held."""
        if not self._held:
            return 0
        healthy_at = (instance.running_since_us + self._state.healthy_us for instance in self._state.watched())
        return min([self._held[0].until_us, *(at_us for at_us in healthy_at if at_us > now_us)])
