"""Explains to the user, after a delay, why none of the submitted calls is running."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable

from ....actors.framework import Framework
from ....protocol.resources.bundle import Resources

WAITS = "waits"
"""Name of the timer and of the query to the master."""
FIRST_LOOK_S = 5.0
NEXT_LOOK_S = 30.0
"""Interval between checks after the first. The reason is reported again only if it changes."""


class CallWaits:
    """Finds out why the calls of `framework` wait. They need `wanted` on one agent; `tell` reports the reason."""

    def __init__(self, framework: Framework, wanted: Resources, masters: str, tell: Callable[[str], None]) -> None:
        self._framework = framework
        self._wanted = wanted
        self._masters = masters
        self._tell = tell
        self._waiting = False
        self._told = ""

    def see(self, waiting: bool) -> None:
        """Record whether calls are queued while none is running."""
        if waiting != self._waiting:
            self._waiting = waiting
            self._told = ""
            if waiting:
                self._framework.set_timer(WAITS, FIRST_LOOK_S)
            else:
                self._framework.cancel_timer(WAITS)

    def on_timer(self) -> None:
        """Look for the reason why calls are still waiting."""
        self._framework.set_timer(WAITS, NEXT_LOOK_S)
        if self._framework.connected:
            self._framework.query("agents", {"state": "active"}, WAITS)
        else:
            self._say(f"no master answers at {self._masters}; is one running (mesos-actor start), and is this its key?")

    def on_agents(self, rows: Iterable[str]) -> None:
        """Report the reason, given the list of active agents."""
        if not self._waiting:
            return
        agents = [json.loads(row)["resources"] for row in rows]
        if not agents:
            self._say("there is no agent; start one with: mesos-actor start --masters HOST:PORT --as agent")
        elif any(_resources(agent).take(self._wanted) is not None for agent in agents):
            self._say(f"all agents are in use; see: mesos-actor why {self._framework.framework_id}")
        else:
            largest = max(agents, key=lambda agent: (agent.get("cpus", 0), agent.get("mem", 0)))
            self._say(
                f"no agent is big enough: a call takes {self._wanted} with its worker, the largest agent has "
                f"{_resources(largest)}; give the executor smaller `cpus` and `mem_mb`"
            )

    def _say(self, why: str) -> None:
        if why != self._told:
            self._told = why
            self._tell(f"no call runs yet: {why}")


def _resources(amounts: dict[str, int | float | str]) -> Resources:
    return Resources.parse(";".join(f"{name}:{amount}" for name, amount in amounts.items()))
