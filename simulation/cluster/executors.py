"""Simulated processes of executors, each in a container of a simulated agent."""

from __future__ import annotations

from collections.abc import Callable

from ...actors.executor import Executor, ExecutorActor
from ...protocol import environment
from ...protocol.ids import Address, ContainerId, ExecutorId, FrameworkId, TaskId
from ...protocol.messages.containers import LaunchContainer
from ...protocol.messages.values import Task
from ..world.host import Host
from ..world.world import World


class SimExecutors:
    """All executor processes of a cluster."""

    def __init__(self, world: World) -> None:
        self.makers: dict[str, Callable[[], Executor]] = {}
        """Executor id -> how to make its executor."""
        self.programs: dict[tuple[str, ...], Callable[[Host], Executor]] = {}
        """Command -> how to equip a host, which can be dialled, and make its executor."""
        self.hosts: dict[ContainerId, Host] = {}
        """Container -> the host of its executor's process, also after its end."""
        self.launched: list[tuple[FrameworkId, TaskId]] = []
        """(framework, task) of every call of an executor's `on_launch`, in order."""
        self._world = world

    def begin(self, name: str, launch: LaunchContainer, when_down: Callable[[str], None]) -> None:
        """Start an executor process on a new host called `name`. `when_down` is called with the kind of exit."""
        env, container_id = launch.env, launch.container_id
        framework_id, equip = FrameworkId(env[environment.FRAMEWORK_ID]), self.programs.get(launch.command.argv)
        node = "" if equip is None else f"tcp://{name}:7000"
        host = self._world.add_host(name, node=node, principal=f"executor:{container_id}")
        equipped = None if equip is None else equip(host)
        host.retired = True  # an executor's process is never restarted
        host.when_down = when_down
        self.hosts[container_id] = host

        def driver() -> ExecutorActor:
            executor = equipped or self.makers[env[environment.EXECUTOR_ID]]()
            _record_launches(executor, framework_id, self.launched)
            return ExecutorActor(
                executor,
                Address(env[environment.AGENT_ADDRESS]),
                framework_id,
                ExecutorId(env[environment.EXECUTOR_ID]),
                container_id,
            )

        host.spawn("executor", driver, restart="temporary").start()


def _record_launches(executor: Executor, framework_id: FrameworkId, launched: list[tuple[FrameworkId, TaskId]]) -> None:
    launch = executor.on_launch

    def on_launch(task: Task) -> None:
        launched.append((framework_id, task.task_id))
        launch(task)

    executor.on_launch = on_launch  # type: ignore[method-assign]
