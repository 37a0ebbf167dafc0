"""The files of tasks' secrets, in a file system that is kept in memory.

`<work_dir>/secrets` links to the agent's directory there. It has a random name, so that no task can create it first.
Each container has a directory in it, which only the container's user can read. A container whose only secret is its
submitter's variables has a file instead, which only the agent reads, for sessions. That saves each typed command a
directory and a mount.

`PrivacyCleanup` decides which launches are private, and removes their secrets when the agent forgets them.
"""

# ruff: noqa: PTH108, PTH115
import contextlib
import os
import stat
import tempfile
import threading
from collections.abc import Iterable
from pathlib import Path

from msgspec.structs import replace

from mesos_actor.isolation.confinement.id_mapping import NOBODY
from mesos_actor.isolation.containerizer import Containerizer
from mesos_actor.isolation.host_paths.rights import MEMORY_DIRECTORY
from mesos_actor.isolation.inside import closed_after, open_inside, remove_all
from mesos_actor.isolation.pipeline.paths import directory_name
from mesos_actor.isolation.pipeline.records import ExecContexts
from mesos_actor.isolation.privacy.probe import hiding_error
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Address, ContainerId, Principal
from mesos_actor.protocol.messages.access import MAX_SECRET_BYTES, SecretValue
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import ForgetContainer, LaunchContainer, RecoverContainers
from mesos_actor.protocol.ownership import LOCAL
from mesos_actor.protocol.ports import Outlet

_LOCK = threading.Lock()
_FOR_ALL_USERS = "files"


class SecretFiles:
    """Stores the secrets of one agent's containers as files in memory. Thread-safe. Every method raises OSError."""

    def __init__(self, work_dir: Path) -> None:
        self._link = f"{work_dir}/secrets"  # no Path: it would cost each typed command more than its file

    def _existing(self) -> str | None:
        """The agent's directory; None if a reboot has removed it, even if another user has taken its name since."""
        with contextlib.suppress(FileNotFoundError):
            path = os.readlink(self._link)
            if os.lstat(path).st_uid == os.geteuid():
                return path
        return None

    def directory(self) -> str:
        """Return the agent's directory, after creating it if needed."""
        with _LOCK:
            path = self._existing()
            if path is None:
                path = tempfile.mkdtemp(prefix="mesos-actor-secrets-", dir=MEMORY_DIRECTORY)
                Path(path).chmod(0o711)
                Path(self._link).unlink(missing_ok=True)
                Path(self._link).symlink_to(path)
            return path

    def _path(self, container_id: ContainerId) -> str:
        return f"{self.directory()}/{directory_name('container_id', container_id)}"

    def write_for_agent(self, container_id: ContainerId, secret: SecretValue) -> None:
        """Store a container's only secret, which it needs no file for. Also raises InvalidInput."""
        with open(os.open(self._path(container_id), os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as file:
            file.write(secret.data)

    def write(self, container_id: ContainerId, secrets: Iterable[SecretValue], user_id: int) -> Path:
        """Store a container's secrets for its user, and return their directory. Also raises InvalidInput."""
        own = Path(self._path(container_id))
        remove_all(own)  # left by an agent that died before the launch
        own.mkdir(mode=0o700)

        with closed_after(os.open(own, os.O_RDONLY | os.O_DIRECTORY)) as directory:
            for secret in secrets:
                name = directory_name("secret", secret.name)
                descriptor = os.open(name, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o400, dir_fd=directory)
                with open(descriptor, "wb") as file:
                    file.write(secret.data)
                    os.fchown(descriptor, user_id, -1)
            os.fchown(directory, user_id, -1)
        return own

    def write_for_all_users(self, container_id: ContainerId, secrets: Iterable[SecretValue]) -> Path:
        """Store the secrets of a container whose user only its image knows. The returned directory is readable for all,
        but only the agent's user and root can reach it. Also raises InvalidInput."""
        inner = self.write(container_id, (), os.geteuid()) / _FOR_ALL_USERS
        inner.mkdir()
        inner.chmod(0o755)
        for secret in secrets:
            path = inner / directory_name("secret", secret.name)
            path.write_bytes(secret.data)
            path.chmod(0o444)
            if os.geteuid() == 0:  # ssh refuses a key of its own user that others may read
                os.chown(path, NOBODY, -1)
        return inner

    def read(self, container_id: ContainerId, names: Iterable[str]) -> tuple[SecretValue, ...]:
        """Return secrets of a container. Its user may have replaced the files, so only its own are read."""
        found = []
        with closed_after(os.open(self._path(container_id), os.O_RDONLY)) as own:
            if stat.S_ISREG(os.fstat(own).st_mode):
                (name,) = names
                return (SecretValue(name, os.read(own, MAX_SECRET_BYTES)),)

            owner = os.fstat(own).st_uid
            folder = "."
            if owner == 0 and os.access(f"{_FOR_ALL_USERS}/", os.F_OK, dir_fd=own):
                owner = NOBODY
                folder = _FOR_ALL_USERS

            for name in names:
                with os.fdopen(open_inside(own, f"{folder}/{name}", os.O_RDONLY | os.O_NONBLOCK), "rb") as file:
                    if os.fstat(file.fileno()).st_uid != owner:
                        raise PermissionError(f"the file of the secret {name!r} is not the task's")
                    found.append(SecretValue(name, file.read(MAX_SECRET_BYTES) or b""))
        return tuple(found)

    def remove(self, container_id: ContainerId) -> None:
        """Remove a container's secrets, if it has any."""
        if (directory := self._existing()) is None:
            return

        path = f"{directory}/{directory_name('container_id', container_id)}"
        try:
            os.unlink(path)
        except IsADirectoryError, FileNotFoundError:
            remove_all(Path(path))

    def containers(self) -> list[ContainerId]:
        """The containers that have secrets here."""
        directory = self._existing()
        return [] if directory is None else [ContainerId(path.name) for path in Path(directory).iterdir()]


class PrivacyCleanup:
    """A wrapper of a containerizer that decides which launches are private, and removes their secrets when the agent
    forgets them. It is no isolator, because an agent with isolators cleans up every task on a thread. `trusts_clients`:
    a launch that only prefers to be private is not.
    """

    def __init__(self, containerizer: Containerizer, work_dir: Path, trusts_clients: bool = False) -> None:
        self._work_dir = work_dir
        #: None until a launch needs to know.
        self._hides_from_clients = False if trusts_clients else None
        self._inner = containerizer
        self._secrets = SecretFiles(work_dir)
        self._contexts = ExecContexts(work_dir)
        #: The containers that may have files.
        self._known: set[ContainerId] = set()
        #: Those of them that may have secrets.
        self._with_secrets: set[ContainerId] = set()
        self.is_live = containerizer.is_live
        self.on_flush = containerizer.on_flush
        self.close = containerizer.close

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet
        self._inner.start(outlet)

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if principal != LOCAL:
            pass  # the containerizer rejects it
        elif isinstance(message, LaunchContainer):
            message = self._admit(message)
        elif isinstance(message, ForgetContainer):
            if message.container_id in self._known:
                self._remove(message.container_id)
        elif isinstance(message, RecoverContainers):
            self._known.update(message.container_ids)
            self._with_secrets.update(self._secrets.containers())
            for container_id in self._with_secrets - self._known:
                self._remove(container_id)
        self._inner.on_message(sender, cause, principal, message)

    def _admit(self, launch: LaunchContainer) -> LaunchContainer:
        if launch.prefers_private and self._may_hide():
            launch = replace(launch, private=True)
        if launch.private or launch.secrets or launch.command.uris or launch.command.has_folders:  # may have a context
            self._known.add(launch.container_id)
        if launch.secrets:
            self._with_secrets.add(launch.container_id)
        return launch

    def _may_hide(self) -> bool:
        if self._hides_from_clients is None:
            problem = hiding_error(self._work_dir)
            self._hides_from_clients = not problem
            if problem:
                text = f"clients' tasks that run as the agent's user can read its keys: {problem}"
                self._outlet.log("keys_not_hidden", level="warning", text=text)
        return self._hides_from_clients

    def _remove(self, container_id: ContainerId) -> None:
        self._known.discard(container_id)
        try:
            if container_id in self._with_secrets:
                self._with_secrets.remove(container_id)
                self._secrets.remove(container_id)
            self._contexts.remove(container_id)
        except (OSError, InvalidInput) as error:
            self._outlet.log("not_cleaned_up", level="warning", container=container_id, text=f"secrets: {error}")
