"""`PythonExecutor`: sends a user's own `Executor` class to the hosts, with the same modules, environment and pickler as
calls.
"""

import hashlib
import io
import pickle
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.executor import Executor
from mesos_actor.actors.executor_class import ExecutorClass
from mesos_actor.features.workers.environment import CLASS_FILE, with_modules
from mesos_actor.features.workers.shell.caches import VERSION
from mesos_actor.features.workers.shell.environments import describe_environment
from mesos_actor.features.workers.shell.module_store import store_modules
from mesos_actor.features.workers.shell.modules import OwnModules
from mesos_actor.features.workers.shell.parcels import CallPickler
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import ExecutorId
from mesos_actor.protocol.messages.values import Command, ContainerSpec, ExecutorInfo, Uri
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.runtime.connection import Connection

WORKER_MODULE = "mesos_actor.executor_worker"
"""The module that an agent runs for a `PythonExecutor`."""
DEFAULT_RESOURCES = Resources.of(mem=64)
"""The resources that a `PythonExecutor` holds by default, beside those of its tasks."""
LEADER_TIMEOUT_S = 30.0
"""How long the upload of the program's modules waits for a leader."""


class PythonExecutor(ExecutorClass):
    """Runs your subclass of `Executor` on the hosts. Make it an attribute of your `Framework` before the run.

    When the run begins, the class and your program's own modules are sent to the cluster. If they or these arguments
    differ from an earlier run's, new tasks get new executors, and the old executors end once they are idle.

    Example:
        class Words(Framework):
            worker = PythonExecutor(Counter, packages=["regex"])

    Args:
        kind: The class. Each host makes one instance, without arguments.
        resources: What the executor holds beside its tasks' resources; by default 64 MiB. Ask for GPUs here, because a
            container gets its devices at its start.
        data: What the executor finds in `self.data`.
        packages: As for `ClusterExecutor`.
        python: As for `ClusterExecutor`.
        container: Its image and volumes. An image must have this release of mesos-actor.
        env: Its environment variables.
        uris: Files to put into its sandbox, which is its working directory.

    Raises:
        InvalidInput: `kind` is no subclass of `Executor`.
        LocalError: One of its callbacks is misspelt.
    """

    def __init__(
        self,
        kind: type[Executor],
        resources: Resources = DEFAULT_RESOURCES,
        *,
        data: bytes = b"",
        packages: Sequence[str] | None = None,
        python: str | Path | None = None,
        container: ContainerSpec | None = None,
        env: Mapping[str, str] | None = None,
        uris: Iterable[Uri] = (),
    ) -> None:
        super().__init__(kind, resources, data, Command((), env=dict(env or {}), uris=tuple(uris), container=container))
        self._packages = packages
        self._python = python

    def _send(self, cluster: Connection, role: str) -> ExecutorInfo:
        surroundings = self._pattern.command
        environment = describe_environment(self._packages, self._python, surroundings.image)
        command = environment.command(WORKER_MODULE, surroundings)
        command = replace(command, uris=(*command.uris, Uri(CLASS_FILE, data=self._pickle_class())))

        archive, _ = OwnModules().archive()
        if archive:
            workdir = store_modules(cluster._replace(timeout_s=LEADER_TIMEOUT_S), role, archive)
            command = with_modules(command, workdir)

        # A host refuses an id that it runs with another description, so the digest covers all of the description.
        info = replace(self._pattern, command=command)
        digest = hashlib.sha256(msgspec.msgpack.encode(info)).hexdigest()
        return replace(info, executor_id=ExecutorId(f"{info.executor_id}-{digest[:10]}"))

    def _pickle_class(self) -> bytes:
        file = io.BytesIO()
        file.write(f"{VERSION}\n".encode())
        try:
            CallPickler(file, protocol=5).dump(self._kind)
        except (pickle.PicklingError, TypeError) as error:
            fix = "create locks, files and connections in on_start"
            raise InvalidInput(f"{self._kind.__name__}: uses a global that cannot be sent ({error}); {fix}") from None
        return file.getvalue()
