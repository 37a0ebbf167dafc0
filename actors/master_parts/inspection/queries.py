"""The leader's queries about the cluster, whose results are pages of rows, each row a JSON object.

Paging is stateless: `next` is the last row's position in an order that is stable while rows are added and removed, so a
row that exists throughout appears once. A query scans at most `MAX_SCAN` candidates per turn, and a page exceeds
`MAX_PAGE_BYTES` by at most one row. A page may therefore be short or empty and still have a `next`.

Sources take their frameworks from the `Viewer`, which visits no others.
"""

import re
from bisect import bisect_right
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import chain, islice
from operator import attrgetter
from typing import Any

import msgspec

from mesos_actor.actors.conditions import lasting
from mesos_actor.actors.constraints import parse_constraint
from mesos_actor.actors.master_parts.access.visibility import Viewer
from mesos_actor.actors.master_parts.inspection import endpoints
from mesos_actor.actors.master_parts.inspection.problem_source import ProblemSource
from mesos_actor.actors.master_parts.inspection.supply import HostSupply, HostWait, PossibleHosts
from mesos_actor.actors.master_parts.inspection.wall_times import row_by_wall_clock
from mesos_actor.actors.master_parts.scheduling import Forecasts, OfferBackoff, SchedulerCore
from mesos_actor.actors.master_parts.state.cluster_state import ClusterState
from mesos_actor.actors.master_parts.state.entries import AgentEntry, FrameworkEntry, TaskEntry
from mesos_actor.actors.master_parts.state.event_journal import EventJournal
from mesos_actor.actors.master_parts.state.losses import at_stake
from mesos_actor.actors.master_parts.state.offer_table import OfferTable
from mesos_actor.actors.master_parts.state.reinstalled_hosts import find_unlisted
from mesos_actor.actors.task_summary import TaskSummary
from mesos_actor.actors.wall_clock import WallClock
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Address, ClusterId, FrameworkId, MasterId, Role, TaskId, Term, dns_name, id_number
from mesos_actor.protocol.messages.access import AccessRule
from mesos_actor.protocol.messages.clients import MAX_PAGE, Needs, Query, QueryResult
from mesos_actor.protocol.messages.jobs import Fault, Scaling
from mesos_actor.protocol.messages.registry import AgentRecord, FrameworkRecord
from mesos_actor.protocol.messages.values import Condition
from mesos_actor.protocol.new_teams import is_own_team
from mesos_actor.protocol.resources.bundle import MILLI, Resources, total
from mesos_actor.protocol.senders import UserBacklog
from mesos_actor.protocol.task_state import SUSPENDED, TERMINAL, TaskState
lazy from mesos_actor.protocol.messages import watching
lazy from mesos_actor.protocol.rows import Amounts, JsonObject
lazy from mesos_actor.protocol.rows.cluster import OfferRow, RoleRow, StatusRow
lazy from mesos_actor.protocol.rows.hosts import HostCondition, HostRow
lazy from mesos_actor.protocol.rows.jobs import JobRow, ScaleState
lazy from mesos_actor.protocol.rows.tasks import TaskRow

MAX_SCAN = 10_000
"""Limit on candidates scanned for one page."""
MAX_ENDED = 50
"""The most ended jobs that the query `frameworks` lists. The query `jobs/ended` has all."""
MAX_PAGE_BYTES = 1 << 20
"""The size at which a page of a query's results ends."""
MAX_ROW_BYTES = 1 << 20
"""The size above which a query's row is shown without its labels: old labels may have any length."""
TASKS_PER_CANDIDATE = 16
"""The number of tasks whose resources can be summed at the cost of one row."""
REPORTS_DUE_US = 30_000_000
"""How long a new leader waits for its agents before it says that the tasks of a removed framework have stopped."""
_READ_THEIR_MATCH = ("why", "endpoints", "fit", "memory-share", "queue", "timeline", "shares")
_NUMBER_OF = attrgetter("number")
type Candidate = tuple[str, Callable[[], Mapping[str, Any]] | None, int]
"""A possible row of a query: (position, function that builds the row or None if it does not match, cost in
candidates).
"""
MAX_WARNINGS = 10
"""The most warnings of agents that `status` shows."""
MAX_HOSTS = 3
"""The most hosts that `status` lists for one warning."""


class View(msgspec.Struct, frozen=True):
    """A read-only view of the leader's state, from which queries are answered."""

    cluster: ClusterState
    offers: OfferTable
    scheduling: SchedulerCore
    cluster_id: ClusterId
    master_id: MasterId
    term: Term
    leader: Address
    pending_operations: int
    held_removals: int
    now_us: int
    backoff: OfferBackoff
    journal: EventJournal
    viewer: Viewer
    forecasts: Forecasts
    conditions: tuple[Condition, ...] = ()
    """The masters' conditions."""
    elected_us: int = 0
    supply: HostSupply | None = None
    problem_sources: Sequence[ProblemSource] = ()
    outage_until_us: int = 0
    """The approximate time until which the leader gives up no agent, because most have fallen silent at once."""
    wall_clock: WallClock = WallClock()
    behind_since_us: int = 0
    """The time since which the leader has been behind with its messages; 0: it keeps up."""
    user_backlog: Callable[[], UserBacklog] = UserBacklog
    asked_agent_id: str = ""
    """The host whose problems are asked for, if any."""

    def asked_first[AgentT: (AgentEntry, AgentRecord)](self, agents: Iterable[AgentT]) -> list[AgentT]:
        """Order the hosts that share a problem. The problem's `agent_id` and its command are those of the first."""
        return sorted(agents, key=lambda agent: agent.agent_id != self.asked_agent_id)

    def possible_hosts(self) -> list[PossibleHosts]:
        return [] if self.supply is None else self.supply.possible_hosts()

    def host_wait_of(self, framework_id: FrameworkId) -> HostWait | None:
        return None if self.supply is None else self.supply.wait_of(framework_id)

    @property
    def lacks_hosts(self) -> bool:
        """Whether there is no host, and none would be started."""
        return not self.cluster.agents and not self.possible_hosts()


type Source = tuple[Callable[[View, Mapping[str, str], Any], Iterable[Candidate]], Callable[[str], Any]]
type Sources = dict[str, Source]


def answer(view: View, query: Query, sources: Sources) -> QueryResult | str:
    """Return one page of results, or the reason why the query cannot be answered."""
    known = sources.get(query.what)
    if known is None:
        return f"Query.what must be one of {', '.join(sources)}, not {query.what!r}"
    if not query.limit > 0:
        return f"Query.limit must be positive, not {query.limit}"
    source, place_of = known
    try:
        start = place_of(query.after)
    except ValueError:
        return f"Query.after must be the 'next' of a page before, not {query.after!r}"
    try:
        candidates = source(view, query.match, start)
    except InvalidInput as error:
        return f"Query.match: {error}"
    limit = min(query.limit, MAX_PAGE)
    fields = {} if query.what in _READ_THEIR_MATCH or "/" in query.what else query.match
    # A gateway, which names a viewer, computes ages by its own process's time.
    is_converted = bool(view.wall_clock.ahead_us) and "viewer" not in query.match
    rows: list[str] = []
    last = ""
    scanned = 0
    size = 0
    for position, build, work in candidates:
        if len(rows) >= limit or scanned >= MAX_SCAN or size >= MAX_PAGE_BYTES:
            return QueryResult(query.operation_id, tuple(rows), last)
        last = position
        scanned += work
        row = view.viewer.visible(build()) if build is not None else None
        if row is not None and has_fields(row, fields):
            rows.append(_encoded(row_by_wall_clock(row, query.what, view.wall_clock) if is_converted else row))
            size += len(rows[-1])
    return QueryResult(query.operation_id, tuple(rows))


def are_hosts_checked(view: View, needs: Needs) -> bool:
    """Go on checking the hosts against the constraints, and return whether that is complete. Raises InvalidInput."""
    return view.scheduling.state.matching.check(map(parse_constraint, needs.constraints))


def postpone() -> list[Candidate]:
    """Return the rows of a query whose answer needs more work: an empty page, after which the client asks for
    the next.
    """
    return [("0", None, MAX_SCAN)] * 2


def has_fields(row: Mapping[str, Any], fields: Mapping[str, str]) -> bool:
    """Whether the row has the values of a query's `match`."""
    return all(_text(row.get(key)) == value for key, value in fields.items())


def _encoded(row: Mapping[str, Any]) -> str:
    data = msgspec.json.encode(row)
    if len(data) > MAX_ROW_BYTES and "labels" in row:
        data = msgspec.json.encode({**row, "labels": {}})
    return data.decode()


def amounts(resources: Resources) -> Amounts:
    """Format resources for people and programs: scalars as numbers, the rest as text; `name(role)` when reserved."""
    found: Amounts = {}
    for entry in resources.without_details():
        name = entry.name if entry.role == "*" else f"{entry.name}({entry.role})"
        if entry.scalar:
            found[name] = entry.scalar // MILLI if entry.scalar % MILLI == 0 else entry.scalar / MILLI
        else:
            found[name] = str(entry).partition(":")[2]
    return found


def _text(value: object) -> str | None:
    return value if isinstance(value, str) or value is None else msgspec.json.encode(value).decode()


# Parsers of a page's start position, from the previous page's `next`. They raise ValueError if it is invalid.


def number_position(after: str) -> int:
    return int(after) if after else -1


def _offer_position(after: str) -> int:
    return int(after.rpartition("-O")[2]) if after else -1


def _task_position(after: str) -> tuple[int, ...]:
    position = tuple(map(int, after.split("."))) if after else (0, 0, 0, -1)
    if len(position) != 4:
        raise ValueError(after)
    return position


# -- agents ---------------------------------------------------------------------------------------------------------


def agent_state(agent: AgentEntry) -> str:
    if agent.connected:
        return "active"
    return "disconnected" if agent.registered else "recovering"


def agent_mode(cluster: ClusterState, agent: AgentEntry | AgentRecord) -> str:
    """Return the mode that operators have requested for the agent: `down`, `drained`, `draining`, `cordoned`,
    `scheduled`, or nothing.
    """
    if cluster.schedule.is_down(agent.info):
        return "down"
    if agent.cordon is None:
        return "scheduled" if agent.agent_id in cluster.vacating else ""
    if agent.cordon.drain is None:
        return "cordoned"
    is_drained = agent.drained if isinstance(agent, AgentEntry) else agent.state == "gone"
    return "drained" if is_drained else "draining"


def _agents(view: View, match: Mapping[str, str], after: int) -> Iterator[Candidate]:
    """Agents in any state, ordered by the number in their ids. The former agent of a host that was installed anew is
    left out if it is gone or holds nothing, unless it is asked for."""
    cluster = view.cluster
    inactive = list(cluster.inactive_agents.values())
    if inactive and not match:
        places = {agent.info.place for agent in cluster.agents.values() if agent.info.work_dir}
        inactive = [record for record in inactive if record.state != "gone" or record.info.place not in places]

    everyone: list[AgentEntry | AgentRecord] = [*cluster.agents.values(), *inactive]
    if "agent_id" in match:
        everyone = [agent for agent in everyone if agent.agent_id == match["agent_id"]]
    if "hostname" in match:
        everyone = [agent for agent in everyone if agent.info.hostname == match["hostname"]]
    if not match and (unlisted := find_unlisted(cluster)):
        everyone = [agent for agent in everyone if agent.agent_id not in unlisted]

    known = [(number, agent) for agent in everyone if (number := id_number(agent.agent_id)) > after]
    known.sort(key=lambda pair: pair[0])
    for number, agent in known:
        yield str(number), partial(agent_row, view, agent), 1


def _kinds_of_agents(view: View, _match: Mapping[str, str], after: int) -> Iterator[Candidate]:
    """One agent for all that have the same resources and attributes, with their `count`. Gone agents are left out."""
    cluster = view.cluster
    kinds: list[tuple[AgentEntry | AgentRecord, int]] = []
    for members in cluster.host_kinds.groups():
        kinds.append((cluster.agents[next(iter(members))], len(members)))
    kinds += ((record, 1) for record in cluster.inactive_agents.values() if record.state != "gone")

    for number, (agent, count) in enumerate(kinds):
        if number > after:
            yield str(number), partial(_kind_row, view, agent, count), 1


def _kind_row(view: View, agent: AgentEntry | AgentRecord, count: int) -> Mapping[str, Any]:
    return {**agent_row(view, agent), "count": count}


def _named_agents(view: View, match: Mapping[str, str], after: int) -> Iterator[Candidate]:
    """The agents in any state whose id or host name is `name`, whatever the case of the host name."""
    name = match.get("name", "")
    hostname = name.lower()
    everyone: list[AgentEntry | AgentRecord] = [*view.cluster.agents.values(), *view.cluster.inactive_agents.values()]
    named = [agent for agent in everyone if agent.agent_id == name or agent.info.hostname.lower() == hostname]
    for agent in sorted(named, key=lambda agent: id_number(agent.agent_id)):
        number = id_number(agent.agent_id)
        if number > after:
            yield str(number), partial(agent_row, view, agent), 1


def may_see_losses(view: View) -> bool:
    """Whether the asker may learn what a removal would destroy, which names other teams' volumes."""
    return view.viewer.sees_all or view.cluster.access.has(view.viewer.principal, "hosts")


def agent_row(view: View, agent: AgentEntry | AgentRecord) -> HostRow:
    info = agent.info
    row: HostRow = {
        "agent_id": agent.agent_id,
        "hostname": info.hostname,
        "address": info.address,
        "state": agent_state(agent) if isinstance(agent, AgentEntry) else agent.state,
        "resources": amounts(agent.total if isinstance(agent, AgentEntry) else info.resources),
        "attributes": {attribute.name: str(attribute).partition(":")[2] for attribute in info.attributes},
        "version": info.version,
        "release": str(info.release),
        "isolation": info.isolation,
        "warning": info.warning,
        "unenforced": list(info.unenforced),
        "ephemeral": info.ephemeral,
        "mode": agent_mode(view.cluster, agent),
        "cordon": msgspec.to_builtins(agent.cordon),
    }
    if agent.cordon and agent.cordon.drain and row["state"] != "gone" and may_see_losses(view):
        row["at_stake"] = at_stake(agent, agent.cordon.drain.lose)
    if isinstance(agent, AgentRecord):
        row["since_us"] = agent.since_us
        return row

    if agent.ends_us:
        row["ends_us"] = agent.ends_us
    if agent.revocable:
        row["revocable"] = amounts(agent.revocable)
    if agent.origin:
        row["origin"] = agent.origin

    offers = view.offers.on_agent(agent.agent_id)
    suspect = view.cluster.suspects.get(agent.agent_id)
    row["used"] = amounts(total(agent.used.values()))
    row["offered"] = amounts(total(outstanding.offer.resources for outstanding in offers))
    row["tasks"] = len(agent.tasks)
    row["failures"] = len(suspect.streak) if suspect else 0
    row["unavailability"] = msgspec.to_builtins(agent.unavailability)
    row["executors"] = sum(map(len, agent.executors.values()))
    row["conditions"] = [_condition_row(condition) for condition in agent.conditions_by_our_clock()]
    return row


def _condition_row(condition: Condition) -> HostCondition:
    return {
        "kind": condition.kind,
        "text": condition.text,
        "since_us": condition.since_us,
        "blocks_launches": condition.blocks_launches,
    }


# -- frameworks and roles -------------------------------------------------------------------------------------------


def _frameworks(view: View, match: Mapping[str, str], after: int) -> Iterator[Candidate]:
    """The framework with an id or a number; else the live ones, and the last MAX_ENDED that have ended."""
    index = view.cluster.framework_index
    ended: list[FrameworkRecord] = []
    among: Iterable[FrameworkId | None] | None = None
    if "framework_id" in match:
        among = [FrameworkId(match["framework_id"])]
    elif re.fullmatch(r"[0-9]{1,18}", match.get("number", "")):
        among = [index.at_or_before(int(match["number"]))]
    elif "name" in match:
        among = index.named(dns_name(match["name"]))
        ended += islice(view.viewer.ended(match["name"]), MAX_ENDED)
        ended += islice(view.viewer.ended(match["name"], is_own=True), 1)  # which a name means before colleagues' jobs
    else:
        ended += islice(view.viewer.ended(), MAX_ENDED)

    for framework in view.viewer.numbered_after(after, among, ended):
        number = id_number(framework.framework_id)
        work = 1 + len(framework.tasks) // TASKS_PER_CANDIDATE if isinstance(framework, FrameworkEntry) else 1
        yield str(number), partial(framework_row, view, framework), work


def framework_row(view: View, framework: FrameworkEntry | FrameworkRecord) -> JobRow:
    info = framework.info
    row: JobRow = {
        "framework_id": framework.framework_id,
        "number": id_number(framework.framework_id),
        "name": info.name,
        "user": info.user,
        "principal": info.principal,
        "roles": list(info.roles),
        "state": "removed",
        "hostname": info.hostname,
        "webui_url": info.webui_url,
        "labels": info.labels,
        "failover_timeout_ms": info.failover_timeout_ms,
        "deadline_us": framework.deadline_us,
    }
    if framework.job is not None:
        problem = framework.scheduler_problem if isinstance(framework, FrameworkEntry) else ""
        row["job"] = {"kind": framework.job.kind, "complete": framework.job.is_complete, "problem": problem}

    if isinstance(framework, FrameworkEntry):
        _add_live_state(view, framework, row)
        if framework.is_left_to(view.viewer.principal, view.cluster.access):
            row["can_take_over"] = True
        return row

    row["outcome"] = framework.outcome
    row["since_us"] = framework.since_us
    if is_stopping(view, framework):
        row["stopping"] = True
    return row


def _add_live_state(view: View, framework: FrameworkEntry, row: JobRow) -> None:
    if framework.is_active:
        row["state"] = "active"
    else:
        row["state"] = "disconnected"
        row["left_ms"] = max(0, framework.deadline_us - view.now_us) // 1_000
    if framework.origin:
        row["origin"] = framework.origin
    row["admitted_us"] = framework.admitted_us
    row["suppressed_roles"] = list(framework.suppressed)
    row["tasks"] = len(framework.tasks)
    if framework.framework_id in view.cluster.failures.suspended:
        row["paused"] = SUSPENDED

    progress = framework.progress
    if progress is not None:
        row["progress"] = progress.counts()
        if progress.restarts:
            row["restarts"] = progress.restarts
        if progress.slow_stop:
            row["slow_stop"] = progress.slow_stop
        if progress.scaling is not None:
            row["scale"] = _scale_state(progress.scaling, progress.faults)
        for fault in progress.faults:
            if fault.kind == "checkpoint":
                row["checkpoint_wait"] = fault.text
            elif fault.kind == "handed-files":
                row["files_wait"] = fault.text
        if progress.paused:
            row["paused"] = progress.paused
            row["start_us"] = progress.next_run_us
        row["ends_in_ms"] = _ends_in_ms(framework, view.now_us)

    row["offers"] = view.offers.count_of(framework.framework_id)
    executors = (executor.info.resources for executor in view.cluster.executors_of(framework.framework_id))
    row["used"] = amounts(held_by(framework.tasks.values(), executors))


def held_by(tasks: Iterable[TaskEntry | watching.TaskRow], executors: Iterable[Resources]) -> Resources:
    """Return what a job uses, for `jobs` and the web page. The GPUs of Python calls are their executors'."""
    return total(chain((task.resources for task in tasks if task.state not in TERMINAL), executors))


def _scale_state(scaling: Scaling, faults: tuple[Fault, ...]) -> ScaleState:
    state: ScaleState = {
        "min": scaling.min_copies,
        "max": scaling.max_copies,
        "per_copy": scaling.per_copy_milli / 1_000,
        "value": None if scaling.value_milli is None else scaling.value_milli / 1_000,
        "read_us": scaling.read_us,
        "error": next((fault.text for fault in faults if fault.kind == "not-scaling"), ""),
    }
    decision = scaling.decision
    if decision is not None:
        state["decision"] = {
            "time_us": decision.at_us,
            "before": decision.from_copies,
            "after": decision.to_copies,
            "value": decision.value_milli / 1_000,
        }
    return state


def is_stopping(view: View, removed: FrameworkRecord) -> bool:
    """Whether tasks of a removed framework may still be using their grace periods."""
    cluster = view.cluster
    if cluster.not_reregistered and removed.outcome != "finished" and view.now_us < view.elected_us + REPORTS_DUE_US:
        return True
    return any(removed.framework_id in some for some in cluster.stopping.values())


def _ends_in_ms(framework: FrameworkEntry, now_us: int) -> int | None:
    """Estimate a running batch's remaining time from its speed since its first report to this leader, as the web page
    does. None for other frameworks, and until an instance has ended."""
    progress = framework.progress
    first_us, ended_then = framework.first_report
    if progress is None or framework.job is None or not framework.is_active:
        return None
    if not framework.job.properties.runs_to_completion:
        return None

    ended = progress.done + progress.failed + progress.skipped
    if not progress.running or ended <= ended_then:
        return None
    return (progress.wanted - ended) * (now_us - first_us) // (ended - ended_then) // 1_000


def _roles(view: View, match: Mapping[str, str], after: str) -> Iterator[Candidate]:
    """Every role in use, with its weight and dominant share in millionths."""
    shares = view.scheduling.role_shares(view.viewer.top_roles)
    members = view.cluster.role_members
    if not view.viewer.sees_all:
        members = Counter(role for framework in view.viewer.frameworks() for role in framework.info.roles)

    for role in sorted({*shares, *members, *view.cluster.weights, *view.cluster.quotas}):
        if role > after:
            row: RoleRow = {
                "role": role,
                "weight_milli": view.cluster.weights.get(role, MILLI),
                "share_millionths": shares.get(role, 0),
                "frameworks": members[role],
            }
            yield role, row.copy, 1


def _access(view: View, match: Mapping[str, str], after: int) -> Iterable[Candidate]:
    """The access table in one row. Without the right `all`, a principal gets only its own rules."""
    access = view.cluster.access
    name = view.viewer.principal
    rules = [rule for rule in access.table.rules if access.has(name, "all") or name in (rule.name, *rule.members)]
    rules.sort(key=is_own_team)  # Slurm's commands take the first rule's role for the default account
    if name != view.viewer.person:  # a job's credential, which has no rule in the table
        grant = access.grant(name)
        name = view.viewer.person
        rules = [AccessRule(name, users=grant.users, roles=tuple(map(Role, grant.roles)))]
    row = {"enforced": access.enforced, "rules": rules, "only_of": "" if access.has(name, "all") else name}
    row["asker"] = name
    return [("1", row.copy, 1)] if after < 1 else []


# -- tasks ----------------------------------------------------------------------------------------------------------


def _tasks(view: View, match: Mapping[str, str], start: tuple[int, ...]) -> Iterator[Candidate]:
    """Tasks by framework: live, then unreachable, then ended ones; each group by age."""
    of_summary = {key: f"summary.{key}" for key in TaskSummary.__struct_fields__}
    paths = {key: key for key in TaskEntry.__struct_fields__} | of_summary
    wanted = [(attrgetter(paths[key]), value) for key, value in match.items() if key in paths]
    live = view.viewer.live_frameworks(match.get("framework_id"))
    for section, frameworks in enumerate((live, view.viewer.completed())):
        for framework in sorted(frameworks, key=lambda f: f.number):
            here = (section, framework.number)
            if here < start[:2] or match.get("framework_id", framework.framework_id) != framework.framework_id:
                continue
            for group, tasks in enumerate(task_groups(framework, match.get("task_id"))):
                if (*here, group) < start[:3]:
                    continue
                first = bisect_right(tasks, start[3], key=_NUMBER_OF) if (*here, group) == start[:3] else 0
                for at in range(first, len(tasks)):
                    task = tasks[at]
                    position = f"{section}.{framework.number}.{group}.{task.number}"
                    if all(str(read(task)) == value for read, value in wanted):
                        yield position, partial(task_row, view, task), 1
                    else:
                        yield position, None, 1


def task_groups(framework: FrameworkEntry, task_id: str | None) -> Iterator[Sequence[TaskEntry]]:
    """The framework's groups of tasks, each ordered by task number."""
    if task_id is not None:
        for group in (framework.tasks, framework.unreachable):
            task = group.get(TaskId(task_id))
            yield [] if task is None else [task]
    else:
        yield list(framework.tasks.values())  # entered in this order
        yield sorted(framework.unreachable.values(), key=lambda t: t.number)
    yield sorted(framework.completed, key=lambda t: t.number)


def task_row(view: View, task: TaskEntry) -> TaskRow:
    agent = view.cluster.agents.get(task.agent_id) or view.cluster.inactive_agents.get(task.agent_id)
    framework = view.cluster.frameworks.get(task.framework_id) or view.cluster.removed.get(task.framework_id)
    updated_us, _, reason, message = task.history[-1]
    return {
        "task_id": task.task_id,
        "framework_id": task.framework_id,
        "framework_name": "" if framework is None else framework.info.name,
        "agent_id": task.agent_id,
        "hostname": "" if agent is None else agent.info.hostname,
        "agent_address": Address("") if agent is None or view.cluster.is_gone(task.agent_id) else agent.info.address,
        "name": task.summary.name,
        "role": task.role,
        "state": task.state.value,
        "healthy": task.healthy if task.state is TaskState.RUNNING else None,
        "reason": reason,
        "message": message,
        "resources": amounts(task.resources),
        "executor_id": task.executor_id,
        "container_id": task.container_id,
        "labels": task.summary.labels,
        "launched_us": task.launched_us,
        "updated_us": updated_us,
    }


# -- offers ---------------------------------------------------------------------------------------------------------


def _offers(view: View, match: Mapping[str, str], after: int) -> Iterator[Candidate]:
    owners = None if view.viewer.sees_all else [framework.framework_id for framework in view.viewer.frameworks()]
    for outstanding in view.offers.after(after, MAX_SCAN + 1, owners):
        offer = outstanding.offer
        row: OfferRow = {
            "offer_id": offer.offer_id,
            "framework_id": outstanding.framework_id,
            "agent_id": offer.agent_id,
            "hostname": offer.hostname,
            "role": offer.role,
            "resources": amounts(offer.resources),
            "expires_us": outstanding.expires_us,
        }
        yield offer.offer_id, row.copy, 1


SOURCES: Sources = {
    "agents": (_agents, number_position),
    "agents/kinds": (_kinds_of_agents, number_position),
    "agents/named": (_named_agents, number_position),
    "frameworks": (_frameworks, number_position),
    "tasks": (_tasks, _task_position),
    "offers": (_offers, _offer_position),
    "endpoints": (
        lambda view, match, at: endpoints.candidates(view.viewer, view.cluster, view.term, match, at, view.now_us),
        endpoints.position,
    ),
    "roles": (_roles, str),
    "access": (_access, number_position),
}
"""Query name -> (function that yields its rows from a position on, parser of that position)."""


def status_row(view: View, problems: list[JsonObject], problem_count: int) -> StatusRow:
    """Return the row of the query `status`, which summarizes the cluster."""
    cluster = view.cluster
    unlisted = find_unlisted(cluster)
    listed = [agent for agent in cluster.agents.values() if agent.agent_id not in unlisted]
    agents: Counter[str] = Counter(agent_state(agent) for agent in listed)
    agents.update(record.state for record in cluster.inactive_agents.values() if record.agent_id not in unlisted)
    ordered = (agent for agent in listed if agent.cordon or agent.agent_id in cluster.vacating)
    modes = Counter(agent_mode(cluster, agent) for agent in ordered)
    connected = sum(map(attrgetter("is_active"), cluster.frameworks.values()))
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
            *(f"{condition.text} ({lasting(condition.since_us, view.now_us)})" for condition in view.conditions),
            *_warnings(here, view.now_us),
        ],
        "now_us": view.now_us,
        "problems": problems,
        "problem_count": problem_count,
        "agents_without_cgroups": sum("cgroups" in agent.info.unenforced for agent in here),
    }


def _warnings(agents: Iterable[AgentEntry], now_us: int) -> list[str]:
    """The agents' warnings for operators: each text once, with the hosts that report it."""
    hosts: dict[str, list[str]] = {}
    since_us: dict[str, int] = {}
    for agent in agents:
        if agent.info.warning:
            hosts.setdefault(agent.info.warning, []).append(agent.info.hostname)
        for condition in agent.conditions:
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
