"""The greeting and the warnings that a starting daemon prints for its user."""

import asyncio
import os
from pathlib import Path

from mesos_actor.apps.daemon.start_config import KINDS, StartConfig
from mesos_actor.protocol.errors import SecurityError
from mesos_actor.protocol.suggestions import command
from mesos_actor.protocol.validation.network import is_loopback
from mesos_actor.runtime.config_values import host_and_port, join_host_port
from mesos_actor.runtime.credentials import LOCAL_CONTEXT, current_context, default_masters, store_default_masters
from mesos_actor.runtime.logs import Log
from mesos_actor.runtime.storage.reserve import Reserve

OPENED_FILE = "opened"
"""The file in a one-host cluster's work directory that names the host at which other hosts could last reach the
cluster.
"""
PROBE_S = 5.0
"""The timeout of a master's test connection to its own announced address."""


def greeting(config: StartConfig, role: str, where: str, *, may_send_requests: bool) -> list[str]:
    """Return the lines that say what listens at `where` (`host:port`), what to type next, and how to end it."""
    # An agent accepts connections now, but joins the cluster only when a master admits it, which is logged.
    looking = ", looking for a master" if role == "agent" else ""
    is_open = role == "both" and not config.on_loopback
    kind = "a cluster" if is_open else KINDS[role]
    lines = [f"ready: {kind} at {where}{looking}"]

    options = _connection_options(config, role, where)
    if config.join:
        words = ["masters", "add", where, *options]
    elif role == "both":
        words = ["run", *options, "--", "echo", "hello"]
    else:
        words = ["status", *options]
    if may_send_requests:
        lines.append(f"next, in another terminal: {command(*words)}")
    if is_open and not config.insecure:
        lines.append(f"to add a host: {command('invite', 'agent', *options)}")

    what = "it" if role == "master" else "it with its tasks"
    how = config.stop_command() if config.lifetime is None else f"kill {os.getpid()}"
    return [*lines, f"to end {what}: {how}"]


def tell_commands(config: StartConfig, where: str, log: Log) -> None:
    """Let this user's commands on this host find the one-host cluster at `where` without --masters."""
    try:
        store_default_masters(_masters_from_here(config, "both", where))
    except (OSError, SecurityError) as error:
        text = f"commands need --masters, because this cluster's address cannot be stored: {error}"
        log.event("warning", "address_not_stored", {"text": text})


def _masters_from_here(config: StartConfig, role: str, where: str) -> str:
    if role != "both":
        return ",".join(config.masters) or where
    if config.bind:
        return where
    return join_host_port("127.0.0.1", host_and_port("masters", where)[1])


def _connection_options(config: StartConfig, role: str, where: str) -> list[str]:
    """Return the options with which a command on this host reaches the cluster."""
    masters = _masters_from_here(config, role, where)
    options = [] if masters == default_masters() else ["--masters", masters]
    if config.insecure:
        options.append("--insecure")
    elif config.key_dir:
        options += ["--key-dir", str(config.key_dir)]
    elif current_context() != LOCAL_CONTEXT:
        options += ["--context", LOCAL_CONTEXT]
    return options


def warn_if_closed_again(config: StartConfig, where: str, reserve: Reserve, log: Log) -> None:
    """Remember that a one-host cluster is open to the network, and warn if a later start forgets to open it."""
    path = Path(config.work_dir, OPENED_FILE)
    host, _ = host_and_port("masters", where)
    if not is_loopback(host):
        reserve.write(path, host)
    elif config.advertise or config.bind:
        path.unlink(missing_ok=True)
    elif path.exists():
        earlier = path.read_text(errors="replace").strip()
        text = (
            f"other hosts could reach this cluster before, and now they cannot; press Ctrl-C, and start it with "
            f"--advertise {earlier}. To keep it closed without this warning, give --advertise 127.0.0.1 once"
        )
        log.event("warning", "closed_again", {"text": text})


async def warn_if_unreachable(where: str, log: Log) -> None:
    """Warn if a master cannot connect to its own announced `host:port`, as the schedulers of its jobs must.

    A foreign address is not refused at the start, because it may be that of a NAT which leads back here.
    """
    try:
        async with asyncio.timeout(PROBE_S):
            _, writer = await asyncio.open_connection(*host_and_port("masters", where))
    except OSError:
        text = (
            f"this host cannot reach itself at {where}, so no batch or service can "
            "start; give --advertise an address of this host, and no other address to --bind"
        )
        log.event("error", "unreachable_address", {"text": text})
    else:
        writer.close()
