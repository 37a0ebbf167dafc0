"""Runs a scheduler against a test's real cluster, in a thread, so that the test can inspect the scheduler object."""

import asyncio
import contextlib
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

from mesos_actor.actors.framework import Framework
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.session import Session, running

END_LIMIT_S = 15.0
"""The longest wait for a scheduler's thread to start or to end."""


class LocalScheduler[F: Framework]:
    """A scheduler that runs in a thread against a test's real cluster, and can crash and restart. It implements
    `AnyScheduler`, and its runs share `state_dir`.
    """

    framework: F

    def __init__(self, name: str, make: Callable[[], F], cluster: Connection, state_dir: Path | None) -> None:
        self.name = name
        self.failure: BaseException | None = None
        self._make = make
        self._cluster = cluster
        self._state_dir = state_dir
        self._thread = threading.Thread()
        self._run: tuple[asyncio.AbstractEventLoop, Session[F]] | None = None
        self._has_begun = threading.Event()
        self._has_crashed = False

    @property
    def up(self) -> bool:
        return self._thread.is_alive()

    @property
    def ended(self) -> bool:
        return not self.up and not self._has_crashed

    def start(self) -> None:
        if self.up:
            return
        self.framework = self._make()
        self._has_crashed = False
        self._has_begun.clear()
        self._thread = threading.Thread(target=lambda: asyncio.run(self._main()), name=self.name, daemon=True)
        self._thread.start()

    def crash(self) -> None:
        self._end_by(self._crash)
        if self.up:
            raise AssertionError(f"{self.name} cannot crash: a callback has not returned for {END_LIMIT_S:g} s")

    def stop(self) -> None:
        """Tear the framework down, if it still runs."""
        self._end_by(Session.request_stop)

    def _crash(self, session: Session[F]) -> None:
        if not self.framework.run_has_ended:
            self._has_crashed = True
            session.crash()

    def _end_by(self, end: Callable[[Session[F]], None]) -> None:
        self._has_begun.wait(END_LIMIT_S)
        if self._run is not None:
            loop, session = self._run
            with contextlib.suppress(RuntimeError):  # its loop has ended meanwhile
                loop.call_soon_threadsafe(end, session)
        self._thread.join(END_LIMIT_S)

    def _on_loop_error(self, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """`pytest.fail` raises no Exception, so it passes the driver, and asyncio would only log it."""
        error = context.get("exception")
        if error is None or isinstance(error, Exception):
            loop.default_exception_handler(context)
        else:
            self.failure = AssertionError(f"a callback has raised {type(error).__name__}: {error}")
            self.failure.__cause__ = error

    async def _main(self) -> None:
        asyncio.get_running_loop().set_exception_handler(self._on_loop_error)
        run = running(self.framework, self._cluster.masters, key_dir=self._cluster.key_dir, state_dir=self._state_dir)
        try:
            async with run as session:
                self._run = (asyncio.get_running_loop(), session)
                self._has_begun.set()
                await session.wait()
        except Exception as error:  # noqa: BLE001 raised by `LocalCluster.check`, in the thread of the test
            if not self._has_crashed:
                self.failure = error
        finally:
            self._has_begun.set()
