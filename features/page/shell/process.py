"""Serves the web page on this host's loopback with the user's own key, for clusters whose masters serve no HTTP."""

import asyncio
import hmac
import json
import secrets
import time
from collections.abc import Callable, Mapping, Sequence

from mesos_actor.features.gateway.shell.http_server import HttpServer
from mesos_actor.features.page.local import PageServer
from mesos_actor.features.page.shell.files import page_files
from mesos_actor.features.page.shell.reports import ReportPort
from mesos_actor.protocol.errors import Unavailable
from mesos_actor.protocol.ids import Address, Principal
from mesos_actor.protocol.known_masters import KnownMasters
from mesos_actor.protocol.ownership import LOCAL
from mesos_actor.runtime.chosen_cluster import variables_text
from mesos_actor.runtime.logs import Log
from mesos_actor.runtime.loop import Runtime
from mesos_actor.runtime.supervisor import Supervisor
from mesos_actor.transport import master_list
from mesos_actor.transport.security import Keys
from mesos_actor.transport.transport import Deliver, LinkLost
from mesos_actor.transport.zmq import ZmqTransport

LOOPBACK = "127.0.0.1"
"""The only address on which `mesos-actor page` listens."""
TOKEN_BYTES = 24
"""The number of random bytes in the token of the page's address."""
POLL_S = 0.02
"""The interval at which the starting server checks whether the leader has answered."""


async def serve(
    masters: Sequence[Address],
    keys: Keys | None,
    port: int,
    timeout_s: float,
    on_ready: Callable[[str], None],
    read_only: bool = False,
) -> None:
    """Serve until cancelled. `on_ready` gets the page's address once the leader has answered; `port` 0 is any free one.

    The address has a random token, without which no data is served and no action taken: other users of this host can
    reach loopback too, and so can other web sites through the user's browser. Raises ConfigError if the port is taken,
    Unavailable if no leader answers within `timeout_s`.
    """
    token = secrets.token_urlsafe(TOKEN_BYTES)

    def authenticate(headers: Mapping[str, str], _connection: object) -> Principal:
        if actor.is_key_refused:  # this also ends the open streams
            return Principal("")
        given = headers.get("authorization", "").encode(errors="replace")
        return LOCAL if hmac.compare_digest(given, f"Bearer {token}".encode()) else Principal("")

    masters = KnownMasters.of(masters)

    log = Log(level="warning")

    def report(event: str, fields: Mapping[str, object]) -> None:
        log.event("warning", event, fields, actor="transport")
        if event == "refused.by-peer":
            actor.note_refused_key()

    def transport(deliver: Deliver, lost: LinkLost) -> ZmqTransport:
        return ZmqTransport(security=keys, on_deliver=deliver, on_link_lost=lost, masters=masters, report=report)

    chosen = {"chosen_cluster.js": f"export const VARIABLES = {json.dumps(variables_text())};\n".encode()}
    actor = PageServer(masters, page_files() | chosen, read_only)
    server = HttpServer(LOOPBACK, port, authenticate)
    runtime = Runtime(transport=transport, log=log, supervisor=Supervisor(intensity=0))
    runtime.add_port(master_list.MAILBOX, master_list.ListFollower(masters))
    runtime.add_port("http", server)
    runtime.add_port("reports", ReportPort(masters, keys, actor.feed.mirror))
    runtime.spawn("gateway", lambda: actor, restart="permanent")
    async with runtime:
        deadline_s = time.monotonic() + timeout_s
        while not actor.feed.leader:
            if time.monotonic() > deadline_s:
                raise Unavailable(f"the leading master does not send its state: {actor.refusal or 'no answer'}")
            await asyncio.sleep(POLL_S)
        on_ready(f"http://{LOOPBACK}:{server.port}/page/?token={token}")
        await runtime.wait()
