"""The process of one local batch scheduler: `python -m mesos_actor.apps.cli.scheduler DIRECTORY`."""

from __future__ import annotations

import json
import socket
import sys
from pathlib import Path

from ...actors.framework import Framework
from ...features.jobs.batch.follow import FollowedBatch
from ...features.jobs.batch.scheduler import Batch
from ...features.jobs.specs.jobs import BatchSpec, batch_spec
from ...protocol.errors import MesosActorError
from ...protocol.ids import FrameworkId
from ...protocol.messages.values import Status
from ...protocol.task_state import TaskState
from .submission.detached import OUTCOME_FILE, read_wanted
from .submission.saved_output import SavedOutput


class _Ready(Framework):
    """Writes ready.json on registration, to notify the command that started this scheduler."""

    directory: Path

    def on_registered(self, framework_id: FrameworkId) -> None:
        partial = self.directory / "ready.json.partial"
        partial.write_text(json.dumps({"framework_id": framework_id}))
        partial.replace(self.directory / "ready.json")
        super().on_registered(framework_id)


class _Batch(_Ready, Batch):
    pass


class _SavedBatch(_Ready, FollowedBatch):
    """A batch that saves the output of ended tasks to local files."""

    killed_fails = False
    patience = 20

    def __init__(self, spec: BatchSpec) -> None:
        self.saved = SavedOutput()
        super().__init__(spec, lambda task_id, path, data: None, self.saved.save)
        self.follow = False
        #: Streams of finished tasks that are incomplete because their agent was lost.
        self.lost: list[str] = []

    def missing_output(self) -> str:
        missing = [*sorted(self.saved.refused), *self.lost]
        more = f" and {len(missing) - 1} more" if len(missing) > 1 else ""
        return f"all tasks have finished, but their output is not whole: {missing[0]}{more}" if missing else ""

    def on_output_lost(self, status: Status, path: str, why: str) -> None:
        if status.state is TaskState.FINISHED:
            self.lost.append(f"{path} of {status.task_id}")
        where = f"from agent {status.agent_id}"
        print(f"{status.task_id}: the rest of its {path} cannot be read {where}: {why}", file=sys.stderr)


def _framework(data: object, directory: Path) -> Batch:
    spec = batch_spec(data)
    framework = _SavedBatch(spec) if spec.saves_output else _Batch(spec)
    framework.directory = directory
    return framework


def main() -> int:
    """Run the scheduler that the directory describes to its end."""
    from ...runtime.session import run

    directory = Path(sys.argv[1])
    try:
        wanted = read_wanted(directory)
        framework = _framework(wanted["spec"], directory)
        framework.labels = {**framework.labels, **wanted.get("labels", {})}
        framework.hostname = socket.gethostname()  # the host on which `submit --resume` works
        run(
            framework,
            masters=wanted["masters"] or None,
            state_dir=directory,
            key_dir=wanted["key_dir"] or None,
            insecure=wanted["insecure"],
        )
    except MesosActorError as error:
        print(f"mesos-actor scheduler: {error}", file=sys.stderr)
        return 1
    (directory / OUTCOME_FILE).write_text(framework.state.outcome)
    return 0


if __name__ == "__main__":
    sys.exit(main())
