"""`Cluster`: a program's connection to its actors on a real cluster."""

import contextlib
import os
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Unpack
from weakref import WeakValueDictionary

import msgspec

from mesos_actor.actors.callbacks import StopRequest
from mesos_actor.features.job_client.shell.admitting.programs import ProgramJob
from mesos_actor.features.jobs.shell.watchdog import Watchdog
from mesos_actor.features.jobs.specs.front_ends import ACTORS
from mesos_actor.features.jobs.specs.jobs import TaskSpec
from mesos_actor.features.jobs.specs.options import JobOptions, as_parsed
from mesos_actor.features.user_actors.api import Actor, Answer, Handler, Ref, checked_name
from mesos_actor.features.user_actors.client import Client, ClientActor, ClientCallbacks
from mesos_actor.features.user_actors.cluster import DEFAULTS, Packed
from mesos_actor.features.user_actors.frames import Outcome, Stop
from mesos_actor.features.user_actors.shell.links import WorkerLinks
from mesos_actor.features.user_actors.shell.threaded import ThreadedCluster
from mesos_actor.features.user_actors.supervisor import NamespaceSpec
from mesos_actor.features.workers.environment import Environment, digest_of, surroundings_of
from mesos_actor.features.workers.shell.environments import (
    describe_environment,
    describe_process,
    with_interpreter_variables,
)
from mesos_actor.features.workers.shell.handles import UNFINISHED, ClusterHandle
from mesos_actor.features.workers.shell.module_store import RENEW_S, store_modules
from mesos_actor.features.workers.shell.modules import OwnModules
from mesos_actor.features.workers.shell.output import show
from mesos_actor.protocol import environment
from mesos_actor.protocol.errors import LocalError
from mesos_actor.runtime.config_values import name_of
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.credentials import Masters, credentials
from mesos_actor.runtime.logs import Log, ProgramLog
from mesos_actor.runtime.session import client_session
from mesos_actor.transport.routing.routes import Routes, relay_pass
lazy from mesos_actor.features.user_actors.shell.packing import pack
lazy from mesos_actor.features.user_actors.shell.sources import code_fingerprint

MAX_STAND_IN_BYTES = 64 << 10
"""Limit on each value that goes with a script's top. An actor's code is stored in the registry, so it must be small."""


class Cluster(ThreadedCluster):
    """Spawns and calls actors on the cluster's agents. Thread-safe; see docs/python/actors.md.

    Example:
        with Cluster() as cluster:
            counter = cluster.spawn(Counter)
            print(counter.ask(Counter.add, 2).result())

    Args:
        masters: `host:port[,host:port…]` or a list. By default MESOS_ACTOR_MASTERS, or else those of the current
            context.
        namespace: Actors' names are unique within it. Each principal has namespaces of its own.
        show_output: Whether what its actors and their children print appears in this program.
        run_top: Whether each worker first runs the script's statements above `if __name__ == "__main__":`.
        timeout_s: Seconds that `spawn`, `lookup` and `stop` wait for the supervisor.
        python: An interpreter, on the agents or in the image, that has mesos-actor, with the minor version of this one.
        key_dir: The directory of your keys. By default MESOS_ACTOR_KEY_DIR, or else that of the current context.
        insecure: Switches encryption and authentication off. The cluster must do the same.
        log: Where warnings and errors go. By default to the logger `mesos_actor` of Python's `logging`.
        options: Keys of a batch file, and defaults for the options of `spawn`. The first program to use a namespace
            chooses its `role`. Calls, and actors that are not detached, survive for `failover_timeout` (11 minutes)
            without contact with the cluster. `packages` also takes `["same"]`.

    Raises:
        InvalidInput: The namespace or an option is invalid.
        Unavailable: No master has answered. Only a folder and an image wait for one.
        ConfigError: The masters' addresses cannot be used.
        SecurityError: The keys cannot be used.
    """

    def __init__(
        self,
        masters: Masters = None,
        *,
        namespace: str = "default",
        show_output: bool = True,
        run_top: bool = True,
        timeout_s: float = 30.0,
        python: str | Path | None = None,
        key_dir: str | Path | None = None,
        insecure: bool = False,
        log: Log | None = None,
        **options: Unpack[JobOptions],
    ) -> None:
        given: dict[str, Any] = DEFAULTS | as_parsed(options)
        role = given.get("role", "*")
        self._namespace = NamespaceSpec(checked_name("namespace", namespace), role)
        super().__init__(timeout_s, log or ProgramLog(Connection(masters, key_dir, insecure).options()), role)
        self._masters, self._keys = credentials(masters, key_dir, insecure, self._log)
        named = ",".join(map(name_of, self._masters))
        self._connection = Connection(named, key_dir, insecure, timeout_s)

        self._python = python
        self._runs_top = run_top
        #: The encoded description of this process, by the options that it depends on.
        self._programs: dict[bytes, tuple[bytes, bool]] = {}
        self._packages = given.pop("packages", None)  # a worker builds its environment itself
        self._workdir = given.get("workdir", "")
        self._job = ProgramJob(self._connection, ACTORS, given, self._log)
        self._admitted_s = time.time()
        image = surroundings_of(self._job.spec.task[0]).image
        self._environment = describe_environment(self._packages, python, image, self._workdir)
        self._failover_timeout_s = self._job.failover_timeout_s

        self._watchdog = Watchdog(Connection(named, key_dir, insecure), self._log)
        self._modules = OwnModules()
        self._sent = _SentModules("", "", 0.0)
        self._links = WorkerLinks(self._on_frame, self._warn, Routes(self._masters, relay_pass(self._keys)))
        self._callbacks = ClientCallbacks(self.identity, self._links, self._failover_timeout_s)
        self._client = self._callbacks.client
        self._client.on_output = show if show_output else None
        directory = str(Path(key_dir).expanduser().absolute()) if key_dir else None
        self._portable = _Portable(
            namespace, role, named, directory, insecure, os.environ.get(environment.CONTAINER_ID)
        )
        self._start()
        _CONNECTED[self._portable] = self

    async def _run(self) -> None:
        driver = partial(ClientActor, self._callbacks, self._masters, self._namespace)
        session = client_session(self._callbacks, driver, self._masters, self._keys, self._log)
        with contextlib.closing(self._links):
            async with session.opened():
                self._is_ready.set()
                await session.wait()

    def _own_actors(self) -> None:
        super()._own_actors()
        self._watchdog.guard(stop_actors, self._namespace.namespace, self._role, self.identity)

    def _disconnect(self) -> None:
        self._watchdog.close(is_work_left=self._owns_actors)
        super()._disconnect()

    def _on_frame(self, frame: bytes) -> None:
        with contextlib.suppress(LocalError):  # the cluster is closing, or flooded and the next poll asks again
            self._callbacks.post(lambda client: client.on_reply(frame))

    def _post(self, event: Callable[[Client], None]) -> None:
        self._callbacks.post(event)

    def _end_thread(self) -> None:
        self._callbacks.post(StopRequest())

    def _admit(self, keys: dict[str, Any]) -> tuple[TaskSpec, Environment]:
        self._check_open()
        defaults = self._job.spec.task[0]
        if (defaults.workdirs() or defaults.hidden_env) and abs(time.time() - self._admitted_s) > RENEW_S:
            self._job.send()  # the masters drop a folder and variables that no actor uses
            self._admitted_s = time.time()

        packages = keys.pop("packages", self._packages)
        task = self._job.admit_task(keys)
        image = task.to_command().image
        is_usual = packages == self._packages and image == self._environment.image
        wanted = self._environment if is_usual else describe_environment(packages, self._python, image, self._workdir)
        return with_interpreter_variables(task), wanted

    def _describe(self, task: TaskSpec, wanted: Environment) -> tuple[bytes, bool]:
        """Return the encoded description of this process as it was at the first such spawn, and whether it has a top.
        Only actors with the same description can share a worker."""
        sends_files = bool(task.workdir or task.uris or task.files)
        key = msgspec.msgpack.encode((task.cwd, sends_files, sorted(task.variable_names()), wanted))
        if key not in self._programs:
            program = describe_process(
                task,
                wanted,
                has_own_python=self._python is not None,
                runs_top=self._runs_top,
                stand_in_bytes=MAX_STAND_IN_BYTES,
            )
            self._programs[key] = program.encode(), program.plan is not None
        return self._programs[key]

    def _pack(self, kind: type[Actor], task: TaskSpec, wanted: Environment) -> Packed:
        self._check_open()
        archive, name = self._modules.archive()
        program, has_top = self._describe(task, wanted)
        code, why_bound = pack(kind, archive, program, has_top=has_top)

        sent = self._sent
        now_s = time.time()  # unlike the monotonic clock, this counts a laptop's sleep
        if name != sent.name or abs(now_s - sent.at_s) > RENEW_S:
            workdir = store_modules(self._connection, self._role, archive) if name else ""
            sent = self._sent = _SentModules(name, workdir, now_s)
        return Packed(code, digest_of(name.encode() + program)[:32], sent.workdir, code_fingerprint(kind), why_bound)


@dataclass(frozen=True)
class _SentModules:
    name: str
    workdir: str
    at_s: float


@dataclass(frozen=True)
class _Portable(ClusterHandle):
    """The sender of a pickled `Ref`. It has no key: another process connects with its own, at its first call."""

    namespace: str
    role: str
    masters: str
    key_dir: str | None
    insecure: bool
    #: The container in which `masters` and `key_dir` were given; None outside tasks.
    container_id: str | None

    @property
    def _portable(self) -> _Portable:
        return self

    def ask(self, to: Ref[Any], handler: Handler, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Answer[Any]:
        return self._cluster().ask(to, handler, args, kwargs)

    def tell(self, to: Ref[Any], handler: Handler, args: tuple[Any, ...], kwargs: dict[str, Any]) -> None:
        cluster = self._cluster()
        handled = Future[None]()

        def on_end(outcome: Outcome, data: bytes) -> None:
            cluster._told(to.name, handler, outcome, data)
            handled.set_result(None)

        cluster._call(to, handler, (args, kwargs), on_end)
        UNFINISHED.add(handled)
        handled.add_done_callback(UNFINISHED.discard)

    def _cluster(self) -> Cluster:
        with _CONNECTING:
            cluster = _CONNECTED.get(self)
            if cluster is None or cluster._is_closed or not cluster._thread.is_alive:  # a fork has no threads
                is_home = self.container_id == os.environ.get(environment.CONTAINER_ID)
                masters, key_dir = (self.masters, self.key_dir) if is_home else (None, None)
                cluster = _CONNECTED[self] = Cluster(
                    masters, namespace=self.namespace, role=self.role, key_dir=key_dir, insecure=self.insecure
                )
            return cluster


_CONNECTING = threading.Lock()
_CONNECTED: WeakValueDictionary[_Portable, Cluster] = WeakValueDictionary()
"""The clusters that are connected in this process. A reference that returns to its program uses that program's cluster,
which keeps its calls in order.
"""


def stop_actors(connection: Connection, namespace: str, role: str, owner: str) -> None:
    """End the actors of the program `owner` that are not detached. Raises Unavailable."""
    masters = connection.masters
    key_dir = connection.key_dir
    insecure = connection.insecure
    with Cluster(masters, namespace=namespace, role=role, key_dir=key_dir, insecure=insecure) as cluster:
        cluster._request(Stop(cluster._token(), owner=owner), connection.timeout_s)
