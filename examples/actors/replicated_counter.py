"""A counter with several replicas, each of which counts even during a partition (a grow-only CRDT).

Run it: `python replicated_counter.py`.
"""

import time

from mesos_actor import Actor, Cluster, DeadLetter, Group

GOSSIP_S = 1.0


class Replica(Actor):
    """Keeps the highest known count of every replica. The value is their sum."""

    def __init__(self) -> None:
        self.counts: dict[str, int] = self.persisted("counts", {})
        self.set_timer("gossip", GOSSIP_S)

    def meet(self, peers: Group[Replica]) -> None:
        self.persist("peers", peers)

    def add(self, amount: int) -> None:
        self.merge({self.ref.name: self.counts.get(self.ref.name, 0) + amount})

    def merge(self, counts: dict[str, int]) -> None:
        if newer := {name: count for name, count in counts.items() if count > self.counts.get(name, 0)}:
            self.counts |= newer
            self.persist("counts", self.counts)

    def value(self) -> int:
        return sum(self.counts.values())

    def on_timer(self, name: str) -> None:
        self.persisted("peers", Group([])).options(timeout_s=GOSSIP_S).tell_all(Replica.merge, self.counts)
        self.set_timer("gossip", GOSSIP_S)

    def on_dead_letter(self, letter: DeadLetter) -> None:
        """Ignore lost gossip: the next round has the same counts."""


if __name__ == "__main__":
    with Cluster() as cluster:
        replicas = cluster.spawn_group(Replica, 3)
        replicas.tell_all(Replica.meet, replicas)
        replicas.tell_all(Replica.add, 14)
        while (values := [answer.result() for answer in replicas.ask_all(Replica.value)]) != [42] * 3:
            time.sleep(0.1)
        print(values)
