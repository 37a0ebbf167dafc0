"""The interface of a simulated cluster that the steps of a workload use."""

from collections.abc import Callable, Mapping
from typing import Any, Protocol

from mesos_actor.actors.executor import Executor
from mesos_actor.actors.framework import Framework
from mesos_actor.actors.master import Master
from mesos_actor.simulation.cluster.agents import SimAgent, SimExecutors
from mesos_actor.simulation.cluster.clients import Clients
from mesos_actor.simulation.cluster.cloud import SimCloud
from mesos_actor.simulation.cluster.frameworks import SimFramework
from mesos_actor.simulation.cluster.masters import SimMaster
from mesos_actor.simulation.judge.record import Guest, Record
from mesos_actor.simulation.world.world import World
lazy from mesos_actor.simulation.cluster.user_actors import SimActors


class Stage(Protocol):
    """The part of `SimCluster`'s interface that the steps of a workload use. `SimCluster` documents the members."""

    world: World
    masters: list[SimMaster]
    agents: list[SimAgent]
    frameworks: list[SimFramework]
    guests: list[Guest]
    clients: Clients
    cloud: SimCloud
    user_actors: SimActors
    agent_settings: Mapping[str, Any]
    when_agent_added: list[Callable[[SimAgent], None]]
    executors: SimExecutors
    final_checks: list[Callable[[], None]]
    read_record: Callable[[], Record]

    @property
    def now_s(self) -> float: ...

    def add_agent(
        self, resources: str = ..., *, settings: Mapping[str, Any] | None = ..., invited: bool = ...
    ) -> SimAgent: ...

    def add_framework(
        self, framework: Framework | Callable[[], Framework], *, name: str = ..., principal: str = ...
    ) -> SimFramework: ...

    def leading(self) -> Master | None: ...

    def add_executor(self, executor_id: str, make: Callable[[], Executor]) -> None: ...
