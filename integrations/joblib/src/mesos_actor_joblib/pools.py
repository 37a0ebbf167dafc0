"""Keeps the workers of the last `Parallel` call for the next one, as joblib's own backend loky does.

A pool serves one call at a time, so aborting a call cannot harm another.
"""

import os
from collections.abc import Callable, Mapping
from concurrent.futures import BrokenExecutor, Future, ThreadPoolExecutor
from functools import partial
from typing import Any

from mesos_actor import ClusterExecutor
from mesos_actor_joblib.batches import Batch, run_batch

Results = Future[list[Any]]


class _Executor(ClusterExecutor):
    """Starts its workers as loky does, which runs no part of the script and carries none of its settings over."""

    _has_settings = False

    def __init__(self, **options: Any) -> None:
        options.setdefault("run_top", False)
        super().__init__(**options)


class Pool:
    """A `ClusterExecutor` with the arguments `options`, and a thread for joblib's callbacks."""

    def __init__(self, options: Mapping[str, Any], threads: int) -> None:
        self.options, self.threads = options, threads
        self._executor = _Executor(**options)
        self._just_reused = False
        # A callback takes the lock of its `Parallel` and advances the user's generator. In the executor's thread, that
        # would stall the links to the master and the workers.
        self._callbacks = ThreadPoolExecutor(1, "joblib-callbacks")

    @classmethod
    def take(cls, options: Mapping[str, Any], threads: int) -> Pool:
        """Return the kept pool if it has these settings, or else a new one. Raises as `ClusterExecutor` does."""
        while (pool := _pop()) is not None:
            if (pool.options, pool.threads) == (options, threads):
                pool._just_reused = True
                return pool
            pool.close()
        return cls(options, threads)

    def keep(self) -> None:
        """Make this pool, which has no unfinished batch, the kept one."""
        while (older := _pop()) is not None:
            older.close()
        _kept.append(self)

    def submit(self, batch: Batch, callback: Callable[[Results], object]) -> Results:
        """Run a batch, then call `callback` with its future. Sets errors on the future: joblib submits from callbacks,
        and would wait forever for a batch whose submission raised there."""
        results = Results()
        results.add_done_callback(callback)
        try:
            self._send(batch, results)
        except Exception as error:  # noqa: BLE001 - joblib raises it from the future
            results.set_exception(error)
        return results

    def _send(self, batch: Batch, results: Results) -> None:
        just_reused, self._just_reused = self._just_reused, False
        try:
            future = self._executor.submit(run_batch, batch, self.threads)
        except BrokenExecutor:
            if not just_reused:
                raise
            self._executor = _Executor(**self.options)  # its framework was removed between two calls
            future = self._executor.submit(run_batch, batch, self.threads)
        future.add_done_callback(partial(self._on_done, results))

    def _on_done(self, results: Results, done: Results) -> None:
        try:
            self._callbacks.submit(self._on_answer, results, done)
        except RuntimeError:  # the interpreter is exiting, as after Ctrl-C, and has ended the thread
            self._on_answer(results, done)

    def _on_answer(self, results: Results, done: Results) -> None:
        try:
            answer = done.result()
        except BaseException as error:  # noqa: BLE001 - a call may raise anything, and joblib raises it from the future
            results.set_exception(error)
        else:
            results.set_result(answer)

    def close(self, wait: bool = False) -> None:
        """Cancel waiting batches, terminate running ones, and release the workers. `wait` blocks until then."""
        self._executor.terminate_workers()
        self._executor.shutdown(wait)


_kept: list[Pool] = []
"""The idle pool. It has no lock: `pop` and `append` are atomic, and the next `keep` closes what a race has added."""
os.register_at_fork(after_in_child=_kept.clear)


def release_workers() -> None:
    """End the workers that are kept for the next call, and wait until their framework has left the cluster."""
    while (pool := _pop()) is not None:
        pool.close(wait=True)


def _pop() -> Pool | None:
    try:
        return _kept.pop()
    except IndexError:
        return None
