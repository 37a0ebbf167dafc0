"""The teams as a whole: their one spelling, their digest, and what makes them valid."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping

import msgspec

from ..access import DEFAULT_ROLE, Access
from ..errors import InvalidInput
from ..ids import Role, role_error
from ..messages.access import AccessTable, RoleWeight, Teams
from ..messages.quotas import Quota, TimeLimit
from ..resources.bundle import MILLI
from .access import changed_table
from .quotas import amounts_text, lineage, update_error
from .time_limits import time_limits_error

MAX_WEIGHT_MILLI = 1_000_000_000


def make_teams(
    table: AccessTable, quotas: Iterable[Quota], weights_milli: Mapping[Role, int], time_limits: Iterable[TimeLimit]
) -> Teams:
    """Return the teams in order, and without the entries that say nothing. So equal teams have equal digests."""
    rules = sorted(table.rules, key=lambda rule: rule.name)
    quotas = sorted(quotas, key=lambda quota: quota.role)
    time_limits = sorted(time_limits, key=lambda limit: (limit.scope, limit.name))
    return Teams(
        AccessTable(tuple(rules), table.enforced),
        tuple(quota for quota in quotas if not quota.is_empty),
        tuple(RoleWeight(role, milli) for role, milli in sorted(weights_milli.items()) if milli != MILLI),
        tuple(limit for limit in time_limits if not limit.is_empty),
    )


def digest_of(teams: Teams) -> str:
    """Identify a result of `make_teams`."""
    return hashlib.blake2b(msgspec.json.encode(teams, order="sorted"), digest_size=8).hexdigest()


def quota_changes(before: Teams, after: Teams) -> tuple[Quota, ...]:
    """Return the quotas that differ, with an empty one for each role that loses its quota."""
    known = {quota.role: quota for quota in before.quotas}
    wanted = {role: Quota(role) for role in known} | {quota.role: quota for quota in after.quotas}
    return tuple(quota for role, quota in wanted.items() if quota != known.get(role))


def weight_error(role: str, weight_milli: int) -> str | None:
    """Why the role cannot have this weight, or None."""
    if problem := role_error(role):
        return problem
    if not 0 < weight_milli <= MAX_WEIGHT_MILLI:
        return f"weight_milli {weight_milli} must be from 1 to {MAX_WEIGHT_MILLI} thousandths"
    return None


def teams_error(teams: Teams) -> str | None:
    """Why no cluster can have these teams, or None."""
    try:
        table = changed_table(AccessTable(), teams.table.rules, (), teams.table.enforced)
    except InvalidInput as error:
        return str(error)

    weights_milli = {weight.role: weight.weight_milli for weight in teams.weights}
    time_limits = {(limit.scope, limit.name): limit for limit in teams.time_limits}
    if teams != make_teams(table, teams.quotas, weights_milli, time_limits.values()):
        return "The teams have entries that are empty, repeated or out of order"

    for role, weight_milli in weights_milli.items():
        if problem := weight_error(role, weight_milli):
            return problem
    return update_error({}, teams.quotas) or time_limits_error(teams.time_limits)


def unused_role_error(access: Access, quotas: Iterable[Quota]) -> str | None:
    """Say so if one of the quotas would bind no member, because no rule allows its role or a role below it."""
    granted = {role for rule in access.table.rules for role in rule.roles}
    with_parents = {parent for role in granted for parent in lineage(role)}
    for quota in quotas if access.enforced else ():
        if quota.is_empty or quota.role in with_parents or not granted.isdisjoint(lineage(quota.role)):
            continue

        team = access.default_role(quota.role)
        if team == DEFAULT_ROLE:
            return (
                f"No team may use the role '{quota.role}', so its quota would limit no member. If the role is only for "
                "operators, add --force. For the teams' roles, see: mesos-actor team show"
            )
        amounts = quota.limits or quota.user_limits
        return (
            f"'{quota.role}' is a user, and a quota is for a role. To limit each member of the team, use: "
            f"mesos-actor quota set {team} --each-user {amounts_text(amounts, ',') if amounts else 'AMOUNTS'}"
        )
    return None
