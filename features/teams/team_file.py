"""Reads and writes the file of teams, which docs/operate/teams.md describes.

A team's table is two things in one: the access rule `@NAME`, and the quota, weight and time limits of the role `NAME`.
"""

import json
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

import msgspec

from mesos_actor.features.jobs.specs.conversion import convert
from mesos_actor.features.teams.policy_text import (
    format_amounts,
    parse_amounts,
    parse_limit_ms,
    parse_weight,
)
from mesos_actor.protocol.access import GROUP_PREFIX, is_group
from mesos_actor.protocol.durations import exact_text
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Principal, Role
from mesos_actor.protocol.messages.access import AccessRule, AccessTable, Teams
from mesos_actor.protocol.messages.bounds import MAX_FEW
from mesos_actor.protocol.messages.quotas import Quota, TimeLimit
from mesos_actor.protocol.resources.bundle import MILLI
from mesos_actor.protocol.validation.access import check_rule, make_teams, teams_error, weight_error
from mesos_actor.protocol.validation.quotas import INVALID, lineage, quota_error, update_error
from mesos_actor.protocol.validation.time_limits import time_limits_error

QUOTA_KEYS = {"guarantee": "guarantees", "limit": "limits", "each_user": "user_limits"}
"""The field of Quota for each key of the file of teams."""
TIME_KEYS = {"default_time": "default_ms", "max_time": "max_ms", "idle_limit": "idle_ms"}
"""The field of TimeLimit for each key of the file of teams."""
SECTIONS = ("", "teams", "people", "roles", "partitions")
"""The sections of the file of teams, in the order in which they are written."""
type Tables = dict[tuple[str, str], dict[str, object]]
"""The section and name of each table of a file -> its keys. The top of the file has neither."""


class PartitionTable(msgspec.Struct, forbid_unknown_fields=True):
    """The table `[partitions.NAME]` of the file of teams: a partition's time limits."""

    default_time: str = "none"
    max_time: str = "none"


class RoleTable(PartitionTable):
    """The table `[roles.NAME]` of the file of teams: a role's quota, weight and time limits."""

    guarantee: str = "none"
    limit: str = "none"
    each_user: str = "none"
    weight: float = 1
    idle_limit: str = "none"


class PersonTable(msgspec.Struct, forbid_unknown_fields=True):
    """The table `[people.NAME]` of the file of teams: one person's access rule."""

    users: tuple[str, ...] = ()
    roles: tuple[str, ...] = ()
    rights: tuple[str, ...] = ()
    network: str = ""
    segment: int | str = ""


class TeamTable(RoleTable):
    """The table `[teams.NAME]` of the file of teams: a team's members and access rule, and the settings of its role."""

    members: tuple[str, ...] = ()
    users: tuple[str, ...] = ()
    roles: tuple[str, ...] | None = None
    """None: the role with the team's name."""
    rights: tuple[str, ...] = ()
    network: str = ""
    segment: int | str = ""


class TeamsFile(msgspec.Struct, forbid_unknown_fields=True):
    """The whole parsed file of teams."""

    teams: dict[str, TeamTable]
    people: dict[str, PersonTable] = {}
    roles: dict[str, RoleTable] = {}
    partitions: dict[str, PartitionTable] = {}
    enforced: bool | None = None
    """None: whether the file has any team or person."""


# -- reading ----------------------------------------------------------------------------------------------------------


def read_teams(written: Any) -> Teams:
    """Return the teams of a parsed file. Raises InvalidInput, whose text begins with the key."""
    file = convert(written, TeamsFile)
    rules = list(_read_rules(file))

    quotas: dict[str, Quota] = {}
    weights_milli = {}
    time_limits = []
    for place, role, table in _role_tables(file):
        with _errors_at(place):
            quotas[place] = _read_quota(role, table)
            weights_milli[role] = _read_weight(role, table)
            time_limits.append(_read_time_limit(TimeLimit("role", role), table))
    for name, partition in file.partitions.items():
        with _errors_at(f"partitions.{name}"):
            time_limits.append(_read_time_limit(TimeLimit("partition", name), partition))

    if update_error({}, list(quotas.values())):
        _blame_parent(quotas)
    is_enforced = bool(rules) if file.enforced is None else file.enforced
    teams = make_teams(AccessTable(tuple(rules), is_enforced), quotas.values(), weights_milli, time_limits)
    _refuse(teams_error(teams))
    return teams


def _refuse(problem: str | None) -> None:
    if problem:
        raise InvalidInput(problem.removeprefix(INVALID))


@contextmanager
def _errors_at(place: str) -> Iterator[None]:
    """Put the place before an error's text, which may begin with a key of that table."""
    try:
        yield
    except InvalidInput as error:
        has_key = str(error).partition(":")[0] in TeamTable.__struct_fields__
        raise InvalidInput(f"{place}{'.' if has_key else ': '}{error}") from None


def _read_rules(file: TeamsFile) -> Iterator[AccessRule]:
    for name, team in file.teams.items():
        with _errors_at(f"teams.{name}"):
            yield _read_rule(GROUP_PREFIX + name, team.members, team)
    for name, person in file.people.items():
        with _errors_at(f"people.{name}"):
            if name.startswith(GROUP_PREFIX):
                raise InvalidInput("this is no person's name; a team is written as [teams.NAME]")
            yield _read_rule(name, (), person)


def _read_rule(name: str, members: tuple[str, ...], table: TeamTable | PersonTable) -> AccessRule:
    roles = (name.removeprefix(GROUP_PREFIX),) if table.roles is None else table.roles
    rule = AccessRule(
        name,
        members=tuple(map(Principal, members)),
        users=table.users,
        roles=tuple(map(Role, roles)),
        rights=table.rights,
        network=table.network,
        segment=str(table.segment),
    )
    for key in ("members", "users", "roles", "rights"):
        if len(getattr(rule, key)) > MAX_FEW:
            raise InvalidInput(f"{key}: has more than {MAX_FEW} entries; make two teams with the same role")
    check_rule(rule)
    return rule


def _role_tables(file: TeamsFile) -> Iterator[tuple[str, Role, RoleTable]]:
    """Yield the place, the role and the table of all that says how much a role gets."""
    for name, team in file.teams.items():
        given = [key for key in RoleTable.__struct_fields__ if getattr(team, key) != getattr(RoleTable(), key)]
        if not given:
            continue

        place = f"teams.{name}"
        if team.roles is not None and name not in team.roles:
            raise InvalidInput(f"{place}.{given[0]}: the team lacks the role {name!r}; move this below [roles.ROLE]")
        if name in file.roles:
            raise InvalidInput(f"{place}.{given[0]}: [roles.{name}] is about the same role; use only one of the two")
        yield place, Role(name), team

    for name, table in file.roles.items():
        yield f"roles.{name}", Role(name), table


def _read_quota(role: Role, table: RoleTable) -> Quota:
    quota = Quota(role, **{field: parse_amounts(key, getattr(table, key)) for key, field in QUOTA_KEYS.items()})
    _refuse(quota_error(quota))
    return quota


def _read_weight(role: Role, table: RoleTable) -> int:
    with _errors_at("weight"):
        weight_milli = parse_weight(f"{table.weight:.15g}")
        _refuse(weight_error(role, weight_milli))
    return weight_milli


def _read_time_limit(empty: TimeLimit, table: PartitionTable) -> TimeLimit:
    times_ms = {field: parse_limit_ms(key, getattr(table, key, "none")) for key, field in TIME_KEYS.items()}
    limit = msgspec.structs.replace(empty, **times_ms)
    _refuse(time_limits_error([limit]))
    return limit


def _blame_parent(quotas: Mapping[str, Quota]) -> None:
    """Raise InvalidInput at the place of the innermost role whose children are guaranteed more than it has."""
    for place, parent in sorted(quotas.items(), key=lambda item: item[1].role, reverse=True):
        with _errors_at(place):
            _refuse(update_error({}, [quota for quota in quotas.values() if parent.role in lineage(quota.role)]))


# -- writing ----------------------------------------------------------------------------------------------------------


def format_teams(teams: Teams) -> str:
    """Return the file from which `read_teams` gets these teams."""
    tables = _tables_of(teams)
    if not any(section == "teams" for section, _ in tables):
        tables["teams", ""] = {}  # by this key, `apply` knows the kind of the file

    paragraphs = []
    for place in _in_order(tables):
        lines = [*_header(*place), *(_line(key, value) for key, value in tables[place].items())]
        paragraphs.append("\n".join(lines))
    return "\n\n".join(paragraphs)


def format_difference(before: Teams, after: Teams) -> Iterator[str]:
    """Yield the lines of the file that go, with `-`, and those that come, with `+`, below their tables' headers."""
    old_tables = _tables_of(before)
    new_tables = _tables_of(after)
    for place in _in_order(old_tables | new_tables):
        if old_tables.get(place) == new_tables.get(place):
            continue

        sign = " "
        if place not in old_tables:
            sign = "+"
        elif place not in new_tables:
            sign = "-"
        yield from (f"{sign} {header}" for header in _header(*place))

        old = old_tables.get(place, {})
        new = new_tables.get(place, {})
        for key in old | new:
            if key in old and old[key] != new.get(key):
                yield f"- {_line(key, old[key])}"
            if key in new and new[key] != old.get(key):
                yield f"+ {_line(key, new[key])}"


def _tables_of(teams: Teams) -> Tables:
    tables: Tables = {}
    if teams.table.enforced != bool(teams.table.rules):
        tables["", ""] = {"enforced": teams.table.enforced}

    team_roles = set()
    for rule in teams.table.rules:
        name = rule.name.removeprefix(GROUP_PREFIX)
        tables["teams" if is_group(rule) else "people", name] = _keys_of_rule(rule)
        if is_group(rule) and name in rule.roles:
            team_roles.add(name)

    def table_of(role: str) -> dict[str, object]:
        return tables.setdefault(("teams" if role in team_roles else "roles", role), {})

    for quota in teams.quotas:
        for key, field in QUOTA_KEYS.items():
            amounts = {name: milli / MILLI for name, milli in sorted(getattr(quota, field).items())}
            if amounts:
                table_of(quota.role)[key] = format_amounts(amounts).replace(";", ",")
    for weight in teams.weights:
        whole, fraction = divmod(weight.weight_milli, MILLI)
        table_of(weight.role)["weight"] = weight.weight_milli / MILLI if fraction else whole
    for limit in teams.time_limits:
        table = table_of(limit.name) if limit.scope == "role" else tables.setdefault(("partitions", limit.name), {})
        for key, field in TIME_KEYS.items():
            if time_ms := getattr(limit, field):
                table[key] = exact_text(time_ms)
    return tables


def _keys_of_rule(rule: AccessRule) -> dict[str, object]:
    usual_roles = (Role(rule.name.removeprefix(GROUP_PREFIX)),) if is_group(rule) else ()
    usual = AccessRule(rule.name, roles=usual_roles)
    keys = {key: value for key, value in msgspec.structs.asdict(rule).items() if value != getattr(usual, key)}
    if rule.segment.isdecimal():
        keys["segment"] = int(rule.segment)
    return keys


def _in_order(tables: Tables) -> list[tuple[str, str]]:
    return sorted(tables, key=lambda place: (SECTIONS.index(place[0]), place[1]))


def _header(section: str, name: str) -> list[str]:
    if not name:
        return [f"[{section}]"] if section else []
    is_bare = re.fullmatch(r"[\w-]+", name, re.ASCII)
    return [f"[{section}.{name if is_bare else json.dumps(name, ensure_ascii=False)}]"]


def _line(key: str, value: object) -> str:
    """Format one key of the file. JSON spells these values as TOML does, and unlike tomli-w it keeps a list on one
    line, as a difference needs.
    """
    return f"{key} = {json.dumps(value, ensure_ascii=False)}"
