"""A work queue that finishes every job, although workers die. Run it: `python work_queue.py`."""

import hashlib
import time

from mesos_actor import Actor, Cluster, Ref

TIMEOUT_S = 60.0
"""A job that is not done this long after it was taken is given out again."""


class Queue(Actor):
    """Keeps each job until it is done."""

    def __init__(self) -> None:
        self.taken: set[str] = set()  # not persisted: after a restart, a job may be done twice, but none is lost

    def put(self, job: str) -> None:
        self.persist(f"job/{job}", job)

    def take(self) -> str | None:
        jobs = (self.persisted(key, type=str) for key in self.persisted_keys("job/"))
        job: str | None = next((one for one in jobs if one not in self.taken), None)
        if job is not None:
            self.taken.add(job)
            self.set_timer(job, TIMEOUT_S)
        return job

    def on_timer(self, name: str) -> None:
        self.taken.discard(name)

    def finish(self, job: str, result: str) -> None:
        self.persist(f"job/{job}", None)
        self.persist(f"result/{job}", result)

    def results(self) -> dict[str, str]:
        return {key.removeprefix("result/"): self.persisted(key) for key in self.persisted_keys("result/")}


def digest(job: str) -> str:
    """Stands for slow work. It runs in a thread, so it may block."""
    return hashlib.pbkdf2_hmac("sha256", job.encode(), b"salt", 100).hex()[:8]


class Worker(Actor):
    """Takes one job after the other."""

    def __init__(self, queue: Ref[Queue]) -> None:
        self.queue = queue.options(retry=True)
        self.set_timer("work", 0)

    async def on_timer(self, name: str) -> None:
        while (job := await self.queue.ask(Queue.take)) is not None:
            result = await self.run_blocking(digest, job)
            await self.queue.ask(Queue.finish, job, result)
        self.set_timer("work", 1)


if __name__ == "__main__":
    with Cluster() as cluster:
        jobs = cluster.spawn(Queue)
        cluster.spawn_group(Worker, 2, jobs)
        for number in range(10):
            jobs.tell(Queue.put, f"job-{number}")
        while len(results := jobs.ask(Queue.results).result()) < 10:
            time.sleep(0.1)
        print(results)
