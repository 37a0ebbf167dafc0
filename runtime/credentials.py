"""Finds the master addresses and keys that a client needs to connect to a cluster."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Sequence
from pathlib import Path

from ..protocol.environment import SECRETS
from ..protocol.errors import ConfigError
from ..protocol.ids import Address
from ..protocol.validation.network import is_loopback
from ..transport.security import Keys, choose_keys, replace_file, user_key_dir
from .config_values import host_and_port, master_addresses, name_of
from .logs import Log

DEFAULT_MASTERS = "127.0.0.1:5050"
"""This user's one-host cluster."""
MASTERS_FILE = "masters"
"""In a key directory: one line `host:port,...`."""

Masters = str | Sequence[str] | None


def credentials(
    masters: Masters, key_dir: str | Path | None = None, insecure: bool = False, log: Log | None = None
) -> tuple[tuple[Address, ...], Keys | None]:
    """Return the masters' mailboxes and the client's keys. If security is off, keys are None and a warning is logged.

    `masters`: `host:port` items, as comma-separated text or a list. If None or empty, MESOS_ACTOR_MASTERS is used, else
    the key directory's list, else the one-host cluster, for which this user's key is created if missing. Raises
    ConfigError, SecurityError.
    """
    given = masters or os.environ.get("MESOS_ACTOR_MASTERS")
    addresses = master_addresses(given or stored_masters(given_key_dir(key_dir) or user_key_dir()) or DEFAULT_MASTERS)
    if insecure:
        if log is not None:
            text = "no encryption, no authentication: anybody may act as anybody"
            log.event("warning", "insecure", {"text": text})
        return addresses, None
    hosts = (host_and_port("masters", name_of(address))[0] for address in addresses)
    return addresses, choose_keys(given_key_dir(key_dir), on_loopback=all(map(is_loopback, hosts)))


def stored_masters(key_dir: Path) -> tuple[Address, ...]:
    """Return the masters' mailboxes that a key directory lists; none if it has no list. Raises ConfigError."""
    path = key_dir / MASTERS_FILE
    try:
        return master_addresses(path.read_text().strip())
    except (FileNotFoundError, NotADirectoryError):
        return ()
    except (OSError, ValueError, ConfigError) as error:
        raise ConfigError(f"{path} is no list of masters ({error}); write HOST:PORT,… into it, or delete it") from None


def store_masters(key_dir: Path, masters: Sequence[str]) -> None:
    """Replace a key directory's list of masters, given as `host:port` or as mailboxes, if it differs. Raises
    SecurityError if it cannot be written."""
    addresses = master_addresses(masters)
    with contextlib.suppress(ConfigError):  # a damaged list is replaced
        if stored_masters(key_dir) == addresses:
            return
    replace_file(key_dir / MASTERS_FILE, ",".join(map(name_of, addresses)).encode(), 0o644)


def given_key_dir(key_dir: str | Path | None) -> Path | None:
    """The key directory given by `key_dir` or MESOS_ACTOR_KEY_DIR, or else a task's secrets if they include a
    `client.key`. None: use the user's own."""
    named = key_dir or os.environ.get("MESOS_ACTOR_KEY_DIR") or secrets_with_key()
    return Path(named).expanduser() if named else None


def secrets_with_key() -> str:
    """The directory of this task's secrets if it holds a `client.key`; otherwise empty."""
    directory = os.environ.get(SECRETS, "")
    return directory if directory and Path(directory, "client.key").exists() else ""
