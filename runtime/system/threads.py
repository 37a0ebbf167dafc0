"""Runs work on threads and delivers the results on the event loop."""

import asyncio
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial


class Threads:
    """A lazily created thread pool. Call `run` and `close` on the loop's thread, and `on_loop` on any thread.

    Callers must bound the queued work. `loop` defaults to the one that runs at the first call of `run`.
    """

    def __init__(self, count: int, name: str, loop: asyncio.AbstractEventLoop | None = None) -> None:
        self._loop = loop
        self._count = count
        self._name = name
        self.is_closed = False
        self._pools: dict[str, ThreadPoolExecutor] = {}
        self._unfinished: Counter[str] = Counter()
        #: The pool of the named queue that ran empty last. Short tasks would otherwise start a thread each.
        self._spare: ThreadPoolExecutor | None = None

    def run[T](self, work: Callable[[], T], then: Callable[[T], None] | None = None, queue: str = "") -> None:
        """Call `work` on a thread, then `then` with its result on the loop, unless the pool is closed by then. `work`
        must not raise: the exception would be lost. A named `queue` has threads of its own while it has work."""
        self._loop = self._loop or asyncio.get_running_loop()
        if queue not in self._pools:
            self._pools[queue] = self._spare or ThreadPoolExecutor(self._count, thread_name_prefix=self._name)
            self._spare = None

        def working() -> None:
            result = work()
            if then is not None:
                self.on_loop(partial(then, result))

        submitted = self._pools[queue].submit(working)
        if queue:
            self._unfinished[queue] += 1
            submitted.add_done_callback(lambda _: self.on_loop(partial(self._finished, queue)))

    def unfinished(self, queue: str) -> int:
        """The number of calls that wait or run in a named queue."""
        return self._unfinished[queue]

    def _finished(self, queue: str) -> None:
        self._unfinished[queue] -= 1
        if not self._unfinished[queue]:
            del self._unfinished[queue]
            if self._spare is not None:
                self._spare.shutdown(wait=False)
            self._spare = self._pools.pop(queue)

    def on_loop(self, call: Callable[[], None]) -> bool:
        """Schedule `call` on the loop; it is skipped after `close`. Returns False if the loop is already closed."""

        def unless_closed() -> None:
            if not self.is_closed:
                call()

        if not self.is_closed:
            assert self._loop is not None
            try:
                self._loop.call_soon_threadsafe(unless_closed)
            except RuntimeError:
                return False
        return True

    def close(self, *, wait: bool = False) -> None:
        """Cancel queued work and discard all results. With `wait`, block until running work finishes."""
        self.is_closed = True
        if self._spare is not None:
            self._spare.shutdown(wait=wait)
        for pool in self._pools.values():
            pool.shutdown(wait=wait, cancel_futures=True)
