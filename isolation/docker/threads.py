"""Runs engine calls on a thread pool, with one connection per thread, and returns the results to the event loop."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable

from ..pipeline.threads import Threads
from .engine import Engine, EngineError
from .spec import EngineState

CALL_THREADS = 8


class EngineCalls:
    """The thread pool for engine calls; create it on the loop. `refused` is called on the loop for permanent errors."""

    def __init__(self, open_engine: Callable[[], Engine], pause_s: float, refused: Callable[[str, str], None]) -> None:
        self._open = open_engine
        self._pause_s = pause_s
        self._refused = refused
        self._own = threading.local()
        self._opened: list[Engine] = []
        self.closed = threading.Event()
        self._threads = Threads(asyncio.get_running_loop(), CALL_THREADS, "docker-call", self.closed.is_set)

    def close(self) -> None:
        """Shut down without waiting. Connections are closed when the calls in progress finish."""
        self.closed.set()
        threading.Thread(target=self._end, name="docker-end", daemon=True).start()

    def _end(self) -> None:
        self._threads.close(wait=True)
        for engine in self._opened:
            engine.close()

    def on_thread(self, call: Callable[[], None]) -> None:
        self._threads.run(call)

    def on_loop(self, call: Callable[[], None]) -> None:
        """Schedule `call` on the loop from any thread. Does nothing after `close`."""
        if not self._threads.on_loop(call):
            self.closed.set()

    def later(self, what: str, call: Callable[[Engine], None]) -> None:
        """Run `call` on a thread, retrying while the engine is unreachable."""

        def work() -> None:
            while not self.closed.is_set():
                try:
                    call(self._engine())
                    return
                except EngineError as error:
                    if error.kind != "away":
                        self._tell_refused(what, str(error))
                        return
                    self.closed.wait(self._pause_s)

        self.on_thread(work)

    def _tell_refused(self, what: str, text: str) -> None:
        self.on_loop(lambda: self._refused(what, text))

    def list(self, key: str, found: Callable[[dict[str, EngineState]], None], away: Callable[[str], None]) -> None:
        """Pass the containers labelled `key` to `found`, by engine id. Retries, and passes each error to `away`."""

        def tell_away(text: str) -> None:
            self.on_loop(lambda: away(text))

        def tell_found(states: dict[str, EngineState]) -> None:
            self.on_loop(lambda: found(states))

        def work() -> None:
            while not self.closed.is_set():
                try:
                    states = self._states(key)
                except EngineError as error:
                    tell_away(f"Docker Engine: {error}")
                    self.closed.wait(self._pause_s)
                else:
                    tell_found(states)
                    return

        self.on_thread(work)

    def _engine(self) -> Engine:
        """The calling thread's connection."""
        if not hasattr(self._own, "engine"):
            self._own.engine = self._open()
            self._opened.append(self._own.engine)
        engine: Engine = self._own.engine
        return engine

    def _states(self, key: str) -> dict[str, EngineState]:
        engine = self._engine()
        engine.ping()
        states = {}
        for engine_id in engine.listed(key):
            try:
                states[engine_id] = engine.inspect(engine_id)
            except EngineError as error:
                if error.kind != "missing":
                    raise
        return states
