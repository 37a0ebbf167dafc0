"""The catch-up by which a master copies the results and workdirs that it lacks from the other masters. Unfetched
results and a service's workdir can outlive every master that they were sent to.

A round reads each other master's list of changes from where the last round has left it. The list also tells of
fetches, expiries and deletions. All that was saved before a round is here once a majority's lists are read.
"""

from collections.abc import Callable, Generator
from functools import partial
from typing import Any

from mesos_actor.features.results.shell.store import ResultStore
from mesos_actor.protocol.ids import Address, OperationId
from mesos_actor.protocol.messages.bounds import MAX_REASON_CHARS
from mesos_actor.protocol.messages.containers import FileData
from mesos_actor.protocol.messages.results import (
    ChangesListed,
    CopyProgress,
    ListChanges,
    PiecesRead,
    ReadPieces,
    ResultPiece,
    SavedSandbox,
)
from mesos_actor.protocol.ports import Outlet

PATIENCE_US = (1_000_000, 2_000_000, 4_000_000)
"""How long each attempt to ask a master waits. After the last one, the round goes on without that master."""
MAX_REQUESTS = 16
"""The most requests of operators that are remembered."""

type Steps[T] = Generator[tuple[Address, ListChanges | ReadPieces] | Callable[[ResultStore], object], Any, T]
"""A round yields requests to other masters and work for its own store. It is sent the results, or None for a master
that is silent."""
type UseStore = Callable[[Callable[[ResultStore], Any], Callable[[Any], None]], None]
Compare = Callable[[tuple[SavedSandbox, ...], int, ResultStore], list[SavedSandbox]]
Copy = Callable[[SavedSandbox, tuple[ResultPiece, ...], ResultStore], tuple[str]]


class CatchUp:
    """A master's copier of missing results and workdirs. `use_store` passes on its work's result, or an error's text.
    `compare` and `copy` do what the store's methods do, under the master's present limits.
    """

    def __init__(
        self, outlet: Outlet, peers: Callable[[], list[Address]], use_store: UseStore, compare: Compare, copy: Copy
    ) -> None:
        self._outlet = outlet
        self._peers = peers
        self._use_store = use_store
        self._compare = compare
        self._copy = copy
        #: master -> its epoch, and the number of the change up to which nothing is missing
        self._cursors: dict[Address, tuple[str, int]] = {}
        self._steps: Steps[str] | None = None
        self._awaited: tuple[Address, OperationId] | None = None
        self._ended_rounds = 0
        self._problem = ""
        #: An operator's request -> the number of the first round that begins after it.
        self._requests: dict[OperationId, int] = {}

    def close(self) -> None:
        self._steps = None
        self._awaited = None

    def begin(self) -> None:
        """Begin a round, unless one is running."""
        if self._steps is None and (peers := self._peers()):
            self._steps = self._run_round(peers)
            self._advance(None)

    def progress_of(self, request: OperationId) -> CopyProgress:
        """Say whether a whole round has followed the first call with this id, and begin one if that is still due."""
        if request not in self._requests:
            if len(self._requests) >= MAX_REQUESTS:
                del self._requests[next(iter(self._requests))]
            self._requests[request] = self._ended_rounds + (1 if self._steps is None else 2)

        if self._ended_rounds >= self._requests[request]:
            return CopyProgress(request, has_ended=True, problem=self._problem)
        self.begin()
        return CopyProgress(request)

    def on_answer(self, sender: Address, answer: ChangesListed | PiecesRead) -> None:
        if (sender, answer.operation_id) == self._awaited:
            self._advance(answer)

    # -- running the steps

    def _advance(self, result: object) -> None:
        self._awaited = None
        if self._steps is None:
            return
        if isinstance(result, str):
            self._end_round(f"it cannot store the files: {result}")
            return

        try:
            step = self._steps.send(result)
        except StopIteration as end:
            self._end_round(end.value)
            return

        if isinstance(step, tuple):
            peer, request = step
            self._awaited = (peer, request.operation_id)
            self._ask(peer, request, attempt=0)
        else:
            self._use_store(step, self._advance)

    def _ask(self, peer: Address, request: ListChanges | ReadPieces, attempt: int) -> None:
        if self._awaited != (peer, request.operation_id):
            return
        if attempt == len(PATIENCE_US):
            self._advance(None)
        else:
            self._outlet.send(peer, request)
            self._outlet.call_later(PATIENCE_US[attempt], partial(self._ask, peer, request, attempt + 1))

    def _end_round(self, problem: str) -> None:
        self._steps = None
        self._ended_rounds += 1
        self._problem = problem[:MAX_REASON_CHARS]
        if problem:
            self._outlet.log("results_not_copied", "warning", text=problem)

    def _new_id(self) -> OperationId:
        return OperationId(f"{self._outlet.rng.getrandbits(64):x}")

    # -- a round

    def _run_round(self, peers: list[Address]) -> Steps[str]:
        """Returns why something may still be missing."""
        problems = []
        for peer in peers:
            problem = yield from self._follow(peer)
            if problem is not None:
                problems.append(problem)

        if 2 * (len(problems) + 1) <= len(peers) + 1:
            return "too few of the other masters answer it"
        return next(filter(None, problems), "")

    def _follow(self, peer: Address) -> Steps[str | None]:
        """Take over a master's changes. Returns why some were refused; None if the master is silent."""
        epoch, after = self._cursors.get(peer, ("", 0))
        problem = ""
        while True:
            page: ChangesListed | None = yield peer, ListChanges(self._new_id(), epoch, after)
            if page is None:
                return None
            if not page.sandboxes:
                return problem

            for sandbox in (yield partial(self._compare, page.sandboxes, self._outlet.now_us())):
                refusal = yield from self._copy_sandbox(peer, sandbox)
                if refusal is None:
                    return None
                if sandbox.has_declared:  # shortened logs are kept only while there is space
                    problem = problem or refusal

            epoch = page.epoch
            after = page.sandboxes[-1].number
            if not problem:
                self._cursors[peer] = (epoch, after)

    def _copy_sandbox(self, peer: Address, sandbox: SavedSandbox) -> Steps[str | None]:
        request = ReadPieces(self._new_id(), sandbox)
        while True:
            read: PiecesRead | None = yield peer, request
            if read is None:
                return None

            (refusal,) = yield partial(self._copy, sandbox, read.pieces)
            if refusal or read.is_last:
                return str(refusal)
            last = read.pieces[-1]
            request = ReadPieces(self._new_id(), sandbox, (last.path, isinstance(last.answer, FileData), last.position))
