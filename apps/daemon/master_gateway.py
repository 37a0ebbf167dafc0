"""The HTTP gateway of a master: derives its settings from the master's, and runs it beside the master."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator
from pathlib import Path

from ...runtime.logs import Log
from ...transport.security import Keys, user_key_dir
from .start_config import ProcessRole, StartConfig


@contextlib.asynccontextmanager
async def master_gateway(
    config: StartConfig, part: ProcessRole, node: str, directory: Path, keys: Keys | None, log: Log
) -> AsyncIterator[None]:
    """Run the gateway of the master at `node` during the block, if this is a master with HTTP enabled.

    Stop the master within the block. A master that saw its gateway exit would start the failover timeouts of the HTTP
    frameworks, which default to zero.
    """
    if not config.http or part.role == "agent":
        yield
        return
    from ..gateway.supervisor import GatewayConfig, GatewaySupervisor

    own = node.removeprefix("tcp://")
    others = [one for one in config.masters if one != own] if len(config.masters) > 1 else []
    settings = GatewayConfig(
        masters=(own, *others),
        directory=str(directory),
        authorized="" if keys is None else str(keys.authorized),
        hostname=config.hostname,
        attributes=config.attributes,
        trust=config.http_trust,
        tls=config.http_tls,
        log_json=config.log_json,
        log_level=config.log_level,
    )
    async with contextlib.aclosing(GatewaySupervisor(settings, config.announce, log)):
        yield


def check_certificate(config: StartConfig) -> None:
    """Raise ConfigError if the gateway is to serve TLS and could not. Its own process would fail again and again."""
    if config.http_tls != "off":
        from ...features.gateway.shell.tls import Tls

        Tls(config.key_dir or user_key_dir(), required=False)
