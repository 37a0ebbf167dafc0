"""Detects problems with hosts: their conditions, their absences, and drains and moves that do not end."""

from collections.abc import Container, Iterator, Sequence
from itertools import islice
from typing import NamedTuple

from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.actors.conditions import lasting
from mesos_actor.actors.master_parts.inspection.queries import View, may_see_losses
from mesos_actor.actors.master_parts.problems.obstacles import AWAY_GRACE_US, start_agent_command
from mesos_actor.actors.master_parts.problems.problem import Problem, command, counted, named, sentence
from mesos_actor.actors.master_parts.state.entries import AgentEntry
from mesos_actor.actors.master_parts.state.losses import at_stake
from mesos_actor.actors.master_parts.state.move_rules import is_held, peer_of
from mesos_actor.actors.master_parts.state.reinstalled_hosts import find_superseded, find_unlisted
from mesos_actor.actors.master_parts.state.slow_hosts import SlowHosts
from mesos_actor.protocol.access import first_role
from mesos_actor.protocol.ids import AgentId
from mesos_actor.protocol.messages.health import (
    CRASHES,
    DISK_HANGS,
    ENGINE,
    FEWER_RESOURCES,
    FIREWALL,
    GPUS,
    HEALTH_CHECK,
    LAUNCHER,
    NOEXEC,
    PYTHON,
    UNCHECKED,
)
from mesos_actor.protocol.messages.hosts import HOST_STOPS
from mesos_actor.protocol.messages.registry import AgentRecord
from mesos_actor.protocol.messages.values import Condition
from mesos_actor.protocol.slowness import timings_text

MAX_HELD = 20
"""The most stalled removals of hosts, and the most stalled moves of volumes, that get a problem each."""
DRAIN_GRACE_US = 600 * SECOND_US
"""The time by which a drain must overrun its deadline to be reported as a problem."""
_CONDITIONS = {
    "disk-full": ("a full disk", "Free space on the file system of the agent's work directory."),
    "disk-read-only": ("a read-only disk", "Repair the file system, and mount it for writing."),
    LAUNCHER: ("a launcher that does not answer", "Read launcher/launcher.log in the agent's work directory."),
    "recovery": ("not recovered its tasks", "Check the launcher and Docker on the host."),
    "work_directory": ("lost its work directory", "Move the directory back."),
    "address": ("lost its address", "Give the host its address back, or start the agent with the new one."),
    "address-taken": ("the address of another agent", "Start the agent with --advertise and an address of its own."),
    "clock": ("a changed clock", "Restart the agent; its tasks keep running."),
    "slow-sync": ("a slow disk", "Check the disks of the work directory and the volumes. The tasks finish afterwards."),
    "image-copies": (
        "to copy an image, which takes time and disk",
        "If a layer is the cause, build the image again. The agent's log has the details, as image_copied.",
    ),
    "exit-log": ("a damaged exit log", "Check the host's disk."),
    HEALTH_CHECK: ("failed the health check", "Repair the host. The host takes work again when the check passes."),
    UNCHECKED: ("not finished the first health check", "Wait for the check, at most for health_check_timeout."),
    NOEXEC: (
        "a work directory with noexec",
        "Mount the work directory without noexec, or give the agent another work directory.",
    ),
    FIREWALL: ("a firewall that drops forwarded packets", "Let the firewall forward to and from the links ma*."),
    ENGINE: ("a Docker Engine that does not answer", "Start the engine. Until then, its tasks go to other hosts."),
    DISK_HANGS: ("a disk that hangs", "Check the disk. After three minutes, the host's work may move to other hosts."),
    PYTHON: ("a Python that does not start", "Repair the installation, and restart the agent. Its tasks run on."),
    CRASHES: ("crashed again and again", "Repair the host. To use it again at once: mesos-actor uncordon"),
    GPUS: ("lost GPUs", "Check the cards and their driver. The GPUs that are left are still used."),
    FEWER_RESOURCES: ("fewer resources than last time", "Repair the host, or accept that with: mesos-actor uncordon"),
}
"""Kind of condition -> (what the host has, the remedy)."""


class _Absence(NamedTuple):
    """The texts of the problem about hosts that are unreachable for one cause."""

    of_one: str
    of_many: str
    """The end of the title after a number of hosts. `of_one` is the end after one host's name."""
    text: str
    remedy: str


_MAY_MOVE = "Jobs may now run this host's tasks elsewhere."
_ABSENCES = {
    HOST_STOPS: _Absence(
        of_one="is stopped",
        of_many="are stopped",
        text="The host was stopped cleanly, so no job has used a retry.",
        remedy="Start the host or its agent again.",
    ),
    DISK_HANGS: _Absence(
        of_one="has a disk that hangs",
        of_many="have disks that hang",
        text=_MAY_MOVE,
        remedy="Check the disk of the agent's work directory. The host returns by itself when the disk answers.",
    ),
    LAUNCHER: _Absence(
        of_one="has a launcher that does not answer",
        of_many="have launchers that do not answer",
        text=_MAY_MOVE,
        remedy="Look for a disk that hangs, and read launcher/launcher.log in the agent's work directory. The host "
        "returns by itself when the launcher answers.",
    ),
}
"""The texts for unreachable hosts, by the cause that the agent reported before its absence."""
_UNEXPLAINED = _Absence(
    of_one="is unreachable",
    of_many="are unreachable",
    text=_MAY_MOVE,
    remedy="Check the host, its disk and its agent. If the host will never return, mark it gone.",
)


def of_agents(view: View) -> Iterator[Problem]:
    """Yield the problems of all agents. Agents that an operator has drained may be away."""
    cluster = view.cluster
    away: list[AgentEntry] = []
    conditions: dict[str, list[tuple[AgentEntry, Condition]]] = {}
    troubled = (agent for agent in cluster.agents.values() if agent.conditions or not agent.connected)
    for agent in view.asked_first(troubled):
        if agent.connected:
            for condition in agent.conditions:
                conditions.setdefault(condition.kind, []).append((agent, condition))
        elif not (agent.drained or agent.down) and view.now_us - _away_us(view, agent) >= AWAY_GRACE_US:
            away.append(agent)
    if FIREWALL in conditions and not _has_bridge_work(view):
        del conditions[FIREWALL]
    yield from map(_of_condition, conditions.values())
    yield from _slow_hosts(view)

    superseded = find_superseded(cluster)
    unlisted = find_unlisted(cluster) if superseded else set[AgentId]()
    away = [agent for agent in away if agent.agent_id not in unlisted]
    if away:
        yield _explain_superseded(_disconnected(view, away), away, superseded)
    yield from _unreachable(view, superseded, unlisted)
    yield from _slow_drains(view)
    if may_see_losses(view):
        yield from islice(_held_removals(view), MAX_HELD)
    yield from islice(_held_volumes(view), MAX_HELD)
    if view.lacks_hosts and view.now_us - view.elected_us >= AWAY_GRACE_US:
        yield Problem(
            kind="no-agents",
            severity="critical",
            title="The cluster has no hosts",
            text="No task can run.",
            remedy="Add a host with: mesos-actor invite agent",
            command=start_agent_command(view),
        )


def _has_bridge_work(view: View) -> bool:
    is_kept_off_host = view.cluster.access.is_kept_off_host_network
    return any(
        FIREWALL in job.obstacles or is_kept_off_host(job.info.principal, first_role(job.info))
        for job in view.cluster.frameworks.values()
    )


def _away_us(view: View, agent: AgentEntry) -> int:
    return agent.disconnected_us or view.elected_us


def _subject(names: Sequence[str], singular: str, many: str) -> str:
    return f"{names[0]} {singular}" if len(names) == 1 else f"{len(names):,} hosts {many}"


def _listed(names: Sequence[str]) -> str:
    return f"{named(names)}. " if len(names) > 1 else ""


def _of_condition(found: Sequence[tuple[AgentEntry, Condition]]) -> Problem:
    (agent, condition) = found[0]
    names = [agent.info.hostname for agent, _ in found]
    has, remedy = _CONDITIONS.get(condition.kind, (f"the condition {condition.kind}", "Check the host."))
    blocks = any(condition.blocks_launches for _, condition in found)
    return Problem(
        kind=f"agent-{condition.kind}",
        severity="critical" if blocks else "warning",
        title=_subject(names, f"has {has}", f"have {has}"),
        text=_listed(names) + sentence(condition.text) + (" No new task starts there." if blocks else ""),
        remedy=remedy,
        command=command("why", names[0]),
        since_us=min(condition.since_us + entry.shift_us for entry, condition in found),
        count=len(found),
        agent_id=agent.agent_id,
    )


def _slow_hosts(view: View) -> Iterator[Problem]:
    cluster = view.cluster
    if slow := list(filter(cluster.speeds.has_slow_disk, cluster.speeds.disks.slow)):
        remedy = "Check the disk of the agent's work directory. Until it is quick again, other hosts get work first."
        yield _of_slowness(view, cluster.speeds.disks, slow, "disk", "writes took", remedy)
    if slow := list(cluster.speeds.processors.slow):
        remedy = "Look for a throttled or overloaded processor, and for swapping. The host still gets work."
        yield _of_slowness(view, cluster.speeds.processors, slow, "processor", "timers were late by", remedy)


def _of_slowness(view: View, speeds: SlowHosts, slow: list[AgentId], part: str, samples: str, remedy: str) -> Problem:
    slow = [agent.agent_id for agent in view.asked_first(view.cluster.agents[agent_id] for agent_id in slow)]
    names = [view.cluster.agents[agent_id].info.hostname for agent_id in slow]
    figure = timings_text(speeds.timings[slow[0]])
    return Problem(
        kind=f"agent-slow-{part}",
        severity="warning",
        title=_subject(names, f"has a slow {part}", f"have slow {part}s"),
        text=f"{_listed(names)}On {names[0]}, the agent's last {samples} {figure}. Other hosts are much quicker.",
        remedy=remedy,
        command=command("why", names[0]),
        since_us=min(speeds.slow[agent_id] for agent_id in slow),
        count=len(slow),
        agent_id=slow[0],
    )


def _disconnected(view: View, away: Sequence[AgentEntry]) -> Problem:
    names = [agent.info.hostname for agent in away]
    tasks = sum(len(agent.tasks) for agent in away)
    text = f"The state of {counted(tasks, 'task')} is unknown." if tasks else "No new task starts there."
    if view.now_us < view.outage_until_us and 2 * len(away) > len(view.cluster.agents):
        left = lasting(view.now_us, view.outage_until_us)
        text += (
            f" Most hosts are missing at once, so the leader suspects the network, and gives no host up {left} more."
        )
    elif view.held_removals:
        text += " So many hosts are missing that no host is marked unreachable (recovery_removal_limit_permille)."
    return Problem(
        kind="agent-disconnected",
        severity="critical" if tasks or 2 * len(away) >= len(view.cluster.agents) else "warning",
        title=_subject(names, "is disconnected", "are disconnected"),
        text=_listed(names) + text,
        remedy="Start the agent again, or repair the network. Running tasks survive an agent's restart.",
        command=command("hosts"),
        since_us=min(_away_us(view, agent) for agent in away),
        count=len(away),
        agent_id=away[0].agent_id,
    )


def _explain_superseded(
    problem: Problem, away: Sequence[AgentEntry | AgentRecord], superseded: Container[AgentId]
) -> Problem:
    """Add to the problem of agents that are away what to do if one of their hosts has another agent now."""
    former = next((agent for agent in away if agent.agent_id in superseded), None)
    if former is None:
        return problem

    text = f"{problem.text} {former.info.hostname} has a new agent, but its former agent still has tasks or data."
    remedy = (
        "If the disk of its work directory was not mounted, stop the new agent, mount the disk, and start the agent. "
        "If the host was installed anew, mark the former agent gone."
    )
    return replace(problem, text=text, remedy=remedy, command=command("gone", former.agent_id))


def _unreachable(view: View, superseded: Container[AgentId], unlisted: Container[AgentId]) -> Iterator[Problem]:
    cluster = view.cluster
    lost = [agent for agent in cluster.inactive_agents.values() if agent.state == "unreachable"]
    lost = [agent for agent in lost if not _is_told_by_drain(agent) and not cluster.schedule.is_down(agent.info)]
    lost = view.asked_first(agent for agent in lost if agent.agent_id not in unlisted)
    causes = {agent_id: kind for agent_id, kind in cluster.absences.items() if agent_id not in superseded}
    for cause, absence in _ABSENCES.items():
        if absent := [agent for agent in lost if causes.get(agent.agent_id) == cause]:
            yield _of_absence(absent, absence, command("hosts"))

    lost = [agent for agent in lost if agent.agent_id not in causes]
    if lost:
        absence = _UNEXPLAINED
        line = command("gone", lost[0].agent_id)
        if any(agent.volumes for agent in lost):
            absence = absence._replace(remedy=f"{absence.remedy} That destroys the volumes there.")
            line = command("volume", "list")
        yield _explain_superseded(_of_absence(lost, absence, line), lost, superseded)


def _is_told_by_drain(agent: AgentRecord) -> bool:
    """Whether the absence of a drained agent is expected, or is named by `_held_removals`."""
    drain = agent.cordon.drain if agent.cordon else None
    return drain is not None and (not drain.mark_gone or agent.info.ephemeral or bool(at_stake(agent, drain.lose)))


def _of_absence(absent: Sequence[AgentRecord], absence: _Absence, line: str) -> Problem:
    names = [agent.info.hostname for agent in absent]
    return Problem(
        kind="agent-unreachable",
        severity="warning",
        title=_subject(names, absence.of_one, absence.of_many),
        text=_listed(names) + absence.text,
        remedy=absence.remedy,
        command=line,
        since_us=min(agent.since_us for agent in absent),
        count=len(absent),
        agent_id=absent[0].agent_id,
    )


def _held_volumes(view: View) -> Iterator[Problem]:
    """Yield a problem for each move that has lost its other host at the moment of the switch."""
    for agent in view.cluster.agents.values() if view.cluster.has_ledgers else ():
        for move in agent.moves:
            if move.volume_ids and is_held(move.phase, peer_of(view.cluster, move)):
                name = move.volume_ids[0]
                yield Problem(
                    kind="volume-held",
                    severity="critical",
                    title=f"the volume {name} has lost a host during its move",
                    text=f"{agent.info.hostname} has a complete copy, without what was written after the move began.",
                    remedy="Use that copy, and restore a backup over it if that is newer.",
                    command=command("volume", "move", name, "--role", move.role, "--to", agent.agent_id),
                    agent_id=agent.agent_id,
                    role=move.role,
                )


def _held_removals(view: View) -> Iterator[Problem]:
    """Yield a problem for each host that a drain was to remove, and that now waits for an operator."""
    waiting: list[AgentEntry | AgentRecord] = [agent for agent in view.cluster.vacating.values() if agent.drained]
    waiting += (agent for agent in view.cluster.inactive_agents.values() if agent.state == "unreachable")
    for agent in waiting:
        cordon = agent.cordon
        if cordon is None or cordon.drain is None or not cordon.drain.mark_gone:
            continue

        losses = at_stake(agent, cordon.drain.lose)
        if losses:
            options = [word for name in (*cordon.drain.lose, *losses) for word in ("--lose", name)]
            yield Problem(
                kind="removal-held",
                severity="warning",
                title=f"{agent.info.hostname} is not removed",
                text=sentence(f"Removing the host would destroy {'; '.join(losses.values())}"),
                remedy=(
                    "Save volumes with `mesos-actor volume move`. For results, make space on the masters, or copy what "
                    "you need and `mesos-actor files delete` the job. Move the files out of homes. Or accept the loss."
                ),
                command=command("gone", agent.agent_id, *options),
                since_us=cordon.since_us,
                agent_id=agent.agent_id,
            )


def _slow_drains(view: View) -> Iterator[Problem]:
    draining = (
        agent for agent in view.cluster.vacating.values() if agent.deadline_us and agent.connected and not agent.drained
    )
    if slow := view.asked_first(agent for agent in draining if view.now_us > agent.deadline_us + DRAIN_GRACE_US):
        names = [agent.info.hostname for agent in slow]
        tasks = sum(len(agent.tasks) for agent in slow)
        yield Problem(
            kind="drain-overdue",
            severity="warning",
            title=_subject(names, "is still draining", "are still draining"),
            text=f"{_listed(names)}The deadline has passed with {counted(tasks, 'task')} left.",
            remedy="Free up capacity for the replacements, or repeat the drain with --force.",
            command=command("why", names[0]),
            since_us=min(agent.deadline_us for agent in slow),
            count=len(slow),
            agent_id=slow[0].agent_id,
        )
