"""A master, its registry and an allocator under one virtual clock, for tests: no runtime, no network, no disk.

What the master sends to anybody else lands in `inbox`, by address. After every turn its tables are compared with each
other and with what the scheduler core believes.
"""

import json
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from mesos_actor.actors.master import Master
from mesos_actor.actors.master_parts.scheduling import SchedulerCore
from mesos_actor.actors.settings import MasterSettings
from mesos_actor.features.extensions import MASTER_EXTENSIONS
from mesos_actor.protocol.ids import (
    Address,
    AgentId,
    ClusterId,
    FrameworkId,
    OfferId,
    OperationId,
    Role,
    TaskId,
    UpdateId,
    local,
)
from mesos_actor.protocol.messages.agents import ExecutorReport, RegisterAgent, Registered, RunTasks
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import Query, QueryResult
from mesos_actor.protocol.messages.scheduler import Accept, Acknowledge, Offers, Subscribe, Subscribed, Update
from mesos_actor.protocol.messages.values import (
    AgentInfo,
    Command,
    Filters,
    FrameworkInfo,
    Launch,
    Offer,
    Status,
    Task,
    TaskReport,
)
from mesos_actor.protocol.resources.bundle import Resources, total
from mesos_actor.protocol.task_state import Source, TaskState
from mesos_actor.simulation.harness.base import Harness
from mesos_actor.simulation.harness.daemons import MasterHarness
from mesos_actor.simulation.harness.one_disk_registry import OneDiskRegistry

MASTER, REGISTRY = local("master"), local("registry")
ONE = Resources.parse("cpus:1;mem:128")
FOUR = Resources.parse("cpus:4;mem:4096")
TRUE = Command(("true",))


class World(MasterHarness):
    """`deliver` gives the master a message and lets it and the registry finish; `advance` lets time pass."""

    def __init__(self, settings: MasterSettings | None = None, seed: int = 0) -> None:
        self.settings = settings or MasterSettings()
        Harness.__init__(self, self.make_master(), "tcp://m:1/master", seed=seed)
        self.rng = self.ctx.rng
        self.kept = self.stored
        self.inbox: dict[Address, list[Message]] = defaultdict(list)
        self.registry_answers = True
        self.start()

    def make_master(self) -> Master:
        return Master(self.settings, SchedulerCore, extensions=MASTER_EXTENSIONS)

    def start(self, ahead_us: int = 0) -> None:
        """Master and registry begin (again) with what was kept, as after a kill -9. `ahead_us`: how far their clock is
        known to be ahead of the former leader's."""
        self.actor = self.master = self.make_master()
        self.registry = OneDiskRegistry(ahead_us=ahead_us)
        self._start_beside(self.registry)

    @property
    def scheduling(self) -> SchedulerCore:
        """The leader's."""
        return self.master.scheduling

    def deliver(self, sender: Address | str, message: Message, principal: str = "cluster") -> None:
        self._turn(self.master.on_message, sender, message, principal=principal)
        self.wait(0)

    def lose_link(self, node: str) -> list[Message]:
        sent = super().lose_link(node)
        self.wait(0)
        return sent

    def advance(self, ms: int) -> None:
        self.wait(ms / 1_000)

    def take[M: Message](self, where: Address | str, kind: type[M]) -> list[M]:
        """The messages of this kind sent to `where`; the others sent there are dropped."""
        found = [message for message in self.inbox[Address(where)] if isinstance(message, kind)]
        self.inbox[Address(where)] = []
        return found

    def one[M: Message](self, where: Address | str, kind: type[M]) -> M:
        found = self.take(where, kind)
        assert len(found) == 1, found
        return found[0]

    def _turn(self, handler: Callable[..., None], *arguments: Any, principal: str = "local") -> list[Message]:
        sent = super()._turn(handler, *arguments, principal=principal)
        self.check()
        return sent

    def _route(self, receiver: Address, message: Message) -> None:
        if receiver != REGISTRY:
            self.inbox[receiver].append(message)
        elif self.registry_answers:
            super()._route(receiver, message)
        else:
            self._registry.tell(MASTER, message)

    def check(self) -> None:
        """The master agrees with itself, and with the scheduler core about every resource."""
        self.master.check()
        if not self.master.leading:
            return
        expected: dict[tuple[FrameworkId, AgentId, Role], list[Resources]] = defaultdict(list)
        for agent in self.master.cluster.agents.values():
            for (framework, role), resources in agent.used.items():
                if agent.registered:
                    expected[framework, agent.agent_id, role].append(resources)
        for outstanding in self.master.offers.all():
            offer = outstanding.offer
            expected[outstanding.framework_id, offer.agent_id, offer.role].append(offer.resources)
        for agent_id in self.scheduling.state.hosts:
            for job, keeping in self.scheduling.state.kept.on(agent_id).items():
                if keeping.held:
                    expected[job.framework_id, agent_id, job.role].append(keeping.held)
        taken = {
            (job.framework_id, agent_id, job.role): resources
            for agent_id, host in self.scheduling.state.hosts.items()
            for job, (resources, _) in host.taken.items()
        }
        assert {key: total(bundles) for key, bundles in expected.items()} == taken

    # -- a cluster's life in few words

    def agent(
        self,
        name: str = "a",
        resources: Resources = FOUR,
        agent_id: AgentId | str = "",
        tasks: Sequence[TaskReport] = (),
        executors: Sequence[ExecutorReport] = (),
        node: str = "",
        cluster: str = "",
    ) -> AgentId:
        """Register an agent and return its id. Its mailbox is `tcp://<name>:1/agent` unless `node` says otherwise."""
        where = Address(f"{node or f'tcp://{name}:1'}/agent")
        self.inbox[where] = [m for m in self.inbox[where] if not isinstance(m, Registered)]
        self.deliver(
            where,
            RegisterAgent(
                self.agent_info(name, resources),
                f"reg-{name}",
                AgentId(agent_id),
                ClusterId(cluster),
                tuple(tasks),
                tuple(executors),
                term=self.master.term,
            ),
        )
        return next(m.agent_id for m in reversed(self.inbox[where]) if isinstance(m, Registered))

    def agent_info(self, name: str, resources: Resources = FOUR) -> AgentInfo:
        return AgentInfo(name, Address(f"tcp://{name}:1/agent"), resources)

    def framework(
        self,
        name: str = "f",
        framework_id: FrameworkId | str = "",
        roles: tuple[str, ...] = ("*",),
        failover_ms: int = 60_000,
        node: str = "",
        principal: str = "cluster",
    ) -> FrameworkId:
        """Subscribe a framework and return its id. Its mailbox is `peer:<name>/framework`."""
        where = Address(f"{node or f'peer:{name}'}/framework")
        info = FrameworkInfo(name, roles=tuple(map(Role, roles)), failover_timeout_ms=failover_ms)
        self.deliver(
            where, Subscribe(info, FrameworkId(framework_id), operation_id=OperationId(f"op-{name}")), principal
        )
        return next(m.framework_id for m in reversed(self.inbox[where]) if isinstance(m, Subscribed))

    def offers(self, name: str = "f") -> list[Offer]:
        """What was offered since the last time and still stands."""
        offered = [offer for message in self.take(f"peer:{name}/framework", Offers) for offer in message.offers]
        return [offer for offer in offered if self.master.offers.get(offer.offer_id)]

    def launch(self, framework: FrameworkId, offers: Sequence[Offer], *tasks: Task, name: str = "f") -> None:
        ids = tuple(offer.offer_id for offer in offers)
        self.accept(framework, ids, *tasks, name=name)

    def accept(
        self,
        framework: FrameworkId,
        offer_ids: Sequence[OfferId],
        *tasks: Task,
        name: str = "f",
        refuse_ms: int = 0,
        operation_id: str = "",
    ) -> None:
        launch = (Launch(tasks, OperationId(operation_id)),) if tasks else ()
        accept = Accept(framework, tuple(offer_ids), launch, Filters(refuse_ms))
        self.deliver(f"peer:{name}/framework", accept)

    def run(self, task_id: str = "t", name: str = "f", agent: str = "a") -> tuple[FrameworkId, AgentId]:
        """An agent, a framework, and a task that was launched between them."""
        agent_id = self.agent(agent)
        framework = self.framework(name)
        self.launch(framework, self.offers(name), task(task_id), name=name)
        self.one(f"tcp://{agent}:1/agent", RunTasks)
        return framework, agent_id

    def update(
        self,
        framework: FrameworkId,
        agent_id: AgentId,
        state: TaskState,
        task_id: str = "t",
        agent: str = "a",
        number: int = 0,
        latest: str = "",
        after: int | None = None,
    ) -> None:
        status = status_of(task_id, state, agent_id, number)
        if after is not None:
            status = Status(
                status.task_id,
                state,
                Source.AGENT,
                agent_id=agent_id,
                update_id=status.update_id,
                after_update_id=UpdateId(f"{task_id}.c:{after}"),
            )
        self.deliver(f"tcp://{agent}:1/agent", Update(framework, status, latest))

    def acknowledge(
        self, framework: FrameworkId, agent_id: AgentId, task_id: str = "t", number: int = 0, name: str = "f"
    ) -> None:
        update_id = UpdateId(f"{task_id}.c:{number}")
        self.deliver(f"peer:{name}/framework", Acknowledge(framework, agent_id, TaskId(task_id), update_id))

    def updates(self, name: str = "f") -> list[Status]:
        return [update.status for update in self.take(f"peer:{name}/framework", Update)]

    def ask(self, what: str, after: str = "", limit: int = 1_000, **match: str) -> list[dict[str, Any]]:
        self.deliver("peer:cli/client", Query(OperationId("q"), what, match, after, limit))
        return [json.loads(row) for row in self.one("peer:cli/client", QueryResult).rows]

    def pages(self, what: str, limit: int, **match: str) -> Iterator[list[dict[str, Any]]]:
        after = ""
        while True:
            self.deliver("peer:cli/client", Query(OperationId("q"), what, match, after, limit))
            result = self.one("peer:cli/client", QueryResult)
            yield [json.loads(row) for row in result.rows]
            after = result.next
            if not after:
                return


def task(task_id: str = "t", resources: Resources = ONE, **fields: Any) -> Task:
    fields.setdefault("command", TRUE if "executor" not in fields else None)
    return Task(TaskId(task_id), resources, **fields)


def status_of(task_id: str, state: TaskState, agent_id: AgentId, number: int = 0) -> Status:
    return Status(TaskId(task_id), state, Source.AGENT, agent_id=agent_id, update_id=UpdateId(f"{task_id}.c:{number}"))


def report(
    framework: FrameworkId, task_id: str = "t", state: TaskState = TaskState.RUNNING, **fields: Any
) -> TaskReport:
    fields.setdefault("resources", ONE)
    return TaskReport(framework, TaskId(task_id), role=Role("*"), state=state, **fields)
