"""A schedule of disk measurements that the test drives."""

import heapq
from collections.abc import Callable

from mesos_actor.protocol.ports import TimerHandle


class Timer:
    def __init__(self) -> None:
        self.cancelled = False

    def cancel(self) -> None:
        self.cancelled = True


class PretendedSchedule:
    """Time goes on when it is told to; work takes `work_s` and is done at once."""

    def __init__(self) -> None:
        self.time_s = 0.0
        self.work_s = 0.0
        self.closed = False
        self.started_s: list[float] = []
        self._number = 0
        self._heap: list[tuple[float, int, Timer, Callable[[], None]]] = []

    def now_s(self) -> float:
        return self.time_s

    def call_later(self, delay_s: float, fn: Callable[[], None]) -> TimerHandle:
        self._number += 1
        timer = Timer()
        heapq.heappush(self._heap, (self.time_s + delay_s, self._number, timer, fn))
        return timer

    def on_thread[T](self, work: Callable[[], T], then: Callable[[T], None], queue: str = "") -> None:
        self.started_s.append(self.time_s)
        found = work()

        def done() -> None:
            then(found)

        self.call_later(self.work_s, done)

    def close(self) -> None:
        self.closed = True

    def advance(self, seconds: float) -> None:
        end_s = self.time_s + seconds
        while self._heap and self._heap[0][0] <= end_s:
            self.time_s, _, timer, fn = heapq.heappop(self._heap)
            if not timer.cancelled:
                fn()
        self.time_s = end_s
