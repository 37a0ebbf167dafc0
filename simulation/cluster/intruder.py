"""A hostile client in a simulated cluster. It has a valid key and sends arbitrary requests with other users' ids,
including duplicated and reordered ones. It learns ids from queries, and even before their owners do, which models
perfect guessing.

Every request carries a marker, so that any effect on other users can be detected, however it arose
(checks/access.py).
"""

import json
from collections import deque
from collections.abc import Callable, Iterable
from typing import Any

from mesos_actor.protocol.ids import (
    Address,
    AgentId,
    ExecutorId,
    FrameworkId,
    OfferId,
    OperationId,
    Principal,
    Role,
    TaskId,
    Term,
    UpdateId,
    framework_id,
)
from mesos_actor.protocol.messages.agents import KillTask, ShutdownFramework
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import (
    Instruct,
    KillByOperator,
    MarkAgentGone,
    Query,
    QueryResult,
    SetRoleWeight,
)
from mesos_actor.protocol.messages.raft import TransferLeadership
from mesos_actor.protocol.messages.registry import AdmitFramework, Propose, RemoveFramework
from mesos_actor.protocol.messages.scheduler import (
    Accept,
    Acknowledge,
    Decline,
    InstructionDone,
    Kill,
    Revive,
    Subscribe,
    Suppress,
    Teardown,
    ToExecutor,
    Unsubscribe,
    Update,
)
from mesos_actor.protocol.messages.values import Command, FrameworkInfo, Launch, Task
from mesos_actor.protocol.ports import Outlet
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.simulation.cluster.masters import SimMaster, registry_of
from mesos_actor.simulation.world.world import World

INTRUDER = Principal("intruder")
"""The principal of the hostile client."""
MARK = "intruded"
"""The marker in the names and ids that the hostile client sends."""
MARK_BYTES = MARK.encode()
"""The marker in the binary data that the hostile client sends."""
MARK_NUMBER = 66_666
"""The marker in numbers: a grace period in milliseconds, or a weight in thousandths, that no other client uses."""
KNOWN = 20
"""Number of ids remembered per kind, and of messages remembered for replay."""
REPEATS = 0.2
"""Probability of resending an earlier message out of order."""
QUESTIONS = ("frameworks", "tasks", "offers", "agents")
"""The queries from which the hostile client learns other users' ids."""


class Intruder:
    """A simulated hostile client, which sends requests with other users' ids. It is a port, so it can send at any time:
    periodically, and during a framework's admission.
    """

    def __init__(self, world: World, masters: Iterable[SimMaster], pace_us: int) -> None:
        self.resting = False
        """If true, the client sends no more requests."""
        self._masters = {master.name: master for master in masters}
        self._pace_us = pace_us
        self._frameworks: deque[FrameworkId] = deque(maxlen=KNOWN)
        self._operations: deque[OperationId] = deque(maxlen=KNOWN)
        self._tasks: deque[dict[str, Any]] = deque(maxlen=KNOWN)
        self._offers: deque[dict[str, Any]] = deque(maxlen=KNOWN)
        self._agents: deque[dict[str, Any]] = deque(maxlen=KNOWN)
        self._said: deque[tuple[Address, Message]] = deque(maxlen=KNOWN)
        self._questions = 0
        world.listen(Propose, self._overhear)

    # -- the port -----------------------------------------------------------------------------------------------------

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet
        self._rng = outlet.rng
        outlet.call_later(self._pace_us, self._go_on)

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        """Learn ids from replies. Acknowledge the updates of its own tasks, which are otherwise retried forever."""
        if isinstance(message, Update) and message.status.update_id:
            status = message.status
            answer = Acknowledge(message.framework_id, status.agent_id, status.task_id, status.update_id)
            self._outlet.send(sender, answer)
        for row in map(json.loads, message.rows if isinstance(message, QueryResult) else ()):
            if "offer_id" in row:
                self._offers.append(row)
            elif "task_id" in row:
                self._tasks.append(row)
            elif "framework_id" in row:
                self._frameworks.append(row["framework_id"])
            elif "agent_id" in row:
                self._agents.append(row)

    def close(self) -> None:
        self.resting = True

    # -- what it says -------------------------------------------------------------------------------------------------

    def _go_on(self) -> None:
        if self.resting:
            return
        master = self._rng.choice(list(self._masters.values())).address
        if self._said and self._rng.random() < REPEATS:
            self._outlet.send(*self._rng.choice(self._said))
        elif self._rng.random() < REPEATS or not self._frameworks:
            self._questions += 1
            question = QUESTIONS[self._questions % len(QUESTIONS)]
            self._outlet.send(master, Query(OperationId(f"{MARK}-{self._questions}"), question))
        else:
            self._say(master, self._rng.choice(_ATTACKS)(self, self._rng.choice(self._frameworks)))
        self._outlet.call_later(1 + int(self._pace_us * self._rng.uniform(0.2, 1.8)), self._go_on)

    def _say(self, master: Address, message: Message) -> None:
        to = master
        if isinstance(message, TransferLeadership | Propose):
            to = registry_of(master)
        elif isinstance(message, KillTask | ShutdownFramework | ToExecutor) and self._agents:
            to = self._rng.choice(self._agents)["address"]
        self._said.append((to, message))
        self._outlet.send(to, message)

    def _overhear(self, host: str, message: Message) -> None:
        """When a framework is being admitted, try to claim or tear it down before its owner learns the id."""
        command = message.command if isinstance(message, Propose) else None
        master = self._masters.get(host)
        if not isinstance(command, AdmitFramework) or self.resting or master is None:
            return
        self._operations.append(command.operation_id)
        cluster = master.replica.machine.state.cluster
        if cluster is None or command.info.principal == INTRUDER:
            return
        for number in (cluster.next_framework, cluster.next_framework + 1):
            name = framework_id(cluster.cluster_id, number, command.token)
            self._frameworks.append(name)
            self._say(master.address, self._rng.choice((_subscribe, _tear_down))(self, name))

    def _task(self, framework: FrameworkId) -> dict[str, Any]:
        """A task of that framework, or another's."""
        mine = [row for row in self._tasks if row["framework_id"] == framework]
        return self._rng.choice(mine or self._tasks or [{"task_id": "a.0", "agent_id": ""}])

    def _some_offers(self, framework: FrameworkId) -> tuple[OfferId, ...]:
        mine = [row["offer_id"] for row in self._offers if row["framework_id"] == framework]
        return tuple(mine or [row["offer_id"] for row in self._offers] or [OfferId("0-O0")])[-1:]

    def _agent(self) -> AgentId:
        return AgentId(self._rng.choice(self._agents)["agent_id"] if self._agents else "0-S0")


def _subscribe(self: Intruder, name: FrameworkId) -> Message:
    info = FrameworkInfo(MARK, roles=(Role("*"),))
    return Subscribe(info, name, info.roles, incarnation=self._rng.choice((0, 1 << 40)))


def _subscribe_as_operation(self: Intruder, _name: FrameworkId) -> Message:
    """Subscribe with another client's operation id. Offers are suppressed in case a new framework results."""
    operation = self._rng.choice(self._operations) if self._operations else OperationId(MARK)
    info = FrameworkInfo(MARK, roles=(Role("*"),))
    return Subscribe(info, suppressed_roles=info.roles, operation_id=operation)


def _tear_down(self: Intruder, name: FrameworkId) -> Message:
    return Teardown(name, OperationId(MARK), MARK)


def _accept(self: Intruder, name: FrameworkId) -> Message:
    task = Task(TaskId(f"{MARK}-{self._rng.randrange(9)}"), Resources.of(cpus=0.1, mem=1), Command(("sleep", "9")))
    return Accept(name, self._some_offers(name), (Launch((task,)),))


def _kill(self: Intruder, name: FrameworkId) -> Message:
    return Kill(name, self._task(name)["task_id"], grace_ms=MARK_NUMBER)


def _kill_as_operator(self: Intruder, name: FrameworkId) -> Message:
    return KillByOperator(OperationId(MARK), self._task(name)["task_id"], name, MARK_NUMBER)


def _acknowledge(self: Intruder, name: FrameworkId) -> Message:
    row = self._task(name)
    return Acknowledge(name, row["agent_id"], row["task_id"], UpdateId(f"{MARK}:0"))


def _message_executor(self: Intruder, name: FrameworkId) -> Message:
    return ToExecutor(name, self._agent(), ExecutorId(self._rng.choice("ab")), MARK_BYTES)


def _request_agent(self: Intruder, name: FrameworkId) -> Message:
    """Build a request to an agent that only a master may send."""
    if self._rng.random() < 0.5:
        return ShutdownFramework(Term(1 << 40), name)
    return KillTask(Term(1 << 40), name, self._task(name)["task_id"], MARK_NUMBER)


_ATTACKS: tuple[Callable[[Intruder, FrameworkId], Message], ...] = (
    *(_subscribe, _subscribe_as_operation, _tear_down, _accept, _kill, _kill_as_operator, _acknowledge),
    *(_message_executor, _request_agent),
    lambda self, name: Decline(name, self._some_offers(name)),
    lambda self, name: Suppress(name),
    lambda self, name: Revive(name),
    lambda self, name: Unsubscribe(name),
    lambda self, name: Instruct(OperationId(f"{MARK}-{self._rng.randrange(9)}"), name, MARK_BYTES),
    lambda self, name: InstructionDone(name, Address(""), OperationId("operator-1"), ok=True, data=MARK_BYTES),
    lambda self, name: SetRoleWeight(OperationId(MARK), Role("*"), MARK_NUMBER),
    lambda self, name: MarkAgentGone(OperationId(MARK), self._agent()),
    lambda self, name: TransferLeadership(OperationId(MARK)),
    lambda self, name: Propose(OperationId(f"{MARK}-P1"), Term(1), RemoveFramework(name, 1, MARK)),
)
