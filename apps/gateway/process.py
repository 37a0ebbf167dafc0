"""The process of a master's gateway: `python -m mesos_actor.apps.gateway CONFIG`, started by `supervisor`."""

import asyncio
import contextlib
import gc
import os
import signal
import sys
from pathlib import Path

import msgspec

from mesos_actor.apps.daemon.process_metrics import of_loop, of_process
from mesos_actor.apps.gateway.supervisor import ANNOUNCE_VARIABLE, GatewayConfig
from mesos_actor.features.gateway.shell.credentials import Credentials
from mesos_actor.features.gateway.shell.fair_queue import FairQueue
from mesos_actor.features.gateway.shell.host import HostLoadPort
from mesos_actor.features.gateway.shell.port_sharing.accepted import accepted_sockets
from mesos_actor.features.gateway.shell.tls import ACCEPT_BATCH, Tls, turn_away
from mesos_actor.features.mesos_api.gateway import GatewaySettings, MasterGateway
from mesos_actor.features.mesos_api.shell.libprocess_port import LibprocessPort
from mesos_actor.features.mesos_api.shell.sasl import SaslServer
from mesos_actor.features.page.failover import origin_of
from mesos_actor.features.page.shell.files import page_files
from mesos_actor.features.page.shell.reports import ReportPort
from mesos_actor.protocol.errors import MesosActorError
from mesos_actor.protocol.ids import node_of
from mesos_actor.protocol.known_masters import KnownMasters
from mesos_actor.runtime.config_values import host_and_port, master_addresses
from mesos_actor.runtime.logs import Log, make_log
from mesos_actor.runtime.loop import Runtime
from mesos_actor.runtime.session import dialling
from mesos_actor.runtime.supervisor import Supervisor
from mesos_actor.transport import master_list
from mesos_actor.transport.security import load_keys
lazy from mesos_actor.features.mesos_api.shell.zookeeper import announce

WARM_UP_S = 2.0
"""How long a new gateway waits for the leader's state before it takes connections, to spare early clients a 503."""
WARM_UP_POLL_S = 0.01
"""The interval at which a new gateway checks whether it has the leader's state."""
GC_AFTER = 50_000
"""Allocations between two runs of the cycle collector, which would otherwise scan the mirror too often."""


class Gateway:
    """The HTTP gateway's process, with its actor and ports. Raises SecurityError if the keys cannot be read."""

    def __init__(self, config: GatewayConfig, log: Log) -> None:
        self._config = config
        self._log = log
        authorized = Path(config.authorized) if config.authorized else None
        self._keys = None if authorized is None else load_keys(authorized.parent)
        hostnames = (config.hostname, *(host_and_port("masters", master)[0] for master in config.masters))
        self._tls = None
        if authorized is not None and config.tls != "off":
            self._tls = Tls(authorized.parent, required=config.tls == "on", report_bad=self._report_tls)
        self._masters = KnownMasters(master_addresses(config.masters))
        self._actor = MasterGateway(
            GatewaySettings(
                masters=self._masters,
                hostname=config.hostname,
                attributes=config.attributes,
                page_files=page_files(),
                page_origins=self._page_origins,
            )
        )
        credentials = Credentials(authorized, config.trust, hostnames, self._actor.feed.mirror.http_secrets)
        self._server = SaslServer(credentials, FairQueue())
        self._server.cors_headers = self._actor.failover.headers_for

    def _page_origins(self) -> list[str]:
        if self._config.has_page_url:
            return []
        scheme = "https" if self._tls else "http"
        return [origin_of(scheme, node_of(master).removeprefix("tcp://")) for master in self._masters.present]

    def _report_tls(self, error: MesosActorError) -> None:
        self._log.event("warning", "certificate_unusable", {"text": f"{error}; the previous one stays in use"})

    def _measure(self, runtime: Runtime) -> dict[str, float]:
        found = of_process("gateway", os.getpid()) | of_process("master", os.getppid()) | of_loop("gateway", runtime)
        return found | {"master/event_queue_http_requests": float(self._server.waiting_requests)}

    async def run(self) -> None:
        """Serve until the master exits. Raises MesosActorError or OSError if the gateway cannot continue."""
        # A failed actor ends the process: a restarted one would not know the open streams, whose clients would hang.
        runtime = Runtime(transport=dialling(self._keys, self._log), log=self._log, supervisor=Supervisor(intensity=0))
        runtime.add_port("http", self._server)
        runtime.add_port(master_list.MAILBOX, master_list.ListFollower(self._masters))
        runtime.add_port("host", HostLoadPort(lambda: self._measure(runtime)))
        runtime.add_port("libprocess", LibprocessPort(mark_of=self._server.marks.of))
        runtime.add_port("reports", ReportPort(self._masters, self._keys, self._actor.feed.mirror))
        runtime.spawn("gateway", lambda: self._actor, restart="permanent")
        async with runtime:
            asyncio.get_running_loop().add_reader(sys.stdin, runtime.request_stop)
            tasks = [asyncio.create_task(self._accept())]
            if url := os.environ.get(ANNOUNCE_VARIABLE):
                tasks.append(asyncio.create_task(self._announce(url)))
            for task in tasks:
                task.add_done_callback(lambda _: runtime.request_stop())
            await runtime.wait()
        for task in tasks:
            task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await task

    async def _accept(self) -> None:
        for _ in range(round(WARM_UP_S / WARM_UP_POLL_S)):
            if self._actor.feed.mirror.whole:
                break
            await asyncio.sleep(WARM_UP_POLL_S)
        access = "clients need a secret from `mesos-actor init --http NAME`, or a rule in --http-trust"
        if self._keys is None:
            access = "without keys, only clients on loopback are served"
        self._log.event(
            "info",
            "gateway_ready",
            {"url": f"http{'s' if self._tls else ''}://{self._config.masters[0]}", "text": access},
        )
        taken = 0
        async for connection in accepted_sockets(Path(self._config.directory)):
            context = None if self._tls is None else self._tls.context_for(connection)
            if context is None and self._tls is not None and self._tls.required:
                turn_away(connection)
            else:
                self._server.serve_connection(connection, context)
            if context is None or (taken := taken + 1) % ACCEPT_BATCH == 0:
                await asyncio.sleep(0)  # read requests during a flood of connections, too

    async def _announce(self, url: str) -> None:
        await announce(url, self._config.masters[0], self._actor.facts, self._log)


def main() -> int:
    """Run a gateway with the GatewayConfig in the first argument, and return the exit status."""
    # Signals to the whole service must not stop the gateway before its master: see MasterAssembly.gateway.
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    config = msgspec.json.decode(sys.argv[1], type=GatewayConfig)
    log = make_log(config.log_style, config.log_level)
    gc.freeze()
    gc.set_threshold(GC_AFTER)
    try:
        asyncio.run(Gateway(config, log).run())
    except (MesosActorError, OSError) as error:
        log.event("error", "gateway_failed", {"kind": type(error).__name__, "text": str(error)})
        return 1
    finally:
        log.close()
    return 0
