"""The row of the query `status`."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from operator import attrgetter

from ....protocol.resources.bundle import total
from ..membership.agent_conditions import lasting
from ..tables.entries import AgentEntry
from .queries import Row, View, agent_mode, agent_state, amounts

MAX_WARNINGS = 10
MAX_HOSTS = 3
"""Limit on warnings in `status`, and on hosts listed per warning."""


def status_row(view: View) -> Row:
    """The cluster in one row."""
    cluster = view.cluster
    agents: Counter[str] = Counter(agent_state(agent) for agent in cluster.agents.values())
    agents.update(record.state for record in cluster.inactive_agents.values())
    ordered = (agent for agent in cluster.agents.values() if agent.cordon or agent.agent_id in cluster.vacating)
    modes = Counter(agent_mode(cluster, agent) for agent in ordered)
    connected = sum(map(attrgetter("connected"), cluster.frameworks.values()))
    tasks: Counter[str] = Counter()
    for framework in view.viewer.frameworks():
        tasks.update(map(attrgetter("state"), framework.tasks.values()))
    # Disconnected agents do not count as capacity, even if tasks still run there.
    here = [agent for agent in cluster.agents.values() if agent.connected]
    return {
        "cluster_id": view.cluster_id,
        "leader": view.leader,
        "master_id": view.master_id,
        "term": view.term,
        "agents": {state: agents[state] for state in ("active", "disconnected", "recovering", "unreachable", "gone")},
        "agent_modes": dict(sorted(modes.items())),
        "frameworks": {
            "active": connected,
            "disconnected": len(cluster.frameworks) - connected,
            "removed": len(cluster.removed),
        },
        "tasks": dict(sorted(tasks.items())),
        "offers": len(view.offers),
        "resources": amounts(total(agent.total for agent in here)),
        "used": amounts(total(used for agent in here for used in agent.used.values())),
        "offered": amounts(total(outstanding.offer.resources for outstanding in view.offers.all())),
        "pending_operations": view.pending_operations,
        "held_removals": view.held_removals,
        "warnings": [
            *(f"{one.text} ({lasting(one.since_us, view.now_us)})" for one in view.conditions),
            *_warnings(here, view.now_us),
        ],
        "other_warnings": _warnings(here, view.now_us, with_conditions=False),
        "now_us": view.now_us,
    }


def _warnings(agents: Iterable[AgentEntry], now_us: int, with_conditions: bool = True) -> list[str]:
    """The agents' warnings for operators: each text once, with the hosts that report it. Conditions are also
    problems, so `other_warnings`, which `status` prints below its problems, is without them."""
    hosts: dict[str, list[str]] = {}
    since_us: dict[str, int] = {}
    for agent in agents:
        if agent.info.warning:
            hosts.setdefault(agent.info.warning, []).append(agent.info.hostname)
        for condition in agent.conditions if with_conditions else ():
            hosts.setdefault(condition.text, []).append(agent.info.hostname)
            begun_us = condition.since_us + agent.shift_us
            since_us[condition.text] = min(begun_us, since_us.get(condition.text, now_us))
    shown = []
    for text, names in list(hosts.items())[:MAX_WARNINGS]:
        more = f" and {len(names) - MAX_HOSTS} more" if len(names) > MAX_HOSTS else ""
        age = f" ({lasting(since_us[text], now_us)})" if text in since_us else ""
        shown.append(f"{', '.join(names[:MAX_HOSTS])}{more}: {text}{age}")
    if len(hosts) > MAX_WARNINGS:
        shown.append(f"and {len(hosts) - MAX_WARNINGS} other warnings: see `agents --json`")
    return shown
