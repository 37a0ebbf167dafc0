"""`Cluster`: a program's connection to its actors on a real cluster."""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from functools import partial
from pathlib import Path

from ....actors.callbacks import StopRequest
from ....protocol.errors import LocalError
from ....runtime.credentials import Masters, credentials
from ....runtime.logs import Log
from ....runtime.session import client_session
from ....transport.routes import Routes, relay_pass
from ...calls.shell.modules import OwnModules
from ..api import Actor, checked_name
from ..client import Client, ClientActor, ClientCallbacks
from ..supervisor import ActorSupervisor, NamespaceSpec
from .links import WorkerLinks
from .threaded import ThreadedCluster


class Cluster(ThreadedCluster):
    """Spawns and calls actors on the cluster's agents. Thread-safe; see docs/python/actors.md.

    Actors' names are unique within a `namespace`, and each principal has namespaces of its own. The first program to
    use a namespace chooses the `role` of its resources. `timeout_s` limits the wait for the supervisor in `spawn`,
    `lookup` and `stop`. `masters`, `key_dir`, `insecure` and `log` are the same as for `run`. Raises InvalidInput,
    ConfigError, SecurityError.
    """

    def __init__(
        self,
        masters: Masters = None,
        *,
        namespace: str = "default",
        role: str = "*",
        timeout_s: float = 30.0,
        key_dir: str | Path | None = None,
        insecure: bool = False,
        log: Log | None = None,
    ) -> None:
        self._namespace = NamespaceSpec(checked_name("namespace", namespace), role)
        ActorSupervisor(self._namespace).info()  # raises if the role is invalid
        super().__init__(timeout_s, log, role)
        self._masters, self._keys = credentials(masters, key_dir, insecure, self._log)
        self._modules = OwnModules()
        self._links = WorkerLinks(self._on_frame, self._warn, Routes(self._masters, relay_pass(self._keys)))
        self._callbacks = ClientCallbacks(self.identity, self._links)
        self._client = self._callbacks.client
        self._start()

    async def _run(self) -> None:
        driver = partial(ClientActor, self._callbacks, self._masters, self._namespace)
        session = client_session(self._callbacks, driver, self._masters, self._keys, self._log)
        with contextlib.closing(self._links):
            async with session.opened():
                self._is_ready.set()
                await session.wait()

    def _on_frame(self, frame: bytes) -> None:
        with contextlib.suppress(LocalError):  # the cluster is closing, or flooded and the next poll asks again
            self._callbacks.post(lambda client: client.on_reply(frame))

    def _post(self, event: Callable[[Client], None]) -> None:
        self._callbacks.post(event)

    def _end_thread(self) -> None:
        self._callbacks.post(StopRequest())

    def _pack(self, kind: type[Actor]) -> tuple[bytes, str]:
        from .packing import pack  # a program that only calls actors needs no pickler

        return pack(kind, self._modules)
