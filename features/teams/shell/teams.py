"""Reads the cluster's teams, and replaces them with those of a file."""

from collections.abc import Callable, Iterable, Iterator

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.master_parts.problems.problem import named
from mesos_actor.features.teams.shell.access_warnings import (
    find_losses,
    require_consent,
    warn_of_agents,
)
from mesos_actor.features.teams.team_file import format_difference
from mesos_actor.protocol.access import AGENT_USER, GROUP_PREFIX, Access, key_holders, people_in
from mesos_actor.protocol.errors import InvalidInput, MesosActorError
from mesos_actor.protocol.ids import Principal
from mesos_actor.protocol.messages.access import AccessRule, AccessTable, ApplyTeams, Teams
from mesos_actor.protocol.new_teams import TEAM_NAME, new_team, own_team, taken_names
from mesos_actor.protocol.ownership import TRUSTED
from mesos_actor.protocol.rows.jobs import Applied
from mesos_actor.protocol.suggestions import command
from mesos_actor.protocol.team_accounts import ACCOUNT_PREFIX, account_id
from mesos_actor.protocol.validation.access import changed_table, digest_of, quota_changes
from mesos_actor.protocol.validation.quotas import INVALID
from mesos_actor.runtime.connection import Connection, new_id
from mesos_actor.runtime.progress import tell

type FindOrphans = Callable[[Connection, Access, Access], list[str]]
"""Describes the jobs that could start no more tasks if the first access table gave way to the second."""


def ask_teams(cluster: Connection) -> Teams:
    """Return the cluster's teams. Raises MesosActorError for a user who is no operator."""
    rows = cluster.query("teams")
    if not rows:
        raise MesosActorError(
            "this needs the cluster's key or the right 'all'; for your own rules, see: mesos-actor access show"
        )
    return msgspec.convert(rows[0]["teams"], Teams)


def teams_request(before: Teams, after: Teams, *, dry_run: bool = False, force: bool = False) -> ApplyTeams:
    """Return the request that replaces the teams, if they are still as `before`."""
    return ApplyTeams(new_id(), digest_of(before), dry_run, force, after)


def ask_key_holders(cluster: Connection) -> set[str]:
    """The people who have a valid key or an open invitation."""
    return key_holders(cluster.query("keys"))


def ask_revocable_people(cluster: Connection) -> set[str]:
    """The people who have any key, secret or invitation, or have made an invitation that is still open."""
    rows = cluster.query("keys")
    inviters = {row["invited_by"] for row in rows if row["source"] == "invitation"} - TRUSTED
    return inviters | {row["name"] for row in rows if row["kind"] != "agent"}


def with_rules(teams: Teams, rules: Iterable[AccessRule], removed: Iterable[str] = ()) -> Teams:
    """Return the teams with `rules` added or replaced, and without the rules named in `removed`."""
    return replace(teams, table=changed_table(teams.table, rules, removed, teams.table.enforced))


def add_member(cluster: Connection, team: str, user: str) -> None:
    """Make `user` a member of `team`. Raises MesosActorError."""
    before = ask_teams(cluster)
    rule = _find_team(before, team)
    if rule is None:
        raise MesosActorError(
            f"there is no team {team!r}; define it in a file for `apply`, or see: mesos-actor team show"
        )

    if user not in rule.members:
        larger = replace(rule, members=(*rule.members, Principal(user)))
        cluster.request(teams_request(before, with_rules(before, [larger])))
    tell(f"{user} is a member of {rule.name.removeprefix(GROUP_PREFIX)}")


def give_team(
    cluster: Connection,
    user: str,
    team: str | None,
    unix_users: tuple[str, ...],
    find_orphans: FindOrphans,
    *,
    force: bool,
) -> None:
    """Put a user who is about to be invited into `team`, which is created if it is new. Without `team`, a user who has
    no rule yet gets a team of her own. `unix_users` replace a new team's own account. Raises MesosActorError, also if
    jobs would lose their role and `force` is not set."""
    before = ask_teams(cluster)
    if team is None and user in people_in(before.table):
        if unix_users and unix_users != Access(replace(before.table, enforced=True)).users_of(user):
            raise InvalidInput(f"--users is for a new team, and {user} has one; change `users` in the teams file")
        if not before.table.enforced:
            _add_rules(cluster, before, (), user, find_orphans, force)
        return

    if team is not None and (known := _find_team(before, team)):
        if unix_users and unix_users != known.users:
            raise InvalidInput(f"--users is for a new team, and {team} exists; change `users` in the teams file")
        if not before.table.enforced:
            _add_rules(cluster, before, (), user, find_orphans, force)
        add_member(cluster, team, user)
        return

    rule = own_team(user, _ask_taken_names(cluster, before, user)) if team is None else _named_team(team, user)
    rule = replace(rule, users=unix_users or rule.users)
    _check_account_is_free(before.table, rule)
    _add_rules(cluster, before, (rule,), user, find_orphans, force)
    _tell_of_new_team(cluster, rule)


def _find_team(teams: Teams, team: str) -> AccessRule | None:
    name = GROUP_PREFIX + team.removeprefix(GROUP_PREFIX)
    return next((rule for rule in teams.table.rules if rule.name == name), None)


def _named_team(team: str, member: str) -> AccessRule:
    name = team.removeprefix(GROUP_PREFIX)
    if not TEAM_NAME.fullmatch(name):
        raise InvalidInput(f"--team: {name!r} cannot be part of a Unix user's name; choose a short name in lower case")
    return new_team(name, member)


def _ask_taken_names(cluster: Connection, teams: Teams, user: str) -> set[str]:
    """A role opens its jobs, secrets and volumes, so a user who is named like somebody's role must not get it."""
    roles = [role for row in cluster.query("frameworks") if row["principal"] != user for role in row["roles"]]
    roles += (row["role"] for what in ("secrets", "volumes") for row in cluster.query(what))
    return taken_names(teams.table, roles)


def _check_account_is_free(table: AccessTable, team: AccessRule) -> None:
    """The ids of the teams' accounts are hashes of their names, so two may be equal."""
    account = team.users[0]
    others = {user for rule in table.rules for user in rule.users if user.startswith(ACCOUNT_PREFIX)} - {account}
    if account.startswith(ACCOUNT_PREFIX) and account_id(account) in map(account_id, others):
        raise InvalidInput(f"--team: {account} would have the user id of another team; choose another name")


def _add_rules(
    cluster: Connection, before: Teams, rules: Iterable[AccessRule], user: str, find_orphans: FindOrphans, force: bool
) -> None:
    """Add `rules`, and turn the access table on."""
    table = changed_table(before.table, rules, (), enforced=True)
    losses = find_orphans(cluster, Access(before.table), Access(table))
    other_way = ""
    if not before.table.enforced and (earlier := sorted(ask_key_holders(cluster) - people_in(before.table) - TRUSTED)):
        losses.append(f"this turns the access table on, so {named(earlier)} would lose all earlier roles")
        other_way = f"To give each user a team first, run: {command('finish-upgrade')}"
    require_consent(losses, is_given=force, other_way=other_way)
    cluster.request(teams_request(before, replace(before, table=table)))

    if not before.table.enforced:
        programs = {row["name"] for row in cluster.query("keys") if row["kind"] in ("http", "sasl")}
        for name in sorted(programs - people_in(table) - TRUSTED - {user}):
            tell(f"warning: the secret of {name} has no rights until the teams file has a rule for {name}")


def _tell_of_new_team(cluster: Connection, rule: AccessRule) -> None:
    team = rule.name.removeprefix(GROUP_PREFIX)
    account = rule.users[0]
    shown = "whoever runs each agent" if account == AGENT_USER else f"the Unix user {account}"
    tell(f"{rule.members[0]} is a member of the new team {team}, whose tasks run as {shown}")

    agents = [row for row in cluster.query("agents") if row["state"] != "gone"]
    if account != AGENT_USER and agents and all("root" in row.get("unenforced", ()) for row in agents):
        share = command("access", "set", rule.name, "--users", AGENT_USER)
        tell(
            "warning: only root can start a task as another user, so today's agents refuse this team's tasks. Run an "
            f"agent as root, or let the team read and change all files of the agents' account: {share}"
        )


def apply_teams(
    cluster: Connection, after: Teams, file_name: str, find_orphans: FindOrphans, *, dry_run: bool, force: bool
) -> Iterator[Applied]:
    """Replace the cluster's teams, and yield the difference. A change that needs `force` is only planned, and
    MesosActorError follows its record."""
    before = ask_teams(cluster)
    if after == before:
        tell(f"the teams are as {file_name} says; nothing to change")
        yield {"kind": "teams", "name": "", "change": "unchanged", "lines": []}
        return

    difference = list(format_difference(before, after))
    losses = find_losses(before.table, after.table)
    losses += find_orphans(cluster, Access(before.table), Access(after.table))
    if quota_changes(before, after):
        objections = cluster.request(teams_request(before, after, dry_run=True)).data
        losses += objections.decode().removeprefix(INVALID).splitlines()
    if dry_run or (losses and not force):
        yield {"kind": "teams", "name": "", "change": "planned", "lines": difference}
    require_consent(losses, is_given=force or dry_run, other_way="For today's teams, see: mesos-actor team show")

    # These are asked first, since the file may take away the right to ask.
    warn_of_agents(cluster, after.table)
    holders = ask_key_holders(cluster)
    revocable = ask_revocable_people(cluster)
    if dry_run:
        tell("nothing was changed" + ("; applying this file needs --force" if losses else ""))
        return

    cluster.request(teams_request(before, after, force=force))
    yield {"kind": "teams", "name": "", "change": "changed", "lines": difference}
    tell(f"the teams are now as {file_name} says")
    if after.table.enforced and not before.table.enforced:
        tell("from now on, whoever is not in the file can start nothing")
    for name in sorted(people_in(after.table) - people_in(before.table) - holders):
        tell(f"{name} has no key yet: {command('invite', 'user', name)}")
    for name in sorted((people_in(before.table) - people_in(after.table)) & revocable):
        tell(f"{name} still has a key; revoke it: {command('team', 'remove', name)}")
