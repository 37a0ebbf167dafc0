"""The views: functions from the cluster's state and a page's parameters to the JSON that the page shows.

`id` names a framework or a host; `q` is a filter; `limit` bounds a list. A missing subject gives null, not an error.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable
from itertools import islice

from msgspec.structs import asdict

from ...actors.access.client_changes import restricted_agent
from ...actors.actor import SECOND_US
from ...protocol.ids import AgentId, FrameworkId, Role, id_number, node_of
from ...protocol.messages.progress import Pending
from ...protocol.resources.bundle import MILLI
from ...protocol.task_state import TERMINAL
from ..gateway.mirroring.mirrored_state import MirroredAgent, MirroredFramework
from . import task_views
from .funnel import MAX_SCANNED, funnel
from .polls import STALE_US
from .scene import MAX_ROWS, Parts, Query, Row, Scene, limit_of, number
from .sight import OTHERS
from .stories import Event, Step, Story, stories
from .task_views import kind_of, matching, task_list, task_row, tasks_of
from .tiles import KINDS, Load, add, amounts, by_role, host_state

MAX_PROBLEMS = 100
MAX_ROLES = 500
MAX_STORIES = 12
"""Stories in a view that is not about events."""
MAX_FOUND = 5
"""Results of each kind in the search."""
AROUND_US = 300 * SECOND_US
"""With the parameter `at_s`, the events of this time before and after it are shown."""
ROWS_PER_EVENT = 5
_FAILING = ("agent-failing", "agent-withheld")
_STANDARD = (*KINDS, "disk")
_NOTHING: Load = [0, 0, 0, 0]


def summary(scene: Scene) -> Parts:
    """What every page shows: the problems, the leader, and the use by role."""
    master, polls = scene.sight.state.master, scene.polls
    problems = list(scene.visible(polls.problems))
    roles = sorted(by_role(scene.tiles.roles.items(), scene.sight).items(), key=lambda pair: pair[1], reverse=True)
    row = {
        "cluster_id": master and master.cluster_id,
        "leader": master and node_of(master.address).removeprefix("tcp://"),
        "problems": problems[:MAX_PROBLEMS] if polls.is_fresh(scene.now_us) else None,
        "failing_hosts": [id_number(one["agent_id"]) for one in problems if one["kind"] in _FAILING],
        "problem_count": len(problems),
        "capacity": amounts(scene.tiles.connected_capacity()),
        "used": amounts([sum(load[index] for _, load in roles) for index in range(len(KINDS))]),
        "tasks": sum(load[3] for _, load in roles),
        "roles": {role: amounts(load) for role, load in roles[:MAX_ROLES]},
    }
    return {"summary": row}


def _usage(scene: Scene, query: Query) -> Row:
    kind = KINDS.index(query["resource"]) if query.get("resource") in KINDS else 0
    scene.scanned += sum(len(sample.roles) for sample in scene.usage.hour)
    return scene.usage.series(scene.sight, kind, query.get("range") == "day")


def overview(scene: Scene, query: Query) -> Parts:
    """The latest stories that are not routine, and the use over time."""
    told = _stories(scene, lambda story: not story.is_routine, MAX_STORIES)
    return {"view": {"stories": told}, "usage": _usage(scene, query)}


# -- events -----------------------------------------------------------------------------------------------------------


def _stories(scene: Scene, wanted: Callable[[Story], bool], limit: int, agent_id: str = "") -> list[list[Row]]:
    """The steps of the latest wanted stories. With `agent_id`, the events of other hosts are left out."""
    scene.scanned += ROWS_PER_EVENT * len(scene.polls.events)
    known = (one for one in scene.visible(scene.polls.events) if not agent_id or one["agent_id"] in ("", agent_id))
    chosen = islice(filter(wanted, stories(known)), limit)
    return [[_step(scene, story, step) for step in story.steps.values()] for story in chosen]


def _step(scene: Scene, story: Story, step: Step) -> Row:
    shown = step.last if step.first["task_id"] else step.first  # the newest task is the one whose output is wanted
    same = [event for event in story.events if event["kind"] == shown["kind"]]
    return shown | {
        "framework": shown["framework_id"] and scene.sight.name_of(shown["framework_id"]),
        "count": step.count,
        "hosts": len({event["agent_id"] for event in same}),
        "frameworks": len({event["framework_id"] for event in same}),
        "time_us": step.first["time_us"],
        "last_us": step.last["time_us"],
    }


def _about(scene: Scene, field: str, value: str) -> list[list[Row]]:
    def concerns(story: Story) -> bool:
        return any(event[field] == value for event in story.events)

    return _stories(scene, concerns, MAX_STORIES, value if field == "agent_id" else "")


def events(scene: Scene, query: Query) -> Parts:
    """The stories with an event that has all words of `q` and is near the time `at_s`. `all` adds the routine."""
    words, at_us = query.get("q", "").lower().split(), number(query, "at_s", 0, 1 << 40) * SECOND_US

    def matches(event: Event) -> bool:
        if at_us and abs(event["time_us"] - at_us) > AROUND_US:
            return False
        fields = (event["kind"], event["hostname"], event["task_id"], event["cause"])
        text = " ".join((*fields, scene.sight.name_of(event["framework_id"]))).lower()
        return all(word in text for word in words)

    def wanted(story: Story) -> bool:
        return bool(query.get("all") or words or at_us or not story.is_routine) and any(map(matches, story.events))

    oldest_us = scene.polls.events[0]["time_us"] if scene.polls.events else 0
    return {"view": {"stories": _stories(scene, wanted, limit_of(query)), "oldest_us": oldest_us}}


# -- frameworks -------------------------------------------------------------------------------------------------------


def _framework_row(scene: Scene, framework: MirroredFramework) -> Row:
    row, load = framework.row, scene.tiles.frameworks.get(framework.row.framework_id, _NOTHING)
    return {
        "id": row.framework_id,
        "name": row.info.name,
        "kind": kind_of(framework),
        "principal": row.info.principal,
        "role": row.info.roles[0] if row.info.roles else "*",
        "state": "ended" if row.unregistered_us else "active" if row.connected else "away",
        "outcome": row.outcome,
        "since_us": row.unregistered_us or row.registered_us,
        "deadline_us": row.deadline_us,
        "tasks": load[3],
        "used": amounts(load),
        "progress": row.progress and asdict(row.progress),
        "first_report": row.first_report,
    }


def frameworks(scene: Scene, query: Query) -> Parts:
    """The frameworks whose kind is among the words of `kinds`; without it, all."""
    kinds = query.get("kinds", "").split()
    found = [one for one in scene.sight.frameworks() if not kinds or kind_of(one) in kinds]
    scene.scanned += 10 * len(found)
    rows = [_framework_row(scene, one) for one in found[-MAX_ROWS:]]
    return {"view": {"frameworks": rows, "total": len(found)}}


def _find_framework(scene: Scene, name: str) -> MirroredFramework | None:
    """By id; or by name, preferring one that has not ended, and then the newest."""
    known = scene.sight.state.frameworks.get(FrameworkId(name))
    if known is not None and scene.sight.sees(name):
        return known
    named = [one for one in scene.sight.frameworks() if one.row.info.name == name]
    return min(reversed(named), key=lambda one: bool(one.row.unregistered_us), default=None)


def _pending(framework: MirroredFramework) -> list[tuple[str, Pending]]:
    row = framework.row
    if row.unregistered_us or not row.connected or not row.info.roles:
        return []
    if row.progress is not None:
        return [(row.info.roles[0], one) for one in row.progress.pending]
    declared = (one for one in row.demands if one.count and one.role not in row.suppressed_roles)
    return [(one.role, Pending("", one.count, one.shape)) for one in declared]


def framework(scene: Scene, query: Query) -> Parts:
    """One framework: where it runs, why its tasks wait, its tasks and its events."""
    found = _find_framework(scene, query.get("id", ""))
    if found is None:
        return {"view": {"framework": None}}
    framework_id, where = found.row.framework_id, []
    for agent_id in dict.fromkeys(
        [*(one.agent_id for one in found.tasks.values()), *(key[0] for key in found.executors)]
    ):
        loads = scene.tiles.tiles[agent_id].loads.items() if agent_id in scene.tiles.tiles else ()
        where += [(id_number(agent_id), *amounts(load)) for (holder, _), load in loads if holder == framework_id]
    scene.scanned += 10 * len(where)
    view = {
        "framework": _framework_row(scene, found),
        "funnels": [
            funnel(scene, found, role, pending) for role, pending in _pending(found) if scene.scanned < MAX_SCANNED
        ],
        "tasks": task_list(scene, list(tasks_of(found)), limit_of(query)),
        "stories": _about(scene, "framework_id", framework_id),
    }
    return {"view": view, "where": where}


# -- hosts, roles, masters --------------------------------------------------------------------------------------------


def _find_agent(scene: Scene, name: str) -> MirroredAgent | None:
    """By id, by the number in the id after `#`, or by host name, preferring a connected agent."""
    agents = scene.sight.state.agents
    if name in agents:
        return agents[AgentId(name)]
    scene.scanned += len(agents)
    named = [one for key, one in agents.items() if name in (one.row.info.hostname, f"#{id_number(key)}")]
    return min(named, key=lambda one: one.row.state != "active", default=None)


def host(scene: Scene, query: Query) -> Parts:
    """One host: its state and conditions, its visible tasks and its events."""
    found = _find_agent(scene, query.get("id", ""))
    if found is None:
        return {"view": {"host": None}}
    row, info = found.row, found.row.info
    ended = [one for known in scene.sight.frameworks() for one in (*known.ended.values(), *known.unreachable.values())]
    scene.scanned += len(ended) // 4
    tasks = [one for one in found.tasks.values() if scene.sight.sees(one.framework_id)]
    tasks += [one for one in ended if one.agent_id == row.agent_id]
    described = {
        "id": row.agent_id,
        "number": id_number(row.agent_id),
        "name": info.hostname,
        "state": host_state(row),
        "address": node_of(info.address).removeprefix("tcp://"),
        "resources": str(restricted_agent(scene.sight.state.access, row, scene.sight.principal).total),
        "attributes": [str(attribute) for attribute in info.attributes],
        "version": info.version,
        "isolation": info.isolation,
        "warning": info.warning,
        "conditions": row.conditions,
        "cordon": row.cordon,
    }
    told = _about(scene, "agent_id", row.agent_id)
    return {"view": {"host": described, "tasks": task_list(scene, tasks, limit_of(query)), "stories": told}}


def _with_parents(role: str) -> Iterable[str]:
    parts = role.split("/")
    return ("/".join(parts[: depth + 1]) for depth in range(len(parts)))


def roles(scene: Scene, query: Query) -> Parts:
    """The roles as a tree, each with the use of all roles below it, its weight, its quota and its largest holders."""
    sight, state = scene.sight, scene.sight.state
    used: dict[str, Load] = {}
    for role, load in scene.tiles.roles.items():
        for name in {sight.role(one) for one in _with_parents(role)} - {OTHERS} or {OTHERS}:
            add(used, name, load)
    kind = KINDS.index(query["resource"]) if query.get("resource") in KINDS else 0
    holders = [(scene.tiles.frameworks.get(one.row.framework_id, _NOTHING), one) for one in sight.frameworks()]
    holders = sorted((pair for pair in holders if pair[0][kind]), key=lambda pair: -pair[0][kind])
    named = {name for role in (*state.weights, *state.quotas) for name in _with_parents(role) if sight.role(name)}
    rows = []
    for name in sorted({*used, *named}, key=lambda name: (name == OTHERS, name.split("/")))[:MAX_ROLES]:
        quota, load = state.quotas.get(Role(name)), used.get(name, _NOTHING)
        limits, guarantees = ({}, {}) if quota is None else (quota.limits, quota.guarantees)
        rows.append(
            {
                "role": name,
                "used": amounts(load),
                "tasks": load[3],
                "weight": state.weights.get(Role(name), MILLI) / MILLI,
                "limits": {key: amount / MILLI for key, amount in limits.items()},
                "guarantees": {key: amount / MILLI for key, amount in guarantees.items()},
            }
        )
    scene.scanned += 10 * (len(holders) + len(used))
    largest = [_framework_row(scene, one) for _, one in holders[:MAX_STORIES]]
    return {"view": {"roles": rows, "holders": largest, "custom": _custom(scene)}, "usage": _usage(scene, query)}


def _custom(scene: Scene) -> list[Row]:
    """The custom scalar resources of the active hosts, each with its largest holders among the visible frameworks."""
    sight, capacity, held = scene.sight, Counter[str](), defaultdict[str, Counter[FrameworkId]](Counter)
    scene.scanned += len(sight.state.agents)
    for agent in sight.state.agents.values():
        found = [one for one in agent.row.total.entries if one.scalar and one.name not in _STANDARD]
        if found and agent.row.state == "active":
            scene.scanned += len(found) * len(agent.tasks)
            for entry in found:
                capacity[entry.name] += entry.scalar
            for name in {entry.name for entry in found}:
                for task in agent.tasks.values():
                    held[name][task.framework_id] += 0 if task.state in TERMINAL else task.resources.scalar(name)
    return [
        {
            "name": name,
            "capacity": capacity[name] / MILLI,
            "used": held[name].total() / MILLI,
            "holders": [
                {"id": holder, "name": sight.name_of(holder), "amount": milli / MILLI}
                for holder, milli in held[name].most_common()
                if milli and sight.sees(holder)
            ][:MAX_STORIES],
        }
        for name in sorted(capacity)[:MAX_ROLES]
    ]


def masters(scene: Scene, _query: Query) -> Parts:
    """The replicas of the registry as they describe themselves, and the elections. Values that are unknown are null."""
    polls = scene.polls
    fresh = {name: one for name, (time_us, one) in polls.members.items() if scene.now_us - time_us < STALE_US}
    leaders = (one for one in fresh.values() if one.state == "leader")
    leader = max(leaders, key=lambda one: one.origin.term, default=None)
    peers = {peer.name: peer for peer in leader.peers} if leader else {}
    rows = []
    for name in sorted(polls.member_names):
        one, peer = fresh.get(name), peers.get(name)
        index = one.last_index if one else peer.match_index if peer else None
        row: Row = {"name": name, "state": "no answer", "silent_ms": peer and peer.silent_ms}
        row["lag"] = None if leader is None or index is None else max(0, leader.last_index - index)
        if one is not None:
            row["state"] = "old leader" if one.state == "leader" and one is not leader else one.state
            row |= {"term": one.origin.term, "applied": one.applied_index, "log_bytes": one.log_bytes}
            row["condition"] = one.condition
        rows.append(row)
    elections = [event for event in polls.events if event["kind"] == "leader-elected"][-MAX_STORIES:]
    return {"view": {"masters": rows if fresh else [], "elections": elections[::-1]}}


def search(scene: Scene, query: Query) -> Parts:
    """The first frameworks and tasks that match `q`. The browser searches the hosts itself."""
    text = query.get("q", "").strip().lower()
    named = [
        one for one in scene.sight.frameworks() if text in one.row.info.name.lower() or text == one.row.framework_id
    ]
    named.sort(key=lambda one: bool(one.row.unregistered_us))
    found = matching(scene, text)
    tasks = sorted(found[-MAX_ROWS:], key=lambda task: (task.task_id.lower() != text, bool(task.place), -task.number))
    view = {
        "frameworks": [_framework_row(scene, one) for one in named[:MAX_FOUND]],
        "tasks": {"total": len(found), "rows": [task_row(scene.sight, task) for task in tasks[:MAX_FOUND]]},
    }
    return {"view": view}


def hosts(_scene: Scene, _query: Query) -> Parts:
    """The list of hosts, which the browser makes from the tiles."""
    return {"view": {}}


_ALL = (overview, frameworks, framework, task_views.tasks, task_views.task, hosts, host, roles, masters, events, search)
VIEWS: dict[str, Callable[[Scene, Query], Parts]] = {view.__name__: view for view in _ALL}
