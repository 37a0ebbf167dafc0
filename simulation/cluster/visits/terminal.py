"""Runs a simulated command-line session (a visit), which is a coroutine, on virtual time."""

import json
from collections.abc import Coroutine, Generator, Mapping
from functools import partial
from typing import Any

from mesos_actor.protocol.ids import Address, OperationId, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.questions import OperationResult, Query, QueryResult, Refused
from mesos_actor.protocol.ports import BasePort
from mesos_actor.protocol.senders import Sender
from mesos_actor.simulation.cluster.clients import FINAL_REFUSALS
from mesos_actor.simulation.cluster.stage import Stage
from mesos_actor.simulation.judge.calm import Calm
from mesos_actor.simulation.world.kernel import ActorFailed
from mesos_actor.simulation.world.world import InvariantViolation

type Visit = Coroutine[Any, Any, None]

ACCEPTS: Mapping[type[Message], Sender] = dict.fromkeys((OperationResult, QueryResult, Refused), Sender.ANYBODY)
"""The messages that a terminal accepts, and from whom."""
OPERATOR = "cluster"
"""The principal of the cluster's own key."""
PATIENCE_US = 5_000_000
"""The timeout of a terminal's request."""
PAGE_ROWS = 7
"""The rows in one page of a query. They are so few that a small cluster's lists have several pages."""
MAX_PAGES = 10
"""The most pages of one query that a terminal reads."""


class GaveUp(Exception):
    """The exception that ends a simulated command-line session when the cluster cannot answer at present."""


def expect(is_true: object, text: str) -> None:
    """Fail the run unless `is_true`. The text says what the user was told instead."""
    if not is_true:
        raise InvariantViolation(f"answers-are-true: {text}")


def is_done(answer: Message) -> bool:
    """Whether the answer confirms a request."""
    return isinstance(answer, OperationResult) and answer.ok


class _Answer:
    """The awaitable answer to a visit's request."""

    def __init__(self) -> None:
        self.visit: Visit

    def __await__(self) -> Generator[_Answer, Message | None, Message | None]:
        return (yield self)


def resume(visit: Visit, answer: Message | None = None) -> None:
    """Run the visit until its next request or its end. Raises ActorFailed if the code of a command raises."""
    try:
        visit.send(answer).visit = visit
    except StopIteration, GaveUp:
        return
    except AssertionError:
        raise
    except Exception as error:
        raise ActorFailed(f"a command has raised {error!r}") from error


class Terminal(BasePort):
    """A simulated user's terminal: a port that sends requests with that user's key, on a host of its own. No fault
    strikes that host.
    """

    def __init__(self, sim: Stage, user: str) -> None:
        self.sim = sim
        self.user = user
        self._name = f"terminal{len(sim.world.hosts)}"
        self._requests = 0
        self._open: dict[str, _Answer] = {}
        host = sim.world.add_host(self._name, principal=user)
        host.add_port("client", lambda: self).start()
        host.restartable = False

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        # The visit goes on after this event, so that its failure does not count as the port's.
        self.sim.world.schedule.after(0, lambda: self._end_wait(getattr(message, "operation_id", ""), message))

    def close(self) -> None:
        """Do nothing: open requests time out."""

    def _end_wait(self, operation_id: str, message: Message | None) -> None:
        waiting = self._open.pop(operation_id, None)
        if waiting is not None:
            resume(waiting.visit, message)

    def new_id(self) -> OperationId:
        """Return the id for the next request."""
        self._requests += 1
        return OperationId(f"{self._name}-{self._requests}")

    async def ask(self, request: Any, to: Address | None = None) -> Message:
        """Return the answer of `to`, or of the leader. Raises GaveUp if there is none, or only one for the moment."""
        if to is None:
            leader = next((master for master in self.sim.masters if master.leads), None)
            if leader is None:
                raise GaveUp
            to = leader.address

        schedule = self.sim.world.schedule
        waiting = self._open[request.operation_id] = _Answer()
        schedule.after(0, lambda: self._outlet.send(to, request))
        schedule.after(PATIENCE_US, lambda: self._end_wait(request.operation_id, None))
        sent_s = self.sim.now_s
        answer = await waiting
        if answer is None:
            self.sim.final_checks.append(partial(self._check_silence, request, sent_s, self.sim.now_s))
        if answer is None or (isinstance(answer, Refused) and answer.reason not in FINAL_REFUSALS):
            raise GaveUp
        if isinstance(answer, OperationResult) and answer.reason == "unavailable":
            raise GaveUp
        return answer

    def _check_silence(self, request: Message, from_s: float, to_s: float) -> None:
        """Only a trouble excuses a request that has got no answer. The request may have been for a lost host."""
        record = self.sim.read_record()
        has_loss = any(min(host.gone_s, host.quit_s) <= to_s for host in record.hosts)
        is_excused = has_loss or not Calm(record.troubles).holds(from_s, to_s)
        expect(is_excused, f"{self.user} has sent {request!r} at {from_s:.0f} s, and got no answer")

    async def get[M: Message](self, kind: type[M], request: Message, to: Address | None = None) -> M:
        """Like `ask`, for a request that the cluster must not refuse."""
        answer = await self.ask(request, to)
        expect(isinstance(answer, kind), f"{self.user} has sent {request!r}, and got {answer!r}")
        assert isinstance(answer, kind)
        return answer

    async def query(self, what: str, match: Mapping[str, str] | None = None, to: Address | None = None) -> list[Any]:
        """Return the rows of a query's first MAX_PAGES pages."""
        rows: list[Any] = []
        after = ""
        for _ in range(MAX_PAGES):
            page = await self.get(QueryResult, Query(self.new_id(), what, dict(match or {}), after, PAGE_ROWS), to)
            rows += map(json.loads, page.rows)
            if not page.next:
                break
            expect(page.next != after, f"the query {what} does not get beyond {after!r}")
            after = page.next
        return rows
