"""The interface that a workload needs from a simulated cluster."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Protocol

from ...actors.executor import Executor
from ...actors.framework import Framework
from ...actors.master import Master
from ..world.world import World
from .agents import SimAgent
from .clients import Clients
from .frameworks import SimFramework
from .masters import SimMaster


class Cluster(Protocol):
    """Implemented and documented by SimCluster."""

    world: World
    masters: list[SimMaster]
    agents: list[SimAgent]
    frameworks: list[SimFramework]
    clients: Clients
    agent_settings: Mapping[str, Any]

    def add_agent(self, resources: str = ..., *, settings: Mapping[str, Any] | None = ...) -> SimAgent: ...

    def add_framework(
        self, framework: Callable[[], Framework], *, name: str = ..., principal: str = ...
    ) -> SimFramework: ...

    def leading(self) -> Master | None: ...

    def add_executor(self, executor_id: str, make: Callable[[], Executor]) -> None: ...
