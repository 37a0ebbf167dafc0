"""Queries that explain the cluster: `why`, `events` and `maintenance`."""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from functools import partial
from itertools import islice
from typing import Any, cast

from msgspec.structs import asdict, replace

from mesos_actor.actors.conditions import obstacles
from mesos_actor.actors.master_parts.access.principal_limits import PrincipalLimits
from mesos_actor.actors.master_parts.inspection import queries, queue, reservations
from mesos_actor.actors.master_parts.inspection.consumption import limit_in_the_way, quota_rows
from mesos_actor.actors.master_parts.inspection.queries import (
    Candidate,
    View,
    agent_mode,
    agent_row,
    amounts,
    framework_row,
    number_position,
    task_groups,
    task_row,
)
from mesos_actor.actors.master_parts.problems import listing
from mesos_actor.actors.master_parts.problems.problem import counted
from mesos_actor.actors.master_parts.scheduling import HOPELESS, Guest, Refusal
from mesos_actor.actors.master_parts.state.entries import AgentEntry, FrameworkEntry
from mesos_actor.protocol.ids import AgentId, FrameworkId, Role, id_number
from mesos_actor.protocol.messages.access import AuditLine
from mesos_actor.protocol.messages.events import ClusterEvent
from mesos_actor.protocol.messages.hosts import HANDLES_DRAINS, MachineId
from mesos_actor.protocol.resources.bundle import MILLI, Resources, total
from mesos_actor.protocol.resources.text import amount_text
from mesos_actor.protocol.suggestions import command
from mesos_actor.protocol.task_state import TERMINAL
from mesos_actor.protocol.validation.hosts import canonical, machine_ids
lazy from mesos_actor.protocol.rows import JsonObject
lazy from mesos_actor.protocol.rows.explanations import (
    ExplainedHost,
    ExplainedJob,
    ExplainedTask,
    Explanation,
    HostRefusal,
    JobFindings,
    RefusedLaunch,
    Shortage,
    TaskUpdate,
)
lazy from mesos_actor.protocol.rows.jobs import JobRow

MAX_HOLDERS = 3
"""The most holders of a host's resources, or hosts kept for a framework, that `why` names."""
MAX_SHAPES = 10
"""The most demands of one role that `why` compares with an agent."""
MAX_RECENT = 10
"""The most recent events that `why` shows with its subject."""
MAX_EXPLAINED_HOSTS = 100
"""The most hosts that `why JOB` examines, unless it is asked for all."""
MAX_DETAILED = 100
"""The most agents for which `why` works out the shortage and its holders."""
_UNNAMED = {
    "taken": "nothing is free",
    "reserved": "what is free is reserved for other roles",
    "outage": "the hosts are just returning from an outage",
    "every-host": "the services with every_host start first",
    "claimed": "what is free is kept for another waiting task",
}
"""Reason -> its text for a viewer that does not see all teams."""
_NAMES_NOBODY = frozenset(
    {"constraint", "demand", "filtered", "gang", "inactive-agent", "inactive-framework", "priority", "refused"}
    | {"exclusive", "gathering", "maintenance", "outlasts", "planned", "port", "share", "suppressed", "too-small"}
)
"""The reasons whose texts are about the framework itself. The text of any other reason is hidden."""


def shortage(view: View, framework: FrameworkEntry, agent: AgentEntry, role: Role) -> Shortage:
    """Return the fields `missing` (for the declared task that lacks least), `holders` and `advice`."""
    borrowed = total(demand.shape.revocable() for demand in framework.demands if demand.role == role)
    if borrowed:
        lends = (
            f"the host lends {agent.revocable.with_units(rounded=True)} in all"
            if agent.revocable
            else "the host lends nothing: see oversubscription_permille"
        )
        return {"missing": {}, "holders": [], "advice": f"revocable tasks need unused resources; {lends}"}
    capacity = agent.total.for_role(role).scalars()
    held = _held(view, agent, role)
    taken = total(held.values()).scalars()
    free = {name: amount - taken.get(name, 0) for name, amount in capacity.items()}
    shapes = [demand.shape for demand in framework.demands if demand.role == role and demand.count][:MAX_SHAPES]
    possible = [shape for shape in shapes if not _lack(shape, capacity)]
    if shapes and not possible:
        missing = _lack(shapes[0], capacity)
        advice = f"even when empty, the host lacks {_text(missing)}: "
        advice += (
            "wait for another host" if _needs_only_patience(view, framework) else "ask for less, or add a larger host"
        )
        return {"missing": missing, "holders": [], "advice": advice}

    def share(some: dict[str, float]) -> float:
        return sum(amount / capacity[name] for name, amount in some.items())

    nearest = min(possible, key=lambda shape: share(_lack(shape, free)), default=Resources())
    missing = _lack(nearest, free)
    weights = {
        key: share({name: resources.scalar(name) for name in missing or capacity}) for key, resources in held.items()
    }
    holders: list[JsonObject] = []
    named = []
    for key in sorted(filter(weights.get, weights), key=lambda key: -weights[key])[:MAX_HOLDERS]:
        holder, how = key
        name = view.cluster.frameworks[holder].info.name
        holders.append({"framework_id": holder, "name": name, "in": how, "resources": amounts(held[key])})
        relevant = {kind: held[key].scalar(kind) / MILLI for kind in missing or capacity}
        who = f"{name} ({id_number(holder)})" if view.viewer.sees(holder) else "another team"
        named.append(f"{who} holds {_text(relevant)} in {how}")
    lacking = f"{_text(missing)} more, as a task needs {nearest.with_units(rounded=True)}" if missing else "resources"
    advice = f"free {lacking}, or add a host"
    if _needs_only_patience(view, framework):
        advice = f"wait for {lacking}"
    return {"missing": missing, "holders": holders, "advice": "; ".join((advice, *named))}


def _needs_only_patience(view: View, framework: FrameworkEntry) -> bool:
    wait = view.host_wait_of(framework.framework_id)
    if wait is not None and wait.is_starting:
        return True

    status = view.forecasts.status(framework.framework_id, view.now_us)
    return status is not None and status.reason not in HOPELESS


def _held(view: View, agent: AgentEntry, role: Role) -> dict[tuple[FrameworkId, str], Resources]:
    """The taken resources that `role` could use, by framework and by `tasks`, `offers` or `kept capacity`."""
    offers = view.offers.on_agent(agent.agent_id)
    parts = [(holder, "tasks", used) for (holder, _), used in agent.used.items() if holder in view.cluster.frameworks]
    parts += [(outstanding.framework_id, "offers", outstanding.offer.resources) for outstanding in offers]
    kept_capacity = view.scheduling.state.kept.on(agent.agent_id)
    parts += [(job.framework_id, "kept capacity", keeping.held) for job, keeping in kept_capacity.items()]
    held: dict[tuple[FrameworkId, str], Resources] = {}
    for holder, how, resources in parts:
        held[holder, how] = held.get((holder, how), Resources()) + resources.for_role(role)
    return held


def _lack(shape: Resources, available_milli: dict[str, int]) -> dict[str, float]:
    gaps = ((name, amount - available_milli.get(name, 0)) for name, amount in shape.scalars().items())
    return {name: gap / MILLI for name, gap in gaps if gap > 0}


def _text(some: dict[str, float]) -> str:
    amounts_milli = {name: round(amount * MILLI) for name, amount in some.items() if amount}
    return ";".join(f"{name}:{amount_text(name, milli, rounded=True)}" for name, milli in amounts_milli.items())


def _numbered(rows: Iterable[Mapping[str, Any]], after: int) -> Iterator[Candidate]:
    return ((str(place), partial(dict, row), 1) for place, row in enumerate(rows) if place > after)


def _event_position(after: str) -> tuple[int, ...]:
    return tuple(map(int, after.split(".", 1))) if after else ()


def _event_id(event: ClusterEvent | AuditLine) -> str:
    return ".".join(map(str, event.position))


def _event_row(event: ClusterEvent | AuditLine) -> JsonObject:
    return asdict(event) | {"position": _event_id(event)}


def _events(view: View, match: Mapping[str, str], after: tuple[int, ...]) -> Iterator[Candidate]:
    """The journal, oldest first. An event's `position` serves as `Query.after`."""
    found = view.journal.find(match, after, view.viewer.events)
    return ((_event_id(event), partial(_event_row, event), 1) for event in found)


def _audit(view: View, match: Mapping[str, str], after: tuple[int, ...]) -> Iterator[Candidate]:
    """The audit log, oldest first. Without the right `audit`, a principal gets only its own lines."""
    name = view.viewer.principal
    only = match.get("principal") if view.cluster.access.has(name, "audit") else name
    return ((_event_id(line), partial(_event_row, line), 1) for line in view.cluster.audit.lines(only, after))


def _secrets(view: View, match: Mapping[str, str], after: int) -> Iterator[Candidate]:
    """The names of the secrets. The cursor counts only visible rows, so that it tells nothing about others."""
    store = view.cluster.secrets
    rows = enumerate(sorted(path for path in store.records if view.viewer.visible({"role": path.rpartition("/")[0]})))
    return ((str(place), partial(store.row, store.records[path]), 1) for place, path in rows if place > after)


def _keys(view: View, match: Mapping[str, str], after: str) -> Iterator[Candidate]:
    """The admitted keys and the open invitations. Whoever cannot invite sees only its own."""
    principal = view.viewer.principal
    rows = view.cluster.keys.rows(view.now_us)
    if not view.cluster.access.has(principal, "all"):
        rows = (row for row in rows if row["kind"] != "agent" and row["name"] == principal)
    places = sorted((place, row) for row in rows if (place := f"{row['key_id']} {row['source']}") > after)
    return ((place, row.copy, 1) for place, row in places)


def _cluster_keys(view: View, match: Mapping[str, str], after: str) -> Iterator[Candidate]:
    """The leader's `cluster.pub`."""
    yield "", partial(dict, text=view.cluster.keys.files.published.text), 1


def _recent(view: View, **match: str) -> list[JsonObject]:
    return [_event_row(event) for event in view.journal.find(match, (), view.viewer.events)[-MAX_RECENT:]]


def _maintenance(view: View, match: Mapping[str, str], after: int) -> Iterator[Candidate]:
    """The machines of the schedule, with their agents and the answers to inverse offers."""
    agents: dict[MachineId, list[AgentEntry]] = {}
    for agent in view.cluster.vacating.values():
        for machine in machine_ids(agent.info):
            agents.setdefault(machine, []).append(agent)
    down = set(map(canonical, view.cluster.schedule.maintenance.down))
    rows = []
    for window in view.cluster.schedule.maintenance.windows:
        for machine in window.machines:
            there = agents.get(canonical(machine), ())
            row = asdict(machine) | asdict(window.unavailability)
            row["mode"] = "down" if canonical(machine) in down else "scheduled"
            row["agents"] = [agent.agent_id for agent in there]
            answers = (answer for agent in there for answer in agent.answers.items())
            row["answers"] = {name: answer for name, (answer, _) in answers if view.viewer.sees(name)}
            rows.append(row)
    return _numbered(rows, after)


def _why(view: View, match: Mapping[str, str], after: int) -> Iterator[Candidate]:
    """Explain a task (its history), an agent (what keeps it busy) or a framework (why it gets no offers)."""
    if match.get("task_id"):
        return _numbered(_why_task(view, match), after)
    if match.get("agent_id"):
        return _numbered(_why_agent(view, match), after)
    return _numbered(_why_framework(view, match), after)


def _why_agent(view: View, match: Mapping[str, str]) -> Iterator[Explanation]:
    agent = view.cluster.any_agent(AgentId(match["agent_id"]))
    if agent is None:
        return
    host: ExplainedHost = {"kind": "host", **agent_row(view, agent), "events": _recent(view, agent_id=agent.agent_id)}
    yield host
    if isinstance(agent, AgentEntry):
        tasks = Counter(task.framework_id for task in agent.tasks if task.state not in TERMINAL)
        holders = dict.fromkeys((*(task.framework_id for task in agent.tasks), *agent.executors))
        for framework_id in filter(view.viewer.sees, holders):
            framework = view.cluster.frameworks[framework_id]
            busy = bool(tasks[framework_id] or framework_id in agent.executors)
            yield {
                "kind": "holder",
                "framework_id": framework_id,
                "name": framework.info.name,
                "tasks": tasks[framework_id],
                "text": _eviction(view, agent, framework)
                if busy
                else "the job has yet to acknowledge the end of a task",
            }


def _eviction(view: View, agent: AgentEntry, framework: FrameworkEntry) -> str:
    """Describe what a drain of the agent does with the framework's tasks; empty without a drain."""
    if agent.drain is None:
        return ""
    if not agent.connected:
        return "waiting for the host to reconnect"
    if framework.is_on_every_host and framework.connected:
        return "stop last, when the other tasks have ended"
    if agent.drain.force or HANDLES_DRAINS not in framework.info.labels:
        return "being killed" if view.now_us >= agent.deadline_us else "may run until the deadline"
    if not framework.connected:
        return "waiting for its scheduler to reconnect; drain --force does not wait"
    if "stranded" in framework.faults_since_us and view.now_us < agent.deadline_us:
        return "nowhere to go yet, so they run until the deadline"
    for fault in framework.progress.faults if framework.progress else ():
        if fault.kind == "stranded" and fault.text:
            return f"{fault.text}; drain --force does not wait"
    number = id_number(framework.framework_id)
    return f"the job's scheduler ends the tasks when that is safe; if this takes long, see: {command('why', number)}"


def _why_task(view: View, match: Mapping[str, str]) -> Iterator[Explanation]:
    task_id = match["task_id"]
    framework_id = match.get("framework_id")
    found = False
    for framework in (*view.viewer.live_frameworks(framework_id), *view.viewer.completed()):
        if framework_id not in (None, "", framework.framework_id):
            continue
        for group in task_groups(framework, task_id):
            for task in group:
                if task.task_id == task_id:
                    found = True
                    history: list[TaskUpdate] = [
                        {"time_us": time_us, "state": state, "reason": reason, "message": message}
                        for time_us, state, reason, message in task.history
                    ]
                    row: ExplainedTask = {"kind": "task", **task_row(view, task), "history": history}
                    yield row
        yield from _refused(framework, task_id)
    wanted = {"task_id": task_id} | ({"framework_id": framework_id} if framework_id else {})
    yield from _refused_earlier(view, wanted)
    if not found and (events := [row for row in _recent(view, **wanted) if row["kind"] != "task-refused"]):
        yield {"kind": "forgotten-task", "task_id": task_id, "events": events}


def _refused_earlier(view: View, match: dict[str, str]) -> Iterator[RefusedLaunch]:
    """The launches that former leaders refused."""
    for event in view.journal.find(match | {"kind": "task-refused"})[-MAX_RECENT:]:
        if event.position[0] < view.term:
            yield cast("RefusedLaunch", _event_row(event) | {"kind": "refused-launch", "text": event.cause})


def _refused(framework: FrameworkEntry, task_id: str = "") -> Iterator[RefusedLaunch]:
    for time_us, agent_id, refused_id, text in framework.refusals:
        if task_id in ("", refused_id):
            yield {
                "kind": "refused-launch",
                "framework_id": framework.framework_id,
                "task_id": refused_id,
                "agent_id": agent_id,
                "time_us": time_us,
                "text": text,
            }


def _why_framework(view: View, match: Mapping[str, str]) -> Iterator[Explanation]:
    framework_id = FrameworkId(match.get("framework_id", ""))
    if framework_id and not view.viewer.sees(framework_id):
        return

    framework = view.cluster.frameworks.get(framework_id)
    removed = view.cluster.removed.get(framework_id)
    if framework is not None:
        hosts = _hosts_to_explain(view, match)
        job = _explain_live_job(view, framework)
        if hosts is not None:
            job["unexplained_hosts"] = len(view.cluster.agents) - len(hosts)
        yield job
        yield from _refusals(view, framework, hosts)
        yield from _refused_earlier(view, {"framework_id": framework.framework_id})
        yield from _refused(framework)
    elif removed is not None:
        text = f"It has ended: {removed.outcome or 'no outcome was given'}"
        yield _explain_job(framework_row(view, removed), text, {})


def _explain_live_job(view: View, framework: FrameworkEntry) -> ExplainedJob:
    info = framework.info
    # The scheduler core names one reason for each agent, so a busy or offered agent would hide the limit.
    waiting = (pending.resources for pending in framework.progress.pending) if framework.progress else ()
    limit = limit_in_the_way(view, info, waiting)

    job = framework_row(view, framework)
    text = _standing(view, framework)
    place = queue.queue_row_of(view, framework.framework_id)
    if place is not None and not view.offers.count_of(framework.framework_id):
        text = "It is running, and more of its tasks wait in the queue" if job.get("tasks") else "It waits in the queue"

    if framework.time_refusal:
        text = f"It cannot start: {framework.time_refusal}"
    lost_roles = [role for role in info.roles if not view.cluster.access.may_use_role(info.principal, role)]
    if lost_roles:
        text = f"Its owner may not use the role '{lost_roles[0]}' any more, so it gets no offers there"

    findings: JobFindings = {"events": _recent(view, framework_id=framework.framework_id)}
    if limit:
        findings["limit"] = limit

    state = view.scheduling.state
    keeping = (state.kept.of(entry).items() for entry in state.frameworks[framework.framework_id].jobs.values())
    hosts = [
        view.cluster.agents[agent_id].info.hostname
        for capacities in keeping
        for agent_id, keeping_here in capacities
        if keeping_here.held
    ]
    if hosts:
        findings["kept_on"] = hosts[:MAX_RECENT]

    guests = map(state.gatherings.guests.get, state.frameworks[framework.framework_id].jobs.values())
    if guest := next((guest for guest in guests if guest is not None and (guest.declines or guest.hosts)), None):
        findings["declined"] = list(_describe_declines(view, framework, guest))

    if place is not None:
        job["queue"] = place
    return _explain_job(job, text, findings)


def _describe_declines(view: View, framework: FrameworkEntry, guest: Guest) -> Iterator[str]:
    """Yield sentences about a framework without a declared demand: what it has declined, and what happens next."""
    state = view.scheduling.state
    if guest.declines:
        example = guest.last_declined.with_units(rounded=True)
        yield f"The scheduler has declined {counted(guest.declines, 'offer')} in a row, such as {example}."

    for host in islice(guest.hosts, MAX_HOLDERS):
        gathering = state.gatherings.on[host]
        size = _text({name: gathering.size[index] / MILLI for name, index in state.kinds.index.items()})
        basis = "a guess" if gathering.is_guess else "the size of its tasks"
        yield (
            f"Capacity is gathering for it on {view.cluster.agents[host.agent_id].info.hostname}, up to "
            f"{size} ({basis})."
        )

    pause_s = (state.gatherings.guess_again_us(guest) - view.now_us) / 1e6
    if not guest.hosts and not guest.is_trusted() and pause_s > 0:
        yield f"Capacity has lately gathered in vain, so the next try may be {pause_s:.0f} s away."
    if framework.info.capabilities is None:
        yield "If it needs larger offers or certain hosts, call request_demand(); if it needs none, call suppress()."
    else:
        yield "If it needs larger offers, set offer_filters or send REQUEST; if it needs none, send SUPPRESS."


def _explain_job(job: JobRow, text: str, findings: JobFindings) -> ExplainedJob:
    return {"kind": "framework", "text": text, **findings, **job}


def _hosts_to_explain(view: View, match: Mapping[str, str]) -> list[AgentId] | None:
    """In a large cluster, some hosts with free resources and some of each kind stand for all. None: all hosts."""
    if len(view.cluster.agents) <= MAX_EXPLAINED_HOSTS or "all_hosts" in match:
        return None
    with_capacity = (host.agent_id for host in islice(view.scheduling.state.open, MAX_EXPLAINED_HOSTS // 2))
    chosen = dict.fromkeys(with_capacity)
    chosen |= dict.fromkeys(view.cluster.host_kinds.sample(MAX_EXPLAINED_HOSTS - len(chosen)))
    return list(chosen)


def _refusals(view: View, framework: FrameworkEntry, hosts: list[AgentId] | None) -> Iterator[HostRefusal]:
    detailed = 0
    for found in view.scheduling.explain(framework.framework_id, view.now_us, hosts):
        refusal = found if view.viewer.sees_all else _without_names(found)
        row: HostRefusal = {
            "kind": "agent",
            "hostname": "",
            "agent_id": refusal.agent_id,
            "role": refusal.role,
            "reason": refusal.reason,
            "text": refusal.text,
        }
        agent = view.cluster.agents.get(refusal.agent_id)
        if agent is not None:
            row["hostname"] = agent.info.hostname
            _add_details(view, framework, agent, row)
            if detailed < MAX_DETAILED and refusal.reason in ("taken", "too-small"):
                detailed += 1
                row = {**row, **shortage(view, framework, agent, refusal.role)}
        yield row


def _without_names(refusal: Refusal) -> Refusal:
    """The refusal without other teams' frameworks, roles, guarantees and volumes, which the core's texts name."""
    if refusal.anonymous_text:
        return replace(refusal, text=refusal.anonymous_text)
    if refusal.reason in _NAMES_NOBODY:
        return refusal
    return replace(
        refusal, text=_UNNAMED.get(refusal.reason, "the host is not offered now; the right 'view' shows why")
    )


def _add_details(view: View, framework: FrameworkEntry, agent: AgentEntry, row: HostRefusal) -> None:
    """Add to a refusal what the scheduler core does not know."""
    if row["reason"] == "filtered" and (why := framework.declines.get(agent.agent_id)):
        row["text"] += f" ({why})"
    elif row["reason"] == "filtered" and view.cluster.speeds.has_slow_disk(agent.agent_id):
        row["text"] = "the host's disk is slow, so the job is offered other hosts first"
    if row["reason"] == "quota":
        row["advice"] = "wait for tasks to end, or change the quota; see: mesos-actor quota list"
    if row["reason"] != "inactive-agent" or not agent.connected:
        return

    if agent.cordon is None and not agent.down:
        row["reason"] = "agent-not-ready"
        row["text"] = f"the host starts nothing: {obstacles(agent.all_conditions, view.now_us - agent.shift_us)}"
        return

    row["reason"] = agent_mode(view.cluster, agent)
    row["text"] = f"the host is {row['reason']}"
    if agent.cordon and agent.cordon.reason:
        row["text"] += f": {agent.cordon.reason}"
    verb = ("maintenance", "up") if agent.down else ("uncordon",)
    row["advice"] = command(*verb, agent.info.hostname)


def _standing(view: View, framework: FrameworkEntry) -> str:
    """One sentence on what blocks all offers to the framework."""
    if not framework.is_active:
        return "Its scheduler is not connected: nothing is offered until the scheduler subscribes again"
    if not framework.info.roles:
        return "It has no roles: nothing can be offered to it"
    if set(framework.info.roles) <= set(framework.suppressed):
        return "It has suppressed offers for all its roles: its scheduler must revive offers to get more"
    offers = view.offers.count_of(framework.framework_id)
    if offers:
        return f"It has {counted(offers, 'offer')} to answer"
    limits = PrincipalLimits(view.cluster, view.offers)
    if not limits.offers_left(framework.info.principal):
        return limits.text(framework.info.principal)
    if not view.backoff.is_eligible(framework.framework_id, framework.info.principal):
        return (
            "Its next offer is delayed, because this job or another job of its owner left offers unanswered, or "
            "because this job declines every offer at once"
        )
    if not any(agent.connected for agent in view.cluster.agents.values()):
        return "No host is connected"
    return "It asks for more resources"


SOURCES: queries.Sources = {
    **listing.SOURCES,
    **queries.SOURCES,
    "why": (_why, number_position),
    "events": (_events, _event_position),
    "audit": (_audit, _event_position),
    "secrets": (_secrets, number_position),
    "keys": (_keys, str),
    "cluster-keys": (_cluster_keys, str),
    "maintenance": (_maintenance, number_position),
    "quotas": (quota_rows, str),
    "resources": (reservations.resources, reservations.position),
    "volumes": (reservations.volumes, reservations.position),
    **queue.SOURCES,
}
"""The table of all queries of a master, by name."""
