"""A framework that adds its id to a list in its own store at each run, and prints the list."""

from mesos_actor import Framework, run


class Visitor(Framework):
    name = "visitor"
    failover_timeout_s = 10 * 365 * 24 * 3600

    def on_registered(self, framework_id: str) -> None:
        self.visits = self.kept.get("visits", b"") + f"{framework_id}\n".encode()
        self.persist("visits", self.visits)
        self.stop(failover=True)


print(run(Visitor(), state_dir="visitor").visits.decode(), end="")
