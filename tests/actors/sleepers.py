"""Two versions of an executor whose tasks sleep, and a framework that launches them."""

import time
from collections.abc import Sequence

from mesos_actor import Executor, Framework, Offer, PythonExecutor, Resources, Task


class Sleeper(Executor):
    def run_task(self, task: Task) -> bytes:
        time.sleep(float(task.data))
        return type(self).__name__.encode()


class NewSleeper(Sleeper):
    pass


class Owner(Framework):
    """Launches one task for each of `times_s`, which must differ."""

    failover_timeout_s = 1_000

    def __init__(self, kind: type[Executor], *times_s: float, cpus: int = 1, time_limit: float = 0) -> None:
        self.worker = PythonExecutor(kind)
        self.waiting = list(map(str, times_s))
        self.each = Resources.of(cpus=cpus, mem=32)
        self.time_limit = time_limit

    def on_registered(self, framework_id: str) -> None:
        self.on_offers([])

    def on_offers(self, offers: Sequence[Offer]) -> None:
        for offer in offers:
            free = self.worker.room_in(offer)
            tasks = []
            while self.waiting and (share := free.take(self.each)):
                free -= share
                name = self.waiting.pop(0)
                tasks.append(self.worker.task(name, share, name.encode(), time_limit=self.time_limit))
            self.accept(offer, tasks)
        self.request_demand(self.worker.demands(self.each, len(self.waiting)))
