"""`InProcessCluster`: actors in one thread of the calling process, without masters, agents or sockets."""

import asyncio
import random
from collections.abc import Callable
from functools import partial
from typing import Any

from mesos_actor.features.jobs.ends import read_end
from mesos_actor.features.user_actors.api import Actor
from mesos_actor.features.user_actors.client import Client, OnAnswer
from mesos_actor.features.user_actors.cluster import ClassTable, Packed
from mesos_actor.features.user_actors.directory import Directory
from mesos_actor.features.user_actors.frames import Assignment, Delegate, FromWorker, LaneAddress, SupervisorRequest
from mesos_actor.features.user_actors.shell.refusals import THIS_PYTHON
from mesos_actor.features.user_actors.shell.sources import code_fingerprint
from mesos_actor.features.user_actors.shell.threaded import ThreadedCluster
from mesos_actor.features.user_actors.shell.threads import ThreadPlatform
from mesos_actor.features.user_actors.worker import Worker
from mesos_actor.features.workers.shell.store import MemoryStore
from mesos_actor.protocol.errors import InvalidInput, LocalError, Unavailable
from mesos_actor.protocol.ids import TaskId
from mesos_actor.protocol.messages.values import Status
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import Source, TaskState
from mesos_actor.runtime.logs import Log

HERE = "in-process"
"""The name that stands for the worker and its address in an `InProcessCluster`."""
KILL_GRACE_S = 4.0
"""How long a killed incarnation may take to end."""
BUSY_S = 0.02
"""The delay before a request that the directory cannot take yet is sent again."""


class InProcessCluster(ThreadedCluster):
    """A stand-in for `Cluster`, with the same methods and guarantees, that runs all actors in one thread of this
    process.

    Messages are encoded and checked as on a cluster. Persisted state survives restarts of an actor, but is kept in
    memory and ends with `close`. Resources, constraints, `env` and processes have no meaning here.

    Example:
        with InProcessCluster() as cluster:
            assert cluster.spawn(Counter).ask(Counter.add, 2).result() == 2

    Args:
        log: Where warnings and errors go. By default to the logger `mesos_actor` of Python's `logging`.
    """

    def __init__(self, *, log: Log | None = None) -> None:
        super().__init__(0, log)
        self._classes = ClassTable()
        self._node: _Node
        self._start()

    async def _run(self) -> None:
        self._node = node = _Node(self.identity, self._classes, self._warn)
        self._client = node.client
        asyncio.get_running_loop().set_exception_handler(lambda _, context: node.end(context.get("exception")))
        self._is_ready.set()
        try:
            await node.ended
        finally:
            node.close()

    def _post(self, event: Callable[[Client], None]) -> None:
        try:
            self._node.loop.call_soon_threadsafe(event, self._client)
        except RuntimeError:
            raise LocalError("the cluster was closed") from None

    def _end_thread(self) -> None:
        self._node.end(None)

    def _pack(self, kind: type[Actor], task: object, wanted: object) -> Packed:
        return Packed(self._classes.code_of(kind, THIS_PYTHON), fingerprint=code_fingerprint(kind))


class _Node(ThreadPlatform):
    """Connects one directory, one worker and one client through the running loop."""

    address = LaneAddress(HERE)

    def __init__(self, identity: str, classes: ClassTable, log: Callable[[str], None]) -> None:
        super().__init__(self._from_thread)
        self._timers: dict[str, asyncio.TimerHandle] = {}
        self.loop = asyncio.get_running_loop()
        self.ended: asyncio.Future[None] = self.loop.create_future()
        self.load = classes.load
        self._warn = log
        self.pack = partial(classes.code_of, python=THIS_PYTHON)
        self.client = Client(identity, self, self)
        self._worker = Worker(self, self)
        self._directory = Directory({}, lambda _key, _value: None, self.now_s)

    def end(self, error: BaseException | None) -> None:
        if not self.ended.done():
            self.ended.set_result(None) if error is None else self.ended.set_exception(error)

    def new_store(self) -> MemoryStore:
        return MemoryStore()

    def log(self, text: str) -> None:
        self._warn(text)

    def _from_thread(self, event: Callable[[Worker], None]) -> None:
        if not self.loop.is_closed():
            self.loop.call_soon_threadsafe(event, self._worker)

    @property
    def now_s(self) -> float:
        return self.clock_s()

    def set_timer(self, name: str, delay_s: float) -> None:
        if old := self._timers.get(name):
            old.cancel()
        self._timers[name] = self.loop.call_later(delay_s, self._on_timer, name)

    def _on_timer(self, name: str) -> None:
        del self._timers[name]
        if name == "/supervise":
            self._supervise()
        elif name in ("tick", "heartbeat"):
            self.client.on_timer(name)
        else:
            self._worker.on_timer(name)

    # -- frames -------------------------------------------------------------------------------------------------------

    def send(self, address: LaneAddress, frame: bytes) -> None:
        self.loop.call_soon(self._worker.on_request, b"", frame)

    def reply(self, peer: bytes, frame: bytes) -> None:
        self.loop.call_soon(self._on_reply, frame)

    def _on_reply(self, frame: bytes) -> None:
        self._worker.on_reply(frame)  # each of the two ignores the channels of the other
        self.client.on_reply(frame)

    def hang_up(self, address: LaneAddress) -> None:
        """Do nothing, since there are no links."""

    # -- supervision --------------------------------------------------------------------------------------------------

    def request(self, request: SupervisorRequest, timeout_s: float, on_answer: OnAnswer) -> None:
        answer: Any
        try:
            answer = self._directory.execute(request, self.now_s)
        except Unavailable:
            self.loop.call_later(BUSY_S, self.request, request, timeout_s, on_answer)
            return
        except InvalidInput as error:
            answer = error
        self.loop.call_soon(on_answer, answer)
        self.loop.call_soon(self._supervise)

    def to_supervisor(self, message: FromWorker) -> None:
        if answer := self._directory.on_worker(HERE, message, self.now_s):
            self.loop.call_soon(self._worker.on_supervisor, answer)
        if isinstance(message, Delegate):
            self.loop.call_soon(self._supervise)

    def on_ended(self, task_id: str, state: TaskState, reason: str) -> None:
        end = read_end(Status(TaskId(task_id), state, Source.EXECUTOR))
        self._directory.on_ended(task_id, end, reason, is_confirmed=True, now_s=self.now_s)
        self.loop.call_soon(self._supervise)

    def _supervise(self) -> None:
        directory = self._directory
        now_s = self.now_s
        for entry in directory.startable(now_s):
            directory.launch(entry, HERE, HERE, HERE, Resources())
            self._worker.launch(entry.task_id, Assignment(entry.name, entry.epoch), random.Random())
        for task_id in [task_id for task_id, entry in directory.launched.items() if entry.fate]:
            self._worker.kill(task_id, KILL_GRACE_S)
        if (at_s := directory.next_start_s(now_s)) is not None:
            self.set_timer("/supervise", at_s - now_s)
