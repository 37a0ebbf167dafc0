"""The file `release` in a daemon's directory, which names the oldest release that may use the directory.

The file is read before anything else is opened, so a daemon that is refused has changed nothing. Any older directory
opens. Its file is then raised to the previous release, because this release holds back only what that one cannot read.
"""

import os
from collections.abc import Mapping
from pathlib import Path

from mesos_actor.apps.migrations import UNCHANGED_SINCE
from mesos_actor.protocol import releases
from mesos_actor.protocol.errors import ConfigError
from mesos_actor.protocol.ids import Address, Principal
from mesos_actor.protocol.messages.agents import NoteRelease
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.ports import BasePort
from mesos_actor.protocol.releases import Release
from mesos_actor.protocol.senders import Sender, may_send
from mesos_actor.runtime.storage.sqlite_format import check_format
from mesos_actor.runtime.store import SCHEMA_VERSION, sync_directory
from mesos_actor.runtime.work_directory import (
    HISTORY_FILE,
    LAUNCHER_DIRECTORY,
    REGISTRY_DIRECTORY,
    RESULTS_FILE,
    STORE_FILE,
)
lazy from mesos_actor.apps.migrations.directory import check_age, migrate_directory
lazy from mesos_actor.features.history.shell import store as history
lazy from mesos_actor.features.results.shell import store as results
lazy from mesos_actor.isolation.launcher.container import running_in

RELEASE_FILE = "release"
"""The name of the file with the oldest release that may use a directory."""
RETRY_US = 10_000_000
"""The pause before a failed write of the release file is tried again."""
ACCEPTS: Mapping[type[Message], Sender] = {NoteRelease: Sender.PORT}
"""The messages that the port accepts, each with who may send it."""


def check_release(directory: Path) -> Release | None:
    """Return the directory's release; None if it has none yet. Raises ConfigError if this release must not use the
    directory, and OSError."""
    path = directory / RELEASE_FILE
    try:
        found = releases.parse_release(path.read_text(errors="replace"))
    except FileNotFoundError, NotADirectoryError:
        return None

    if found < releases.FIRST_ROLLING:
        raise ConfigError(f"{path}: is damaged; delete the file, and start the release that has last run here")

    # The file has no checksum, so a damaged digit reads as another release.
    hint = f"If {found} has never run here, {path} is damaged"
    if found > releases.THIS:
        raise ConfigError(
            f"work_dir: {directory} may hold data that needs mesos-actor {found}, so {releases.THIS} cannot use it any "
            f"more; install mesos-actor {found}. {hint}"
        )
    return found


def needs_migration(directory: Path) -> bool:
    """Whether the directory may hold data in an old format. Raises as `check_release` does."""
    found = check_release(directory)
    return found is None or found < UNCHANGED_SINCE


def check_directory(directory: Path) -> None:
    """Raise ConfigError if the directory holds data that is too new or too old for this release. Changes no file. Also
    raises StorageError and OSError."""
    if needs_migration(directory):
        check_age(directory)
    _check_stopped(directory)

    check_format(directory / STORE_FILE, SCHEMA_VERSION)
    if (directory / REGISTRY_DIRECTORY).exists():  # an agent loads no module of a master
        check_format(directory / HISTORY_FILE, history.FORMAT_VERSION)
        check_format(directory / RESULTS_FILE, results.FORMAT_VERSION)


def _check_stopped(directory: Path) -> None:
    """An agent that skips a release cannot talk to the launcher of its tasks, and probably not to its masters."""
    found = check_release(directory)
    if (found is not None and found >= releases.THIS.previous) or not (directory / LAUNCHER_DIRECTORY).is_dir():
        return
    if running_in(str(directory / LAUNCHER_DIRECTORY)):
        raise ConfigError(
            f"work_dir: tasks still run in {directory}, and only a stopped cluster can skip a release; install the "
            "release that ran here again, and either finish the upgrade to the next one or run `mesos-actor stop`"
        )


def open_directory(directory: Path) -> None:
    """Migrate a directory that has passed `check_directory`, and close it to the releases before the previous one.
    Raises DiskFull, StorageError and OSError, after which it can be repeated."""
    # The previous release does not know the commands of a rewritten log.
    if needs_migration(directory) and migrate_directory(directory):
        _write_release(directory, releases.THIS)
    close_to_older_releases(directory)


def close_to_older_releases(directory: Path) -> None:
    """Raise the directory's release to the previous one. Raises OSError."""
    found = check_release(directory)
    if found is None or found < releases.THIS.previous:
        _write_release(directory, releases.THIS.previous)


def _write_release(directory: Path, release: Release) -> None:
    partial = directory / f"{RELEASE_FILE}.new"
    with partial.open("w") as file:
        print(release, file=file, flush=True)
        os.fsync(file.fileno())
    partial.replace(directory / RELEASE_FILE)
    sync_directory(directory)


class ReleasePort(BasePort):
    """The port that keeps a daemon's file `release` up to date. Its constructor raises as `check_release` does."""

    def __init__(self, directory: Path) -> None:
        self._path = directory / RELEASE_FILE
        self._release = check_release(directory) or Release(0, 0)

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if may_send(ACCEPTS, principal, message) and isinstance(message, NoteRelease):
            self.note(message.release)
        else:
            self._outlet.log("unexpected_message", "warning", kind=type(message).__name__, sender=sender)

    def note(self, cluster_release: str) -> None:
        """Raise the directory's release to the cluster's. That of an agent that lags rises only to the agent's own."""
        release = min(releases.parse_release(cluster_release), releases.THIS)
        if release > self._release:
            self._release = release
            self._write()

    def _write(self) -> None:
        try:
            _write_release(self._path.parent, self._release)
        except OSError as error:
            self._outlet.log("release_not_noted", "warning", text=f"{self._path}: {error.strerror}; trying again")
            self._outlet.call_later(RETRY_US, self._write)
