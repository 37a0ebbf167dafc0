"""The file `release` in a daemon's directory, which names the oldest release that may use the directory.

The file is read before anything else is opened, so a daemon that is refused has changed nothing.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path

from mesos_actor.protocol import releases
from mesos_actor.protocol.errors import ConfigError
from mesos_actor.protocol.ids import Address, Principal
from mesos_actor.protocol.messages.agents import NoteRelease
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.ports import BasePort
from mesos_actor.protocol.releases import Release
from mesos_actor.protocol.senders import Sender, may_send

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
    except (FileNotFoundError, NotADirectoryError):
        return None

    if found < releases.FIRST_ROLLING:
        raise ConfigError(f"{path}: is damaged; delete the file, and start the release that has last run here")

    # The file has no checksum, so a damaged digit reads as another release.
    hint = f"If {found} has never run here, {path} is damaged"
    if found > releases.THIS:
        raise ConfigError(
            f"work_dir: the upgrade of {directory} to mesos-actor {found} was finished, so {releases.THIS} cannot use "
            f"it any more; install mesos-actor {found}. {hint}"
        )
    if not releases.are_neighbours(found, releases.THIS):
        raise ConfigError(
            f"work_dir: {directory} is of mesos-actor {found}, and an upgrade cannot skip a release; install "
            f"mesos-actor {Release(found.major, found.minor + 1)}, and finish that upgrade first. {hint}"
        )
    return found


class ReleasePort(BasePort):
    """The port that keeps a daemon's file `release` up to date. Its constructor raises as `check_release` does."""

    def __init__(self, directory: Path) -> None:
        self._path = directory / RELEASE_FILE
        self._release = check_release(directory)

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if may_send(ACCEPTS, principal, message) and isinstance(message, NoteRelease):
            self.note(message.release)
        else:
            self._outlet.log("unexpected_message", "warning", kind=type(message).__name__, sender=sender)

    def note(self, cluster_release: str) -> None:
        """Raise the directory's release to the cluster's. That of an agent that lags rises only to the agent's own."""
        release = min(releases.parse_release(cluster_release), releases.THIS)
        if self._release is None or release > self._release:
            self._release = release
            self._write()

    def _write(self) -> None:
        partial = self._path.with_suffix(".new")
        try:
            with partial.open("w") as file:
                print(self._release, file=file, flush=True)
                os.fsync(file.fileno())
            partial.replace(self._path)
        except OSError as error:
            self._outlet.log("release_not_noted", "warning", text=f"{self._path}: {error.strerror}; trying again")
            self._outlet.call_later(RETRY_US, self._write)
