"""Runs many emulated agents in one process. They register, answer pings, and finish every task at once.

    python -m benchmarks.cluster.emulated_agents MASTERS KEY_DIR NAME AGENTS [--hold] [--rack-size N]

To the master they look like real agents: the same messages over CURVE connections, and the real agent's leader
discovery (registration.py); all agents of the process share one connection. With `--hold` tasks run until killed. A
line `ready TERM SECONDS` is printed, with the monotonic time, whenever all agents have registered with the leader of a
new term. The last line, `attempts N`, counts their registration requests.
"""

from __future__ import annotations

import argparse
import asyncio
import gc
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Sequence
from typing import TYPE_CHECKING

from msgspec.structs import replace

from mesos_actor.actors.actor import Actor, Context, handles
from mesos_actor.actors.agent_parts.registration import PING_TIMER, REGISTER_TIMER, Registration
from mesos_actor.actors.agent_parts.update_streams import UpdateStreams
from mesos_actor.actors.settings import AgentSettings
from mesos_actor.protocol.ids import Address, FrameworkId, Node, TaskId, UpdateId, address
from mesos_actor.protocol.messages.agents import (
    AcknowledgeUpdate,
    KillTask,
    Ping,
    Pong,
    RegisterAgent,
    Registered,
    RunTasks,
)
from mesos_actor.protocol.messages.records import AgentIdentityRecord
from mesos_actor.protocol.messages.scheduler import Refused, Update
from mesos_actor.protocol.messages.values import AgentInfo, FrameworkInfo, Status, TaskReport
from mesos_actor.protocol.resources.bundle import Attributes, Resources
from mesos_actor.protocol.task_state import Source, TaskState
from mesos_actor.runtime.credentials import credentials
from mesos_actor.runtime.logs import Log
from mesos_actor.runtime.loop import Runtime
from mesos_actor.runtime.store import MemoryStore
from mesos_actor.transport.security import Keys
from mesos_actor.transport.transport import Deliver, LinkLost, Transport
from mesos_actor.transport.zmq import ZmqTransport

if TYPE_CHECKING:
    from mesos_actor.testing import LocalCluster

RESOURCES = Resources.parse("cpus:64;mem:65536;disk:100000;ports:[31000-32000]")


class EmulatedAgent(Actor):
    """One emulated agent."""

    #: term -> how many have registered with its leader
    registered: Counter[int] = Counter()
    #: RegisterAgent messages that all agents of this process have sent
    attempts = 0
    #: If not 0, agents stand in racks of this size by the number in their names, and the first rack has GPUs.
    rack_size = 0

    def __init__(self, masters: tuple[Address, ...], name: str, total: int, hold: bool) -> None:
        self.name = name
        self.total = total
        self.state = TaskState.RUNNING if hold else TaskState.FINISHED
        settings = AgentSettings(hostname=name, masters=masters, resources=RESOURCES, version="emulated")
        self.registration = Registration(settings, UpdateStreams(1, 1), self._introduction)
        self.held: dict[TaskId, TaskReport] = {}
        #: The term in which it registered last.
        self.newest = -1
        self.frameworks: dict[FrameworkId, FrameworkInfo] = {}

    def on_start(self, ctx: Context) -> None:
        self.registration.load(ctx, AgentIdentityRecord(self.name))
        self.registration.find_leader(ctx, at_once=True)

    def _introduction(self, ctx: Context, registration: Registration) -> RegisterAgent:
        EmulatedAgent.attempts += 1
        identity = registration.identity
        info = AgentInfo(self.name, address(ctx.node, ctx.name), RESOURCES, version="emulated")
        if self.rack_size:
            rack = 1 + int(self.name.rpartition("-")[2]) // self.rack_size
            resources = RESOURCES + Resources.of(gpus=8) if rack == 1 else RESOURCES
            info = replace(info, attributes=Attributes.parse(f"rack:r{rack:02}"), resources=resources)
        return RegisterAgent(
            info,
            identity.registration,
            identity.agent_id,
            identity.cluster_id,
            tuple(self.held.values()),
            (),
            tuple(self.frameworks.items()),
        )

    def on_timer(self, ctx: Context, name: str) -> None:
        if name == REGISTER_TIMER:
            self.registration.on_register_timer(ctx)
        elif name == PING_TIMER:
            self.registration.on_ping_timer(ctx)

    def on_link_lost(self, ctx: Context, node: Node) -> None:
        self.registration.on_link_lost(ctx, node)

    @handles(Registered)
    def on_registered(self, ctx: Context, sender: Address, message: Registered) -> None:
        if self.registration.on_registered(ctx, sender, message) and message.term > self.newest:
            self.newest = message.term
            EmulatedAgent.registered[message.term] += 1
            self.on_new_term(ctx)

    def on_new_term(self, ctx: Context) -> None:
        """Print the `ready` line if this agent is the last one to register in this term."""
        if EmulatedAgent.registered[self.newest] == self.total:
            print(f"ready {self.newest} {time.monotonic()}", flush=True)

    @handles(Refused)
    def on_refused(self, ctx: Context, sender: Address, message: Refused) -> None:
        self.registration.on_refused(ctx, sender, message)

    @handles(Ping)
    def on_ping(self, ctx: Context, sender: Address, message: Ping) -> None:
        self.registration.on_ping(ctx, sender, message, Pong(self.registration.agent_id))

    @handles(RunTasks)
    def on_run(self, ctx: Context, sender: Address, message: RunTasks) -> None:
        for task in message.tasks:
            status = self._status(ctx, task.task_id, self.state, 1)
            ctx.send(sender, Update(message.framework_id, status, latest_state=self.state.value))
            if self.state is TaskState.RUNNING:
                self.frameworks[message.framework_id] = message.framework
                self.held[task.task_id] = TaskReport(
                    message.framework_id, task.task_id, task.resources, message.role, self.state
                )

    @handles(KillTask)
    def on_kill(self, ctx: Context, sender: Address, message: KillTask) -> None:
        if self.held.pop(message.task_id, None) is not None:
            status = self._status(ctx, message.task_id, TaskState.KILLED, 2)
            ctx.send(sender, Update(message.framework_id, status, latest_state=status.state.value))

    def _status(self, ctx: Context, task_id: TaskId, state: TaskState, number: int) -> Status:
        return Status(
            task_id=task_id,
            state=state,
            source=Source.EXECUTOR,
            agent_id=self.registration.agent_id,
            timestamp_us=ctx.now_us,
            update_id=UpdateId(f"{task_id}:{number}"),
        )

    @handles(AcknowledgeUpdate)
    def on_acknowledged(self, ctx: Context, sender: Address, message: AcknowledgeUpdate) -> None:
        """Ignore the acknowledgement: updates are not stored."""


async def emulate(agents: Sequence[EmulatedAgent], keys: Keys | None) -> None:
    """Run the agents until standard input ends."""

    def transport(deliver: Deliver, lost: LinkLost) -> Transport:
        return ZmqTransport(security=keys, on_deliver=deliver, on_link_lost=lost, listen="tcp://127.0.0.1:0")

    gc.disable()  # collections would cost more than the agents
    runtime = Runtime(transport=transport, store=MemoryStore(), log=Log(level="error"))
    for agent in agents:

        def make(agent: EmulatedAgent = agent) -> EmulatedAgent:
            return agent

        runtime.spawn(agent.name, make, durable=True)

    await runtime.start()
    await asyncio.to_thread(sys.stdin.read)
    print(f"attempts {EmulatedAgent.attempts}", flush=True)
    await runtime.stop()


def start_agents(
    cluster: LocalCluster, agents: int, processes: int, hold: bool = False, rack_size: int = 0
) -> list[subprocess.Popen[str]]:
    """Start emulated agents, and wait until all have registered. With `hold`, their tasks do not end."""
    started = []
    for number in range(processes):
        part = agents // processes + (number < agents % processes)
        command = [sys.executable, __file__, cluster.masters, str(cluster.key_dir), f"e{number}", str(part)]
        command += ["--rack-size", str(rack_size), *(["--hold"] if hold else [])]
        started.append(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))

    for process in started:
        wait_until_registered(process)
    return started


def wait_until_registered(process: subprocess.Popen[str]) -> None:
    """Wait until all agents of the process have registered with a leader that they did not know before."""
    assert process.stdout is not None
    if not process.stdout.readline().startswith("ready"):
        sys.exit("the emulated agents did not register")


def stop_agents(processes: list[subprocess.Popen[str]]) -> int:
    """End the emulated agents, and return how many registration requests they have sent."""
    return sum(int(process.communicate("")[0].split()[-1]) for process in processes)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("masters")
    parser.add_argument("key_dir")
    parser.add_argument("name")
    parser.add_argument("agents", type=int)
    parser.add_argument("--hold", action="store_true")
    parser.add_argument("--rack-size", type=int, default=0)
    options = parser.parse_args()
    EmulatedAgent.rack_size = options.rack_size
    masters, keys = credentials(options.masters, options.key_dir)
    names = [f"{options.name}-{number}" for number in range(options.agents)]
    agents = [EmulatedAgent(tuple(masters), name, options.agents, options.hold) for name in names]
    asyncio.run(emulate(agents, keys))


if __name__ == "__main__":
    main()
