"""Renders one frame per task and retries lost frames: python examples/three_worlds/render.py 20"""

import sys
from collections.abc import Sequence

import mesos_actor
from mesos_actor import Offer, Resources, Status, TaskState, command_task

EACH = Resources.of(cpus=0.5, mem=32)


class Render(mesos_actor.Framework):
    failover_timeout_s = 86_400
    """How long tasks keep running while the framework is disconnected. Without it, framework and tasks end at once."""

    def __init__(self, frames: int, frame_s: float = 0.1) -> None:
        self.frame_s = frame_s
        self.waiting = [f"frame-{number}" for number in range(frames)]
        self.attempts = 0
        #: Task id -> the frame that the task is rendering.
        self.running: dict[str, str] = {}
        self.rendered: set[str] = set()
        self.frames = frames

    @property
    def done(self) -> bool:
        return len(self.rendered) == self.frames

    def on_offers(self, offers: Sequence[Offer]) -> None:
        for offer in offers:
            free, tasks = offer.resources, []
            while self.waiting and (share := free.take(EACH)) is not None:
                free -= share
                frame = self.waiting.pop(0)
                self.attempts += 1
                task = command_task(f"{frame}.{self.attempts}", ["sleep", str(self.frame_s)], share)
                self.running[task.task_id] = frame
                tasks.append(task)
            self.accept(offer, tasks, refuse_s=1)

    def on_update(self, status: Status) -> None:
        frame = self.running.get(status.task_id)
        if frame is None or status.state in (TaskState.RUNNING, TaskState.STARTING, TaskState.KILLING):
            return
        if status.state is TaskState.FINISHED:
            self.rendered.add(frame)
        elif frame not in self.rendered:  # the task failed or its agent is unreachable: retry elsewhere
            self.waiting.append(frame)
        del self.running[status.task_id]
        if self.done:
            self.stop()


if __name__ == "__main__":
    print(sorted(mesos_actor.run(Render(int(sys.argv[1]))).rendered))
