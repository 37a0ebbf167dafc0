"""Pauses the HTTP requests of a team that takes too much of a process's time, by the rules of transport/stalls.py."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping

from ....protocol.ids import Address, Node, Principal
from ....protocol.messages.base import Message
from ....protocol.messages.http import HttpRequest
from ....transport.stalls import Stalls
from .fair_queue import FairQueue

LONG_STEP_NS = 30_000_000
"""A longer step is a stall. Decoding and converting a call takes much longer than the leader's work on it."""


class TeamMeter:
    """The transport.Meter of a process that serves HTTP. A team pays for its requests, and for the messages to the
    actors in `subscribers`, which maps each to its principal. `team_of` is as `Access.timed_team`."""

    def __init__(
        self,
        has_teams: Callable[[], bool],
        team_of: Callable[[Principal], str],
        subscribers: Mapping[Address, Principal],
    ) -> None:
        self._has_teams, self._team_of, self._subscribers = has_teams, team_of, subscribers
        self._stalls = Stalls(LONG_STEP_NS)
        self.queue = FairQueue(team_of=team_of, has_teams=has_teams)
        """The queue for the HTTP server."""

    def has_teams(self) -> bool:
        return self._has_teams()

    def payer_of(self, to: Address, sender: Address, principal: Principal, message: Message) -> str:
        client = message.principal if isinstance(message, HttpRequest) else self._subscribers.get(to)
        return "" if client is None else self._team_of(client)

    def charge(self, node: Node, team: str, cpu_ns: int, elapsed_ns: int) -> None:
        now_us = time.monotonic_ns() // 1_000
        self._stalls.charge(team, cpu_ns, elapsed_ns, now_us)
        if pause_us := self._stalls.pause_us(team, now_us):
            self.queue.pause(team, pause_us / 1e6)
