"""The problems of masters, agents and frameworks, derived from the leader's tables, and the queries for them."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Any

from msgspec.structs import asdict, replace

from ...protocol.access import DEFAULT_ROLE
from ...protocol.ids import AgentId, FrameworkId, TaskId, id_number, node_of
from ...protocol.messages.clients import Needs
from ...protocol.messages.containers import ONLY_LOOPBACK
from ...protocol.messages.health import (
    CRASHES,
    DISK_HANGS,
    ENGINE,
    FEWER_RESOURCES,
    FIREWALL,
    GPUS,
    HEALTH_CHECK,
    NOEXEC,
    PYTHON,
    UNCHECKED,
)
from ...protocol.messages.hosts import HOST_STOPS
from ...protocol.messages.jobs import PARENT_LABEL, PLAIN_FRAMEWORK, WORKERS_LABEL, Fault, FaultKind, Progress
from ...protocol.messages.raft import DISK_CONDITION, SILENT_CONDITION
from ...protocol.messages.registry import AgentRecord
from ...protocol.messages.values import Condition
from ...protocol.task_state import NEVER_RAN, TaskState
from ..actor import SECOND_US
from ..conditions import lasting
from ..inspection.consumption import limit_in_the_way
from ..inspection.queries import Candidate, Sources, View, may_see_losses, number_position, status_row
from ..leader_state.entries import AgentEntry, FrameworkEntry
from ..leader_state.losses import at_stake
from ..leader_state.move_rules import is_held, peer_of
from ..leader_state.namesakes import find_superseded, find_unlisted
from ..leader_state.suspects import Suspect
from ..wall_clock import MIN_STEP_US
from .addresses import of_addresses
from .drivers import of_drivers
from .idle_tasks import of_idle_tasks
from .image_volumes import of_image_volumes
from .members import of_expired_users, of_lost_role, of_root_users
from .memory_share import memory_share_rows
from .obstacles import AWAY_GRACE_US, Obstacle, ObstacleFinder, fit_rows, limit_obstacle, start_agent_command
from .problem import MAX_NAMED, MAX_QUOTED_CHARS, Problem, Severity, command, counted, named, quoted, sentence
from .restores import of_awaited_hosts, of_held_jobs, of_newer_copies, of_orphan
from .slow_starts import of_slow_starts

if TYPE_CHECKING:
    from ...protocol.rows.cluster import StatusRow


SUSPICIOUS_FRAMEWORKS = 3
"""A streak with tasks of this many frameworks is reported even without a comparison, which short batches never give."""
SHOWN_US = 600 * SECOND_US
"""How long a streak is reported after its last failure, if no measure is in force."""
MAX_EQUAL_JOBS = 10
MAX_REPEATED_JOBS = 200
"""Of other users' dormant jobs, so many are examined although an earlier one wants the same. Each costs about 0.1 ms,
and a leader that stands still for a second is voted out."""
MAX_SUSPECTS = 20
"""Hosts that get a problem each, the longest streaks first."""
DRAIN_GRACE_US = 600 * SECOND_US
"""A drain is reported once it has overrun its deadline by this much."""
_CONDITIONS = {
    "disk-full": ("a full disk", "Free space on the file system of the agent's work directory."),
    "disk-read-only": ("a read-only disk", "Repair the file system, and mount it for writing."),
    "launcher": ("a launcher that does not answer", "Read launcher/launcher.log in the agent's work directory."),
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
FRAMEWORK_GRACE_US = 5 * SECOND_US
"""After a change of leader, schedulers reconnect within this time."""
FAULT_GRACE_US: dict[FaultKind, int] = {
    "unplaced": 5 * SECOND_US,
    "stranded": 5 * SECOND_US,
    "mount-missing": 10 * SECOND_US,
    "not-scaling": 15 * SECOND_US,
    "unready": 30 * SECOND_US,
    "starved": 60 * SECOND_US,
}
"""How long a fault must last to be a problem: every task waits for an offer, and for its first check."""
WAITING = frozenset({"unplaced", "starved"})
"""The faults of tasks that wait for a host."""
MAX_DEMANDS = 10
"""Demands of one framework that are compared with the hosts."""
MAX_IN_STATUS = 20
"""Problems in the row of `status`; its `problem_count` has the total."""


def of_suspects(view: View) -> Iterator[Problem]:
    """Yield a problem for each such host that no operator has cordoned."""
    cluster = view.cluster
    long = [pair for pair in cluster.suspects.items() if len(pair[1].streak) >= cluster.settings.quarantine_failures]
    long.sort(key=lambda pair: (-pair[1].until_us, -len(pair[1].blames), -len(pair[1].streak)))
    for agent_id, suspect in long[:MAX_SUSPECTS]:
        agent = cluster.agents.get(agent_id)
        is_current = agent_id in cluster.withheld or view.now_us - suspect.last_us < SHOWN_US
        is_alone = 2 * len(long) <= len(cluster.agents)
        if agent and not agent.cordon and is_current:
            found = _of_suspect(view, agent, suspect, is_alone)
            yield from islice(
                (problem for problem in found if not problem.framework_id or view.viewer.sees(problem.framework_id)),
                MAX_NAMED,
            )


def _of_suspect(view: View, agent: AgentEntry, suspect: Suspect, is_alone: bool) -> Iterator[Problem]:
    """Only a problem with a `framework_id` names tasks, so that the others may be shown to everybody."""
    host = agent.info.hostname
    frameworks = len({failure.task.framework_id for failure in suspect.streak})
    problem = partial(
        Problem,
        title=f"{host} fails every task quickly",
        remedy="Cordon the host, and repair it. An uncordon then returns the host to service at once.",
        command=command("cordon", host),
        since_us=min((suspect.streak[0].task.launched_us, *(blame.since_us for blame in suspect.blames.values()))),
        agent_id=agent.agent_id,
    )
    if suspect.until_us:
        text = (
            f"The same tasks succeed elsewhere. The host is quarantined {lasting(view.now_us, suspect.until_us)} more."
        )
        yield problem(kind="agent-quarantined", severity="critical", text=text)
    elif suspect.blames:
        for framework_id, blame in reversed(suspect.blames.items()):
            task = blame.failure.task
            text = f"Tasks of {blame.framework.info.name} fail there, and succeed on other hosts."
            if blame.until_us > view.now_us:
                text += f" The host is withheld from that job {lasting(view.now_us, blame.until_us)} more."
            text += f" Last, {task.task_id}: {(task.last_change.message or task.last_change.reason)[:300]}."
            yield problem(
                kind="agent-withheld", severity="warning", text=text, framework_id=framework_id, task_id=task.task_id
            )
    elif is_alone and frameworks >= SUSPICIOUS_FRAMEWORKS:
        text = f"Its last {len(suspect.streak)} tasks, of {frameworks} jobs, all failed. The host still gets new tasks."
        yield problem(kind="agent-failing", severity="warning", text=text)


def of_masters(view: View) -> Iterator[Problem]:
    """Yield a problem for each condition that the leader's registry reports, for its backlog, and for its clock."""
    if view.behind_since_us:
        yield _of_backlog(view)
    if abs(view.wall_clock.ahead_us) >= MIN_STEP_US:
        yield _of_clock_jump(view)
    for condition in view.conditions:
        what, _, name = condition.kind.partition(" of ")
        if what == DISK_CONDITION:
            yield _of_disk(name, condition, leads=node_of(view.leader) == f"tcp://{name}")
            continue
        is_silent = what == SILENT_CONDITION
        yield Problem(
            kind="master-silent" if is_silent else f"master-{what}",
            severity="warning",
            title=f"Master {name} does not answer" if is_silent else f"The {what} of master {name} needs attention",
            text=sentence(condition.text.partition(" is silent: ")[2] or condition.text),
            remedy="Start the master again on its work directory, or repair the network."
            if is_silent
            else "Check that host.",
            command=command("masters"),
            since_us=condition.since_us,
        )


def _of_backlog(view: View) -> Problem:
    return Problem(
        kind="master-behind",
        severity="warning",
        title="The leading master is behind",
        text="Messages come faster than the master handles them. Running tasks go on, but submissions and starts are "
        "slower.",
        remedy="If this lasts, give the master a core of its own, or combine short jobs into arrays.",
        command=command("masters"),
        since_us=view.behind_since_us,
    )


def _of_clock_jump(view: View) -> Problem:
    ahead_s = round(view.wall_clock.ahead_us / 1_000_000)
    direction = "forward" if ahead_s > 0 else "back"
    return Problem(
        kind="master-clock",
        severity="warning",
        title=f"The clock of the leading master has jumped {abs(ahead_s)} s {direction}",
        text="No timeout is affected. The web page and maintenance windows still go by the former clock.",
        remedy="If the new time is right, restart that master. Its tasks keep running.",
        command=command("masters"),
    )


def _of_disk(name: str, condition: Condition, leads: bool) -> Problem:
    consequence = " The cluster refuses new hosts and jobs." if leads else ""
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
    for agent in [agent for agent in cluster.agents.values() if agent.conditions or not agent.connected]:
        if agent.connected:
            for condition in agent.conditions:
                conditions.setdefault(condition.kind, []).append((agent, condition))
        elif not (agent.drained or agent.down) and view.now_us - _away_us(view, agent) >= AWAY_GRACE_US:
            away.append(agent)
    if FIREWALL in conditions and not _has_bridge_work(view):
        del conditions[FIREWALL]
    yield from map(_of_condition, conditions.values())

    superseded = find_superseded(cluster)
    unlisted = find_unlisted(cluster) if superseded else set[AgentId]()
    away = [agent for agent in away if agent.agent_id not in unlisted]
    if away:
        yield _explain_superseded(_disconnected(view, away), away, superseded)
    yield from _unreachable(view, superseded, unlisted)
    yield from _slow_drains(view)
    if may_see_losses(view):
        yield from islice(_held_removals(view), MAX_SUSPECTS)
    yield from islice(_held_volumes(view), MAX_SUSPECTS)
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
        FIREWALL in job.obstacles or is_kept_off_host(job.info.principal) for job in view.cluster.frameworks.values()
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
    lost = [agent for agent in lost if not (agent.cordon and agent.cordon.drain) and not cluster.is_down(agent.info)]
    lost = [agent for agent in lost if agent.agent_id not in unlisted]
    causes = {agent_id: kind for agent_id, kind in cluster.absences.items() if agent_id not in superseded}
    if stopped := [agent for agent in lost if causes.get(agent.agent_id) == HOST_STOPS]:
        yield _stopped(stopped)
    if hanging := [agent for agent in lost if causes.get(agent.agent_id) == DISK_HANGS]:
        yield _hanging(hanging)
    lost = [agent for agent in lost if agent.agent_id not in causes]
    if lost:
        names = [agent.info.hostname for agent in lost]
        has_volumes = any(agent.volumes for agent in lost)
        warning = " That destroys the volumes there." if has_volumes else ""
        problem = Problem(
            kind="agent-unreachable",
            severity="warning",
            title=_subject(names, "is unreachable", "are unreachable"),
            text=_listed(names) + "Jobs may now run this host's tasks elsewhere.",
            remedy=f"Check the host, its disk and its agent. If the host will never return, mark it gone.{warning}",
            command=command("volume", "list") if has_volumes else command("gone", lost[0].agent_id),
            since_us=min(agent.since_us for agent in lost),
            count=len(lost),
            agent_id=lost[0].agent_id,
        )
        yield _explain_superseded(problem, lost, superseded)


def _stopped(stopped: Sequence[AgentRecord]) -> Problem:
    names = [agent.info.hostname for agent in stopped]
    return Problem(
        kind="agent-unreachable",
        severity="warning",
        title=_subject(names, "is stopped", "are stopped"),
        text=_listed(names) + "The host was stopped cleanly, so no job has used a retry.",
        remedy="Start the host or its agent again.",
        command=command("hosts"),
        since_us=min(agent.since_us for agent in stopped),
        count=len(stopped),
        agent_id=stopped[0].agent_id,
    )


def _hanging(hanging: Sequence[AgentRecord]) -> Problem:
    names = [agent.info.hostname for agent in hanging]
    return Problem(
        kind="agent-unreachable",
        severity="warning",
        title=_subject(names, "has a disk that hangs", "have disks that hang"),
        text=_listed(names) + "Jobs may now run this host's tasks elsewhere.",
        remedy="Check the disk of the agent's work directory. The host returns by itself when the disk answers.",
        command=command("hosts"),
        since_us=min(agent.since_us for agent in hanging),
        count=len(hanging),
        agent_id=hanging[0].agent_id,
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
                remedy="Save volumes with `mesos-actor volume move`, or copy what you need and accept the loss.",
                command=command("gone", agent.agent_id, *options),
                since_us=cordon.since_us,
                agent_id=agent.agent_id,
            )


def _slow_drains(view: View) -> Iterator[Problem]:
    draining = (
        agent for agent in view.cluster.vacating.values() if agent.deadline_us and agent.connected and not agent.drained
    )
    if slow := [agent for agent in draining if view.now_us > agent.deadline_us + DRAIN_GRACE_US]:
        names = [agent.info.hostname for agent in slow]
        tasks = sum(len(agent.tasks) for agent in slow)
        yield Problem(
            kind="drain-overdue",
            severity="warning",
            title=_subject(names, "is still draining", "are still draining"),
            text=f"{_listed(names)}The deadline has passed with {counted(tasks, 'task')} left.",
            remedy="Make room for the replacements, or repeat the drain with --force.",
            command=command("why", names[0]),
            since_us=min(agent.deadline_us for agent in slow),
            count=len(slow),
            agent_id=slow[0].agent_id,
        )


def of_framework(
    view: View, finder: ObstacleFinder, framework: FrameworkEntry, is_name_unique: bool
) -> Iterator[Problem]:
    """Yield the problems of one framework. Commands use its name if that is enough, and otherwise its number."""
    if not framework.is_active:
        since_us = framework.deadline_us - framework.info.failover_timeout_ms * 1_000
        if framework.scheduler_problem or view.now_us - since_us >= FRAMEWORK_GRACE_US:
            yield _away(framework, max(0, since_us), view.now_us)
        return
    if framework.lost_roles and framework.lost_roles.issuperset(framework.info.roles):
        yield of_lost_role(framework)
        return

    progress = framework.progress or Progress()
    host_wait = view.host_wait_of(framework.framework_id)
    is_served = host_wait is not None and host_wait.is_starting
    obstacle = _obstacle(finder, framework)
    is_hopeless = obstacle is not None and obstacle.is_lasting
    for fault in progress.faults:
        since_us = framework.faults_since_us[fault.kind]
        waits = fault.kind in WAITING
        if waits and is_served:
            continue
        if view.now_us - since_us >= FAULT_GRACE_US.get(fault.kind, 0) or (waits and is_hopeless):
            if fault.kind == "starved":
                obstacle = obstacle or _obstacle_of_gang(finder, framework)
                if obstacle is None and not view.forecasts.is_hopeless(framework.framework_id, view.now_us):
                    continue  # it merely waits its turn
            if fault.kind == "unplaced" and obstacle is None and _waits_its_turn(view, finder, framework, progress):
                continue
            problem = _of_fault(view, framework, progress, fault, since_us, is_name_unique)
            cause = (obstacle or _of_quota(view, framework, progress)) if waits else None
            yield replace(problem, **_advice(cause)) if cause else problem
    if obstacle is not None and is_hopeless and WAITING.isdisjoint(framework.faults_since_us):
        title = f"A task of {framework.info.name} cannot start"
        framework_id = framework.framework_id
        yield Problem(kind="job-unfit", severity="warning", title=title, framework_id=framework_id, **_advice(obstacle))


def _waits_its_turn(view: View, finder: ObstacleFinder, service: FrameworkEntry, progress: Progress) -> bool:
    """Whether the service is up and has lost no copy, and its further copies start once other work has ended."""
    if not (progress.only_adds and progress.ready and service.demands):
        return False
    if progress.outdated:  # a replacement goes before the queue, so an update that waits is stuck
        return False
    if service.completed and service.completed[-1].state is TaskState.DROPPED:
        return False

    # No wait helps a service whose own copies would exceed the quota or the hosts.
    for demand in service.demands[:MAX_DEMANDS]:
        all_copies = replace(Needs.of(demand), together=progress.running + max(1, demand.count - demand.spare))
        is_pinned = any(text.startswith("agent==") for text in demand.constraints)  # the others may run elsewhere
        if limit_obstacle(view.cluster.quotas, all_copies) or (not is_pinned and finder.obstacle(all_copies)):
            return False
    return not view.forecasts.is_hopeless(service.framework_id, view.now_us)


def _obstacle_of_gang(finder: ObstacleFinder, batch: FrameworkEntry) -> Obstacle | None:
    """What keeps the ranks of a gang from starting together, although each of them would fit."""
    gangs = (Needs.of(demand) for demand in batch.demands[:MAX_DEMANDS] if demand.gang)
    return next(filter(None, map(finder.obstacle, gangs)), None)


def _number(framework: FrameworkEntry) -> str:
    return str(id_number(framework.framework_id))


def _of_loopback(framework: FrameworkEntry) -> Iterator[Problem]:
    """Yield a problem if a service's listed addresses refuse. Its copies are alike, so a few stand for all."""
    for task in islice(framework.tasks.values(), MAX_NAMED):
        for time_us, _, _, message in task.history:
            # The same finding of a readiness check begins otherwise, and makes the copy unready.
            if message.startswith("port ") and ONLY_LOOPBACK in message and task.state is TaskState.RUNNING:
                yield Problem(
                    kind="service-loopback",
                    severity="warning",
                    title=f"{framework.info.name} does not answer at its address",
                    text=sentence(quoted(message)),
                    remedy="If only you need the service, leave it as it is, and forward its port.",
                    command=command("forward", _number(framework)),
                    since_us=time_us,
                    framework_id=framework.framework_id,
                    task_id=task.task_id,
                )
                return


def _obstacle(finder: ObstacleFinder, framework: FrameworkEntry) -> Obstacle | None:
    """What keeps one of the tasks that the framework has declared from every host."""
    if framework.time_refusal:
        cause, _, _ = framework.time_refusal.partition("; ")
        return Obstacle(
            cause, "shorten the time limit with `update`, or raise the maximum", command("time-limit", "list")
        )

    written = {text for pending in (framework.progress or Progress()).pending for text in pending.constraints}
    is_service = framework.job is not None and framework.job.properties.has_copies
    for demand in framework.demands[:MAX_DEMANDS]:
        if demand.count > demand.spare and demand.role not in framework.suppressed and not demand.shape.revocable():
            of_volume = is_service and bool(framework.faults_since_us) and not written.issuperset(demand.constraints)
            needs = replace(Needs.of(demand), together=1)
            if found := finder.obstacle(needs, of_volume):
                return found
    return None


def _of_quota(view: View, framework: FrameworkEntry, progress: Progress) -> Obstacle | None:
    text = limit_in_the_way(view, framework.info, (pending.resources for pending in progress.pending))
    remedy = "wait for the role's other tasks to end, or raise the quota"
    return Obstacle(f"a quota holds the job back: {text}", remedy, command("quota", "list")) if text else None


def _advice(obstacle: Obstacle) -> dict[str, Any]:
    return {"text": sentence(obstacle.text), "remedy": sentence(obstacle.remedy), "command": obstacle.command}


def _away(framework: FrameworkEntry, since_us: int, now_us: int) -> Problem:
    info = framework.info
    job = framework.job
    framework_id = framework.framework_id
    left = lasting(now_us, framework.deadline_us).removeprefix("for ")
    text = f"Nothing new is launched. In {left} the job is cancelled, with its {counted(len(framework.tasks), 'task')}."
    remedy = "Wait for the job's program to reconnect, or cancel the job."
    line = command("cancel", _number(framework))
    if job is not None and not job.is_complete:
        text = "The job's submission is incomplete."
        remedy = "If the submission was interrupted, cancel the job."
    elif job is not None:
        text = f"The leading master is starting the scheduler. {sentence(framework.scheduler_problem)}".strip()
        remedy = "Read the leading master's log."
        line = command("why", _number(framework))
    return Problem(
        kind="scheduler-away",
        severity="critical" if framework.scheduler_problem else "warning",
        title=f"The scheduler of {info.name} is away",
        text=text,
        remedy=remedy,
        command=line,
        since_us=since_us,
        framework_id=framework_id,
    )


def _of_fault(
    view: View, framework: FrameworkEntry, progress: Progress, fault: Fault, since_us: int, is_name_unique: bool
) -> Problem:
    name = framework.info.name
    framework_id = framework.framework_id
    required = progress.wanted
    if progress.scaling is not None:  # the copies above its minimum take only what room there is
        required = min(required, max(1, progress.scaling.min_copies))

    severity: Severity = "critical" if progress.ready < required else "warning"
    unit = (framework.job.properties if framework.job else PLAIN_FRAMEWORK).unit
    ready = f"{name} has {progress.ready:,} of {counted(progress.wanted, *unit)} ready"
    copies = counted(fault.count, *unit)
    logs = command("logs", "--stderr", fault.task_id, *(() if is_name_unique else ("--job", _number(framework))))
    why = command("why", name if is_name_unique else _number(framework))
    kind = f"{'job' if framework.job is None else framework.job.kind}-{fault.kind}"
    problem = partial(
        Problem, kind=kind, since_us=since_us, count=fault.count, framework_id=framework_id, task_id=fault.task_id
    )
    match fault.kind:
        case "unplaced":
            who = f"The update of {name}" if progress.outdated else name
            title = ready if severity == "critical" else f"{who} waits for room"
            text, remedy = _explain_unplaced(view, framework, progress, copies)
            line = why
        case "failing" if refusal := _refusal(framework, fault.task_id):
            title = f"{name} cannot start"
            text = f"{ready}. {refusal} {sentence(fault.text)}".strip()
            remedy = "Correct the cause. The cluster tries again automatically."
            line = command("service", "retry", name)
        case "failing":
            title = f"{name} keeps failing"
            text = " ".join(filter(None, (f"{ready}.", _last_end(framework, fault.task_id), sentence(fault.text))))
            remedy = "Read the output of the last attempt. The cluster tries again automatically."
            line = logs
        case "crashing":
            severity = "warning"  # its copies come back
            title = f"{name} keeps crashing"
            restarts = f"Its copies were restarted {counted(progress.restarts, 'time')} in the last day."
            text = f"{restarts} {_last_end(framework, fault.task_id)}".strip()
            remedy = "Read the output of the copy that crashed last, and apply a corrected version."
            line = logs
        case "unready":
            cause = _failed_check(framework, fault.task_id) or fault.text
            title = ready
            text = f"{fault.task_id} runs but is not ready. {sentence(cause)}"
            remedy = "Read the task's output, and check what its checks depend on."
            line = logs
        case "given-up":
            title = ready
            text = sentence(fault.text)
            remedy = "Correct the service, and retry."
            line = command("service", "retry", name)
        case "volume-lost":
            title = f"{name} has lost its volume"
            text = f"{fault.text} was destroyed, or its host is gone. {name} does not start without its data."
            remedy = "Restore the volume from a backup, and then retry. To start without the data, add --empty."
            line = command("service", "retry", name)
        case "mount-missing":
            title = f"{name} waits for a volume"
            text = f"{ready}. {sentence(fault.text)}"
            remedy = "Provide the volume, or correct `mounts` in the service's file."
            line = command("volume", "list")
        case "update-stopped" | "rolled-back":
            return _of_update(problem, name, progress, fault, severity, why)
        case "stranded":
            title = f"{name} has {copies} on a draining host with nowhere to go"
            text = f"{fault.task_id} runs until the drain's deadline, and longer if min_instances needs it."
            remedy = "Make room on another host, or uncordon the draining host. For a volume: mesos-actor volume move"
            line = why
        case _:
            return _of_warning(problem, name, progress, fault, why)
    return problem(severity=severity, title=title, text=text, remedy=remedy, command=line)


def _of_warning(problem: partial[Problem], name: str, progress: Progress, fault: Fault, why: str) -> Problem:
    """Complete `problem` for a fault that is never critical."""
    match fault.kind:
        case "starved":
            title = f"{name} has no running task"
            text = f"Waiting will make no room for its {counted(fault.count, 'task')} of {_needs(progress)}."
            if fault.text:
                text += f" The job starts only together with the minimum of its services: {quoted(fault.text)}."
            remedy = "See why no host fits. Then ask for less, or add hosts."
            line = why
        case "not-scaling":
            title = f"{name} cannot read the number by which it scales"
            text = sentence(f"The service keeps {counted(progress.wanted, 'copy', 'copies')}: {fault.text}")
            remedy = "Correct the source of the number, or the table `scale` in the service's file."
            line = command("show", name)
        case _:
            title = f"The last run of {name} did not finish"
            text = sentence(fault.text)
            remedy = "Correct the cause, and start a run."
            line = command("cron", "trigger", name)
    return problem(severity="warning", title=title, text=text, remedy=remedy, command=line)


def _explain_unplaced(view: View, framework: FrameworkEntry, progress: Progress, copies: str) -> tuple[str, str]:
    """Return the text and the remedy."""
    text = f"No host takes {copies} of {_needs(progress)}."
    if framework.completed and framework.completed[-1].state is TaskState.DROPPED:
        return f"{text} {_last_end(framework, framework.completed[-1].task_id)}", "Correct that."

    cause = view.scheduling.find_passed_over(framework.framework_id, view.now_us)
    cause = cause or next(reversed(framework.declines.values()), "")
    if cause:
        return (
            f"{text} A host with room was passed over: {quoted(cause)}.",
            "Remove the cause in the job's file, or on the hosts.",
        )

    if any(demand.is_replacement for demand in framework.demands):
        text += " The replacement is first in the queue, but no running task may be stopped for it."
        guarantee = command("quota", "set", "ROLE", "--guarantee", "cpus:N,mem:N")
        remedy = (
            "Free resources, or add a host. To prevent such waits, submit batches with --preemptible, or run the "
            f"service in a role with a guarantee: {guarantee}"
        )
        return text, remedy
    return text, "Free resources, add a host, or ask for less."


def _of_update(
    problem: partial[Problem], name: str, progress: Progress, fault: Fault, severity: Severity, why: str
) -> Problem:
    """Complete `problem` for an update that has stopped or was rolled back."""
    if fault.kind == "rolled-back":
        return problem(
            severity="warning",
            title=f"The update of {name} was rolled back",
            text=sentence(fault.text),
            remedy="Correct the service's file and apply it. To keep the last good version, apply that version's file.",
            command=command("service", "history", name),
        )
    return problem(
        severity=severity,
        title=f"The update of {name} has stopped",
        text=sentence(f"version {progress.version} did not come up: {fault.text}"),
        remedy="Correct the service's file and apply it" + (", or roll back." if progress.can_roll_back else "."),
        command=command("service", "rollback", name) if progress.can_roll_back else why,
    )


def _needs(progress: Progress) -> str:
    if not progress.pending:
        return "this size"
    first = progress.pending[0]
    return quoted(first.resources.with_units() + (f" with {', '.join(first.constraints)}" if first.constraints else ""))


def _failed_check(framework: FrameworkEntry, task_id: str) -> str:
    """The agent's report of the failed check. A scheduler that was restarted since then does not have it."""
    task = framework.tasks.get(TaskId(task_id))
    return task.last_change.message[:MAX_QUOTED_CHARS] if task is not None and task.healthy is False else ""


def _refusal(framework: FrameworkEntry, task_id: str) -> str:
    """Why this task could not be launched, so that it has no output; empty if it was."""
    ended = next((task for task in reversed(framework.completed) if task.task_id == task_id), None)
    if ended is not None and ended.last_change.reason in NEVER_RAN:
        return quoted(ended.last_change.message)
    return next((quoted(text) for _, _, refused, text in reversed(framework.refusals) if refused == task_id), "")


def _last_end(framework: FrameworkEntry, task_id: str) -> str:
    """How the newest ended task of this copy ended. Its id differs from `task_id` at most in the last number."""
    copy = task_id.rpartition(".")[0]
    for task in reversed(framework.completed):
        if task.task_id.rpartition(".")[0] == copy:
            _, state, reason, message = task.history[-1]
            return f"Last, {task.task_id}: {(message or reason or state)[:MAX_QUOTED_CHARS]}."
    return ""


def problems(view: View) -> list[Problem]:
    """Return the problems that the asker may see: critical ones first, then by masters, agents and frameworks."""
    found = [*of_masters(view), *of_agents(view), *of_addresses(view), *of_suspects(view), *_of_limits(view)]
    found += of_held_jobs(view)
    found += of_awaited_hosts(view)
    found += of_root_users(view)
    found += of_expired_users(view)
    found += of_drivers(view)
    found += of_slow_starts(view)
    found += of_idle_tasks(view)
    if view.supply is not None:
        found += view.supply.problems(view.now_us)
    live = view.viewer.frameworks()
    found += of_newer_copies(view.cluster, live)
    names = Counter(framework.info.name for framework in (*live, *view.viewer.completed()))
    finder = ObstacleFinder(view)
    for framework in _without_repeats(live, view.viewer.principal):
        if framework.framework_id in view.cluster.orphans:
            found.append(of_orphan(framework))
        elif framework.is_active and _waits_for_driver(view, framework):
            continue
        elif framework.faults_since_us or framework.demands or framework.lost_roles or not framework.is_active:
            found += of_framework(view, finder, framework, names[framework.info.name] == 1)
        if framework.job is not None and framework.job.properties.has_copies:
            found += _of_loopback(framework)
            found += of_image_volumes(framework)
    found.sort(key=lambda problem: problem.severity != "critical")
    return [_with_role(view, problem) for problem in found]


def _with_role(view: View, problem: Problem) -> Problem:
    """Add the role of the problem's job, unless the cause is in a host or a master, which only an operator can mend."""
    framework = view.cluster.frameworks.get(FrameworkId(problem.framework_id))
    if framework is None or problem.agent_id or (problem.kind == "scheduler-away" and framework.scheduler_problem):
        return problem
    return replace(problem, role=next(iter(framework.info.roles), DEFAULT_ROLE))


def _waits_for_driver(view: View, framework: FrameworkEntry) -> bool:
    """Whether these are the workers of a driver that does not run. Any problem is then the driver's."""
    if WORKERS_LABEL not in framework.info.labels:
        return False
    driver = view.cluster.frameworks.get(FrameworkId(framework.info.labels.get(PARENT_LABEL, "")))
    return driver is None or not driver.tasks


def _without_repeats(frameworks: Iterable[FrameworkEntry], asker: str) -> Iterator[FrameworkEntry]:
    """Leave out dormant jobs that want the same as earlier ones, and so have the same problems: those of a user after
    MAX_EQUAL_JOBS, and those of all users but the asker after MAX_REPEATED_JOBS."""
    counts: dict[object, Counter[str]] = defaultdict(Counter)
    repeats = 0
    for framework in frameworks:
        if framework.is_dormant and (framework.demands or framework.faults_since_us or framework.lost_roles):
            faults = (*framework.faults_since_us, framework.time_refusal, bool(framework.lost_roles))
            equal = counts[framework.demands, framework.suppressed, bool(framework.tasks), faults]
            owner = framework.info.principal
            if equal[owner] >= MAX_EQUAL_JOBS:
                continue
            if equal and owner != asker:
                repeats += 1
                if repeats > MAX_REPEATED_JOBS:
                    continue
            equal[owner] += 1
        yield framework


def _of_limits(view: View) -> Iterator[Problem]:
    """Yield a problem for each limit at which the cluster refuses new frameworks, batches or agents."""
    cluster = view.cluster
    settings = view.cluster.settings
    others = len(cluster.frameworks) - cluster.batch_count - len(cluster.orphans)
    for what, plural, shown, listing, count, limit in (
        ("framework", "frameworks", "jobs other than batches", "jobs", others, settings.max_frameworks),
        ("batch", "batches", "batches", "jobs", cluster.batch_count, settings.max_batches),
        ("agent", "agents", "hosts", "hosts", len(cluster.agents), settings.max_agents),
    ):
        if count >= limit:
            yield Problem(
                kind=f"{what}-limit",
                severity="critical" if what == "framework" else "warning",
                title=f"The cluster refuses new {shown}",
                text=f"The cluster has {count:,}, and max_{plural} is {limit:,}.",
                remedy=f"Remove what is no longer needed, or raise max_{plural} on every master and reload.",
                command=command(listing),
            )


def _problems(view: View, _match: Mapping[str, str], after: int) -> Iterable[Candidate]:
    return [(str(place), asdict(problem).copy, 1) for place, problem in enumerate(problems(view)) if place > after]


def _status(view: View, _match: Mapping[str, str], after: int) -> Iterable[Candidate]:
    def row() -> StatusRow:
        found = problems(view)
        return status_row(view, [asdict(problem) for problem in found[:MAX_IN_STATUS]], len(found))

    return [("1", row, 1)] if after < 1 else []


SOURCES: Sources = {
    "status": (_status, number_position),
    "problems": (_problems, number_position),
    "fit": (fit_rows, number_position),
    "memory-share": (memory_share_rows, number_position),
}
