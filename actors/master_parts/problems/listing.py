"""Collects the problems that an asker may see, and answers the queries for them."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping

from msgspec.structs import asdict, replace

from mesos_actor.actors.master_parts.inspection.queries import Candidate, Sources, View, number_position, status_row
from mesos_actor.actors.master_parts.problems.addresses import of_addresses
from mesos_actor.actors.master_parts.problems.checkpoints import of_checkpoints
from mesos_actor.actors.master_parts.problems.drivers import of_drivers
from mesos_actor.actors.master_parts.problems.failures import of_ignored_label, of_paused_timers, of_suspended_job
from mesos_actor.actors.master_parts.problems.hosts import of_agents
from mesos_actor.actors.master_parts.problems.idle_tasks import of_idle_tasks
from mesos_actor.actors.master_parts.problems.image_volumes import of_image_volumes
from mesos_actor.actors.master_parts.problems.jobs import of_failed_launches, of_framework, of_loopback
from mesos_actor.actors.master_parts.problems.masters import of_masters
from mesos_actor.actors.master_parts.problems.members import of_expired_users, of_root_users
from mesos_actor.actors.master_parts.problems.memory_share import memory_share_rows
from mesos_actor.actors.master_parts.problems.obstacles import ObstacleFinder, fit_rows
from mesos_actor.actors.master_parts.problems.problem import Problem, command
from mesos_actor.actors.master_parts.problems.restores import (
    of_awaited_hosts,
    of_held_jobs,
    of_newer_instances,
    of_orphan,
)
from mesos_actor.actors.master_parts.problems.slow_starts import of_slow_starts
from mesos_actor.actors.master_parts.problems.suspects import of_suspects
from mesos_actor.actors.master_parts.problems.upgrades import of_upgrade
from mesos_actor.actors.master_parts.state.entries import FrameworkEntry
from mesos_actor.protocol.access import DEFAULT_ROLE
from mesos_actor.protocol.ids import FrameworkId
from mesos_actor.protocol.messages.jobs import KIND_LABEL, PARENT_LABEL, WORKERS_LABEL
lazy from mesos_actor.protocol.rows.cluster import StatusRow

MAX_EQUAL_JOBS = 10
"""The most dormant jobs of one user with equal demands that are examined for problems."""
MAX_REPEATED_JOBS = 200
"""The most dormant jobs of other users that are examined although an earlier job has the same demands. Each costs about
0.1 ms, and a leader that stalls for a second is voted out.
"""
MAX_IN_STATUS = 20
"""The most problems in the row of `status`; its `problem_count` has the total."""
_UNEXAMINED = Problem(
    kind="jobs-unexamined",
    severity="warning",
    title="Not all waiting jobs were compared with the hosts",
    text="That would take too long, so this list may lack jobs that no host can hold.",
    remedy="See the reason of each waiting job.",
    command=command("jobs", "--state", "waiting"),
)


def problems(view: View) -> list[Problem]:
    """Return the problems that the asker may see: critical ones first, then by masters, agents and frameworks."""
    found = [*of_masters(view), *of_agents(view), *of_addresses(view), *of_suspects(view), *_of_limits(view)]
    found += of_paused_timers(view)
    found += of_upgrade(view)
    found += of_held_jobs(view)
    found += of_awaited_hosts(view)
    found += of_root_users(view)
    found += of_expired_users(view)
    found += of_drivers(view)
    found += of_slow_starts(view)
    found += of_idle_tasks(view)
    found += of_checkpoints(view)
    if view.supply is not None:
        found += view.supply.problems(view.now_us)
    live = view.viewer.frameworks()
    found += of_newer_instances(view.cluster, live)
    found += (of_ignored_label(framework) for framework in live if framework.label_error)
    finder = ObstacleFinder(view)
    for framework in _without_repeats(live, view.viewer.principal):
        if framework.framework_id in view.cluster.orphans:
            found.append(of_orphan(framework))
        elif failure := view.cluster.failures.suspended.get(framework.framework_id):
            found.insert(0, of_suspended_job(view, framework, failure))
        elif framework.is_active and _waits_for_driver(view, framework):
            continue
        elif _may_have_problem(view, framework):
            found += of_framework(view, finder, framework)
        if framework.job is None and KIND_LABEL not in framework.info.labels:
            found += of_failed_launches(framework, view.now_us)
        if framework.job is not None and framework.job.properties.has_service_instances:
            found += of_loopback(framework)
            found += of_image_volumes(framework)
    for source in view.problem_sources:
        found += source.problems(view.viewer.principal)
    if finder.is_cut_short:
        found.append(_UNEXAMINED)
    found.sort(key=lambda problem: problem.severity != "critical")
    return [_with_role(view, problem) for problem in found]


def _with_role(view: View, problem: Problem) -> Problem:
    """Add the role of the problem's job, unless the cause is in a host or a master, which only an operator can mend."""
    framework = view.cluster.frameworks.get(FrameworkId(problem.framework_id))
    if framework is None or problem.agent_id or (problem.kind == "scheduler-away" and framework.scheduler_problem):
        return problem
    return replace(problem, role=next(iter(framework.info.roles), DEFAULT_ROLE))


def _may_have_problem(view: View, framework: FrameworkEntry) -> bool:
    is_refused = framework.framework_id in view.cluster.pauses.of_job
    is_waiting = bool(framework.faults_since_us or framework.demands)
    return is_waiting or is_refused or bool(framework.lost_roles) or not framework.is_active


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


def _problems(view: View, match: Mapping[str, str], after: int) -> Iterable[Candidate]:
    found = problems(replace(view, asked_agent_id=match.get("agent_id", "")))
    return [(str(place), asdict(problem).copy, 1) for place, problem in enumerate(found) if place > after]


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
"""Query name -> (function that yields its rows from a position on, parser of that position)."""
