"""`DetachedJobs`: follows and ends the jobs of a `Commands` that has detached, or that runs in another program."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from pathlib import Path
from typing import Any, TypeVar

from ....protocol.errors import InvalidInput, NotFound
from ....protocol.ids import FrameworkId, TaskId
from ....protocol.messages.clients import KillByOperator
from ....protocol.messages.scheduler import Teardown
from ....protocol.task_state import TaskState
from ....runtime.agent_client import read_task, send_signal
from ....runtime.client import Client, new_id
from ....runtime.client_thread import promise
from ....runtime.connection import Connection
from ....runtime.credentials import Masters, credentials
from ..results import JobState

TIMEOUT_S = 30.0
"""How long each call waits for a leading master."""
_STATES = {
    TaskState.STAGING: JobState.STARTING,
    TaskState.STARTING: JobState.STARTING,
    TaskState.RUNNING: JobState.RUNNING,
    TaskState.KILLING: JobState.RUNNING,
    TaskState.FINISHED: JobState.FINISHED,
    TaskState.FAILED: JobState.FAILED,
    TaskState.ERROR: JobState.FAILED,
    TaskState.KILLED: JobState.KILLED,
}
"""All other states are LOST."""

T = TypeVar("T")


class DetachedJobs:
    """The jobs of the framework `framework_id`, seen as the command line sees them: nothing is taken over, so several
    programs may do this at once. The other arguments are those of `Commands`. Raises ConfigError, SecurityError.

    No method blocks. Each returns a future, which raises Unavailable if no master answers within 30 s, and InvalidInput
    if this key may not give the order.
    """

    def __init__(
        self, framework_id: str, masters: Masters = None, *, key_dir: str | Path | None = None, insecure: bool = False
    ) -> None:
        if not framework_id:
            raise InvalidInput("framework_id: is empty; give the result of Commands.framework_id")
        self.framework_id = FrameworkId(framework_id)
        addresses, _ = credentials(masters, key_dir, insecure)  # raise errors here, not in a thread
        self._cluster = Connection(addresses, key_dir, insecure, TIMEOUT_S)

    def states(self) -> Future[dict[str, JobState]]:
        """The state of each task that the master knows, by task id. It forgets old ended tasks, and a new leader knows
        a task only once its agent has registered."""

        async def ask(client: Client) -> dict[str, JobState]:
            rows = await client.query("tasks", {"framework_id": self.framework_id})
            return {row["task_id"]: _STATES.get(TaskState(row["state"]), JobState.LOST) for row in rows}

        return self._call(ask)

    def signal(self, task_id: str, number: int) -> Future[None]:
        """Send a signal to a task's command, at most once. The future raises NotFound if the task does not run."""

        async def ask(client: Client) -> None:
            if (task := await read_task(client, task_id, self.framework_id)) is None:
                raise NotFound(f"there is no task {task_id!r}; see: mesos-actor tasks")
            await send_signal(client, task, int(number))

        return self._call(ask)

    def kill(self, task_id: str) -> Future[None]:
        """End a task after its grace period. The future completes when its agent has the order, or raises NotFound."""

        async def ask(client: Client) -> None:
            await client.order(KillByOperator(new_id(), TaskId(task_id), self.framework_id))

        return self._call(ask)

    def close(self) -> Future[None]:
        """Remove the framework, which kills its tasks. Does nothing if it has been removed."""

        async def ask(client: Client) -> None:
            with contextlib.suppress(NotFound):
                await client.order(Teardown(self.framework_id, new_id(), "finished"))

        return self._call(ask)

    def _call(self, ask: Callable[[Client], Coroutine[Any, Any, T]]) -> Future[T]:
        future: Future[T] = promise()

        def work() -> None:
            try:
                result = self._cluster.call(ask)
            except Exception as error:  # noqa: BLE001 - raised by the future
                future.set_exception(error)
            else:
                future.set_result(result)

        threading.Thread(target=work, name="DetachedJobs", daemon=True).start()
        return future
