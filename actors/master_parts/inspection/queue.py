"""The leader's queries about waiting jobs and fair share: `queue`, `timeline` and `shares`.

An asker who sees everything may give a `viewer` in `match`, and gets what that principal would. A gateway does so.
"""

from bisect import bisect_right
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from functools import partial
from itertools import islice
from operator import itemgetter
from typing import Literal, NamedTuple

from mesos_actor.actors.master_parts.access.visibility import Viewer
from mesos_actor.actors.master_parts.inspection.demand import demand_rows
from mesos_actor.actors.master_parts.inspection.queries import Candidate, Sources, View, number_position
from mesos_actor.actors.master_parts.scheduling import (
    DEFAULT_WEIGHT_MILLI,
    HOPELESS,
    MILLIONTHS,
    NEVER_US,
    Booking,
    Host,
    QueueEntry,
    QueueStatus,
    SchedulingState,
    UsageKey,
    Vector,
    end_of,
)
from mesos_actor.protocol.ids import FrameworkId, Principal, Role
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.protocol.resources.bundle import MILLI
from mesos_actor.protocol.validation.quotas import lineage
lazy from mesos_actor.protocol.rows.queue import QueueRow, ShareRow, WaitReason
lazy from mesos_actor.protocol.rows.timeline import Bar, TimelineRow

MAX_BARS = 64
"""The most bars that the query `timeline` shows for one host; the earliest are kept."""
_TEXTS: dict[WaitReason, str] = {
    "resources": "the job waits for running tasks to end",
    "priority": "jobs ahead in the queue go first",
    "quota": "a quota leaves no capacity for the job",
    "maintenance": "the job would run into a host's maintenance",
    "outlasts": "the hosts that have free capacity end before the job's time limit",
    "unavailable": "hosts that the job needs take no tasks now",
    "occupied": "services hold the capacity that the job needs",
    "declined": "the job turns down the hosts that could hold it",
    "unfit": "the hosts could not hold the job even if they were empty",
}


def _viewer(view: View, match: Mapping[str, str]) -> Viewer:
    if "viewer" in match and view.viewer.sees_all:
        return Viewer(view.cluster, match["viewer"])
    return view.viewer


# -- the queue


def queue_row_of(view: View, framework_id: FrameworkId) -> QueueRow | None:
    """Return the framework's row, if it waits."""
    status = view.forecasts.status(framework_id, view.now_us)
    return None if status is None else _queue_row(view, status)


def _queue_row(view: View, status: QueueStatus) -> QueueRow:
    job = status.job
    info = view.cluster.frameworks[job.framework_id].info
    row: QueueRow = {
        "framework_id": job.framework_id,
        "name": info.name,
        "principal": info.principal,
        "role": job.role,
        "place": status.position,
        "length": len(view.forecasts.at(view.now_us).statuses),
        "reason": status.reason,
        "text": status.detail or _TEXTS[status.reason],
        "start_us": None,
        "planned": False,
        "hosts": [],
        "backfill_limit_ms": status.backfill_limit_us // 1_000 or None,
    }
    wait = view.host_wait_of(job.framework_id)
    if wait is not None and (wait.is_starting or status.reason in HOPELESS):
        row["reason"] = "starting" if wait.is_starting else "unavailable"
        row["text"] = wait.text
        return row

    if wait is not None:
        row["text"] += f"; {wait.text}"
    if status.awaits_unlimited:
        row["text"] += "; the start depends on a task without a time limit"
    if status.start is not None:
        agents = (view.cluster.agents.get(host.agent_id) for host in status.start.hosts)
        row["start_us"] = status.start.start_us
        row["planned"] = status.start.is_planned
        row["hosts"] = sorted(agent.info.hostname for agent in agents if agent is not None)
    return row


def _queue(view: View, match: Mapping[str, str], after: int) -> Iterator[Candidate]:
    """The waiting jobs by number, since places change between two pages. With `by_place` in `match`, by place."""
    viewer = _viewer(view, match)
    jobs: Iterable[tuple[int, FrameworkId]]
    if "framework_id" in match:
        jobs = [(0, FrameworkId(match["framework_id"]))] if after < 0 else []
    elif "by_place" in match:
        jobs = islice(enumerate(view.forecasts.at(view.now_us).statuses), max(0, after + 1), None)
    else:
        by_number = view.forecasts.at(view.now_us).by_number
        jobs = islice(by_number, bisect_right(by_number, after, key=itemgetter(0)), None)

    for position, framework_id in jobs:
        status = view.forecasts.status(framework_id, view.now_us) if viewer.sees(framework_id) else None
        if status is not None:
            yield str(position), partial(_queue_row, view, status), 1


# -- hosts against time


class _Stay(NamedTuple):
    """The key of the tasks that share one bar in a host's timeline."""

    job: QueueEntry
    kind: Literal["running", "planned", "estimated"]
    start_us: int
    end_us: int


def _timeline(view: View, match: Mapping[str, str], after: int) -> Iterator[Candidate]:
    """The hosts: first those with expected starts, then those with a maintenance, then the busy ones."""
    state = view.scheduling.state
    bookings: dict[Host, list[Booking]] = {}
    for booking in view.forecasts.at(view.now_us).bookings:
        for host in booking.hosts:
            bookings.setdefault(host, []).append(booking)

    def interest(host: Host) -> tuple[bool, bool, bool]:
        return host in bookings, host.agent_id in view.cluster.vacating, bool(host.taken)

    viewer = _viewer(view, match)
    hosts = sorted(state.hosts.values(), key=interest, reverse=True)
    for position, host in islice(enumerate(hosts), max(0, after + 1), None):
        build = partial(_timeline_row, view, viewer, state, host, bookings.get(host, []))
        yield str(position), build, 1 + len(view.cluster.agents[host.agent_id].tasks)


def _timeline_row(
    view: View, viewer: Viewer, state: SchedulingState, host: Host, bookings: list[Booking]
) -> TimelineRow:
    shares: dict[_Stay, float] = {}
    for occupant in map(state.facts.ending_with_driver, state.facts.occupants(host.agent_id)):
        stay = _Stay(occupant.job, "running", view.now_us, end_of(occupant.since_us, occupant.time_limit_us))
        shares[stay] = shares.get(stay, 0) + _share_of_host(host, occupant.load.vector)
    for booking in bookings:
        stay = _Stay(booking.job, "planned" if booking.is_planned else "estimated", booking.start_us, booking.end_us)
        if booking.job in state.waiting:  # the forecast may be some seconds old
            shares[stay] = shares.get(stay, 0) + _share_of_host(host, booking.hosts[host].vector)

    # However many small tasks run there, the planned start is shown.
    shown = sorted(shares, key=lambda stay: (stay.kind != "planned", stay.start_us))[:MAX_BARS]
    row: TimelineRow = {
        "agent_id": host.agent_id,
        "hostname": view.cluster.agents[host.agent_id].info.hostname,
        "active": host.active,
        "bars": [_bar(view, viewer, stay, shares[stay]) for stay in shown],
        "omitted": len(shares) - len(shown),
        "maintenance_start_us": None,
        "maintenance_end_us": None,
    }
    for window in state.facts.windows(host.agent_id):
        if not window.is_host_end and window.end_us > view.now_us:
            row["maintenance_start_us"] = window.start_us
            row["maintenance_end_us"] = _unless_never(window.end_us)
    return row


def _share_of_host(host: Host, vector: Vector) -> float:
    # Not strict: a new kind of resource may have appeared since the forecast.
    return max((amount / total for amount, total in zip(vector, host.total_vector, strict=False) if total), default=0)


def _unless_never(time_us: int) -> int | None:
    return None if time_us >= NEVER_US else time_us


def _bar(view: View, viewer: Viewer, stay: _Stay, share: float) -> Bar:
    bar: Bar = {
        "framework_id": "",
        "name": "",
        "role": "",
        "kind": stay.kind,
        "start_us": stay.start_us,
        "end_us": _unless_never(stay.end_us),
        "share": share,
    }
    framework_id = stay.job.framework_id
    if viewer.sees(framework_id):
        bar["framework_id"] = framework_id
        bar["name"] = view.cluster.frameworks[framework_id].info.name
        bar["role"] = stay.job.role
    return bar


# -- shares


def _shares(view: View, match: Mapping[str, str], after: int) -> Iterator[Candidate]:
    """Each role by rank, followed by its users and then by the roles below it."""
    state = view.scheduling.state
    rows = _ranked_shares(state, view.now_us)

    def position_in_tree(row: ShareRow) -> tuple[list[int], int]:
        return [rows[role, ""]["rank"] for role in lineage(row["role"])], row["rank"] if row["principal"] else 0

    viewer = _viewer(view, match)
    visible = sorted((row for row in rows.values() if _may_see_share(view, viewer, row)), key=position_in_tree)
    for position, row in enumerate(visible):
        if position > after:
            yield str(position), row.copy, 1


def _may_see_share(view: View, viewer: Viewer, row: ShareRow) -> bool:
    """A user is visible where that user's jobs are. Everybody sees the role `*`, but not who works in it."""
    access = view.cluster.access
    if not row["principal"]:
        return access.may_see_role(viewer.principal, row["role"])
    job = FrameworkInfo(name="", roles=(Role(row["role"]),), principal=Principal(row["principal"]))
    return access.may_see(viewer.principal, job)


def _ranked_shares(state: SchedulingState, now_us: int) -> dict[UsageKey, ShareRow]:
    """Rank the roles and users by share. Those who have no job now are ranked too: their past use and their weight will
    count for their next job.
    """
    sharing = {path for user in state.tree.users() for path in lineage(user.role.path)}
    held = {(path, ""): role.amounts for path, role in state.tree.roles.items() if path in sharing}
    held |= {(user.role.path, user.principal or "-"): user.amounts for user in state.tree.users()}
    for role, principal in state.usage.averages(now_us):
        if principal:
            for key in _with_roles(role, principal):
                held.setdefault(key, state.kinds.zero)
    for weighted in state.tree.weights:
        for path in lineage(weighted):
            held.setdefault((path, ""), state.kinds.zero)

    waiting = Counter[UsageKey]()
    for user, count in Counter(job.user for job in state.waiting).items():
        waiting.update(dict.fromkeys(_with_roles(user.role.path, user.principal or "-"), count))

    rows: dict[UsageKey, ShareRow] = {}
    for key, vector in held.items():
        role, principal = key
        rows[key] = {
            "role": role,
            "principal": principal,
            "rank": 0,
            "weight_milli": DEFAULT_WEIGHT_MILLI if principal else state.tree.weights.get(role, DEFAULT_WEIGHT_MILLI),
            "held": {name: vector[place] / MILLI for name, place in state.kinds.index.items() if vector[place]},
            "share": state.tree.share_of(vector) / MILLIONTHS,
            "past_use": state.usage.average(key, now_us),
            "waiting": waiting[key],
        }

    ranked = Counter[str]()
    for row in sorted(rows.values(), key=lambda row: (row["share"] + row["past_use"]) / row["weight_milli"]):
        parent = f"{row['role']}/." if row["principal"] else row["role"].rpartition("/")[0]
        ranked[parent] += 1
        row["rank"] = ranked[parent]
    return rows


def _with_roles(role: str, principal: str) -> list[UsageKey]:
    return [(role, principal), *((ancestor, "") for ancestor in lineage(role))]


SOURCES: Sources = {
    "queue": (_queue, number_position),
    "timeline": (_timeline, number_position),
    "shares": (_shares, number_position),
    "demand": (demand_rows, number_position),
}
"""Query name -> (function that yields its rows from a position on, parser of that position)."""
