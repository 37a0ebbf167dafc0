"""Among several teams, large answers are built in slices, so that no team's read stops the process for the others.

Teams take turns by slices. A team's reads run one after the other, so it has at most one unfinished answer in memory.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from msgspec.structs import replace

from ...actors.actor import Context
from ...actors.composition import timer
from ...protocol.access import Access
from ...protocol.ids import Principal
from ...protocol.messages.http import HttpRequest, HttpResponse
from .answers import HTTP, JSON, Defect, only_reading, refuse
from .errors import CallError
from .pieces import Pieces, finished, gathered
from .slice_turns import SLICE_COST, SliceTurns

MAX_READS_PER_TEAM = 256
"""Limit on a team's unanswered reads. A further one gets 503."""
MAX_JOINED_BYTES = 1 << 20
"""A longer answer stays in blocks, which the HTTP server compresses and writes one by one."""
TIMER = "read-slice"

Begin = Callable[[Context], Pieces]
"""Starts a read. Its pieces must not depend on state that later messages change."""
Finish = Callable[[Context, bytes, tuple[bytes, ...]], None]
"""Sends an answer, which is either whole or in blocks."""
Fail = Callable[[Context, Defect], None]
"""Ends the exchange without an answer."""


class _Read(NamedTuple):
    principal: Principal
    begin: Begin
    finish: Finish
    fail: Fail


class _TeamReads:
    """One team's reads by exchange, oldest first, and the progress of the oldest."""

    def __init__(self) -> None:
        self.reads: dict[int, _Read] = {}
        self.pieces: Pieces | None = None
        self.blocks: list[bytes] = []


class SlicedReads:
    """Runs reads. `from_copy` wraps the pieces of a principal's sliced read, to give them a state that is constant."""

    def __init__(
        self, access: Callable[[], Access], from_copy: Callable[[Principal, Pieces], Pieces] = lambda _, pieces: pieces
    ) -> None:
        self._access = access
        self._from_copy = from_copy
        self._turns = SliceTurns[_TeamReads](TIMER, self._slice)
        self._teams = self._turns.waiting

    def answer(self, ctx: Context, request: HttpRequest, build: Callable[[], Pieces], kind: str = JSON) -> None:
        """Answer with the pieces of `build()`, of the media type `kind`. Raises CallError as `run` does."""
        waiting = replace(request, body=b"")  # a team's waiting bodies could take gigabytes

        def finish(ctx: Context, body: bytes, blocks: tuple[bytes, ...]) -> None:
            ctx.send(HTTP, HttpResponse(waiting.exchange, 200, (("Content-Type", kind),), body, blocks=blocks))

        self.run(ctx, request, lambda _ctx: build(), finish, lambda ctx, error: refuse(ctx, waiting, error))

    def run(self, ctx: Context, request: HttpRequest, begin: Begin, finish: Finish, fail: Fail) -> None:
        """Run a read: at once if it is short, or unless there are several teams. Raises CallError (503) if the team has
        too many."""
        access = self._access()
        if access.team_count < 2:
            try:
                with only_reading():
                    finish(ctx, b"".join(finished(gathered(begin(ctx)))), ())
            except Defect as error:
                fail(ctx, error)
            return
        name = access.home_of(request.principal)
        team = self._teams.setdefault(name, _TeamReads())
        if len(team.reads) >= MAX_READS_PER_TEAM:
            raise CallError(503, f"Your team has {MAX_READS_PER_TEAM} unanswered requests for the state; wait for one")
        team.reads[request.exchange] = _Read(request.principal, begin, finish, fail)
        if len(team.reads) == 1:
            self._slice(ctx, name)
            self._turns.on_added(ctx, name)

    def gone(self, exchange: int) -> None:
        """Forget the read of a client that has disconnected."""
        for name, team in self._teams.items():
            if exchange in team.reads:
                self._forget(name, exchange)
                return

    @timer(TIMER)
    def on_timer(self, ctx: Context, _rest: str) -> None:
        self._turns.on_timer(ctx)

    def _slice(self, ctx: Context, name: str) -> None:
        team = self._teams[name]
        exchange, read = next(iter(team.reads.items()))
        try:
            with only_reading():
                if not self._go_on(ctx, team, read):
                    return
        except Defect as error:
            read.fail(ctx, error)
        self._forget(name, exchange)

    def _go_on(self, ctx: Context, team: _TeamReads, read: _Read) -> bool:
        """Build one slice. Returns whether that was the last, and the answer is sent."""
        if team.pieces is None:
            team.pieces = self._from_copy(read.principal, read.begin(ctx))
        cost = 0
        for piece in team.pieces:
            if isinstance(piece, bytes):
                team.blocks.append(piece)
            elif (cost := cost + piece) >= SLICE_COST:
                return False
        if sum(map(len, team.blocks)) > MAX_JOINED_BYTES:
            read.finish(ctx, b"", tuple(team.blocks))
        else:
            read.finish(ctx, b"".join(team.blocks), ())
        return True

    def _forget(self, name: str, exchange: int) -> None:
        team = self._teams[name]
        if exchange == next(iter(team.reads)):
            team.pieces, team.blocks = None, []
        del team.reads[exchange]
        if not team.reads:
            del self._teams[name]
