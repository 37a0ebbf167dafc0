"""Finds the master addresses and keys that a client needs to connect to a cluster.

A **context** is a named key directory with a list of masters, under ~/.config/mesos-actor/contexts. The context `local`
is this user's own key directory.
"""

import contextlib
import os
import re
import sys
from collections.abc import Sequence
from pathlib import Path

from mesos_actor.protocol.environment import CONTAINER_ID, NO_MASTERS, SECRETS, TEST_MASTERS
from mesos_actor.protocol.errors import ConfigError, SecurityError
from mesos_actor.protocol.ids import Address
from mesos_actor.protocol.known_masters import MAX_ADDRESSES, KnownMasters
from mesos_actor.protocol.validation.network import is_loopback
from mesos_actor.runtime.config_values import host_and_port, master_addresses, name_of
from mesos_actor.transport.security import (
    KEY_FILES,
    Keys,
    key_file,
    load_keys,
    replace_file,
    stand_in_keys,
    user_key_dir,
)
lazy from mesos_actor.runtime.logs import Log

DEFAULT_MASTERS = "127.0.0.1:5050"
"""Where a one-host cluster listens unless that port is taken; see `default_masters`."""
MASTERS_FILE = "masters"
"""The file in a key directory that lists the masters, in one line `host:port,...`."""
CONTEXT_VARIABLE = "MESOS_ACTOR_CONTEXT"
"""The environment variable that chooses a context."""
LOCAL_CONTEXT = "local"
"""The name of the context of this user's own key directory."""
FORMER_FILE = "masters.former"
"""The file in a key directory that lists removed masters, by which a stale --masters is recognised. It has the form of
MASTERS_FILE.
"""

type Masters = str | Sequence[str] | None


def credentials(
    masters: Masters, key_dir: str | Path | None = None, insecure: bool = False, log: Log | None = None
) -> tuple[KnownMasters, Keys | None]:
    """Return the masters' mailboxes and the client's keys. If security is off, keys are None and a warning is logged.

    `masters`: `host:port` items, as comma-separated text or a list. If None or empty, MESOS_ACTOR_MASTERS is used, else
    the key directory's list, else the one-host cluster. Raises ConfigError, SecurityError.
    """
    sys.audit("mesos_actor.connect")  # Python announces no event for ZeroMQ's sockets
    given = masters or os.environ.get("MESOS_ACTOR_MASTERS")
    named = master_addresses(given) if given else ()
    directory = given_key_dir(key_dir, named) or user_key_dir()
    addresses = named or (() if insecure else stored_masters(directory)) or master_addresses(default_masters())
    wanted = masters if isinstance(masters, KnownMasters) else addresses
    if not isinstance(masters, KnownMasters):  # such a list comes from an earlier call, or from a `LocalCluster`
        _check_test_may_reach(addresses)
    if insecure:
        if log is not None:
            text = "no encryption, no authentication: anybody may act as anybody"
            log.event("warning", "insecure", {"text": text})
        return known_masters(wanted, None), None
    is_inherited = CONTAINER_ID in os.environ and given and not (masters or key_dir)
    if is_inherited and not any(os.access(directory / name, os.R_OK) for name in KEY_FILES):
        raise SecurityError(
            "this task has no key for the cluster; give it one with credential=True (on the outer ClusterExecutor), "
            "`run --credential`, or `credential = true` in its job file"
        )
    hosts = (host_and_port("masters", name_of(address))[0] for address in addresses)
    if directory == user_key_dir() and all(map(is_loopback, hosts)) and key_file(directory) is None:
        return known_masters(wanted, None), stand_in_keys(directory)
    return known_masters(wanted, directory), load_keys(directory)


def _check_test_may_reach(addresses: Sequence[Address]) -> None:
    """Raise ConfigError in a test whose fixture has another cluster. The developer's own may be in production."""
    allowed = os.environ.get(TEST_MASTERS)
    if allowed == NO_MASTERS:
        raise ConfigError(
            "a test with the fixture `sim` cannot reach a real cluster; give the test the fixture `cluster`, which "
            "starts one. A fixture that makes a client must take `cluster` too"
        )
    others = [address for address in addresses if allowed and address not in master_addresses(allowed)]
    if others:
        raise ConfigError(
            f"this test's cluster is at {allowed}, not at {name_of(others[0])}; name no masters and no context, or "
            f"unset {TEST_MASTERS} to reach another cluster on purpose"
        )


def known_masters(given: Sequence[Address], directory: Path | None) -> KnownMasters:
    """Return `given` with the masters that `directory` lists, as a list that stores there what it learns. A
    KnownMasters is returned as it is. Raises ConfigError.

    Several clusters may share a key. So the directory's list is used, or replaced, only if it has an address in common
    with the other one, counting former masters.
    """
    if isinstance(given, KnownMasters):
        return given
    if directory is None:
        return KnownMasters(given)

    def store(present: Sequence[Address], former: Sequence[Address]) -> None:
        stored = stored_masters(directory)
        before = stored_masters(directory, FORMER_FILE)
        if stored and {*stored, *before}.isdisjoint((*present, *former)):
            return
        if gone := [master for master in dict.fromkeys((*before, *former)) if master not in present]:
            store_masters(directory, gone[-MAX_ADDRESSES:], FORMER_FILE)
        store_masters(directory, present)

    known = KnownMasters(given, store)
    stored = stored_masters(directory)
    former = [master for master in stored_masters(directory, FORMER_FILE) if master not in stored] if stored else []
    if not {*stored, *former}.isdisjoint(given):
        known.extend(stored, former)
    return known


def stored_masters(key_dir: Path, name: str = MASTERS_FILE) -> tuple[Address, ...]:
    """Return the masters' mailboxes that a key directory lists; none if it has no list. Raises ConfigError."""
    path = key_dir / name
    try:
        return master_addresses(path.read_text().strip())
    except FileNotFoundError, NotADirectoryError:
        return ()
    except (OSError, ValueError, ConfigError) as error:
        raise ConfigError(f"{path} is no list of masters ({error}); write HOST:PORT,… into it, or delete it") from None


def store_masters(key_dir: Path, masters: Sequence[str], name: str = MASTERS_FILE) -> None:
    """Replace a key directory's list of masters, given as `host:port` or as mailboxes, if it differs. Raises
    SecurityError if it cannot be written."""
    addresses = master_addresses(masters)
    with contextlib.suppress(ConfigError):  # a damaged list is replaced
        if stored_masters(key_dir, name) == addresses:
            return
    replace_file(key_dir / name, ",".join(map(name_of, addresses)).encode(), 0o644)


def default_masters() -> str:
    """Return the `host:port` of this user's one-host cluster on this host. Raises ConfigError."""
    path = _default_masters_file()
    if not os.path.lexists(path):  # also for a service's user who may not enter the home
        return DEFAULT_MASTERS
    return ",".join(map(name_of, stored_masters(path.parent, path.name))) or DEFAULT_MASTERS


def store_default_masters(master: str) -> None:
    """Make `default_masters` return this `host:port`. Raises OSError, SecurityError."""
    path = _default_masters_file()
    if master != DEFAULT_MASTERS:
        path.parent.mkdir(parents=True, exist_ok=True)
        store_masters(path.parent, [master], path.name)
    elif path.exists():
        path.unlink()


def _default_masters_file() -> Path:
    return user_key_dir().with_name(f"{MASTERS_FILE}@{os.uname().nodename}")  # other hosts may share the home


def given_key_dir(key_dir: str | Path | None, masters: Sequence[Address] = ()) -> Path | None:
    """Return the key directory that is named by the first of: `key_dir`, MESOS_ACTOR_KEY_DIR or MESOS_ACTOR_CONTEXT, a
    task's secrets with a `client.key`, the current context. None: use the user's own, which is also preferred to a
    current context that has none of `masters`. Raises ConfigError."""
    variable = os.environ.get("MESOS_ACTOR_KEY_DIR")
    context = os.environ.get(CONTEXT_VARIABLE)
    if context and not key_dir:
        if variable:
            raise ConfigError(f"MESOS_ACTOR_KEY_DIR and {CONTEXT_VARIABLE} both name the keys; unset one of them")
        return existing_context(context)
    if named := key_dir or variable or secrets_with_key():
        return Path(named).expanduser()
    if (context := current_context()) == LOCAL_CONTEXT:
        return None
    directory = context_dir(context)
    listed = (*stored_masters(directory), *stored_masters(directory, FORMER_FILE)) if masters else ()
    is_elsewhere = masters and set(masters).isdisjoint(listed) and key_file(user_key_dir())
    return None if is_elsewhere else directory


def secrets_with_key() -> str:
    """The directory of this task's secrets if it holds a `client.key`; otherwise empty."""
    directory = os.environ.get(SECRETS, "")
    return directory if directory and Path(directory, "client.key").exists() else ""


# -- contexts -------------------------------------------------------------------------------------------------------


def contexts_dir() -> Path:
    """Return the directory of this user's contexts."""
    return user_key_dir().with_name("contexts")


def context_dir(name: str) -> Path:
    """Return the key directory of a context, which need not exist. Raises ConfigError for an invalid name."""
    if not re.fullmatch(r"\w[\w.@:-]{0,254}", name, re.ASCII):
        raise ConfigError(f"context: {name!r} cannot be a name; use letters, digits and . _ @ : -")
    return user_key_dir() if name == LOCAL_CONTEXT else contexts_dir() / name


def context_names() -> list[str]:
    """Return the names of this user's contexts, `local` first."""
    return [LOCAL_CONTEXT, *sorted(path.parent.name for path in contexts_dir().glob("*/client.key"))]


def existing_context(name: str) -> Path:
    """Return the key directory of a context. Raises ConfigError if there is none of this name."""
    if name not in (names := context_names()):
        raise ConfigError(f"context: there is no {name!r}; choose from {', '.join(names)}, or ask for an invitation")
    return context_dir(name)


def current_context() -> str:
    """Return the name of the context that was last joined or chosen. Raises ConfigError."""
    path = contexts_dir() / ".current"
    try:
        return path.read_text().strip() if os.path.lexists(path) else LOCAL_CONTEXT
    except (OSError, ValueError) as error:
        raise ConfigError(f"{path} cannot be read ({error}); run: mesos-actor context use NAME") from None


def use_context(name: str) -> None:
    """Make a context the current one. Raises ConfigError, SecurityError."""
    existing_context(name)
    contexts_dir().mkdir(parents=True, exist_ok=True)
    replace_file(contexts_dir() / ".current", name.encode(), 0o600)
