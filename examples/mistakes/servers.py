"""A scheduler that keeps a number of servers running. docs/python/fault-search.md tests it with a state machine."""

from collections.abc import Sequence

from mesos_actor import Framework, Offer, Resources, Status, TaskState, command_task, is_lost, is_terminal

EACH = Resources.of(cpus=1, mem=32)


class Servers(Framework):
    """Keeps `count` servers running, and replaces an unreachable server at once. `post` sets another count."""

    failover_timeout_s = 86_400

    def __init__(self, count: int) -> None:
        self.count = count
        self.servers: list[str] = []

    def on_start(self) -> None:
        self.count = int(self.kept.get("count", b"%d" % self.count))
        self.servers = self.kept.get("servers", b"").decode().split()

    def on_registered(self, framework_id: str) -> None:
        self.reconcile(self.servers)
        self.reconcile()  # A crash may have come between giving up a server and killing that server.
        self.adjust()

    def on_posted(self, value: object) -> None:
        assert isinstance(value, int)
        self.count = value
        self.persist("count", b"%d" % self.count)
        self.adjust()

    def on_offers(self, offers: Sequence[Offer]) -> None:
        for offer in offers:
            share = offer.resources.take(EACH)
            if share is None or len(self.servers) >= self.count:
                self.decline(offer)
                continue

            number = int(self.kept.get("number", b"0")) + 1
            self.persist("number", b"%d" % number)
            self.record([*self.servers, f"server{number}"])
            self.accept(offer, [command_task(f"server{number}", ["sleep", "100000"], share)], refuse_s=1)
        if len(self.servers) >= self.count:
            self.suppress()

    def on_update(self, status: Status) -> None:
        if is_terminal(status.state) or is_lost(status.state) or status.state is TaskState.UNREACHABLE:
            self.record([server for server in self.servers if server != status.task_id])
            self.adjust()
        elif status.task_id not in self.servers:
            self.kill(status.task_id, status.agent_id)

    def adjust(self) -> None:
        """Kill the servers that are too many, and ask for offers only while servers are missing."""
        for server in self.servers[self.count :]:
            self.kill(server)
        self.record(self.servers[: self.count])

        if len(self.servers) < self.count:
            self.revive()
        else:
            self.suppress()

    def record(self, servers: list[str]) -> None:
        """Remember which servers count, also for the next run."""
        self.servers = servers
        self.persist("servers", " ".join(servers).encode())
