"""Finds the jobs that could start no more tasks after a change to the access table."""

from collections.abc import Iterator

from mesos_actor.features.job_client.shell import jobs
from mesos_actor.features.jobs.summary import has_ended, submitted_kind
from mesos_actor.protocol.access import AGENT_USER, Access
from mesos_actor.protocol.errors import InvalidInput, Unavailable
from mesos_actor.protocol.ids import Role
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.protocol.rows.jobs import JobRow
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.progress import tell


def find_orphans(cluster: Connection, before: Access, after: Access) -> list[str]:
    """Describe each job whose owner loses the job's role or Unix user."""
    orphans = []
    for row in cluster.query("frameworks"):
        if has_ended(row):
            continue
        info = FrameworkInfo(row["name"], roles=tuple(map(Role, row["roles"])), user=row["user"] or AGENT_USER)
        problem = after.framework_error(row["principal"], info)
        problem = problem or _lost_task_user(cluster, row, before, after)
        if problem and not before.framework_error(row["principal"], info):
            cause = problem.partition(";")[0]
            orphans.append(f"{row['name']} (job {row['number']}) keeps its tasks but can start no more: {cause}")
    return orphans


def _lost_task_user(cluster: Connection, job: JobRow, before: Access, after: Access) -> str | None:
    """Why the owner may no longer use a Unix user that the job's definition names, or None."""
    owner = job["principal"]
    role = next(iter(job["roles"]), "")
    if not after.enforced or after.has(owner, "all"):
        return None
    was_restricted = before.enforced and not before.has(owner, "all")
    if was_restricted and all(after.may_run_as(owner, user, role) for user in before.users_of(owner, role)):
        return None

    try:
        definition = _read_spec(cluster, job)
    except (InvalidInput, Unavailable) as error:
        tell(f"warning: the Unix users of job {job['number']} are not checked: {error}")
        return None
    allowed = (user for user in _users_in(definition) if before.may_run_as(owner, user, role))
    errors = (after.user_error(owner, user, role) for user in allowed)
    return next(filter(None, errors), None)


def _read_spec(cluster: Connection, job: JobRow) -> object:
    kind = submitted_kind(job)
    if kind == "batch":
        submission, _ = jobs.read(cluster, job["framework_id"])
        return submission.spec
    if kind not in ("service", "cron"):
        return {}

    (shown,) = jobs.describe(cluster, [job])
    if "spec" not in shown:
        raise Unavailable(shown.get("away"))
    return shown["spec"]


def _users_in(table: object) -> Iterator[str]:
    if not isinstance(table, dict):
        return
    if table.get("user"):
        yield str(table["user"])
    for key in ("task", "service", "sidecar", "init"):
        parts = table.get(key, [])
        for part in parts if isinstance(parts, list) else [parts]:
            yield from _users_in(part)
