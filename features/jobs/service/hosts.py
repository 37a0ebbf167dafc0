"""Finds the hosts on which a service with `every_host` must run an instance. Pure. (Kubernetes: DaemonSet; Nomad:
system jobs)

Offers cannot tell: a full host makes none, and it should show as a missing instance. So the scheduler lists the agents.
"""

import json
from collections.abc import Collection, Sequence

from mesos_actor.actors.constraints import Constraint, site_of_row
from mesos_actor.protocol.ids import AgentId
from mesos_actor.protocol.messages.clients import QueryResult
lazy from mesos_actor.protocol.rows.hosts import HostRow

ASK_AGAIN_US = 3_000_000
"""The pause after each page of agents, so that a large cluster costs its leader no more a second than a small one."""
_ADMITTED = ("active", "disconnected", "recovering")
_CLOSED = ("cordoned", "draining", "drained", "down")


class MatchingHosts:
    """A poller that lists the agents, a page at a time, to find those that a service with `every_host` belongs on."""

    def __init__(self) -> None:
        self.ask_at_us = 0
        self.after = ""
        """The cursor of the page to ask for."""
        self._found: dict[AgentId, bool] = {}

    def next_query_id(self, now_us: int) -> str:
        """Return the id of the query to send now; empty if it is too early."""
        if now_us < self.ask_at_us:
            return ""
        self.ask_at_us = now_us + ASK_AGAIN_US
        return f"hosts-{self.after}"

    def apply_rows(
        self, result: QueryResult, constraints: Sequence[Constraint], occupied: Collection[AgentId]
    ) -> dict[AgentId, bool] | None:
        """Take in a page. After the last, returns the agents that should have an instance, and whether each takes new
        tasks. One that does not counts only while it has an instance."""
        if result.operation_id != f"hosts-{self.after}":
            return None

        rows: list[HostRow] = [json.loads(row) for row in result.rows]
        for row in rows:
            agent_id = row["agent_id"]
            is_open = row["mode"] not in _CLOSED
            site = site_of_row(row)
            counts = row["state"] in _ADMITTED and (is_open or agent_id in occupied)
            if counts and all(constraint.holds_at(site) for constraint in constraints):
                self._found[agent_id] = is_open

        self.after = result.next
        if result.next:
            return None

        found = self._found
        self._found = {}
        return found
