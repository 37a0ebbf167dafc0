"""Asks the leader for a permit before a service stops a ready instance (actors/master_parts/voluntary_stops.py). Pure.

Nothing is stored. Each step of the service says anew which tasks it would stop, and a permit holds for one step.
"""

import msgspec

from mesos_actor.features.jobs.service.state import ServiceState
from mesos_actor.protocol.ids import FrameworkId, OperationId, TaskId
from mesos_actor.protocol.messages.scheduler import PERMIT_US, OperationResult, RequestStops, VoluntaryStop

STOPS = "stops-"
"""The prefix of the id of each request for stop permits."""
FIRST_PAUSE_US = 20_000
"""The first pause between an answer and the next request for stop permits."""
MAX_PAUSE_US = 500_000
"""The longest pause between requests for stop permits. The pause doubles as long as nothing is permitted."""
ANSWER_US = PERMIT_US * 2 // 3
"""The longest wait for an answer with stop permits. A later answer is ignored, since its permits could end before the
kills arrive.
"""


class StopPermits:
    """A service's requests to the leader for permits to stop ready instances. One request is under way at a time."""

    def __init__(self, state: ServiceState) -> None:
        self._state = state
        self.wanted: list[VoluntaryStop] = []
        """The stops that the latest step has put off."""
        self.ask_at_us = 0
        self._operation_id = OperationId("")
        self._pause_us = FIRST_PAUSE_US
        self._for_next_step: set[TaskId] = set()
        self._permitted: set[TaskId] = set()
        self._obstacle = ""

    def begin_step(self) -> None:
        """Call this before each step of the service."""
        if not self.wanted:
            self._obstacle = ""
            self._pause_us = FIRST_PAUSE_US
        self.wanted = []
        self._permitted = self._for_next_step
        self._for_next_step = set()

    def may_stop(self, stop: VoluntaryStop) -> bool:
        """Return whether the leader has permitted the stop. If not, the next request asks for it."""
        if stop.task_id in self._permitted:
            return True
        self.wanted.append(stop)
        self._state.held_back = self._obstacle or self._state.held_back
        return False

    def due_request(self, framework_id: FrameworkId, now_us: int) -> RequestStops | None:
        """Return the request for the `wanted` stops, if it is to be sent now."""
        if now_us < self.ask_at_us:
            return None
        self.ask_at_us = now_us + ANSWER_US
        self._operation_id = OperationId(f"{STOPS}{now_us}")
        return RequestStops(self._operation_id, framework_id, tuple(self.wanted))

    def apply_result(self, result: OperationResult, now_us: int) -> None:
        """Process an answer. The next step must follow at once."""
        if result.operation_id != self._operation_id or now_us >= self.ask_at_us:
            return

        self._obstacle = result.text
        if result.ok:
            self._for_next_step = msgspec.json.decode(result.data, type=set[TaskId])
        if self._for_next_step:
            self._pause_us = FIRST_PAUSE_US
        self.ask_at_us = now_us + self._pause_us
        self._pause_us = min(2 * self._pause_us, MAX_PAUSE_US)
