"""Stores the archive of a program's own modules on the masters, as a workdir.

That is the one way in which modules reach the workers of calls and of actors. A worker's command names the workdir
(`with_modules`), its agent fetches the archive through the host's cache, and the worker unpacks it (`unpack_modules`).
"""

import contextlib
import threading
import time
from collections.abc import Callable
from typing import IO, NamedTuple

from mesos_actor.actors.framework import Framework
from mesos_actor.protocol.errors import InvalidInput, LocalError, MesosActorError, Unavailable
from mesos_actor.runtime.connection import Connection
lazy from mesos_actor.features.results.shell.sending import send_folder

RENEW_S = 600.0
"""The time after which a program that still needs its modules sends them again, which costs one query. The masters keep
a workdir that no job names for half an hour after it was last sent.
"""
MAX_ATTEMPTS = 10
"""Calls fail after so many attempts in a row to send their modules while a master leads."""
RETRY_S = 1.0
"""The pause after a failed attempt to send the program's modules."""


class _Archive(NamedTuple):
    data: bytes

    def stamp(self) -> str:
        return ""  # it is packed already

    def pack(self, file: IO[bytes]) -> None:
        file.write(self.data)


def store_modules(cluster: Connection, role: str, archive: bytes) -> str:
    """Send the archive unless the masters have it, and return its workdir's name. Raises InvalidInput, Unavailable."""
    try:
        return send_folder(cluster, role, _Archive(archive))
    except InvalidInput as error:
        raise InvalidInput(f"the program's own modules: {str(error).removeprefix('workdir: ')}") from None


class ModulesSent(NamedTuple):
    """An event posted to the scheduler of calls: the upload of the module archive `name` has ended with a `workdir`, or
    with an `error`.
    """

    name: str
    workdir: str = ""
    error: str = ""
    may_retry: bool = False


def send_in_thread(cluster: Connection, framework: Framework, name: str, archive: bytes) -> None:
    """Start `store_modules` for the role of `framework`, which is posted `ModulesSent`."""

    def send() -> None:
        try:
            sent = ModulesSent(name, store_modules(cluster, framework.roles[0], archive))
        except Unavailable as error:
            time.sleep(RETRY_S)
            sent = ModulesSent(name, error=str(error), may_retry=True)
        except (MesosActorError, OSError, RuntimeError) as error:
            sent = ModulesSent(name, error=str(error))
        with contextlib.suppress(LocalError):  # the run is over
            framework.post(sent)

    try:
        threading.Thread(target=send, name="mesos-actor-modules", daemon=True).start()
    except RuntimeError:  # no thread can be started, but the calls must still run
        send()


class StoredModules:
    """The scheduler's record of the module archives that the masters have. Pure: `send` starts an upload."""

    def __init__(self, send: Callable[[str, bytes], None]) -> None:
        self._send = send
        #: An archive's name -> its workdir.
        self.workdirs: dict[str, str] = {}
        self._renew_at_s = 0.0
        self._is_sending = False
        self._failures = 0

    def request(self, name: str, archive: bytes, now_s: float) -> None:
        """Send the archive, unless it was sent recently or a sending is under way."""
        if now_s >= self._renew_at_s:
            self._renew_at_s = now_s + RENEW_S
            self.workdirs.clear()
        if name not in self.workdirs and not self._is_sending:
            self._is_sending = True
            self._send(name, archive)

    def apply_result(self, sent: ModulesSent) -> str:
        """Return why the calls that need this archive must fail; empty if they need not."""
        self._is_sending = False
        self._failures += 1
        if sent.may_retry and self._failures < MAX_ATTEMPTS:
            return ""

        self._failures = 0
        if sent.workdir:
            self.workdirs[sent.name] = sent.workdir
            return ""
        return f"the call's code cannot be sent: {sent.error}"

    def forget(self) -> None:
        """Start anew after an outage, during which the masters may have dropped any archive."""
        self.workdirs.clear()
        self._failures = 0
