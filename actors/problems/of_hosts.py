"""Problems of masters and agents. Agents with the same problem share one row."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from ...protocol.ids import node_of
from ...protocol.messages.raft import DISK_CONDITION, SILENT_CONDITION
from ...protocol.messages.values import Condition
from ..actor import SECOND_US
from ..master_parts.inspection.queries import View
from ..master_parts.tables.entries import AgentEntry
from .problem import Problem, command, counted, named, sentence

AWAY_GRACE_US = 5 * SECOND_US
"""An agent that restarts, or looks for a new leader, is back within this time."""
DRAIN_GRACE_US = 600 * SECOND_US
"""A drain is reported once it has overrun its deadline by this much."""
_CONDITIONS = {
    "disk-full": ("a full disk", "Free space on the file system of the agent's work directory."),
    "disk-read-only": ("a read-only disk", "Repair the file system, and mount it for writing."),
    "launcher": ("a launcher that does not answer", "Read launcher/launcher.log in the agent's work directory."),
    "recovery": ("not recovered its tasks", "Check the launcher and Docker on the host."),
    "work_directory": ("lost its work directory", "Move the directory back."),
    "clock": ("a changed clock", "Restart the agent; its tasks keep running."),
    "exit-log": ("a damaged exit log", "Check the host's disk."),
}
"""Kind of condition -> (what the host has, the remedy)."""


def of_masters(view: View) -> Iterator[Problem]:
    """Yield a problem for each condition that the leader's registry reports."""
    for one in view.conditions:
        what, _, name = one.kind.partition(" of ")
        if what == DISK_CONDITION:
            yield _of_disk(name, one, leads=node_of(view.leader) == f"tcp://{name}")
            continue
        is_silent = what == SILENT_CONDITION
        yield Problem(
            kind="master-silent" if is_silent else f"master-{what}",
            severity="warning",
            title=f"Master {name} does not answer" if is_silent else f"The {what} of master {name} needs attention",
            text=sentence(one.text.partition(" is silent: ")[2] or one.text),
            remedy="Start it again on its work directory, or repair the network." if is_silent else "Check that host.",
            command=command("masters"),
            since_us=one.since_us,
        )


def _of_disk(name: str, condition: Condition, leads: bool) -> Problem:
    consequence = " The cluster refuses new agents and frameworks." if leads else ""
    return Problem(
        kind="master-disk",
        severity="critical" if leads else "warning",
        title=f"Master {name} has a full or read-only disk",
        text=sentence(condition.text.removeprefix(f"master {name}: ")) + consequence,
        remedy="Free space on the file system of the master's work directory, or mount it for writing.",
        command=command("masters"),
        since_us=condition.since_us,
    )


def of_agents(view: View) -> Iterator[Problem]:
    """Yield the problems of all agents. Agents that an operator has drained may be away."""
    cluster = view.cluster
    away: list[AgentEntry] = []
    conditions: dict[str, list[tuple[AgentEntry, Condition]]] = {}
    for agent in [one for one in cluster.agents.values() if one.conditions or not one.connected]:
        if agent.connected:
            for condition in agent.conditions:
                conditions.setdefault(condition.kind, []).append((agent, condition))
        elif not (agent.drained or agent.down) and view.now_us - _away_us(view, agent) >= AWAY_GRACE_US:
            away.append(agent)
    yield from map(_of_condition, conditions.values())
    if away:
        yield _disconnected(view, away)
    yield from _unreachable(view)
    yield from _slow_drains(view)
    if not cluster.agents and view.now_us - view.elected_us >= AWAY_GRACE_US:
        yield Problem(
            kind="no-agents",
            severity="critical",
            title="The cluster has no agents",
            text="No task can run.",
            remedy="Start an agent on a host that has the cluster's key.",
            command=command("start", "--as", "agent", "--masters", node_of(view.leader).removeprefix("tcp://")),
        )


def _away_us(view: View, agent: AgentEntry) -> int:
    return agent.disconnected_us or view.elected_us


def _subject(names: Sequence[str], one: str, many: str) -> str:
    return f"{names[0]} {one}" if len(names) == 1 else f"{len(names):,} hosts {many}"


def _listed(names: Sequence[str]) -> str:
    return f"{named(names)}. " if len(names) > 1 else ""


def _of_condition(found: Sequence[tuple[AgentEntry, Condition]]) -> Problem:
    (agent, condition), names = found[0], [one.info.hostname for one, _ in found]
    has, remedy = _CONDITIONS.get(condition.kind, (f"the condition {condition.kind}", "Check the host."))
    blocks = any(one.blocks_launches for _, one in found)
    return Problem(
        kind=f"agent-{condition.kind}",
        severity="critical" if blocks else "warning",
        title=_subject(names, f"has {has}", f"have {has}"),
        text=_listed(names) + sentence(condition.text) + (" No new task starts there." if blocks else ""),
        remedy=remedy,
        command=command("why", names[0]),
        since_us=min(one.since_us + entry.shift_us for entry, one in found),
        count=len(found),
        agent_id=agent.agent_id,
    )


def _disconnected(view: View, away: Sequence[AgentEntry]) -> Problem:
    names, tasks = [agent.info.hostname for agent in away], sum(len(agent.tasks) for agent in away)
    text = f"The state of {counted(tasks, 'task')} is unknown." if tasks else "No new task starts there."
    if view.held_removals:
        text += " So many are missing that none is marked unreachable (recovery_removal_limit_permille)."
    return Problem(
        kind="agent-disconnected",
        severity="critical" if tasks or 2 * len(away) >= len(view.cluster.agents) else "warning",
        title=_subject(names, "is disconnected", "are disconnected"),
        text=_listed(names) + text,
        remedy="Start the agent again, or repair the network. Running tasks survive an agent's restart.",
        command=command("agents"),
        since_us=min(_away_us(view, agent) for agent in away),
        count=len(away),
        agent_id=away[0].agent_id,
    )


def _unreachable(view: View) -> Iterator[Problem]:
    cluster = view.cluster
    lost = [one for one in cluster.inactive_agents.values() if one.state == "unreachable"]
    lost = [one for one in lost if not (one.cordon and one.cordon.drain) and not cluster.is_down(one.info)]
    if lost:
        names = [one.info.hostname for one in lost]
        yield Problem(
            kind="agent-unreachable",
            severity="warning",
            title=_subject(names, "is unreachable", "are unreachable"),
            text=_listed(names) + "Frameworks were told, and may run the tasks elsewhere.",
            remedy="Start the agent again. If it will never return, mark it gone.",
            command=command("gone", lost[0].agent_id),
            since_us=min(one.since_us for one in lost),
            count=len(lost),
            agent_id=lost[0].agent_id,
        )


def _slow_drains(view: View) -> Iterator[Problem]:
    draining = (one for one in view.cluster.vacating.values() if one.deadline_us and one.connected and not one.drained)
    if slow := [one for one in draining if view.now_us > one.deadline_us + DRAIN_GRACE_US]:
        names, tasks = [one.info.hostname for one in slow], sum(len(one.tasks) for one in slow)
        yield Problem(
            kind="drain-overdue",
            severity="warning",
            title=_subject(names, "is still draining", "are still draining"),
            text=f"{_listed(names)}The deadline has passed with {counted(tasks, 'task')} left.",
            remedy="Make room for the replacements, or repeat the drain with --force.",
            command=command("why", names[0]),
            since_us=min(one.deadline_us for one in slow),
            count=len(slow),
            agent_id=slow[0].agent_id,
        )
