"""Bounds the share of the leader's time that the repeated queries of open web pages take."""

from mesos_actor.actors.actor import SECOND_US

PAUSE_FACTOR = 20
"""The pause after an answer, as a multiple of the time that the answer took."""
MAX_PAUSE_US = 10 * SECOND_US
"""The longest pause, which is also the wait for an answer that does not come."""


class Pacer:
    """A duty cycle for queries whose cost grows with the cluster: one at a time, and a pause after each answer.

    If an answer takes 1 ms, the pause goes unnoticed. If it takes 200 ms, the next query follows after 4 s. The time
    includes the wait in the leader's queue, so all servers of pages together yield to a busy leader.
    """

    def __init__(self) -> None:
        self.due_us = 0
        """When the next query may be sent."""
        self.awaited = ""
        """The operation id of the query that is under way."""
        self._sent_us = 0

    def note_query(self, operation_id: str, now_us: int) -> None:
        self.awaited = operation_id
        self._sent_us = now_us
        self.due_us = now_us + MAX_PAUSE_US

    def note_answer(self, operation_id: str, now_us: int) -> None:
        if operation_id == self.awaited:
            self.awaited = ""
            self.due_us = now_us + min(MAX_PAUSE_US, PAUSE_FACTOR * (now_us - self._sent_us))
