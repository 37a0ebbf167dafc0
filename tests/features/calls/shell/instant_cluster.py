"""A master on a real socket that offers at once and runs the calls of `ClusterExecutor` itself."""

import asyncio
import sys
import threading
from pathlib import Path
from typing import Any

from mesos_actor.actors.actor import Actor, Context, handles
from mesos_actor.features.calls.shell.executor import ClusterExecutor
from mesos_actor.features.calls.shell.process import outcome
from mesos_actor.features.calls.shell.worker import CallProcess, prepare
from mesos_actor.features.calls.wire import ENDED, WorkerSettings
from mesos_actor.protocol.ids import (
    Address,
    AgentId,
    ClusterId,
    FrameworkId,
    OfferId,
    Role,
    Term,
    UpdateId,
)
from mesos_actor.protocol.messages.clients import Query, QueryResult
from mesos_actor.protocol.messages.results import SendWorkdir
from mesos_actor.protocol.messages.scheduler import (
    Accept,
    Offers,
    OperationResult,
    Refused,
    Revive,
    Subscribe,
    Subscribed,
    Teardown,
    Update,
)
from mesos_actor.protocol.messages.values import Offer, Status, Task
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import Reason, Source, TaskState
from mesos_actor.runtime.logs import MemoryLog
from mesos_actor.runtime.loop import Runtime
from mesos_actor.transport.transport import Deliver, LinkLost, Transport
from mesos_actor.transport.zmq import ZmqTransport
from tests.patience import PATIENCE_S

FRAMEWORK, AGENT = FrameworkId("c0-0001"), AgentId("c0-S1")
PYTHON = (sys.version_info[0], sys.version_info[1])


# -- the whole, with a small master -----------------------------------------------------------------------------------


class InstantCluster(Actor):
    """Offers on demand and runs every call at once: in a process like that of a worker's slot, or, quicker, here."""

    def __init__(self, sandbox: Path, processes: bool = False) -> None:
        self.sandbox = sandbox
        self.settings = WorkerSettings(PYTHON, 1)
        self.processes = processes
        self.process: CallProcess | None = None
        prepare(sandbox)
        self.offers = 0
        self.client = Address("")
        self.hold = False
        self.refuse = False

    def offer(self, ctx: Context) -> None:
        self.offers += 1
        resources = Resources.of(cpus=1 if self.processes else 4, mem=4096)
        offer = Offer(OfferId(f"o{self.offers}"), AGENT, "h", Role("*"), resources)
        ctx.send(self.client, Offers((offer,)))

    @handles(Subscribe)
    def on_subscribe(self, ctx: Context, sender: Address, message: Subscribe) -> None:
        self.client = sender
        if self.refuse:
            ctx.send(sender, Refused("unauthorized", "not you", fatal=True))
        else:
            ctx.send(sender, Subscribed(FRAMEWORK, ClusterId("c0"), Term(1), message.operation_id))
            self.offer(ctx)

    @handles(Query)
    def on_query(self, ctx: Context, sender: Address, message: Query) -> None:
        ctx.send(sender, QueryResult(message.operation_id, rows=()))

    @handles(SendWorkdir)
    def on_workdir(self, ctx: Context, sender: Address, message: SendWorkdir) -> None:
        ctx.send(sender, OperationResult(message.operation_id, True, reason="exists", data=message.workdir.encode()))

    @handles(Revive)
    def on_revive(self, ctx: Context, sender: Address, message: Revive) -> None:
        if not self.hold:
            self.offer(ctx)

    @handles(Accept)
    def on_accept(self, ctx: Context, sender: Address, message: Accept) -> None:
        for task in message.operations[0].tasks:
            result, line = self.run(task)
            state = TaskState.FAILED if line else TaskState.FINISHED
            update = UpdateId(f"{task.task_id}:1")
            status = Status(
                task.task_id, state, Source.EXECUTOR, Reason.NONE, line, AGENT, update_id=update, data=result
            )
            ctx.send(sender, Update(FRAMEWORK, status))
        self.offer(ctx)

    def run(self, task: Task) -> tuple[bytes, str]:
        if not self.processes:
            return outcome(task.task_id, task.data, self.sandbox, self.settings)
        self.process = self.process or CallProcess(self.sandbox, 0, self.settings, None)
        done = self.process.run(task.task_id, task.data)
        assert done is not None
        if done.result == ENDED:
            self.process = None
        return done.result, done.line

    @handles(Teardown)
    def on_teardown(self, ctx: Context, sender: Address, message: Teardown) -> None:
        ctx.send(sender, OperationResult(message.operation_id, True))


class Served:
    """The small cluster in a thread of its own."""

    def __init__(self, cluster: InstantCluster) -> None:
        self.cluster = cluster
        self.ready = threading.Event()
        self.thread = threading.Thread(target=lambda: asyncio.run(self.main()))
        self.thread.start()
        assert self.ready.wait(PATIENCE_S)

    async def main(self) -> None:
        def transport(deliver: Deliver, lost: LinkLost) -> Transport:
            return ZmqTransport(security=None, on_deliver=deliver, on_link_lost=lost, listen="tcp://127.0.0.1:0")

        self._loop = asyncio.get_running_loop()
        self.runtime = Runtime(transport=transport, log=MemoryLog())
        self.runtime.spawn("master", lambda: self.cluster)
        async with self.runtime:
            assert self.runtime.transport is not None
            self.node = self.runtime.transport.node
            self.ready.set()
            await self.runtime.wait()

    def close(self) -> None:
        self._loop.call_soon_threadsafe(self.runtime.request_stop)
        self.thread.join(PATIENCE_S)
        if self.cluster.process is not None:
            self.cluster.process.close()


def executor(served: Served, **options: Any) -> ClusterExecutor:
    """One that uses this cluster."""
    return ClusterExecutor(masters=served.node, insecure=True, log=MemoryLog(), **options)
