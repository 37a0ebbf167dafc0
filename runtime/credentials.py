"""Finds the master addresses and keys that a client needs to connect to a cluster."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path

from ..protocol.environment import SECRETS
from ..protocol.ids import Address
from ..protocol.validation.network import is_loopback
from ..transport.security import Keys, choose_keys
from .config_values import host_and_port, master_addresses, name_of
from .logs import Log

DEFAULT_MASTERS = "127.0.0.1:5050"
"""This user's one-host cluster."""

Masters = str | Sequence[str] | None


def credentials(
    masters: Masters, key_dir: str | Path | None = None, insecure: bool = False, log: Log | None = None
) -> tuple[tuple[Address, ...], Keys | None]:
    """Return the masters' mailboxes and the client's keys. If security is off, keys are None and a warning is logged.

    `masters`: `host:port` items, as comma-separated text or a list. If None or empty, MESOS_ACTOR_MASTERS is used, else
    the one-host cluster, for which this user's key is created if missing. Raises ConfigError, SecurityError.
    """
    addresses = master_addresses(masters or os.environ.get("MESOS_ACTOR_MASTERS") or DEFAULT_MASTERS)
    if insecure:
        if log is not None:
            text = "no encryption, no authentication: anybody may act as anybody"
            log.event("warning", "insecure", {"text": text})
        return addresses, None
    hosts = (host_and_port("masters", name_of(address))[0] for address in addresses)
    return addresses, choose_keys(given_key_dir(key_dir), on_loopback=all(map(is_loopback, hosts)))


def given_key_dir(key_dir: str | Path | None) -> Path | None:
    """The key directory given by `key_dir` or MESOS_ACTOR_KEY_DIR, or else a task's secrets if they include a
    `client.key`. None: use the user's own."""
    named = key_dir or os.environ.get("MESOS_ACTOR_KEY_DIR") or secrets_with_key()
    return Path(named).expanduser() if named else None


def secrets_with_key() -> str:
    """The directory of this task's secrets if it holds a `client.key`; otherwise empty."""
    directory = os.environ.get(SECRETS, "")
    return directory if directory and Path(directory, "client.key").exists() else ""
