"""The bridge answers every request, and protects its client from the user's callbacks."""

import queue
import sys
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial

from mesos_actor import LocalError
from mesos_actor.runtime.clients.client_thread import ClientThread
from mesos_actor.runtime.logs import MemoryLog


class Echo:
    """A client that calls what it is sent, until that raises."""

    def __init__(self) -> None:
        self.inbox: queue.SimpleQueue[Callable[[], None]] = queue.SimpleQueue()
        self.ends: list[BaseException | None] = []
        self.log = MemoryLog()
        self.thread = ClientThread("Echo", self.log, run=self.run, on_end=self.ends.append, on_exit=self.stop)

    def run(self) -> None:
        while True:
            self.inbox.get()()

    def stop(self) -> None:
        self.inbox.put(sys.exit)

    def ask(self, text: str) -> Future[str]:
        return self.thread.ask(lambda reply: self.inbox.put(partial(reply, text)), lambda: "ended")

    def run_to_the_end(self) -> None:
        self.stop()
        self.thread.start()
        self.thread.join()


def test_requests_are_answered_before_at_and_after_the_end() -> None:
    client = Echo()
    seen = client.ask("first")
    client.stop()
    unseen = client.ask("second")

    client.run_to_the_end()

    assert [future.result(0) for future in (seen, unseen, client.ask("third"))] == ["first", "ended", "ended"]


def test_a_callback_that_exits_does_not_end_the_client() -> None:
    client = Echo()
    client.ask("first").add_done_callback(lambda _: sys.exit(1))
    second = client.ask("second")

    client.run_to_the_end()

    assert second.result(0) == "second"
    assert len(client.log.events("callback_failed")) == 1


def test_the_thread_never_waits_for_itself() -> None:
    client = Echo()
    client.inbox.put(client.thread.join)
    client.inbox.put(partial(client.thread.refuse_blocking, "waiting"))

    client.run_to_the_end()

    assert [type(error) for error in client.ends] == [LocalError]
