"""The keys of an agent's executors: which ones the agent accepts, and how executors learn a new key of the agent."""

import contextlib
import os
import secrets
from collections.abc import Callable
from functools import partial
from pathlib import Path

import zmq
from msgspec.structs import replace

from mesos_actor.isolation.containerizer import Containerizer
from mesos_actor.isolation.pipeline.paths import sandbox_of
from mesos_actor.protocol.environment import AGENT_KEY_FILE, RELAYS
from mesos_actor.protocol.errors import InvalidInput, SecurityError
from mesos_actor.protocol.ids import Address, ContainerId, FrameworkId, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import ForgetContainer, LaunchContainer, RecoverContainers
from mesos_actor.protocol.ports import Outlet
from mesos_actor.runtime.logs import Log
from mesos_actor.runtime.system.threads import Threads
from mesos_actor.transport.security import Keys, executor_keys, read_or_create_secret
from mesos_actor.transport.zmq import ZmqTransport

SEED_FILE = "executors.key"
"""The file in the agent's directory with the secret from which executors' keys are derived. No rotation changes it."""


class ExecutorKeys:
    """Derives and authorizes executors' keys. `transport` may be called once the runtime has started."""

    def __init__(self, work_dir: Path, transport: Callable[[], ZmqTransport], log: Log) -> None:
        self.work_dir = work_dir
        self.transport = transport
        self._log = log
        self._seed = b""

    def _read_seed(self) -> bytes:
        """Return the seed. If its file is unusable, executors get keys that last only until the next rotation."""
        if not self._seed and self.transport().keys is not None:
            try:
                self._seed = read_or_create_secret(self.work_dir / SEED_FILE)
            except SecurityError as error:
                self._log.event("error", "executor_keys_unusable", {"text": str(error)})
        return self._seed

    def authorize(self, container_id: ContainerId) -> Keys | None:
        """Admit a new executor, and return its keys; None without security. Raises SecurityError."""
        return self.transport().authorize_executor(container_id, self._read_seed())

    def authorize_recovered(self, container_id: ContainerId) -> None:
        """Admit a recovered executor, whose keys have no seed if its file was unusable at the launch."""
        self.authorize(container_id)
        self.transport().authorize_executor(container_id)

    def valid(self, container_id: ContainerId) -> list[Keys]:
        """The keys that the executor may have."""
        own = self.transport().keys
        return [] if own is None else [executor_keys(own, container_id, seed) for seed in (self._read_seed(), b"")]


class KeyTrackingContainerizer:
    """Wraps a containerizer: authorizes the keys of recovered executors, revokes those of forgotten containers, and
    writes the agent's public key into executors' sandboxes when it changes. It also tells executors the relays."""

    def __init__(self, containerizer: Containerizer, keys: ExecutorKeys) -> None:
        self._inner = containerizer
        self._keys = keys
        self._executors: dict[ContainerId, FrameworkId] = {}
        self._listener_secret: bytes | None = None
        self._threads: Threads | None = None
        self.on_flush = containerizer.on_flush
        self.close = containerizer.close

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet
        transport = self._keys.transport()
        self._listener_secret = None if transport.keys is None else transport.keys.listener_secret
        transport.key_watchers.append(self._on_new_keys)
        self._inner.start(outlet)

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        match message:
            case _ if principal != "local":
                pass  # the containerizer rejects it; a remote sender must not affect the keys
            case LaunchContainer():
                if message.executor:
                    self._executors[message.container_id] = message.framework_id
                    routes = self._keys.transport().routes
                    message = replace(message, env=message.env | {RELAYS: " ".join((routes.word, *routes.masters))})
            case ForgetContainer():
                self._executors.pop(message.container_id, None)
                self._keys.transport().revoke_executor(message.container_id)
            case RecoverContainers():
                self._recover(message)
            case _:
                pass
        self._inner.on_message(sender, cause, principal, message)

    def _recover(self, message: RecoverContainers) -> None:
        for container_id in (executors := set(message.executors)):
            self._keys.authorize_recovered(container_id)
        self._executors |= {
            sandbox.container_id: sandbox.framework_id
            for sandbox in message.sandboxes
            if sandbox.container_id in executors
        }
        own = self._keys.transport().keys
        if own is not None and (own.first_public or not own.cluster_secret):  # it may have changed since their launch
            self._publish()

    def _on_new_keys(self, keys: Keys) -> None:
        if keys.listener_secret not in (None, self._listener_secret):
            self._listener_secret = keys.listener_secret
            self._publish()

    def _publish(self) -> None:
        assert self._listener_secret is not None
        public = zmq.curve_public(self._listener_secret)
        threads = self._threads = self._threads or Threads(1, "keys")
        for container_id, framework_id in self._executors.items():  # an executor can hold its sandbox's lock
            write = partial(self._write_for, framework_id, container_id, public)
            threads.run(write, partial(self._on_written, container_id), framework_id)

    def _write_for(self, framework_id: FrameworkId, container_id: ContainerId, public: bytes) -> str:
        """Write the key for one executor, and return the error, if any."""
        try:
            _write_key(sandbox_of(self._keys.work_dir, framework_id, container_id), public)
        except FileNotFoundError:
            pass  # it is not launched yet, and will have the key in its environment
        except (OSError, InvalidInput) as error:
            return str(error)
        return ""

    def _on_written(self, container_id: ContainerId, error: str) -> None:
        if error:
            self._outlet.log("executor_not_told_new_key", level="error", container=container_id, text=error)


def _write_key(sandbox: str, public: bytes) -> None:
    """Replace the sandbox's key file. The executor owns the directory, so no link in it is followed. Raises OSError."""
    directory = os.open(sandbox, os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW)
    draft = f"{AGENT_KEY_FILE}.{secrets.token_hex(8)}"
    try:
        with os.fdopen(os.open(draft, os.O_WRONLY | os.O_CREAT | os.O_EXCL, dir_fd=directory), "wb") as file:
            os.fchmod(file.fileno(), 0o644)
            file.write(public + b"\n")
        os.rename(draft, AGENT_KEY_FILE, src_dir_fd=directory, dst_dir_fd=directory)
    finally:
        with contextlib.suppress(FileNotFoundError):
            os.unlink(draft, dir_fd=directory)
        os.close(directory)
