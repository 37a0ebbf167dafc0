"""Works out from the probes when each container was ready, by "Health and readiness" in docs/work/services.md.

The agent's own conclusion is not used, so that a wrong one shows as a broken promise.
"""

from collections import Counter

from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import ProbeResult, StartCheck
from mesos_actor.protocol.messages.values import HEALTH, READINESS, Check
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.simulation.judge.record import Span


class _Probed:
    """The checks of one container, by their purposes."""

    def __init__(self) -> None:
        self.checks: dict[str, Check] = {}
        self.spans: list[Span] = []
        self._passing: set[str] = set()
        self._failures: Counter[str] = Counter()
        self._is_ready = False

    def add_result(self, result: ProbeResult, now_s: float) -> None:
        purpose = result.purpose
        check = self.checks[purpose]
        if check.passes(result.code):
            self._failures[purpose] = 0
            self._passing.add(purpose)
        else:
            self._failures[purpose] += 1
            if purpose == HEALTH or self._failures[purpose] >= check.consecutive_failures:
                self._passing.discard(purpose)

        is_ready = self._passing == set(self.checks)
        if is_ready and not self._is_ready:
            self.spans.append(Span(now_s))
        elif self._is_ready and not is_ready:
            self.spans[-1] = Span(self.spans[-1].start_s, now_s)
        self._is_ready = is_ready


class Readiness:
    """A recorder that listens to the probes of all simulated hosts, and works out when each container was ready."""

    def __init__(self, sim: SimCluster) -> None:
        self._sim = sim
        self._probed: dict[str, _Probed] = {}
        sim.world.listen(StartCheck, self._note_check)
        sim.world.listen(ProbeResult, self._note_result)

    def _note_check(self, _host: str, message: Message) -> None:
        assert isinstance(message, StartCheck)
        if message.purpose in (HEALTH, READINESS):
            probed = self._probed.setdefault(message.launch.container_id, _Probed())
            probed.checks[message.purpose] = message.check

    def _note_result(self, _host: str, message: Message) -> None:
        assert isinstance(message, ProbeResult)
        probed = self._probed.get(message.container_id)
        if probed is not None and message.purpose in probed.checks:
            probed.add_result(message, self._sim.now_s)

    def read(self, container_id: str) -> tuple[Span, ...] | None:
        """Return when the container's checks have all passed; None if no check has begun."""
        probed = self._probed.get(container_id)
        return None if probed is None else tuple(probed.spans)
