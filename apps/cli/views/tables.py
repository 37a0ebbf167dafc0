"""The columns of `agents`, `frameworks`, `tasks`, `offers`, `roles` and `why`, and texts about the state of a job."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from ...terminal.cells import Quantity, age, amount, duration, percent, usage
from ...terminal.table import WIDE, Column, Row

REPORT_AWAY_S = 5.0
"""Delay before `wait` reports a disconnected scheduler: after a leader change it reconnects within 1 to 2 s."""


OWN_COLUMNS = {"cpus": 0, "mem": 0, "gpus": 1, "disk": 4}
"""The resources that have a column of their own, and its `optional` rank."""


def scalars(resources: Mapping[str, Any] | None) -> dict[str, float]:
    """Return the scalar resources of a row's field by name, with reserved ones such as `cpus(web)` added in.
    Revocable ones are kept apart, as `cpus_revocable`."""
    found: dict[str, float] = {}
    for key, value in (resources or {}).items():
        if not isinstance(value, str):
            name = key.partition("(")[0] + "_revocable" * key.endswith("(/revocable)")
            found[name] = found.get(name, 0) + value
    return found


def amounts(name: str) -> Callable[[Row], str]:
    """Resources in a row, as the text form writes them: `cpus:4;mem:2048`."""
    return lambda row: ";".join(f"{kind}:{value}" for kind, value in (row.get(name) or {}).items())


def resource_columns(field: str, total_field: str = "", rank: int = 0) -> list[Column]:
    """Return the columns CPUS, MEM, GPUS, DISK and OTHER for the resources in a row's `field`: amounts, or parts of
    those in `total_field`. `rank` is the least `optional` rank."""

    def cell(row: Row, name: str) -> str:
        value = scalars(row.get(field)).get(name, 0)
        return usage(name, value, scalars(row.get(total_field)).get(name, 0)) if total_field else amount(name, value)

    def column(name: str) -> Column:
        return Column(name.upper(), lambda row: cell(row, name), right=True, optional=max(rank, OWN_COLUMNS[name]))

    def others(row: Row) -> list[str]:
        names = scalars(row.get(total_field)) | scalars(row.get(field))
        return [f"{name}:{cell(row, name)}" for name in names if name not in OWN_COLUMNS]

    return [*map(column, OWN_COLUMNS), Column("OTHER", others, optional=3)]


def agent_state(row: Row) -> str:
    """Return the agent's state and what operators have ordered: `active,draining`."""
    return ",".join(filter(None, (row["state"], row.get("mode"))))


def progress_of(framework: Row) -> str:
    """Return how far a batch or a service is: `40/100 done`, `2/3 ready`. Empty for other frameworks."""
    progress = framework.get("progress")
    kind = framework.get("job", {}).get("kind")
    if not progress or not progress["wanted"] or kind not in ("batch", "service", "actors"):
        return ""
    word = "done" if kind == "batch" else "ready"
    failed = f", {progress['failed']} failed" if kind != "service" and progress["failed"] else ""
    fraction = progress[word] / progress["wanted"]
    return Quantity(f"{progress[word]}/{progress['wanted']} {word}{failed}", fraction, fraction)


def ends_in(framework: Row) -> str:
    """Return the leader's estimate of a batch's remaining time; empty if it has none."""
    left_ms = framework.get("ends_in_ms")
    return "" if left_ms is None else duration(left_ms / 1_000)


def _conditions(row: Row) -> str:
    return "; ".join(
        f"{condition['kind']} for {age(condition['since_us'])}: {condition['text']}"
        for condition in row.get("conditions") or ()
    )


def _task_state(row: Row) -> str:
    return str(row["state"]) + {True: ",healthy", False: ",unhealthy", None: ""}[row.get("healthy")]


def _task_reason(row: Row) -> str:
    is_well = row["state"] == "FINISHED" or row.get("healthy")
    return "" if is_well else str(row.get("message") or row.get("reason", ""))


AGENTS = (
    Column("AGENT", "agent_id", optional=3),
    Column("HOST", "hostname"),
    Column("STATE", agent_state),
    Column("TASKS", "tasks", right=True),
    *resource_columns("used", "resources"),
    Column("ISOLATION", lambda row: f"{row.get('isolation', '')}{' (!)' if row.get('warning') else ''}", optional=5),
    Column("ATTRIBUTES", amounts("attributes"), optional=3),
    Column("VERSION", "version", optional=WIDE),
    Column("RESOURCES", amounts("resources"), optional=WIDE),
    Column("CONDITIONS", _conditions, prose=True),
)
FRAMEWORKS = (
    Column("FRAMEWORK", "framework_id", optional=3),
    Column("NAME", "name"),
    Column("KIND", lambda row: row.get("labels", {}).get("mesos-actor/kind", ""), optional=4),
    Column("STATE", "state"),
    Column("PROGRESS", progress_of, optional=1),
    Column("ENDS IN", ends_in, right=True, optional=3),
    Column("PRINCIPAL", "principal", optional=2),
    Column("ROLES", "roles", optional=3),
    Column("TASKS", "tasks", right=True),
    Column("OFFERS", "offers", right=True, optional=WIDE),
    *resource_columns("used"),
    Column("OUTCOME", "outcome", prose=True),
)
TASKS = (
    Column("TASK", "task_id"),
    Column("JOB", "framework_name", optional=1),
    Column("NAME", "name", optional=5),
    Column("STATE", _task_state),
    Column("SINCE", lambda row: age(row.get("updated_us", 0)), right=True),
    Column("HOST", "hostname"),
    *resource_columns("resources", rank=1),
    Column("PORTS", lambda row: row["resources"].get("ports", ""), optional=WIDE),
    Column("ROLE", "role", optional=3),
    Column("FRAMEWORK", "framework_id", optional=WIDE),
    Column("REASON", _task_reason, prose=True),
)
OFFERS = (
    Column("OFFER", "offer_id", optional=3),
    Column("FRAMEWORK", "framework_id"),
    Column("HOST", "hostname"),
    Column("ROLE", "role", optional=2),
    *resource_columns("resources"),
    Column("RESOURCES", amounts("resources"), optional=WIDE),
)
ROLES = (
    Column("ROLE", "role"),
    Column("WEIGHT", lambda row: Quantity(f"{row['weight_milli'] / 1000:g}", row["weight_milli"]), right=True),
    Column("SHARE", lambda row: percent(row["share_millionths"] / 1_000_000), right=True),
    Column("FRAMEWORKS", "frameworks", right=True),
)
REFUSALS = (
    Column("HOST", "hostname"),
    Column("AGENT", "agent_id", optional=WIDE),
    Column("ROLE", "role"),
    Column("REASON", "reason"),
    Column("TEXT", lambda row: row["text"] + (f". To fix: {row['advice']}" if "advice" in row else ""), prose=True),
)
