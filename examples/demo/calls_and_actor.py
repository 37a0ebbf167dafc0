"""Calls functions across the cluster, and kills an actor, which returns with its state."""

import os
import signal

from mesos_actor import Actor, Cluster, ClusterExecutor


class Tally(Actor):
    def __init__(self) -> None:
        self.total: int = self.persisted("total", 0)

    def add(self, amount: int) -> None:
        self.total += amount
        self.persist("total", self.total)

    def report(self) -> tuple[int, int]:
        return self.total, os.getpid()


if __name__ == "__main__":
    with ClusterExecutor(2, name="calls") as executor:
        squares = sum(executor.map(pow, range(10_000), [2] * 10_000))
    print(f"10,000 calls add up to {squares:,}")

    with Cluster() as cluster:
        tally = cluster.spawn(Tally).options(retry=True)
        tally.ask(Tally.add, squares).result()
        _, pid = tally.ask(Tally.report).result()
        os.kill(pid, signal.SIGKILL)  # all hosts of the demo are this one
        total, new_pid = tally.ask(Tally.report).result()
        print(f"an actor has stored that, and its process {pid} was killed; process {new_pid} knows {total:,}")
        assert total == squares and new_pid != pid
