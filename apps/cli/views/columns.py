"""The columns of `agents`, `frameworks`, `tasks`, `offers` and `why`, and texts about the state of a job."""

import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from mesos_actor.apps.terminal.cells import Quantity, age, amount, duration, usage
from mesos_actor.apps.terminal.table import WIDE, Column, Row
from mesos_actor.features.jobs.summary import submitted_kind
from mesos_actor.protocol.ids import id_number
from mesos_actor.protocol.resources.text import amount_text, scalars
lazy from mesos_actor.protocol.rows.cluster import OfferRow
lazy from mesos_actor.protocol.rows.explanations import HostRefusal
lazy from mesos_actor.protocol.rows.hosts import HostRow
lazy from mesos_actor.protocol.rows.jobs import JobRow
lazy from mesos_actor.protocol.rows.tasks import TaskRow

OWN_COLUMNS = {"cpus": 0, "mem": 0, "gpus": 1, "disk": 4}
"""The resources that have a column of their own, and its `optional` rank."""


def amounts(resources: Mapping[str, float | str]) -> str:
    """Return resources as they can be typed: `cpus:4;mem:2GiB`."""
    texts = (
        f"{name}:{value if isinstance(value, str) else amount_text(name.partition('(')[0], round(value * 1_000))}"
        for name, value in resources.items()
    )
    return ";".join(texts)


def resource_columns[RowT: Row = Any](
    part_of: Callable[[RowT], Mapping[str, float | str] | None],
    total_of: Callable[[RowT], Mapping[str, float | str]] | None = None,
    rank: int = 0,
) -> list[Column[RowT]]:
    """Return the columns CPUS, MEM, GPUS, DISK and OTHER for the resources that `part_of` takes from a row: amounts, or
    parts of those of `total_of`. `rank` is the least `optional` rank."""

    def cell(row: RowT, name: str) -> str:
        value = scalars(part_of(row)).get(name, 0)
        if total_of is None:
            return amount(name, value)
        return usage(name, value, scalars(total_of(row)).get(name, 0))

    def column(name: str) -> Column[RowT]:
        return Column(name.upper(), lambda row: cell(row, name), right=True, optional=max(rank, OWN_COLUMNS[name]))

    def others(row: RowT) -> list[str]:
        totals = scalars(total_of(row)) if total_of else {}
        return [f"{name}:{cell(row, name)}" for name in totals | scalars(part_of(row)) if name not in OWN_COLUMNS]

    return [*map(column, OWN_COLUMNS), Column("OTHER", others, optional=3)]


def agent_state(row: HostRow) -> str:
    """Return the agent's state and what operators have requested: `active,draining`."""
    return ",".join(filter(None, (row["state"], row["mode"])))


def progress_of(framework: JobRow) -> str:
    """Return how far a batch or a service is: `40/100 finished`, `2/3 ready`. Empty for other frameworks."""
    progress = framework.get("progress")
    kind = submitted_kind(framework)
    if not progress or not progress["wanted"] or kind not in ("batch", "service", "actors"):
        return ""
    count, word = (progress["done"], "finished") if kind == "batch" else (progress["ready"], "ready")
    failed = f", {progress['failed']} failed" if kind != "service" and progress["failed"] else ""
    fraction = count / progress["wanted"]
    return Quantity(f"{count}/{progress['wanted']} {word}{failed}", fraction, fraction)


def ends_in(framework: JobRow) -> str:
    """Return the leader's estimate of a batch's remaining time; empty if it has none."""
    left_ms = framework.get("ends_in_ms")
    return "" if left_ms is None else duration(left_ms / 1_000)


def _departure(host: HostRow) -> str:
    if "ends_us" in host:
        return f"in {duration(max(0, host['ends_us'] / 1e6 - time.time()))}"
    return "any time" if host.get("ephemeral") and host["state"] != "gone" else ""


def _conditions(row: HostRow) -> str:
    return "; ".join(
        f"{condition['kind']} for {age(condition['since_us'])}: {condition['text']}"
        for condition in row.get("conditions") or ()
    )


def _task_state(row: TaskRow) -> str:
    return row["state"].lower() + {True: ",healthy", False: ",unhealthy", None: ""}[row["healthy"]]


def task_reason(row: TaskRow) -> str:
    """Return what is wrong with a task; empty if nothing is."""
    is_well = row["state"] == "FINISHED" or row["healthy"]
    return "" if is_well else row["message"] or row["reason"]


AGENTS: Sequence[Column[HostRow]] = [
    Column("AGENT", lambda host: host["agent_id"], optional=WIDE),
    Column("HOST", lambda host: host["hostname"]),
    Column("STATE", agent_state),
    Column("TASKS", lambda host: host.get("tasks"), right=True),
    *resource_columns(lambda host: host.get("used"), lambda host: host["resources"]),
    Column("ISOLATION", lambda host: f"{host['isolation']}{' (!)' if host['warning'] else ''}", optional=5),
    Column(
        "ATTRIBUTES", lambda host: ";".join(f"{name}:{value}" for name, value in host["attributes"].items()), optional=3
    ),
    Column("LEAVES", _departure, optional=2),
    Column("RELEASE", lambda host: host["version"], optional=4),
    Column("RESOURCES", lambda host: amounts(host["resources"]), optional=WIDE),
    Column("CONDITIONS", _conditions, prose=True),
]
"""The columns of `hosts`."""
FRAMEWORKS: Sequence[Column[JobRow]] = [
    Column("FRAMEWORK", lambda job: job["framework_id"], optional=3),
    Column("NAME", lambda job: job["name"]),
    Column("KIND", lambda job: job["labels"].get("mesos-actor/kind", ""), optional=4),
    Column("SCHEDULER", lambda job: job["state"]),
    Column("PROGRESS", progress_of, optional=1),
    Column("ENDS IN", ends_in, right=True, optional=3),
    Column("OWNER", lambda job: job["principal"], optional=2),
    Column("ROLES", lambda job: job["roles"], optional=3),
    Column("TASKS", lambda job: job.get("tasks"), right=True),
    Column("OFFERS", lambda job: job.get("offers"), right=True, optional=WIDE),
    *resource_columns(lambda job: job.get("used")),
    Column("OUTCOME", lambda job: job.get("outcome"), prose=True),
]
"""The columns of `frameworks`."""
TASKS: Sequence[Column[TaskRow]] = [
    Column("TASK", lambda task: task["task_id"]),
    Column("JOB", lambda task: id_number(task["framework_id"]), right=True, optional=1),
    Column("JOB NAME", lambda task: task["framework_name"], optional=1),
    Column("DESCRIPTION", lambda task: task["name"].removeprefix(f"{task['framework_name']}/"), optional=5),
    Column("ITEM", lambda task: task.get("item", ""), optional=1),
    Column("STATE", _task_state),
    Column("SINCE", lambda task: age(task["updated_us"]), right=True),
    Column("HOST", lambda task: task["hostname"]),
    *resource_columns(lambda task: task["resources"], rank=1),
    Column("PORTS", lambda task: task["resources"].get("ports", ""), optional=WIDE),
    Column("ROLE", lambda task: task["role"], optional=3),
    Column("JOB ID", lambda task: task["framework_id"], optional=WIDE),
    Column("REASON", task_reason, prose=True),
]
"""The columns of `tasks`."""
OFFERS: Sequence[Column[OfferRow]] = [
    Column("OFFER", lambda offer: offer["offer_id"], optional=3),
    Column("FRAMEWORK", lambda offer: offer["framework_id"]),
    Column("HOST", lambda offer: offer["hostname"]),
    Column("ROLE", lambda offer: offer["role"], optional=2),
    *resource_columns(lambda offer: offer["resources"]),
    Column("RESOURCES", lambda offer: amounts(offer["resources"]), optional=WIDE),
]
"""The columns of `offers`."""
REFUSALS: Sequence[Column[HostRefusal]] = [
    Column("HOST", lambda row: row["hostname"]),
    Column("AGENT", lambda row: row["agent_id"], optional=WIDE),
    Column("ROLE", lambda row: row["role"]),
    Column("REASON", lambda row: row["reason"]),
    Column("TEXT", lambda row: row["text"] + (f". To fix: {row['advice']}" if "advice" in row else ""), prose=True),
]
"""The columns in which `why` lists what keeps a job from each host."""
