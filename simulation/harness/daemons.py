"""Test harnesses that run one master or one agent without a cluster."""

from typing import Any

from mesos_actor.actors.agent import Agent
from mesos_actor.actors.master import Master
from mesos_actor.actors.master_parts.scheduling import SchedulerCore
from mesos_actor.actors.master_parts.state.registry_client import REGISTRY
from mesos_actor.actors.settings import AgentSettings, MasterSettings
from mesos_actor.features.extensions import MASTER_EXTENSIONS
from mesos_actor.protocol.ids import Address, local
from mesos_actor.protocol.messages.base import Message, Record
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.simulation.harness.base import AGENT, MASTER, Harness
from mesos_actor.simulation.harness.one_disk_registry import OneDiskRegistry


class MasterHarness(Harness[Master]):
    """A test harness for a leading master, whose registry commits at once to `stored`. The test plays agents,
    frameworks and clients.

    Example:
        master = MasterHarness(offer_timeout_ms=5_000)
        master.tell("peer:mine/framework", Subscribe(FrameworkInfo("mine")))
        assert master.messages(Subscribed)

    Args:
        stored: As for `Harness`.
        **settings: Fields of MasterSettings.
    """

    def __init__(self, stored: dict[str, Record] | None = None, **settings: Any) -> None:
        master = Master(MasterSettings(**settings), SchedulerCore, extensions=MASTER_EXTENSIONS)
        super().__init__(master, MASTER, stored)
        self._start_beside(OneDiskRegistry())

    def _start_beside(self, registry: OneDiskRegistry) -> None:
        self._registry = Harness(registry, REGISTRY, self.stored)
        self._registry.ctx.rng = self.ctx.rng
        self._registry._start()  # noqa: SLF001 - of our own base class
        self._start()

    def _route(self, receiver: Address, message: Message) -> None:
        if receiver != REGISTRY:
            super()._route(receiver, message)
            return
        for answer in self._registry.tell(local("master"), message):
            self.tell(REGISTRY, answer)


class AgentHarness(Harness[Agent]):
    """A test harness for an agent that has just started. The test plays the master `tcp://master:5050/master`, the
    executors, and ports such as `/containerizer`.

    Example:
        agent = AgentHarness(resources="cpus:2;mem:512")
        assert agent.messages(RegisterAgent)

    Args:
        stored: As for `Harness`.
        resources: What its host has, with memory in MiB.
        **settings: Other fields of AgentSettings.
    """

    def __init__(
        self, stored: dict[str, Record] | None = None, *, resources: str = "cpus:4;mem:1024", **settings: Any
    ) -> None:
        settings = {"hostname": "agent0", "masters": (MASTER,), "resources": Resources.parse(resources), **settings}
        super().__init__(Agent(AgentSettings(**settings)), AGENT, stored)
        self._start()
