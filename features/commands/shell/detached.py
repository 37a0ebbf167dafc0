"""`DetachedCommands`: follows and ends the work of a `Commands` that has detached, or runs in another program."""

import contextlib
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from pathlib import Path
from typing import Any

from mesos_actor.features.commands.results import CommandState
from mesos_actor.features.job_client.shell.admitting.programs import TIMEOUT_S
from mesos_actor.protocol.errors import InvalidInput, NotFound
from mesos_actor.protocol.ids import FrameworkId, TaskId
from mesos_actor.protocol.messages.clients import KillByOperator
from mesos_actor.protocol.messages.scheduler import Teardown
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.runtime.client import Client, new_id
from mesos_actor.runtime.clients.agent_client import read_task, send_signal
from mesos_actor.runtime.clients.client_thread import promise
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.credentials import Masters, credentials

_STATES = {
    TaskState.STAGING: CommandState.STARTING,
    TaskState.STARTING: CommandState.STARTING,
    TaskState.RUNNING: CommandState.RUNNING,
    TaskState.KILLING: CommandState.RUNNING,
    TaskState.FINISHED: CommandState.FINISHED,
    TaskState.FAILED: CommandState.FAILED,
    TaskState.ERROR: CommandState.FAILED,
    TaskState.KILLED: CommandState.KILLED,
}
"""The state of a command for each state of its task. All other states are LOST."""


class DetachedCommands:
    """Follows and ends the commands of a `Commands` that has detached, or that runs in another program.

    Nothing is taken over, so several programs may do this at once. No method blocks. Each returns a future, which
    raises Unavailable if no master answers within 30 s, and InvalidInput if this key may not send the request.

    Example:
        detached = DetachedCommands(framework_id)
        print(detached.states().result())
        detached.close().result()

    Args:
        framework_id: The result of that `Commands.framework_id`.
        masters: The masters' addresses, as `HOST:PORT`. None: the cluster that the command line uses.
        key_dir: The directory with this program's key. None: the command line's.
        insecure: Connect without keys or encryption, to a cluster that runs that way.

    Raises:
        InvalidInput: `framework_id` is empty.
        ConfigError: No cluster is known, or a setting is invalid.
        SecurityError: The keys are missing or unusable.
    """

    def __init__(
        self, framework_id: str, masters: Masters = None, *, key_dir: str | Path | None = None, insecure: bool = False
    ) -> None:
        if not framework_id:
            raise InvalidInput("framework_id: is empty; give the result of Commands.framework_id")
        self.framework_id = FrameworkId(framework_id)
        addresses, _ = credentials(masters, key_dir, insecure)  # raise errors here, not in a thread
        self._cluster = Connection(addresses, key_dir, insecure, TIMEOUT_S)

    def states(self) -> Future[dict[str, CommandState]]:
        """Ask for the state of each task that the master knows.

        It forgets old ended tasks, and a new leader knows a task only once its agent has registered.

        Example:
            is_over = all(state.is_terminal for state in detached.states().result().values())

        Returns:
            A future of the states, by task id.
        """

        async def ask(client: Client) -> dict[str, CommandState]:
            rows = await client.query("tasks", {"framework_id": self.framework_id})
            return {row["task_id"]: _STATES.get(TaskState(row["state"]), CommandState.LOST) for row in rows}

        return self._call(ask)

    def signal(self, task_id: str, number: int) -> Future[None]:
        """Send a signal to a task's command, at most once.

        Example:
            detached.signal(task_id, signal.SIGINT).result()

        Args:
            task_id: A key of `states()`, or a `CommandLocation.task_id`.
            number: The signal's number.

        Returns:
            A future that completes with the delivery. It raises NotFound if the task does not run.
        """

        async def ask(client: Client) -> None:
            if (task := await read_task(client, task_id, self.framework_id)) is None:
                raise NotFound(f"there is no task {task_id!r}; see: mesos-actor tasks")
            await send_signal(client, task, int(number))

        return self._call(ask)

    def kill(self, task_id: str) -> Future[None]:
        """End a task: its stop signal, then SIGKILL after its grace period.

        Example:
            detached.kill(task_id).result()

        Args:
            task_id: A key of `states()`, or a `CommandLocation.task_id`.

        Returns:
            A future that completes when the task's agent has the request. It raises NotFound for an unknown task.
        """

        async def ask(client: Client) -> None:
            await client.request(KillByOperator(new_id(), TaskId(task_id), self.framework_id))

        return self._call(ask)

    def close(self) -> Future[None]:
        """Remove the framework, which kills its tasks. Does nothing if it has been removed.

        Returns:
            A future that completes when the master has recorded that.
        """

        async def ask(client: Client) -> None:
            with contextlib.suppress(NotFound):
                await client.request(Teardown(self.framework_id, new_id(), "finished"))

        return self._call(ask)

    def _call[T](self, ask: Callable[[Client], Coroutine[Any, Any, T]]) -> Future[T]:
        future: Future[T] = promise()

        def work() -> None:
            try:
                result = self._cluster.call(ask)
            except Exception as error:  # noqa: BLE001 - raised by the future
                future.set_exception(error)
            else:
                future.set_result(result)

        threading.Thread(target=work, name="DetachedCommands", daemon=True).start()
        return future
