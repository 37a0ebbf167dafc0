"""A module of the user's own, which the cluster has to keep for the actor that `spawn_tally.py` spawns."""

from mesos_actor import Actor


class Tally(Actor):
    def __init__(self, step: int) -> None:
        self.step = step
        self.count = self.persisted("count", 0)

    def add(self, times: int) -> int:
        self.count += times * self.step
        self.persist("count", self.count)
        return self.count
