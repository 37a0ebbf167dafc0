"""Commands for the shares of roles: quota list|set|remove, weight."""

from collections.abc import Sequence
from typing import Annotated

from msgspec.structs import replace
from typer import Argument, BadParameter, Option

from mesos_actor.apps.cli.options import CLUSTER, AsJson, Subcommands
from mesos_actor.apps.cli.output import Column, fail, print_rows
from mesos_actor.apps.cli.views.columns import resource_columns
from mesos_actor.apps.terminal.listing import listing
from mesos_actor.features.teams.policy_text import format_amounts, parse_amounts, parse_weight
from mesos_actor.protocol.ids import Role, role_error
from mesos_actor.protocol.messages.clients import SetRoleWeight
from mesos_actor.protocol.messages.quotas import Quota, UpdateQuotas
from mesos_actor.protocol.validation.quotas import amounts_text
from mesos_actor.runtime.connection import Connection, new_id
lazy from mesos_actor.protocol.rows.cluster import QuotaRow

RoleName = Annotated[str, Argument(metavar="ROLE", help="The role, such as eng or eng/web.")]


QUOTAS: Sequence[Column[QuotaRow]] = [
    Column("ROLE", lambda row: row["role"]),
    *resource_columns(lambda row: row["consumed"], lambda row: row["limits"], rank=1),
    Column("GUARANTEE", lambda row: format_amounts(row["guarantees"])),
    Column("LIMIT", lambda row: format_amounts(row["limits"])),
    Column("EACH USER", lambda row: format_amounts(row["user_limits"])),
    Column("OFFERED", lambda row: format_amounts(row["offered"]), optional=4),
]
"""The columns of `quota list`."""


@listing
def list_quotas(cluster: Connection = CLUSTER, as_json: AsJson = False) -> None:
    """List the roles that have a quota, and what each role uses together with its sub-roles: `2/4` is 2 of 4."""
    print_rows(cluster.query("quotas"), QUOTAS, as_json, "no role has a quota")


def set_quota(
    role: RoleName,
    guarantee: Annotated[
        str | None, Option(metavar="AMOUNTS", help="What is kept free for the role: cpus:8,mem:16GiB, or none.")
    ] = None,
    limit: Annotated[
        str | None, Option(metavar="AMOUNTS", help="The most that the role may consume: cpus:32,gpus:0, or none.")
    ] = None,
    each_user: Annotated[
        str | None, Option(metavar="AMOUNTS", help="The most that one person may hold in the role: gpus:2, or none.")
    ] = None,
    force: Annotated[
        bool,
        Option(
            "--force",
            help="Accept guarantees above the capacity, limits below the current use, and a role that no team has.",
        ),
    ] = False,
    cluster: Connection = CLUSTER,
) -> None:
    """Replace a role's guarantees, its limits, or its limits for each user. What is not given stays as it is.

    Example: mesos-actor quota set eng --guarantee cpus:8,mem:16GiB --limit cpus:32
    """
    changes = {}
    if guarantee is not None:
        changes["guarantees"] = parse_amounts("--guarantee", guarantee)
    if limit is not None:
        changes["limits"] = parse_amounts("--limit", limit)
    if each_user is not None:
        changes["user_limits"] = parse_amounts("--each-user", each_user)
    if not changes:
        raise BadParameter("give --guarantee, --limit or --each-user")

    rows = cluster.query("quotas", {"role": role})
    wanted = replace(quota_of_row(rows[0]) if rows else Quota(Role(role)), **changes)
    cluster.request(UpdateQuotas(new_id(), (wanted,), force))
    shown = [amounts_text(amounts, ";") if amounts else "none" for amounts in (wanted.guarantees, wanted.limits)]
    text = f"{role}: guarantee {shown[0]}, limit {shown[1]}"
    print(f"{text}, each user {amounts_text(wanted.user_limits, ';')}" if wanted.user_limits else text)


def quota_of_row(row: QuotaRow) -> Quota:
    """Return the quota that a row of the query `quotas` describes."""
    return Quota(Role(row["role"]), to_milli(row["guarantees"]), to_milli(row["limits"]), to_milli(row["user_limits"]))


def remove(role: RoleName, cluster: Connection = CLUSTER) -> None:
    """Remove a role's guarantees and limits. Its sub-roles keep their quotas."""
    rows = cluster.query("quotas", {"role": role})
    if not any(row["guarantees"] or row["limits"] or row["user_limits"] for row in rows):
        fail(f"role {role!r} has no quota; see: mesos-actor quota list")
    cluster.request(UpdateQuotas(new_id(), (Quota(Role(role)),)))
    print(f"{role}: no quota")


def to_milli(numbers: dict[str, float]) -> dict[str, int]:
    """Return the amounts of a row in thousandths."""
    return {name: round(amount * 1_000) for name, amount in numbers.items()}


def weight(
    role: Annotated[str, Argument(help="The role.")],
    value: Annotated[str, Argument(help="The role's weight. The default is 1; a weight of 2 gives twice the share.")],
    cluster: Connection = CLUSTER,
) -> None:
    """Set a role's weight, which decides its fair share when roles compete for resources."""
    if problem := role_error(role):
        raise BadParameter(problem)
    cluster.request(SetRoleWeight(new_id(), Role(role), parse_weight(value)))
    print(f"{role}: weight {value}")


quota = Subcommands("Guarantee resources to roles, and limit them: list, set, remove.", list_quotas, set_quota, remove)
