"""Supervision of a master's gateway process: starts it, restarts it when it exits, and stops it with the master.

The gateway exits when its standard input, a socket to the master, closes. That also happens when the master is killed.
"""

import asyncio
import contextlib
import os
import socket
import subprocess
import sys
import time

import msgspec

from mesos_actor.protocol.resources.bundle import Attributes
from mesos_actor.runtime.logs import Log, LogStyle

RESTART_INTERVAL_S = 2.0
"""Minimum interval between two starts."""
STOP_TIMEOUT_S = 3.0
"""Time that the gateway has to exit before it is killed."""
ANNOUNCE_VARIABLE = "MESOS_ACTOR_ANNOUNCE"
"""Passes the URL of `--announce` to the gateway. It can have a password, and every user can read arguments."""


class GatewayConfig(msgspec.Struct, frozen=True, kw_only=True):
    """Settings of the gateway process, passed as JSON in its first argument."""

    masters: tuple[str, ...]
    """`host:port` of each master, this host's master first."""
    directory: str
    """The master's directory, which has the socket over which connections arrive."""
    authorized: str
    """The directory `authorized` within the key directory; empty in a cluster without keys."""
    hostname: str
    trust: tuple[str, ...]
    log_style: LogStyle
    log_level: str
    attributes: Attributes = Attributes()
    tls: str = "off"
    has_page_url: bool = False
    """Whether browsers reach the web page at one address for all masters, such as a proxy's."""


class GatewaySupervisor:
    """Keeps a gateway process running until `aclose`. Needs a running event loop."""

    def __init__(self, config: GatewayConfig, announce: str, log: Log) -> None:
        self._command = [sys.executable, "-m", "mesos_actor.apps.gateway", msgspec.json.encode(config).decode()]
        self._environment = os.environ | {ANNOUNCE_VARIABLE: announce}
        self._log = log
        self._task = asyncio.get_running_loop().create_task(self._supervise())

    async def aclose(self) -> None:
        """Stop the gateway and wait for its exit."""
        self._task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await self._task

    async def _supervise(self) -> None:
        while True:
            next_start_s = time.monotonic() + RESTART_INTERVAL_S
            try:
                problem = f"exited with status {await self._run()}"
            except OSError as error:
                problem = f"could not be started: {error}"
            self._log.event("error", "gateway_ended", {"text": f"the HTTP gateway {problem}; restarting it"})
            await asyncio.sleep(next_start_s - time.monotonic())

    async def _run(self) -> int:
        """Run one gateway process and return its exit status."""
        ours, theirs = socket.socketpair()
        with ours:
            with theirs:
                process = subprocess.Popen(self._command, stdin=theirs.fileno(), env=self._environment)
            try:
                ours.settimeout(0)
                await asyncio.get_running_loop().sock_recv(ours, 1)
            finally:
                ours.shutdown(socket.SHUT_WR)
                with contextlib.suppress(subprocess.TimeoutExpired):
                    process.wait(STOP_TIMEOUT_S)
                process.kill()
                process.wait()
        return process.returncode
