"""The files of tasks' secrets, in a file system that is kept in memory.

`<work_dir>/secrets` links to the agent's directory there. It has a random name, so that no task can create it first.
Each container has a directory in it, which only the container's user can read.
"""

from __future__ import annotations

import contextlib
import os
import tempfile
import threading
from collections.abc import Iterable
from pathlib import Path

from ...protocol.ids import ContainerId
from ...protocol.messages.secrets import SecretValue
from ..pipeline.fetch import MEMORY_DIRECTORY
from ..pipeline.paths import directory_name
from ..removal import remove_all

_LOCK = threading.Lock()


class SecretFiles:
    """The secrets on one agent. Thread-safe. Every method raises OSError."""

    def __init__(self, work_dir: Path) -> None:
        self._link = work_dir / "secrets"

    def _existing(self) -> Path | None:
        """The agent's directory; None if a reboot has removed it, even if another user has taken its name since."""
        with contextlib.suppress(FileNotFoundError):
            path = self._link.readlink()
            if path.lstat().st_uid == os.geteuid():
                return path
        return None

    def directory(self) -> Path:
        """Return the agent's directory, after creating it if needed."""
        with _LOCK:
            path = self._existing()
            if path is None:
                path = Path(tempfile.mkdtemp(prefix="mesos-actor-secrets-", dir=MEMORY_DIRECTORY))
                path.chmod(0o711)
                self._link.unlink(missing_ok=True)
                self._link.symlink_to(path)
            return path

    def write(self, container_id: ContainerId, secrets: Iterable[SecretValue], user_id: int) -> Path:
        """Store a container's secrets for its user, and return their directory. Also raises InvalidInput."""
        self.remove(container_id)  # left by an agent that died before the launch
        own = self.directory() / directory_name("container_id", container_id)
        own.mkdir(mode=0o700)
        for secret in secrets:
            path = own / directory_name("secret", secret.name)
            path.write_bytes(secret.data)
            path.chmod(0o400)
            os.chown(path, user_id, -1)
        os.chown(own, user_id, -1)
        return own

    def write_for_engine(self, container_id: ContainerId, secrets: Iterable[SecretValue]) -> Path:
        """Store the secrets of a container whose user only its image knows. The returned directory is readable for all,
        but only the agent's user and root can reach it. Also raises InvalidInput."""
        inner = self.write(container_id, (), os.geteuid()) / "files"
        inner.mkdir()
        inner.chmod(0o755)
        for secret in secrets:
            path = inner / directory_name("secret", secret.name)
            path.write_bytes(secret.data)
            path.chmod(0o444)
        return inner

    def remove(self, container_id: ContainerId) -> None:
        """Remove a container's secrets, if it has any."""
        if (directory := self._existing()) is not None:
            remove_all(directory / directory_name("container_id", container_id))

    def containers(self) -> list[ContainerId]:
        """The containers that have secrets here."""
        directory = self._existing()
        return [] if directory is None else [ContainerId(path.name) for path in directory.iterdir()]
