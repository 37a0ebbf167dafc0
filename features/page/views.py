"""The web page's views: functions from the cluster's state and a page's parameters to the JSON that the page shows.

`id` names a framework or a host; `q` is a filter; `limit` bounds a list. A missing subject gives null, not an error.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from heapq import nlargest, nsmallest
from itertools import batched, chain

from msgspec.structs import asdict

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.actors.master_parts.access.visibility import restricted_agent
from mesos_actor.actors.master_parts.inspection.queries import held_by
from mesos_actor.features.gateway.mirroring.mirrored_state import MirroredAgent, MirroredFramework
from mesos_actor.features.history.job_filter import MAX_VALUES
from mesos_actor.features.jobs import summary as jobs
from mesos_actor.features.jobs.selection import MAX_LATER_JOBS, find_reruns, rerun_filters
from mesos_actor.features.jobs.summary import unfinished_batches
from mesos_actor.features.page.filters import MAX_WORDS, has_words, matching_tasks, parse_job_filter, state_of
from mesos_actor.features.page.lookups import FAILURES, is_named, mirror_job, tasks_of
from mesos_actor.features.page.polls import STALE_US
from mesos_actor.features.page.scene import MAX_ROWS, FollowedTask, Parts, Query, Scene, limit_of, number
from mesos_actor.features.page.stories import Event, Story, stories
from mesos_actor.features.page.tiles import KINDS, Load, Tile, add, amounts, by_role, host_state, load_of
from mesos_actor.features.page.visibility import Visibility
from mesos_actor.protocol.ids import AgentId, FrameworkId, id_number, node_of
from mesos_actor.protocol.messages.history import ENDED_JOBS
from mesos_actor.protocol.messages.jobs import KIND_LABEL
from mesos_actor.protocol.messages.jobs import KINDS as JOB_KINDS
from mesos_actor.protocol.messages.watching import TaskRow
from mesos_actor.protocol.resources.bundle import MILLI, Resources
from mesos_actor.protocol.task_state import TaskState
lazy from mesos_actor.protocol.rows import JsonObject
lazy from mesos_actor.protocol.rows.jobs import JobStanding

# -- tasks -------------------------------------------------------------------------------------------------------------

MAX_MESSAGE_CHARS = 300
"""Limit on a task's message in a list."""
MAX_FAILED_FIRST = 5
"""The number of newest failed tasks that a list shows before the running ones."""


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
    return {"total": len(tasks), "rows": [_listed_task(scene, task) for task in list(shown.values())[:limit]]}


def _listed_task(scene: Scene, task: TaskRow) -> JsonObject:
    """The task's row, which says if the mirror has a later attempt of its instance that has finished."""
    row = task_row(scene.visibility, task)
    job = scene.visibility.state.frameworks.get(task.framework_id)
    if job is None or kind_of(job) != "batch" or not task.place or task.state is TaskState.FINISHED:
        return row

    if "page-finished" not in job.made:
        scene.scanned += len(job.ended)
        finished = (other for other in job.ended.values() if other.state is TaskState.FINISHED)
        job.made["page-finished"] = {jobs.instance_of(other.task_id): other.number for other in finished}
    return row | {"is_made_good": job.made["page-finished"].get(jobs.instance_of(task.task_id), 0) > task.number}


def tasks(scene: Scene, query: Query) -> Parts:
    """The tasks that match the filter `q`."""
    return {"view": {"tasks": task_list(scene, matching_tasks(scene, query.get("q", "")), limit_of(query))}}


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
    if kind_of(framework) in ("batch", "service") and (later := scene.finder.find_later_attempt(framework, found)):
        row["later"] = task_row(scene.visibility, later)
    return {"view": {"task": row}}


# -- the summary and the overview -------------------------------------------------------------------------------------

MAX_PROBLEMS = 100
"""The most problems that a page shows."""
MAX_ROLES = 500
"""The most roles that a page shows."""
MAX_STORIES = 12
"""The most stories in a view that is not about events."""
MAX_HOLDERS = 12
"""The most holders of a resource that a view names."""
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


def summary(scene: Scene) -> Parts:
    """What every page shows: the problems, the leader, and the use by role."""
    master = scene.visibility.state.master
    problems = scene.finder.follow("problems")
    roles = sorted(by_role(scene.tiles.roles.items(), scene.visibility).items(), key=lambda pair: pair[1], reverse=True)
    row = {
        "cluster_id": master and master.cluster_id,
        "leader": master and node_of(master.address).removeprefix("tcp://"),
        "problems": problems and problems[:MAX_PROBLEMS],
        "failing_hosts": [id_number(problem["agent_id"]) for problem in problems or () if problem["kind"] in _FAILING],
        "problem_count": len(problems or ()),
        "capacity": [scene.polls.resources.get(name, 0) for name in KINDS],
        "used": [scene.polls.used.get(name, 0) for name in KINDS],
        "away": [sum(parts) for parts in zip([0, 0, 0], *map(amounts, scene.tiles.away.values()), strict=True)],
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
    view: JsonObject = _stories(scene, lambda story: is_small or not story.is_routine, MAX_STORIES)
    if is_small:
        visibility = scene.visibility
        found = sorted(
            visibility.frameworks(), key=lambda framework: framework.row.unregistered_us or scene.now_us, reverse=True
        )
        scene.scanned += len(found) + 10 * sum(len(tile.loads) for tile in scene.tiles.tiles.values())
        view["jobs"] = job_rows(scene, found[:MAX_JOBS])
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


def _stories(scene: Scene, wanted: Callable[[Story], bool], limit: int, agent_id: str = "") -> JsonObject:
    """Return as `stories` the steps of the latest wanted ones, by their beginning, and the `story_count` of all. With
    `agent_id`, other hosts' events are left out."""
    scene.scanned += ROWS_PER_EVENT * len(scene.polls.events)
    known = (event for event in scene.events() if not agent_id or event["agent_id"] in ("", agent_id))
    found = list(filter(wanted, stories(known)))
    chosen = sorted(found[:limit], key=lambda story: -story.events[0]["time_us"])
    return {"stories": [story.describe(scene.visibility.name_of) for story in chosen], "story_count": len(found)}


def _about(scene: Scene, field: str, value: str) -> JsonObject:
    def concerns(story: Story) -> bool:
        return any(event[field] == value for event in story.events)

    return _stories(scene, concerns, MAX_STORIES, value if field == "agent_id" else "")


def events(scene: Scene, query: Query) -> Parts:
    """The stories with an event that has all words of `q`, in the text that the list shows or in its own fields. `all`
    adds the routine. With `at_s` or `step`, each event has a line: those near that time, or those that share a line
    with the event at that position."""
    words = query.get("q", "").casefold().split()[:MAX_WORDS]
    at_us = number(query, "at_s", 0, 1 << 40) * SECOND_US
    position = query.get("step", "")
    name_of = scene.visibility.name_of
    scene.scanned += ROWS_PER_EVENT * len(scene.polls.events) if words or at_us else 0

    def matches(event: Event, shown: str) -> bool:
        job = event["framework_id"] and name_of(event["framework_id"])
        searched = " ".join((shown, event["kind"], event["hostname"], event["task_id"], event["cause"], job)).casefold()
        return all(word in searched for word in words)

    def wanted(story: Story) -> bool:
        if not words:
            return bool(query.get("all")) or not story.is_routine
        steps = zip(story.steps.values(), story.describe(name_of), strict=True)
        return any(matches(event, step["text"]) for same, step in steps for event in same)

    def single_steps(story: Story) -> list[Event]:
        chosen = story.step_at(position) if position else story.events
        near = [event for event in chosen if not at_us or abs(event["time_us"] - at_us) <= AROUND_US]
        return [step for step in story.describe_each(near, name_of) if matches(step, step["text"])]

    view: JsonObject = {"oldest_us": scene.polls.events[0]["time_us"] if scene.polls.events else 0}
    if not (at_us or position):
        return {"view": view | _stories(scene, wanted, limit_of(query))}

    scene.scanned += ROWS_PER_EVENT * len(scene.polls.events)
    found = sorted(filter(None, map(single_steps, stories(scene.events()))), key=lambda steps: -steps[0]["time_us"])
    return {"view": view | {"stories": found[: limit_of(query)], "story_count": len(found)}}


# -- frameworks -------------------------------------------------------------------------------------------------------


def _used(scene: Scene, framework: MirroredFramework) -> Resources:
    if "page-used" not in framework.made:
        scene.scanned += len(framework.tasks) + len(framework.executors)
        executors = (executor.resources for executor in framework.executors.values())
        framework.made["page-used"] = held_by(framework.tasks.values(), executors)
    used: Resources = framework.made["page-used"]
    return used


def _standing(framework: MirroredFramework) -> JobStanding:
    row = framework.row
    job: JobStanding = {
        "framework_id": row.framework_id,
        "principal": row.info.principal,
        "state": "removed" if row.unregistered_us else "active",
        "labels": row.info.labels,
        "outcome": row.outcome,
        "tasks": len(framework.tasks),
    }
    if row.progress:
        job["progress"] = row.progress.counts()
    return job


def framework_row(scene: Scene, framework: MirroredFramework) -> JsonObject:
    row = framework.row
    job = _standing(framework)
    waiting = 0
    if "progress" in job:
        waiting = jobs.count_waiting(job["progress"])
    elif row.connected and not row.unregistered_us:
        waiting = sum(demand.count for demand in row.demands if demand.role not in row.suppressed_roles)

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
        "tasks": job["tasks"],
        "used": amounts(load_of(_used(scene, framework))),
        "cron_id": row.info.labels.get(jobs.CRON_LABEL, ""),
        "scheduled": row.info.labels.get(jobs.SCHEDULED_LABEL, ""),
        "run": row.info.labels.get(jobs.RUN_LABEL, ""),
        # A job ends before its last report, so only `read_report` has the final counts.
        "progress": asdict(row.progress) if row.progress and not row.unregistered_us else None,
        "first_report": row.first_report,
    }


def job_rows(scene: Scene, listed: Sequence[MirroredFramework]) -> list[JsonObject]:
    """The rows of a list of jobs. `rerun_as` is the number of the job that has run one again. The history tells that a
    moment later, and until then `scene.finder` has an obstacle."""
    reruns = {}
    if unfinished := unfinished_batches(map(_standing, listed)):
        scene.scanned += len(scene.visibility.state.frameworks)
        others = list(map(_standing, scene.visibility.frameworks()))
        for match in rerun_filters(unfinished):
            others += scene.finder.follow(ENDED_JOBS, MAX_LATER_JOBS, **match) or ()
        reruns = find_reruns(unfinished, others)
    return [framework_row(scene, job) | {"rerun_as": reruns.get(job.row.framework_id)} for job in listed]


def _job_list(scene: Scene, found: list[MirroredFramework]) -> Parts:
    scene.scanned += 10 * len(scene.visibility.state.frameworks)
    return {"view": {"frameworks": job_rows(scene, found[-MAX_ROWS:]), "total": len(found)}}


def frameworks(scene: Scene, query: Query) -> Parts:
    """The jobs that match the filter `q`, and whose kind is among the words of `kinds` if that is given. Of the ended
    jobs, these are the recent ones and the cron jobs' last runs; `listings` has the others."""
    kinds = query.get("kinds", "").split()
    selection, words = parse_job_filter(query.get("q", ""))
    known = [(job, _standing(job)) for job in scene.visibility.frameworks()]
    found = [
        job
        for job, standing in known
        if selection.has_live(standing) and not (jobs.has_ended(standing) and jobs.CRON_LABEL in standing["labels"])
    ]

    if selection.has_ended_jobs() and not kinds:
        cron_ids = selection.cron_ids([standing for _, standing in known if not jobs.has_ended(standing)])
        for ids in batched(cron_ids, MAX_VALUES, strict=False):
            runs = scene.finder.follow(ENDED_JOBS, cron_ids=",".join(ids), latest_runs="", **selection.match())
            found += map(mirror_job, runs or ())
    return _job_list(scene, [job for job in found if (not kinds or kind_of(job) in kinds) and has_words(job, words)])


def queue(scene: Scene, _query: Query) -> Parts:
    """The jobs that are not in the queue yet, because they are held, or wait for a time or for another job."""
    live = (job for job in scene.visibility.frameworks() if not job.row.unregistered_us)
    return _job_list(scene, [job for job in live if job.row.progress and job.row.progress.paused])


def framework(scene: Scene, query: Query) -> Parts:
    """One framework: where it runs, its tasks and its events."""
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
        "tasks": task_list(scene, list(tasks_of(found)), limit_of(query)),
        "task": chosen and task_row(scene.visibility, chosen),
    }
    return {"view": view | _about(scene, "framework_id", framework_id), "where": where}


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
    tasks += [task for task in ended if task.agent_id == row.agent_id and task.state is not TaskState.DROPPED]
    described = {
        "id": row.agent_id,
        "number": id_number(row.agent_id),
        "name": info.hostname,
        "state": host_state(row),
        "address": node_of(info.address).removeprefix("tcp://"),
        "resources": restricted_agent(
            scene.visibility.state.access, row, scene.visibility.principal
        ).total.with_units(),
        "attributes": [str(attribute) for attribute in info.attributes],
        "version": info.version,
        "isolation": info.isolation,
        "warning": info.warning,
        "conditions": row.conditions,
        "cordon": row.cordon,
    }
    told = _about(scene, "agent_id", row.agent_id)
    return {"view": {"host": described, "tasks": task_list(scene, tasks, limit_of(query))} | told}


def roles(scene: Scene, query: Query) -> Parts:
    """The largest visible holders of the `resource` and of the custom resources. The roles and quotas are read."""
    holders = _holders(scene, query["resource"] if query.get("resource") in KINDS else KINDS[0])
    view = {
        "holders": [framework_row(scene, job) for job, _ in holders.most_common(MAX_HOLDERS)],
        "holder_count": len(holders),
        "custom": _custom(scene),
    }
    return {"view": view, "usage": _usage(scene, query)}


def _holders(scene: Scene, resource: str) -> Counter[MirroredFramework]:
    """The visible jobs that use the resource -> thousandths of it."""
    busy = [job for job in scene.visibility.frameworks() if job.tasks or job.executors]
    scene.scanned += 10 * len(busy)
    return Counter({job: milli for job in busy if (milli := _used(scene, job).scalar(resource))})


def _custom(scene: Scene) -> list[JsonObject]:
    """The custom scalar resources with their totals from `status`, and their largest visible holders."""
    held = {name: _holders(scene, name) for name in sorted(scene.polls.resources) if name not in _STANDARD}
    return [
        {
            "name": name,
            "capacity": scene.polls.resources[name],
            "used": scene.polls.used.get(name, 0),
            "holders": [
                framework_row(scene, holder) | {"amount": milli / MILLI}
                for holder, milli in holders.most_common(MAX_HOLDERS)
            ],
            "holder_count": len(holders),
        }
        for name, holders in held.items()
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
    """The first frameworks and tasks that match the filter `q`. The browser searches the hosts itself."""
    text = query.get("q", "").strip()
    selection, words = parse_job_filter(text)
    named = [
        job for job in scene.visibility.frameworks() if selection.has_live(_standing(job)) and has_words(job, words)
    ]
    named.sort(key=lambda job: (not is_named(job, words), bool(job.row.unregistered_us)))
    found = matching_tasks(scene, text)
    tasks = nsmallest(
        MAX_FOUND,
        found,
        key=lambda task: (words not in (task.task_id, jobs.instance_of(task.task_id)), bool(task.place), -task.number),
    )
    view = {
        "frameworks": [framework_row(scene, framework) for framework in named[:MAX_FOUND]],
        "job_count": len(named),
        "tasks": {"total": len(found), "rows": [task_row(scene.visibility, task) for task in tasks]},
    }
    return {"view": view}


def hosts(_scene: Scene, _query: Query) -> Parts:
    """The list of hosts, which the browser makes from the tiles."""
    return {"view": {}}


_ALL = (overview, frameworks, framework, queue, tasks, task, hosts, host, roles, masters, events, search)
VIEWS: dict[str, Callable[[Scene, Query], Parts]] = {view.__name__: view for view in _ALL}
"""The function of each view, by name."""
