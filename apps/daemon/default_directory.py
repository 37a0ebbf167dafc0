"""Chooses the work directory of a process that was given none.

Several hosts may mount one home, so each host gets a directory there, which is named after the host. A file in the
directory describes the machine, so that a host finds its directory again under a new name.
"""

import itertools
import os
import socket
from collections.abc import Mapping
from pathlib import Path

import msgspec

from mesos_actor.apps.migrations.default_directory import is_former_default
from mesos_actor.protocol.errors import ConfigError
from mesos_actor.protocol.location import copied
from mesos_actor.protocol.messages.records import Location
from mesos_actor.runtime.storage.reserve import Reserve
from mesos_actor.runtime.work_directory import location_of

HOSTS_DIRECTORY = "by-host"
"""The subdirectory that holds one work directory for each host."""
HOST_FILE = "host.json"
"""The file that describes the machine to which a work directory belongs."""


class _Host(msgspec.Struct, frozen=True):
    name: str
    location: Location

    def may_be(self, other: _Host) -> bool:
        """Whether nothing but the name tells the two apart. Hosts of one image may differ only in their hardware."""
        return self.location.system == other.location.system and not copied(self.location, other.location)


def default_work_dir(environ: Mapping[str, str], *, is_root: bool) -> Path:
    """Return this host's work directory, which need not exist: under /var/lib for root, otherwise under the XDG state
    directory. Raises ConfigError."""
    if is_root:
        return Path("/var/lib/mesos-actor")

    base = _user_state_dir(environ)
    try:
        return _choose_directory(base, _this_host())
    except OSError as error:
        raise ConfigError(f"work_dir: {error.filename}: {error.strerror}; correct that, or give --work-dir") from None


def shared_state_dir(work_dir: Path) -> Path | None:
    """Return the directory in this user's home that holds the state of all hosts; None if `work_dir` is elsewhere."""
    base = _user_state_dir(os.environ)
    return base if work_dir == base or work_dir.parent == base / HOSTS_DIRECTORY else None


def record_host(work_dir: Path, role_dir: Path, reserve: Reserve) -> None:
    """Mark a process's part of a work directory in this user's home as this host's. Raises DiskFull, OSError."""
    if shared_state_dir(work_dir) and (host := _this_host()) != _read_owner(role_dir):
        reserve.write(role_dir / HOST_FILE, msgspec.json.encode(host).decode())


def _user_state_dir(environ: Mapping[str, str]) -> Path:
    state = environ.get("XDG_STATE_HOME", "")
    if not state.startswith("/"):  # the XDG specification says to ignore a relative path
        state = os.path.expanduser("~/.local/state")  # noqa: PTH111 (pathlib raises for a user without a home)
    return Path(state, "mesos-actor")


def _this_host() -> _Host:
    return _Host(socket.gethostname() or "localhost", location_of(Path("/")))


def _choose_directory(base: Path, host: _Host) -> Path:
    directories = [base, *sorted(base.glob(f"{HOSTS_DIRECTORY}/*"))]
    owners = {directory: _read_owners(directory) for directory in directories}
    claims = [(directory, owner) for directory in directories for owner in owners[directory] if owner]
    own = [directory for directory, owner in claims if owner.name == host.name]
    own += [directory for directory, owner in claims if owner.may_be(host)]
    if own:
        return own[0]

    if None in owners[base] and is_former_default(base, newer_names={HOSTS_DIRECTORY}):
        return base

    # A host that was renamed keeps the directory with its former name.
    names = itertools.chain([host.name], (f"{host.name}.{number}" for number in itertools.count(2)))
    candidates = (base / HOSTS_DIRECTORY / name for name in names)
    return next(directory for directory in candidates if not any(owners.get(directory, ())))


def _read_owners(work_dir: Path) -> list[_Host | None]:
    """Return the host of the one-host cluster in `work_dir`, or those of its master and its agent; None if unknown."""
    if owner := _read_owner(work_dir):
        return [owner]
    return [_read_owner(work_dir / role) for role in ("master", "agent") if (work_dir / role).exists()] or [None]


def _read_owner(directory: Path) -> _Host | None:
    try:
        return msgspec.json.decode((directory / HOST_FILE).read_bytes(), type=_Host)
    except FileNotFoundError, NotADirectoryError, msgspec.DecodeError:  # the host's next start writes the file anew
        return None
