"""Validates and edits the access table, and the teams' settings: that table plus quotas, weights and time limits."""

import hashlib
import re
from collections.abc import Iterable, Mapping

import msgspec

from mesos_actor.protocol.access import AGENT_USER, DEFAULT_ROLE, GROUP_PREFIX, OWN_USER, RIGHTS, Access, is_group
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Role, role_error
from mesos_actor.protocol.messages.access import AccessRule, AccessTable, RoleWeight, Teams
from mesos_actor.protocol.messages.bounds import MAX_FEW
from mesos_actor.protocol.messages.quotas import Quota, TimeLimit
from mesos_actor.protocol.ownership import TRUSTED
from mesos_actor.protocol.resources.bundle import MILLI
from mesos_actor.protocol.suggestions import command
from mesos_actor.protocol.validation.network import BRIDGE, MAX_SEGMENT, SEGMENTS
from mesos_actor.protocol.validation.quotas import amounts_text, lineage, update_error
from mesos_actor.protocol.validation.time_limits import time_limits_error

MAX_TABLE_BYTES = 128 << 10
"""The largest encoded size of the access table, which every agent receives and stores."""
MAX_WEIGHT_MILLI = 1_000_000_000
"""The highest weight of a role, in thousandths."""

_PRINCIPAL = re.compile(r"\w[\w.@-]{0,199}", re.ASCII).fullmatch
_USER = re.compile(r"\w[\w.@$-]{0,254}(:[\w.-]{1,255})?", re.ASCII).fullmatch


def check_rule(rule: AccessRule) -> None:
    """Raise InvalidInput, naming the field and the fix, if the rule is invalid."""
    if rule.members and not is_group(rule):
        raise InvalidInput(f"members: {rule.name!r} is a user; name the group {GROUP_PREFIX}{rule.name}")
    for name in (rule.name.removeprefix(GROUP_PREFIX), *rule.members):
        field = "members" if name in rule.members else "name"
        if not _PRINCIPAL(name):
            raise InvalidInput(f"{field}: {name!r} is not valid; use letters, digits and . _ @ -")
        if name in TRUSTED:
            raise InvalidInput(f"{field}: {name!r} is reserved and has all rights; choose another")
    for user in rule.users:
        if user not in (AGENT_USER, OWN_USER) and not _USER(user):
            raise InvalidInput(
                f"users: {user!r} is not valid; give the name of a Unix user, {OWN_USER} or {AGENT_USER}"
            )
    for role in rule.roles:
        if problem := role_error(role):
            raise InvalidInput(f"roles: {problem}")
    for right in rule.rights:
        if right not in RIGHTS:
            raise InvalidInput(f"rights: {right!r} is not one of {', '.join(RIGHTS)}")
    if rule.network not in ("", "host", BRIDGE):
        raise InvalidInput(f"network: {rule.network!r} is not one of host, {BRIDGE}")
    if rule.segment not in SEGMENTS:
        raise InvalidInput(f"segment: {rule.segment!r} is not valid; give a number from 1 to {MAX_SEGMENT}, or open")


def changed_table(
    table: AccessTable, rules: Iterable[AccessRule], removed: Iterable[str], enforced: bool
) -> AccessTable:
    """Return `table` without the rules named in `removed`, and with `rules`. Raises InvalidInput."""
    gone = set(removed)
    by_name = {rule.name: rule for rule in table.rules if rule.name not in gone}
    for rule in rules:
        check_rule(rule)
        by_name[rule.name] = rule
    changed = AccessTable(tuple(by_name[name] for name in sorted(by_name)), enforced)
    size_bytes = len(msgspec.msgpack.encode(changed))
    if len(by_name) > MAX_FEW or size_bytes > MAX_TABLE_BYTES:
        raise InvalidInput(
            f"The access table would have {len(by_name)} rules and {size_bytes} bytes; its limits are {MAX_FEW} and "
            f"{MAX_TABLE_BYTES}: put users in groups"
        )
    return changed


# -- the teams as a whole ---------------------------------------------------------------------------------------------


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
    """Return the hash that identifies a result of `make_teams`."""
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
    """Return an error if one of the quotas would bind no member, because no rule allows its role or a role below it."""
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
            f"{command('quota', 'set', team, '--each-user', amounts_text(amounts, ',') if amounts else 'AMOUNTS')}"
        )
    return None
