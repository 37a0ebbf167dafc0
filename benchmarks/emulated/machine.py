"""Stands in for an agent's ports. Nothing runs: a task takes 50 ms if its command or its environment has the word
`for50ms`, and so on, and any other task lasts until it is killed."""

import re
from functools import partial
from typing import TextIO

import msgspec

from mesos_actor.protocol.ids import Address, ContainerId, Principal
from mesos_actor.protocol.messages import containers
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.values import Statistics
from mesos_actor.protocol.ports import Outlet

PORTS = ("containerizer", "sandbox", "sync", "keys", "health", "checks", "disk", "workdirs")
MEMORY_BYTES = 1 << 20
_DURATION = re.compile(rb"for(\d+)ms")


class MachinePort:
    """Adds a line `STARTED JOB`, `FINISHED JOB` or `KILLED JOB` to `ledger` for each start and end of a task."""

    def __init__(self, ledger: TextIO) -> None:
        self._ledger = ledger
        self._jobs: dict[ContainerId, str] = {}

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet

    def close(self) -> None:
        """Nothing is open."""

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        answer = partial(self._outlet.send, sender)
        match message:
            case containers.LaunchContainer():
                self._launch(sender, message)
            case containers.KillContainer():
                self._end(sender, containers.ContainerExited(message.container_id, signal=15, killed=True))
            case containers.SyncFiles():
                answer(containers.FilesSynced(message.number, message.container_id))
            case containers.RecoverContainers():
                answer(containers.ContainersRecovered(()))
            case containers.MeasureContainers():
                now_us = self._outlet.now_us()
                usages = (containers.Usage(name, 1, 10, MEMORY_BYTES, now_us) for name in message.container_ids)
                answer(containers.ContainerUsage(tuple(usages), message.operation_id))

    def _launch(self, agent: Address, launch: containers.LaunchContainer) -> None:
        self._jobs[launch.container_id] = launch.framework_id
        self._ledger.write(f"STARTED {launch.framework_id}\n")
        self._outlet.send(agent, containers.ContainerStarted(launch.container_id, 1))

        if duration := _DURATION.search(msgspec.msgpack.encode(launch)):
            end = containers.ContainerExited(
                launch.container_id, exit_status=0, statistics=Statistics(10, MEMORY_BYTES)
            )
            self._outlet.call_later(int(duration[1]) * 1_000, partial(self._end, agent, end))

    def _end(self, agent: Address, end: containers.ContainerExited) -> None:
        if job := self._jobs.pop(end.container_id, None):
            self._ledger.write(f"{'KILLED' if end.killed else 'FINISHED'} {job}\n")
            self._outlet.send(agent, end)
