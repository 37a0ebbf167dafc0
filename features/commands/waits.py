"""Tells the user about waiting jobs that will not start by themselves: no master answers, or no agent suits them."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable
from typing import Any

from ...actors.constraints import first_unmet
from ...actors.framework import Framework
from ...protocol.errors import InvalidInput
from ...protocol.ids import OfferId, Role
from ...protocol.messages.values import Offer
from ...protocol.resources.bundle import Attributes, Resources
from .queues import Queues

WAITS = "waits"
"""Name of the timer and of the query."""
FIRST_LOOK_S = 5.0
NEXT_LOOK_S = 30.0


class Waits:
    """Calls `tell` with a reason, and again only when the reason changes."""

    def __init__(self, framework: Framework, queues: Queues, tell: Callable[[str], None]) -> None:
        self._framework = framework
        self._queues = queues
        self._tell = tell
        self._looking = False
        self._told = ""

    def watch(self) -> None:
        """Begin to look at the queues, until they are empty."""
        if not self._looking:
            self._looking = True
            self._framework.set_timer(WAITS, FIRST_LOOK_S)

    def on_timer(self) -> None:
        """Ask for the agents if jobs still wait."""
        self._looking = bool(self._queues)
        if not self._looking:
            self._told = ""
            return
        self._framework.set_timer(WAITS, NEXT_LOOK_S)
        if self._framework.connected:
            self._framework.query("agents", {"state": "active"}, WAITS)
        else:
            self._say("no master answers; is one running (mesos-actor start), and is this its key?")

    def on_agents(self, rows: Iterable[str]) -> None:
        """Report the oldest job that none of these agents could run even if it were idle."""
        try:
            agents = [_as_offer(json.loads(row)) for row in rows]
        except InvalidInput as error:  # a newer master's row must not end the jobs
            self._say(f"jobs wait, and the list of agents cannot be read: {error}")
            return
        for run, group in self._queues.fronts():
            allowed = [agent for agent in agents if first_unmet(group.constraints, agent) is None]
            if not agents:
                self._say("there is no agent; start one with: mesos-actor start --masters HOST:PORT --as agent")
            elif not allowed:
                unmet = first_unmet(group.constraints, agents[0])
                self._say(f"no agent meets the constraints of {run.job_id}, such as {unmet}")
            elif not any(group.fill(agent.resources, 1)[0] for agent in allowed):
                self._say(f"no agent is big enough for {run.job_id}, which needs {group.resources}; ask for less")
            else:
                continue
            return

    def _say(self, why: str) -> None:
        if why != self._told:
            self._told = why
            self._tell(why)


def _as_offer(row: dict[str, Any]) -> Offer:
    """An offer of all that the agent in this row of the query has."""
    resources, attributes = (
        ";".join(f"{name}:{value}" for name, value in row[field].items()) for field in ("resources", "attributes")
    )
    where = (OfferId(""), row["agent_id"], row["hostname"], Role("*"))
    return Offer(*where, Resources.parse(resources), Attributes.parse(attributes), isolation=row["isolation"])
