"""Gives a running instance its new templates, if their `on_change` is no restart and nothing else differs. Pure.

Only the slot's `edited_task` is stored. A restarted scheduler asks again, and a host with the files answers at once.
"""

from collections.abc import Iterator

from mesos_actor.features.jobs.service.instances import ServiceInstance
from mesos_actor.features.jobs.service.state import ServiceState
from mesos_actor.features.jobs.service.version import MAIN
from mesos_actor.protocol.ids import FrameworkId, OperationId, TaskId
from mesos_actor.protocol.messages.scheduler import EditTemplates, OperationResult

EDIT = "edit-"
"""The prefix of the id of each request to edit templates."""
POLL_US = 250_000
"""The pause before unfinished template edits are requested again."""
MAX_EDITED_INSTANCES = 20
"""The most instances whose templates are edited at a time. Further instances wait for their turn."""


class TemplateEdits:
    """A service's requests that give running instances their new templates during an update."""

    def __init__(self, state: ServiceState) -> None:
        self._state = state
        self.ask_at_us = 0
        #: The id of each request without an answer -> its task.
        self._awaited: dict[str, TaskId] = {}
        #: The tasks and sidecars that have the files of `_version`, while the rest of their instance does not.
        self._done: set[TaskId] = set()
        self._version = state.version

    def _lacking(self, instance: ServiceInstance) -> Iterator[tuple[TaskId, dict[str, str]]]:
        for part, texts in self._state.wanted.editable_texts().items():
            task_id = instance.task_id if part == MAIN else TaskId(f"{instance.task_id}:{part}")
            if task_id not in self._done:
                yield task_id, texts

    def forget_outdated(self) -> None:
        """Call this after each step of the update."""
        if self._version != self._state.version or not self._state.editing:
            self._version = self._state.version
            self._awaited.clear()
            self._done.clear()

    def due_requests(self, framework_id: FrameworkId, now_us: int) -> Iterator[EditTemplates]:
        """Yield the requests to send now."""
        if now_us < self.ask_at_us:
            return

        self.ask_at_us = now_us + POLL_US
        for instance in self._state.editing[:MAX_EDITED_INSTANCES]:
            for task_id, texts in self._lacking(instance):
                if task_id not in self._awaited.values():
                    operation_id = OperationId(f"{EDIT}{now_us}-{len(self._awaited)}")
                    self._awaited[operation_id] = task_id
                    yield EditTemplates(operation_id, framework_id, task_id, tuple(texts.items()), now_us)

    def apply_result(self, result: OperationResult, now_us: int) -> None:
        """Process an answer. A rollback never fails: the agent has the old templates again, and keeps trying them."""
        state = self._state
        task_id = self._awaited.pop(result.operation_id, None)
        if task_id is None or not (result.ok or result.reason == "failed"):
            return
        if not (result.ok or state.trial.is_rollback):
            state.fail_rollout(f"{task_id} cannot use its new template: {result.text}")
            return

        self._done.add(task_id)
        for instance in state.editing:
            if not any(self._lacking(instance)):
                state.finish_edit(instance, now_us)
