"""The web page's views: functions from the cluster's state and a page's parameters to the JSON that the page shows.

`id` names a framework or a host; `q` is a filter; `limit` bounds a list. A missing subject gives null, not an error.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from heapq import nlargest
from itertools import chain, islice
from typing import TYPE_CHECKING

from msgspec.structs import asdict

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.actors.constraints import Constraint, count_allowed, count_by_value, parse_constraint, site_of
from mesos_actor.actors.master_parts.access.visibility import restricted_agent
from mesos_actor.features.gateway.mirroring.mirrored_state import MirroredAgent, MirroredFramework
from mesos_actor.features.jobs import summary as jobs
from mesos_actor.features.page.lookups import FAILURES, tasks_of
from mesos_actor.features.page.polls import STALE_US
from mesos_actor.features.page.scene import MAX_ROWS, FollowedTask, Parts, Query, Scene, limit_of, number
from mesos_actor.features.page.stories import Event, Story, stories
from mesos_actor.features.page.tiles import KINDS, Load, Tile, add, amounts, by_role, host_state, load_of
from mesos_actor.features.page.visibility import OTHERS, Visibility
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import AgentId, FrameworkId, OfferId, Role, id_number, node_of
from mesos_actor.protocol.messages.jobs import KIND_LABEL, Pending
from mesos_actor.protocol.messages.jobs import KINDS as JOB_KINDS
from mesos_actor.protocol.messages.values import Offer
from mesos_actor.protocol.messages.watching import TaskRow
from mesos_actor.protocol.resources.bundle import MILLI, Resources, total
from mesos_actor.protocol.task_state import TERMINAL, TaskState
from mesos_actor.protocol.validation.quotas import lineage

if TYPE_CHECKING:
    from mesos_actor.protocol.rows import JsonObject
    from mesos_actor.protocol.rows.jobs import JobStanding


# -- tasks -------------------------------------------------------------------------------------------------------------

MAX_MESSAGE_CHARS = 300
"""Limit on a task's message in a list."""
MAX_WORDS = 8
"""The most words of a filter that are applied."""
MAX_FAILED_FIRST = 5
"""The number of newest failed tasks that a list shows before the running ones."""

Test = Callable[[TaskRow], bool]


def state_of(task: TaskRow) -> str:
    """The task's state in a word. A running task that fails its checks is `unhealthy`."""
    return "unhealthy" if task.healthy is False and task.state is TaskState.RUNNING else task.state.lower()


def kind_of(framework: MirroredFramework) -> str:
    kind = framework.row.info.labels.get(KIND_LABEL, "")
    return kind if kind in JOB_KINDS else "scheduler"


def task_row(visibility: Visibility, task: TaskRow) -> JsonObject:
    since_us, _, reason, message = task.history[-1]
    state = state_of(task)
    return {
        "number": task.number,
        "task_id": task.task_id,
        "framework_id": task.framework_id,
        "framework": visibility.name_of(task.framework_id),
        "agent_id": task.agent_id,
        "host": visibility.host_of(task.agent_id),
        "container_id": task.container_id,
        "role": task.role,
        "state": state,
        "since_us": since_us,
        "message": "" if state in ("running", "finished") else (message or reason)[:MAX_MESSAGE_CHARS],
        "resources": amounts(load_of(task.resources)),
    }


def task_list(scene: Scene, tasks: list[TaskRow], limit: int) -> JsonObject:
    """Return the `total`, and as `rows` the unhealthy tasks, the latest failures, the live tasks and the ended ones."""
    scene.scanned += len(tasks) // 2

    def newest(count: int, some: Iterable[TaskRow]) -> list[TaskRow]:
        return nlargest(count, some, key=lambda task: task.updated_us)

    live = [task for task in tasks if not task.place]
    ended = [task for task in tasks if task.place]
    wrong = [task for task in live if task.healthy is False] + [task for task in ended if task.place == "unreachable"]
    failed = newest(MAX_FAILED_FIRST, (task for task in ended if task.state in FAILURES))
    rest = newest(limit, ended) if len(live) < limit else ()
    shown = {task.number: task for task in chain(wrong[:limit], failed, live[:limit], rest)}
    return {"total": len(tasks), "rows": [task_row(scene.visibility, task) for task in list(shown.values())[:limit]]}


def matching(scene: Scene, text: str) -> list[TaskRow]:
    """Return the visible tasks that match all words of a filter: `state:`, `host:`, `role:`, `job:` (or `of:`) and
    `has:` (a resource) with a value, or a part of the task's id, framework, role or host."""
    found = [task for framework in scene.visibility.frameworks() for task in tasks_of(framework)]
    scene.scanned += len(found) // 4
    for word in text.lower().split()[:MAX_WORDS]:
        scene.scanned += len(found) + len(scene.visibility.state.frameworks) + len(scene.visibility.state.agents) // 4
        found = list(filter(_test(scene.visibility, word), found))
    return found


def _test(visibility: Visibility, word: str) -> Test:
    name, _, value = word.partition(":")
    names = {framework.row.framework_id: framework.row.info.name.lower() for framework in visibility.frameworks()}
    hosts = {agent_id: agent.row.info.hostname.lower() for agent_id, agent in visibility.state.agents.items()}
    if name == "state":
        return lambda task: state_of(task).startswith(value)
    if name == "host":
        return lambda task: hosts.get(task.agent_id) == value
    if name == "role":
        return lambda task: task.role.lower().startswith(value)
    if name in ("job", "of"):
        return lambda task: value in (names[task.framework_id], task.framework_id, str(id_number(task.framework_id)))
    if name == "has":
        return lambda task: task.state not in TERMINAL and task.resources.scalar(value) > 0
    named = {key for key, text in chain(names.items(), hosts.items()) if word in text}
    return lambda task: (
        task.framework_id in named or task.agent_id in named or word in task.task_id.lower() or word in task.role
    )


def tasks(scene: Scene, query: Query) -> Parts:
    """The tasks that match the filter `q`."""
    return {"view": {"tasks": task_list(scene, matching(scene, query.get("q", "")), limit_of(query))}}


def task(scene: Scene, query: Query) -> Parts:
    """The task `task` of the framework `id`."""
    framework = scene.finder.find_job(query.get("id", ""))
    found = None if framework is None else scene.finder.find_task(framework, query.get("task", ""))
    if framework is None or found is None:
        return {"view": {"task": None, "obstacle": scene.finder.obstacle}}

    scene.followed = FollowedTask(framework.row.info, found)
    scene.scanned += (len(framework.tasks) + len(framework.ended)) // 2
    row = task_row(scene.visibility, found) | {
        "framework": framework.row.info.name,
        "name": found.name,
        "kind": kind_of(framework),
        "principal": framework.row.info.principal,
        "may_read": scene.visibility.may_read_sandbox(framework.row.info, found.role),
        "labels": found.labels,
        "all_resources": found.resources.with_units(),
        "history": found.history,
    }
    return {"view": {"task": row}}


# -- the funnel of a waiting task: the hosts that are left after each requirement --------------------------------------

COMMON = ("cpus", "mem", "disk")
"""The resources that every host has. They are tested after the rarer ones when a view explains why a task waits."""
OTHER_TEAMS = "other teams"
"""The name under which the resources of hidden frameworks are shown."""
MAX_HOLDERS = 3
"""The most holders of a resource that a view names."""
ROWS_PER_HOST = 5
"""The cost of testing one host against one requirement, in scanned rows."""
MAX_SCANNED = 300_000
"""The number of scanned rows after which a view tests no further constraint. A job can have hundreds of constraints."""


class _HostSieve:
    """The hosts that meet all requirements so far, and how many were left after each."""

    def __init__(self, scene: Scene) -> None:
        self._scene = scene
        self.hosts = [agent for agent in scene.visibility.state.agents.values() if agent.row.state != "gone"]
        self.steps = [("hosts in all", len(self.hosts))]

    def narrow(self, words: str, passes: Callable[[MirroredAgent], bool], always: bool = True) -> bool:
        """Apply a requirement. Returns whether it has removed the last hosts."""
        before = len(self.hosts)
        self._scene.scanned += ROWS_PER_HOST * before
        self.hosts = [agent for agent in self.hosts if passes(agent)]
        if before and (always or len(self.hosts) < before):
            self.steps.append((words, len(self.hosts)))
        return before > 0 and not self.hosts


def funnel(scene: Scene, framework: MirroredFramework, role: str, pending: Pending) -> JsonObject:
    """Return `steps` as `[words, hosts left]`, the `answer` in a sentence, the `resource` that is short if any, and in
    `among` the numbers of the hosts that could run the task if they were empty."""
    sieve = _HostSieve(scene)
    answer = "" if sieve.hosts else "The cluster has no hosts."
    wanted = pending.resources.scalars()

    if sieve.narrow("take new tasks", lambda agent: agent.row.state == "active" and agent.row.ready):
        answer = "No host takes new tasks: all are away, cordoned or unhealthy."
    for text, constraint, counts in _constraints(scene, framework, pending):
        if scene.scanned > MAX_SCANNED:
            sieve.steps.append(("are not tested against the other constraints", len(sieve.hosts)))
            break
        if sieve.narrow(f"meet {text}", partial(_meets, constraint, counts)):
            answer = f"No host meets the constraint {text}. Change it, or add such a host."

    for name, amount in wanted.items():
        largest = max((_capacity(agent, role).get(name, 0) for agent in sieve.hosts), default=0)
        if sieve.narrow(f"have {_words(name, amount)}", partial(_has, _capacity, role, name, amount), always=False):
            answer = f"No such host has {_words(name, amount)}, even when empty. The most is {_words(name, largest)}."
    among = [id_number(agent.row.agent_id) for agent in sieve.hosts]

    scarce = ""
    # GPUs and custom resources come first: a host that lacks them often lacks CPUs too, but more CPUs would not help.
    for name, amount in sorted(wanted.items(), key=lambda item: item[0] in COMMON):
        closest = max(sieve.hosts, key=lambda agent: _free(agent, role).get(name, 0), default=None)
        if sieve.narrow(f"have {_words(name, amount)} free", partial(_has, _free, role, name, amount)) and closest:
            answer = _closest(scene, closest, name, amount, _free(closest, role).get(name, 0))
            scarce = name

    if sieve.hosts and (limit := _exceeded_limit(scene, role, wanted)):
        sieve.steps.append(("are within the quota", 0))
        answer = limit
    answer = (
        answer
        or "Hosts have free capacity. They may be promised to others, kept for a quota, withheld, or lack a port."
    )
    found = {"steps": sieve.steps, "answer": answer, "among": among, "resource": scarce}
    return {"name": pending.name, "count": pending.count, **found}


def _words(name: str, milli: int) -> str:
    amount = milli / MILLI
    if name not in ("mem", "disk"):
        return f"{amount:g} {name}"
    return f"{amount / 1024:.3g} GiB {name}" if amount >= 1024 else f"{amount:g} MiB {name}"


def _offer(agent: MirroredAgent) -> Offer:
    """An empty offer of the agent, which is what constraints are tested against."""
    row = agent.row
    info = agent.row.info
    return Offer(
        OfferId(""),
        row.agent_id,
        info.hostname,
        Role("*"),
        Resources(),
        info.attributes,
        isolation=info.isolation,
        release=str(info.release),
    )


def _meets(constraint: Constraint, counts: Counter[str], agent: MirroredAgent) -> bool:
    site = site_of(_offer(agent))
    return constraint.holds_at(site) and (not constraint.is_relation or count_allowed(constraint, site, counts) > 0)


def _constraints(
    scene: Scene, framework: MirroredFramework, pending: Pending
) -> Iterator[tuple[str, Constraint, Counter[str]]]:
    """Yield each constraint with the counts of the tasks to which it relates."""
    agents = scene.visibility.state.agents
    is_batch = kind_of(framework) == "batch"
    for text in pending.constraints:
        try:
            constraint = parse_constraint(text)
        except InvalidInput:
            continue  # written by a later release; the last answer refers to `why`
        peers = []
        for task in framework.tasks.values() if constraint.is_relation else ():
            scene.scanned += ROWS_PER_HOST
            if task.agent_id in agents and (not is_batch or task.task_id.startswith(f"{pending.name}.")):
                peers.append(site_of(_offer(agents[task.agent_id])))
        yield text, constraint, count_by_value(constraint, peers)


def _has(
    amounts: Callable[[MirroredAgent, str], dict[str, int]], role: str, name: str, least: int, agent: MirroredAgent
) -> bool:
    return amounts(agent, role).get(name, 0) >= least


def _capacity(agent: MirroredAgent, role: str) -> dict[str, int]:
    known = agent.described.get("page-capacity")
    if known is None or known[0] != role:
        known = agent.described["page-capacity"] = (role, agent.row.total.for_role(role).scalars())
    return dict(known[1])


def _free(agent: MirroredAgent, role: str) -> dict[str, int]:
    known = agent.made.get("page-free")
    if known is None or known[0] != role:
        used = (agent.usage.used if agent.usage else total(agent.allocated().values())).for_role(role).scalars()
        free = {name: amount - used.get(name, 0) for name, amount in _capacity(agent, role).items()}
        known = agent.made["page-free"] = (role, free)
    return dict(known[1])


def _closest(scene: Scene, agent: MirroredAgent, name: str, wanted: int, free: int) -> str:
    visibility = scene.visibility
    held = dict[str, int]()
    for task in agent.tasks.values():
        holder = visibility.name_of(task.framework_id) if visibility.sees(task.framework_id) else OTHER_TEAMS
        held[holder] = held.get(holder, 0) + task.resources.scalar(name)
    if agent.usage is not None:
        held[OTHER_TEAMS] = max(0, agent.usage.used.scalar(name) - total(agent.allocated().values()).scalar(name))
    largest = sorted(filter(held.get, held), key=lambda holder: -held[holder])[:MAX_HOLDERS]
    holders = ", ".join(f"{holder} ({_words(name, held[holder])})" for holder in largest)
    host = agent.row.info.hostname
    text = f"No suitable host has {_words(name, wanted)} free. {host} comes closest, with {_words(name, free)}."
    return f"{text} It is used by {holders}." if holders else text


def _exceeded_limit(scene: Scene, role: str, wanted: dict[str, int]) -> str:
    for name, quota in scene.visibility.state.quotas.items():
        if name not in lineage(role):
            continue
        loads = [load for other, load in scene.tiles.roles.items() if name in lineage(other)]
        for kind, limit in quota.limits.items():
            used = sum(load[KINDS.index(kind)] for load in loads) if kind in KINDS else 0
            if kind in wanted and used + wanted[kind] > limit:
                return f"The role {name} is limited to {_words(kind, limit)}, and uses {_words(kind, used)}."
    return ""


MAX_PROBLEMS = 100
"""The most problems that a page shows."""
MAX_ROLES = 500
"""The most roles that a page shows."""
MAX_STORIES = 12
"""The most stories in a view that is not about events."""
FEW_HOSTS = 4
"""The most hosts of a cluster whose overview shows jobs, the active ones first, in place of the map."""
MAX_JOBS = 50
"""The most jobs in the overview of a small cluster."""
MAX_FOUND = 5
"""The most results of each kind in a search."""
AROUND_US = 300 * SECOND_US
"""With the parameter `at_s`, the events of this time before and after it are shown."""
ROWS_PER_EVENT = 5
"""The cost of grouping one event into a story, in scanned rows."""
_FAILING = ("agent-failing", "agent-withheld")
_STANDARD = (*KINDS, "disk")
_NOTHING: Load = [0, 0, 0, 0]


def summary(scene: Scene) -> Parts:
    """What every page shows: the problems, the leader, and the use by role."""
    master = scene.visibility.state.master
    polls = scene.polls
    problems = list(scene.visible(polls.problems))
    roles = sorted(by_role(scene.tiles.roles.items(), scene.visibility).items(), key=lambda pair: pair[1], reverse=True)
    row = {
        "cluster_id": master and master.cluster_id,
        "leader": master and node_of(master.address).removeprefix("tcp://"),
        "problems": problems[:MAX_PROBLEMS] if polls.is_fresh(scene.now_us) else None,
        "failing_hosts": [id_number(problem["agent_id"]) for problem in problems if problem["kind"] in _FAILING],
        "problem_count": len(problems),
        "capacity": amounts(scene.tiles.connected_capacity()),
        "used": amounts([sum(load[index] for _, load in roles) for index in range(len(KINDS))]),
        "tasks": sum(load[3] for _, load in roles),
        "roles": {role: amounts(load) for role, load in roles[:MAX_ROLES]},
    }
    return {"summary": row}


def _usage(scene: Scene, query: Query) -> JsonObject:
    kind = KINDS.index(query["resource"]) if query.get("resource") in KINDS else 0
    scene.scanned += sum(len(sample.roles) for sample in scene.usage.hour)
    return scene.usage.series(scene.visibility, kind, query.get("range") == "day")


def overview(scene: Scene, query: Query) -> Parts:
    """The latest stories and the use over time. A small cluster also has its routine, its `jobs`, and in `shares` what
    each job holds of each host."""
    is_small = len(scene.tiles.tiles) <= FEW_HOSTS
    view: JsonObject = {"stories": _stories(scene, lambda story: is_small or not story.is_routine, MAX_STORIES)}
    if is_small:
        visibility = scene.visibility
        found = sorted(
            visibility.frameworks(), key=lambda framework: framework.row.unregistered_us or scene.now_us, reverse=True
        )
        scene.scanned += len(found) + 10 * sum(len(tile.loads) for tile in scene.tiles.tiles.values())
        view["jobs"] = [framework_row(scene, framework) for framework in found[:MAX_JOBS]]
        view["shares"] = [_shares(visibility, tile) for tile in scene.tiles.tiles.values()]
    return {"view": view, "usage": _usage(scene, query)}


def _shares(visibility: Visibility, tile: Tile) -> JsonObject:
    """What the jobs hold of one host. The hidden ones are summed, without id and name."""
    sums: dict[str, Load] = {}
    for (holder, _), load in tile.loads.items():
        add(sums, holder if visibility.sees(holder) else "", load)
    held = [
        {
            "id": key,
            "number": id_number(FrameworkId(key)),
            "name": key and visibility.name_of(key),
            "used": amounts(load),
        }
        for key, load in sorted(sums.items())
    ]
    return {"id": tile.row.agent_id, "number": id_number(tile.row.agent_id), "jobs": held}


# -- events -----------------------------------------------------------------------------------------------------------


def _stories(scene: Scene, wanted: Callable[[Story], bool], limit: int, agent_id: str = "") -> list[list[JsonObject]]:
    """The steps of the latest wanted stories, by their beginning. With `agent_id`, other hosts' events are left out."""
    scene.scanned += ROWS_PER_EVENT * len(scene.polls.events)
    known = (
        event for event in scene.visible(scene.polls.events) if not agent_id or event["agent_id"] in ("", agent_id)
    )
    chosen = sorted(islice(filter(wanted, stories(known)), limit), key=lambda story: -story.events[0]["time_us"])
    return [[_step(scene, step) for step in story.steps.values()] for story in chosen]


def _step(scene: Scene, same: list[Event]) -> JsonObject:
    shown = same[-1] if same[0]["task_id"] else same[0]  # the newest task is the one whose output is wanted
    has_several_causes = shown["task_id"] and any(event["cause"] != shown["cause"] for event in same)
    return shown | {
        "framework": shown["framework_id"] and scene.visibility.name_of(shown["framework_id"]),
        "count": len(same),
        "cause": "" if has_several_causes else shown["cause"],
        "hosts": len({event["agent_id"] for event in same}),
        "frameworks": len({event["framework_id"] for event in same}),
        "time_us": same[0]["time_us"],
        "last_us": same[-1]["time_us"],
    }


def _about(scene: Scene, field: str, value: str) -> list[list[JsonObject]]:
    def concerns(story: Story) -> bool:
        return any(event[field] == value for event in story.events)

    return _stories(scene, concerns, MAX_STORIES, value if field == "agent_id" else "")


def events(scene: Scene, query: Query) -> Parts:
    """The stories with an event that has all words of `q` and is near the time `at_s`. `all` adds the routine."""
    words = query.get("q", "").lower().split()
    at_us = number(query, "at_s", 0, 1 << 40) * SECOND_US

    def matches(event: Event) -> bool:
        if at_us and abs(event["time_us"] - at_us) > AROUND_US:
            return False
        fields = (event["kind"], event["hostname"], event["task_id"], event["cause"])
        text = " ".join((*fields, scene.visibility.name_of(event["framework_id"]))).lower()
        return all(word in text for word in words)

    def wanted(story: Story) -> bool:
        return bool(query.get("all") or words or at_us or not story.is_routine) and any(map(matches, story.events))

    oldest_us = scene.polls.events[0]["time_us"] if scene.polls.events else 0
    return {"view": {"stories": _stories(scene, wanted, limit_of(query)), "oldest_us": oldest_us}}


# -- frameworks -------------------------------------------------------------------------------------------------------


def framework_row(scene: Scene, framework: MirroredFramework) -> JsonObject:
    row = framework.row
    load = scene.tiles.frameworks.get(framework.row.framework_id, _NOTHING)
    job: JobStanding = {
        "framework_id": row.framework_id,
        "principal": row.info.principal,
        "state": "removed" if row.unregistered_us else "active",
        "labels": row.info.labels,
        "outcome": row.outcome,
        "tasks": load[3],
    }
    if row.progress:
        job["progress"] = row.progress.counts()
        waiting = jobs.count_waiting(job["progress"])
    else:
        waiting = sum(pending.count for _, pending in _pending(framework))

    return {
        "id": row.framework_id,
        "number": id_number(row.framework_id),
        "name": row.info.name,
        "kind": kind_of(framework),
        "principal": row.info.principal,
        "role": row.info.roles[0] if row.info.roles else "*",
        "state": jobs.state_of(job),
        "ended": bool(row.unregistered_us),
        "connected": row.connected,
        "may_read": scene.visibility.state.access.may_read(scene.visibility.principal, row.info),
        "waiting": waiting,
        "outcome": row.outcome,
        "since_us": row.unregistered_us or row.registered_us,
        "deadline_us": row.deadline_us,
        "tasks": load[3],
        "used": amounts(load),
        "cron_id": row.info.labels.get(jobs.CRON_LABEL, ""),
        # A job ends before its last report, so only `read_report` has the final counts.
        "progress": asdict(row.progress) if row.progress and not row.unregistered_us else None,
        "first_report": row.first_report,
    }


def frameworks(scene: Scene, query: Query) -> Parts:
    """The frameworks whose kind is among the words of `kinds`; without it, all."""
    kinds = query.get("kinds", "").split()
    found = [framework for framework in scene.visibility.frameworks() if not kinds or kind_of(framework) in kinds]
    scene.scanned += 10 * len(found)
    rows = [framework_row(scene, row) for row in found[-MAX_ROWS:]]
    return {"view": {"frameworks": rows, "total": len(found)}}


def _pending(framework: MirroredFramework) -> list[tuple[str, Pending]]:
    row = framework.row
    if row.unregistered_us or not row.connected or not row.info.roles:
        return []
    if row.progress is not None:
        return [(row.info.roles[0], pending) for pending in row.progress.pending]
    declared = (demand for demand in row.demands if demand.count and demand.role not in row.suppressed_roles)
    return [(demand.role, Pending("", demand.count, demand.shape)) for demand in declared]


def framework(scene: Scene, query: Query) -> Parts:
    """One framework: where it runs, why its tasks wait, its tasks and its events."""
    found = scene.finder.find_job(query.get("id", ""))
    if found is None:
        return {"view": {"framework": None, "obstacle": scene.finder.obstacle}}
    framework_id = found.row.framework_id
    where = []
    for agent_id in dict.fromkeys(
        [*(task.agent_id for task in found.tasks.values()), *(key[0] for key in found.executors)]
    ):
        loads = scene.tiles.tiles[agent_id].loads.items() if agent_id in scene.tiles.tiles else ()
        where += [(id_number(agent_id), *amounts(load)) for (holder, _), load in loads if holder == framework_id]
    scene.scanned += 10 * len(where) + (len(found.tasks) + len(found.ended)) // 2

    chosen = scene.finder.choose_task(found)
    if chosen is not None:
        scene.followed = FollowedTask(found.row.info, chosen)
    view = {
        "framework": framework_row(scene, found),
        "funnels": [
            funnel(scene, found, role, pending) for role, pending in _pending(found) if scene.scanned < MAX_SCANNED
        ],
        "tasks": task_list(scene, list(tasks_of(found)), limit_of(query)),
        "stories": _about(scene, "framework_id", framework_id),
        "task": chosen and task_row(scene.visibility, chosen),
    }
    return {"view": view, "where": where}


# -- hosts, roles, masters --------------------------------------------------------------------------------------------


def _find_agent(scene: Scene, name: str) -> MirroredAgent | None:
    """By id, by the number in the id after `#`, or by host name, preferring a connected agent."""
    agents = scene.visibility.state.agents
    if name in agents:
        return agents[AgentId(name)]
    scene.scanned += len(agents)
    named = [agent for key, agent in agents.items() if name in (agent.row.info.hostname, f"#{id_number(key)}")]
    return min(named, key=lambda agent: agent.row.state != "active", default=None)


def host(scene: Scene, query: Query) -> Parts:
    """One host: its state and conditions, its visible tasks and its events."""
    found = _find_agent(scene, query.get("id", ""))
    if found is None:
        return {"view": {"host": None}}
    row = found.row
    info = found.row.info
    ended = [
        task for known in scene.visibility.frameworks() for task in (*known.ended.values(), *known.unreachable.values())
    ]
    scene.scanned += len(ended) // 4
    tasks = [task for task in found.tasks.values() if scene.visibility.sees(task.framework_id)]
    tasks += [task for task in ended if task.agent_id == row.agent_id]
    described = {
        "id": row.agent_id,
        "number": id_number(row.agent_id),
        "name": info.hostname,
        "state": host_state(row),
        "address": node_of(info.address).removeprefix("tcp://"),
        "resources": str(restricted_agent(scene.visibility.state.access, row, scene.visibility.principal).total),
        "attributes": [str(attribute) for attribute in info.attributes],
        "version": info.version,
        "isolation": info.isolation,
        "warning": info.warning,
        "conditions": row.conditions,
        "cordon": row.cordon,
    }
    told = _about(scene, "agent_id", row.agent_id)
    return {"view": {"host": described, "tasks": task_list(scene, tasks, limit_of(query)), "stories": told}}


def roles(scene: Scene, query: Query) -> Parts:
    """The roles as a tree, each with the use of all roles below it, its weight, its quota and its largest holders."""
    visibility = scene.visibility
    state = scene.visibility.state
    used: dict[str, Load] = {}
    for role, load in scene.tiles.roles.items():
        for name in {visibility.role(ancestor) for ancestor in lineage(role)} - {OTHERS} or {OTHERS}:
            add(used, name, load)
    kind = KINDS.index(query["resource"]) if query.get("resource") in KINDS else 0
    holders = [
        (scene.tiles.frameworks.get(framework.row.framework_id, _NOTHING), framework)
        for framework in visibility.frameworks()
    ]
    holders = sorted((pair for pair in holders if pair[0][kind]), key=lambda pair: -pair[0][kind])
    named = {name for role in (*state.weights, *state.quotas) for name in lineage(role) if visibility.role(name)}
    rows = []
    for name in sorted({*used, *named}, key=lambda name: (name == OTHERS, name.split("/")))[:MAX_ROLES]:
        quota = state.quotas.get(Role(name))
        load = used.get(name, _NOTHING)
        limits = quota.limits if quota else {}
        guarantees = quota.guarantees if quota else {}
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
    largest = [framework_row(scene, holder) for _, holder in holders[:MAX_STORIES]]
    return {"view": {"roles": rows, "holders": largest, "custom": _custom(scene)}, "usage": _usage(scene, query)}


def _custom(scene: Scene) -> list[JsonObject]:
    """The custom scalar resources of the active hosts, each with its largest holders among the visible frameworks."""
    visibility = scene.visibility
    capacity = Counter[str]()
    held = defaultdict[str, Counter[FrameworkId]](Counter)
    scene.scanned += len(visibility.state.agents)
    for agent in visibility.state.agents.values():
        found = [entry for entry in agent.row.total.entries if entry.scalar and entry.name not in _STANDARD]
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
                {"id": holder, "name": visibility.name_of(holder), "amount": milli / MILLI}
                for holder, milli in held[name].most_common()
                if milli and visibility.sees(holder)
            ][:MAX_STORIES],
        }
        for name in sorted(capacity)[:MAX_ROLES]
    ]


def masters(scene: Scene, _query: Query) -> Parts:
    """The replicas of the registry as they describe themselves, and the elections. Values that are unknown are null."""
    polls = scene.polls
    fresh = {name: member for name, (time_us, member) in polls.members.items() if scene.now_us - time_us < STALE_US}
    leaders = (member for member in fresh.values() if member.state == "leader")
    leader = max(leaders, key=lambda member: member.origin.term, default=None)
    peers = {peer.name: peer for peer in leader.peers} if leader else {}
    rows = []
    for name in sorted(polls.member_names):
        member = fresh.get(name)
        peer = peers.get(name)
        index = None
        if member:
            index = member.last_index
        elif peer:
            index = peer.match_index
        row: JsonObject = {"name": name, "state": "no answer", "silent_ms": peer and peer.silent_ms}
        row["lag"] = None if leader is None or index is None else max(0, leader.last_index - index)
        if member is not None:
            row["state"] = "old leader" if member.state == "leader" and member is not leader else member.state
            row |= {"term": member.origin.term, "applied": member.applied_index, "log_bytes": member.log_bytes}
            row["condition"] = member.condition
        rows.append(row)
    elections = [event for event in polls.events if event["kind"] == "leader-elected"][-MAX_STORIES:]
    return {"view": {"masters": rows if fresh else [], "elections": elections[::-1]}}


def search(scene: Scene, query: Query) -> Parts:
    """The first frameworks and tasks that match `q`. The browser searches the hosts itself."""
    text = query.get("q", "").strip().lower()
    named = [
        framework
        for framework in scene.visibility.frameworks()
        if text in framework.row.info.name.lower() or text == framework.row.framework_id
    ]
    named.sort(key=lambda framework: bool(framework.row.unregistered_us))
    found = matching(scene, text)
    tasks = sorted(found[-MAX_ROWS:], key=lambda task: (task.task_id.lower() != text, bool(task.place), -task.number))
    view = {
        "frameworks": [framework_row(scene, framework) for framework in named[:MAX_FOUND]],
        "tasks": {"total": len(found), "rows": [task_row(scene.visibility, task) for task in tasks[:MAX_FOUND]]},
    }
    return {"view": view}


def hosts(_scene: Scene, _query: Query) -> Parts:
    """The list of hosts, which the browser makes from the tiles."""
    return {"view": {}}


_ALL = (overview, frameworks, framework, tasks, task, hosts, host, roles, masters, events, search)
VIEWS: dict[str, Callable[[Scene, Query], Parts]] = {view.__name__: view for view in _ALL}
"""The function of each view, by name."""
