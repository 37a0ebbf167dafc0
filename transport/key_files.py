"""Changes of the directory that holds the cluster's key: its rotation, and keys for single masters and agents.

Running processes read the directory again (key_ring.py). Every function raises SecurityError.
"""

import re
from pathlib import Path

import zmq
from msgspec.structs import replace
from zmq.utils import z85
lazy from nacl.public import PublicKey, SealedBox

from mesos_actor.protocol.errors import SecurityError
from mesos_actor.transport.security import (
    AGENT_SUFFIX,
    FORMAT_FILE,
    Keys,
    MasterKey,
    agents_secret_of,
    load_keys,
    make_private_directory,
    published_text,
    replace_file,
)

CLIENT_SUFFIXES = (".pub",)
"""The files under `authorized/` that agents need. None of them holds a secret."""
MAX_MASTER_KEYS = 16
"""The most masters with their own keys. Whoever connects may have to try them all."""

_HOST = re.compile(r"[0-9A-Fa-f:.]{2,45}|[A-Za-z0-9][A-Za-z0-9._-]{0,199}").fullmatch


def master_keys(key_dir: Path) -> Keys:
    """Load a key directory that holds the cluster's key."""
    keys = load_keys(key_dir)
    if keys.cluster_secret is None:
        raise SecurityError(f"{key_dir} does not hold cluster.key; run this with the --key-dir that does")
    return keys


def rotate(key_dir: Path) -> None:
    """Make a new cluster key and a new `agents.key`. The current ones stay valid."""
    keys = master_keys(key_dir)
    if keys.previous_public is not None:
        raise SecurityError("a rotation is under way; finish it with `mesos-actor keys retire` before the next")
    public, secret = zmq.curve_keypair()
    # In this order the directory can be loaded after every step: previous.key counts only once cluster.pub names it.
    replace_file(key_dir / "previous.key", keys.secret, 0o600)
    first = keys.first_public or keys.server_public
    keys = replace(keys, previous_public=keys.server_public, previous_secret=keys.secret, first_public=first)
    keys = replace(keys, server_public=public, cluster_secret=secret, previous_agents_public=keys.agents_public)
    agents_secret = agents_secret_of(keys)
    _publish(key_dir, replace(keys, agents_public=zmq.curve_public(agents_secret)))
    replace_file(key_dir / "agents.key", agents_secret, 0o600)
    replace_file(key_dir / "cluster.key", secret, 0o600)


def retire(key_dir: Path) -> None:
    """End the validity of the previous keys."""
    _publish(key_dir, master_keys(key_dir).without_previous())
    _remove(key_dir / "previous.key")


def create_agent_key(key_dir: Path, host: str, target: Path) -> None:
    """Make the key directory `target` for the agents that advertise `host`, and admit its key in `key_dir`, in place of
    that host's earlier key."""
    keys = master_keys(key_dir)
    if keys.agents_secret is None:
        raise SecurityError(f"a rotation in {key_dir} has stopped halfway; run `mesos-actor keys rotate` again")
    _prepare(host, target)
    _publish(key_dir, keys)
    public, secret = zmq.curve_keypair()
    replace_file(target / "agent.key", secret, 0o600)
    replace_file(target / "agents.key", keys.agents_secret, 0o600)
    _publish(target, keys)
    _copy_authorized(key_dir, target, CLIENT_SUFFIXES)
    replace_file(key_dir / "authorized" / f"{host}{AGENT_SUFFIX}", public, 0o600)


def create_master_key(key_dir: Path, host: str, target: Path) -> None:
    """Make the key directory `target` for the master on `host`, and list its key in `cluster.pub`, in place of that
    host's earlier key."""
    keys = master_keys(key_dir)
    others = tuple(master for master in keys.masters if master.host != host)
    if len(others) >= MAX_MASTER_KEYS:
        raise SecurityError(f"{len(others)} masters have keys; remove unused ones with `mesos-actor keys revoke`")
    _prepare(host, target)
    public, secret = zmq.curve_keypair()
    keys = replace(keys, masters=(*others, MasterKey(host, public, b"")))
    replace_file(target / "master.key", secret, 0o600)
    _publish(target, keys)
    _copy_authorized(key_dir, target, (*CLIENT_SUFFIXES, AGENT_SUFFIX, ".sasl"))
    _publish(key_dir, keys)


def has_own_key(key_dir: Path, host: str) -> bool:
    """Whether `revoke` would withdraw something."""
    has_agent = bool(_HOST(host)) and (key_dir / "authorized" / f"{host}{AGENT_SUFFIX}").exists()
    return has_agent or any(master.host == host for master in load_keys(key_dir).masters)


def revoke(key_dir: Path, host: str) -> list[str]:
    """Withdraw the keys of the master and of the agents on `host`. Returns the files that changed or were removed.
    Only a master's key needs `cluster.key` in `key_dir`."""
    keys = load_keys(key_dir)
    changed = []
    others = tuple(master for master in keys.masters if master.host != host)
    if others != keys.masters:
        _publish(key_dir, replace(master_keys(key_dir), masters=others))
        changed.append("cluster.pub")
    name = f"authorized/{host}{AGENT_SUFFIX}"
    if _HOST(host) and (key_dir / name).exists():
        _remove(key_dir / name)
        changed.append(name)
    if not changed:
        raise SecurityError(f"host: {host!r} has no key of its own in {key_dir}; see cluster.pub and authorized/")
    return changed


def _prepare(host: str, target: Path) -> None:
    if not _HOST(host):
        raise SecurityError(f"host: {host!r} is not an IP address or a host name; give the one in its address")
    make_private_directory(target)
    if any(path.name != FORMAT_FILE for path in target.iterdir()):
        raise SecurityError(f"{target} is not empty; name a new directory")


def _copy_authorized(key_dir: Path, target: Path, suffixes: tuple[str, ...]) -> None:
    for directory in (key_dir, target):
        (directory / "authorized").mkdir(mode=0o700, exist_ok=True)
    for path in (key_dir / "authorized").iterdir():
        if path.suffix in suffixes:
            replace_file(target / "authorized" / path.name, path.read_bytes().strip(), 0o600)


def _remove(path: Path) -> None:
    try:
        path.unlink(missing_ok=True)
    except OSError as error:
        raise SecurityError(f"{path} cannot be removed: {error.strerror}") from error


def _publish(key_dir: Path, keys: Keys) -> None:
    """Write `cluster.pub`. It carries the keys of the secrets to the masters, so a rotation copies only this file."""
    plain = b"".join(keys.sealing_keys)
    masters = tuple(
        replace(master, sealed=SealedBox(PublicKey(z85.decode(master.public))).encrypt(plain).hex().encode())
        for master in keys.masters
    )
    replace_file(key_dir / "cluster.pub", published_text(replace(keys, masters=masters)), 0o644)
