"""Commands for default and maximum time limits: time-limit list|set|remove."""

from typing import Annotated

from msgspec import convert
from msgspec.structs import replace
from typer import BadParameter, Option

from mesos_actor.apps.cli.options import CLUSTER, AsJson, Subcommands
from mesos_actor.apps.cli.output import Column, fail, note, print_rows
from mesos_actor.apps.terminal.cells import Quantity
from mesos_actor.apps.terminal.listing import listing
from mesos_actor.features.teams.policy_text import parse_limit_ms
from mesos_actor.protocol.durations import exact_text
from mesos_actor.protocol.messages.quotas import DEFAULT_PARTITION, PARTITION, TimeLimit, UpdateTimeLimit
from mesos_actor.runtime.connection import Connection, new_id

OfRole = Annotated[str, Option("--role", metavar="ROLE", help="For this role and its sub-roles.")]
OfPartition = Annotated[
    str,
    Option(
        "--partition", metavar="NAME", help="For the hosts with this `partition`; main: hosts without that attribute."
    ),
]


def _format_limit(limit_ms: int) -> str:
    return Quantity(exact_text(limit_ms), limit_ms) if limit_ms else Quantity("none", float("inf"))


TIME_LIMITS = (
    Column("SCOPE", "scope"),
    Column("NAME", "name"),
    Column("DEFAULT", lambda row: _format_limit(row["default_ms"]), right=True),
    Column("MAX", lambda row: _format_limit(row["max_ms"]), right=True),
    Column("IDLE", lambda row: _format_limit(row["idle_ms"]), right=True),
)
"""The columns of `time-limit list`."""


@listing
def list_time_limits(cluster: Connection = CLUSTER, as_json: AsJson = False) -> None:
    """List the roles and partitions that have a default or a maximum time limit."""
    print_rows(cluster.query("time-limits"), TIME_LIMITS, as_json, "no role or partition has a time limit")


def set_time_limit(
    role: OfRole = "",
    partition: OfPartition = "",
    default: Annotated[
        str | None, Option(metavar="TIME", help="The time limit of tasks that give no limit: 1h, or none.")
    ] = None,
    maximum: Annotated[
        str | None, Option("--max", metavar="TIME", help="The longest allowed time limit: 2d, or none.")
    ] = None,
    idle: Annotated[str | None, Option(metavar="TIME", help="A role's default --idle-limit: 2h, or none.")] = None,
    cluster: Connection = CLUSTER,
) -> None:
    """Set the default, the maximum or the idle limit. Values that you omit stay unchanged. Running tasks keep their
    limits.

    Example: mesos-actor time-limit set --partition main --default 1h --max 2d
    """
    changes = {}
    if default is not None:
        changes["default_ms"] = parse_limit_ms("--default", default)
    if maximum is not None:
        changes["max_ms"] = parse_limit_ms("--max", maximum)
    if idle is not None:
        changes["idle_ms"] = parse_limit_ms("--idle", idle)
    if not changes:
        raise BadParameter("give --default, --max or --idle")

    limit = replace(_read_present(cluster, role, partition), **changes)
    cluster.request(UpdateTimeLimit(new_id(), limit))
    text = f"{limit.scope} {limit.name}: default {_format_limit(limit.default_ms)}, max {_format_limit(limit.max_ms)}"
    print(f"{text}, idle {_format_limit(limit.idle_ms)}" if limit.idle_ms else text)

    if partition:
        memberships = (host["attributes"].get(PARTITION, DEFAULT_PARTITION) for host in cluster.query("agents"))
        if not any(partition in membership.split(",") for membership in memberships):
            note(f"mesos-actor: no host is in this partition yet; start one with --attributes partition:{partition}")


def remove(role: OfRole = "", partition: OfPartition = "", cluster: Connection = CLUSTER) -> None:
    """Remove the default, the maximum and the idle limit of a role or a partition."""
    limit = _read_present(cluster, role, partition)
    if limit.is_empty:
        fail(f"{limit.scope} {limit.name!r} has no time limit; see: mesos-actor time-limit list")
    cluster.request(UpdateTimeLimit(new_id(), TimeLimit(limit.scope, limit.name)))
    print(f"{limit.scope} {limit.name}: no time limit")


def _read_present(cluster: Connection, role: str, partition: str) -> TimeLimit:
    if bool(role) == bool(partition):
        raise BadParameter("give either --role or --partition")

    empty = TimeLimit("role", role) if role else TimeLimit("partition", partition)
    rows = cluster.query("time-limits", {"scope": empty.scope, "name": empty.name})
    return convert(rows[0], TimeLimit) if rows else empty


time_limit = Subcommands(
    "Give roles and partitions default and maximum time limits: list, set, remove.",
    list_time_limits,
    set_time_limit,
    remove,
)
