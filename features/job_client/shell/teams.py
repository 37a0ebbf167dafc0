"""Reads the cluster's teams, and replaces them with those of a file."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator

import msgspec
from msgspec.structs import replace

from mesos_actor.features.job_client.shell.access_warnings import (
    find_losses,
    find_orphans,
    require_consent,
    warn_of_agents,
)
from mesos_actor.features.job_client.shell.job_file import JobFile
from mesos_actor.features.job_client.shell.team_file import format_difference, read_teams
from mesos_actor.protocol.access import AGENT_USER, GROUP_PREFIX, Access, is_group
from mesos_actor.protocol.errors import InvalidInput, MesosActorError
from mesos_actor.protocol.ids import Principal, Role
from mesos_actor.protocol.messages.access import AccessRule, AccessTable, ApplyTeams, Teams
from mesos_actor.protocol.ownership import JOB_PRINCIPAL, TRUSTED
from mesos_actor.protocol.rows.jobs import Applied
from mesos_actor.protocol.validation.access import changed_table, digest_of, quota_changes
from mesos_actor.protocol.validation.quotas import INVALID
from mesos_actor.runtime.connection import Connection, new_id
from mesos_actor.runtime.progress import tell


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


def people_in(table: AccessTable) -> set[str]:
    """The people who have a rule, or are members of a team."""
    return {name for rule in table.rules for name in (rule.members if is_group(rule) else (rule.name,))}


def ask_key_holders(cluster: Connection) -> set[str]:
    """The people who have a valid key or an open invitation."""
    return {row["name"] for row in cluster.query("keys") if row["kind"] == "user" and row["source"] != "expired"}


def ask_revocable_people(cluster: Connection) -> set[str]:
    """The people who have any key, secret or invitation, or have made an invitation that is still open."""
    rows = cluster.query("keys")
    inviters = {row["invited_by"] for row in rows if row["source"] == "invitation"} - TRUSTED
    return inviters | {row["name"] for row in rows if row["kind"] != "agent"}


def with_rules(teams: Teams, rules: Iterable[AccessRule], removed: Iterable[str] = ()) -> Teams:
    """Return the teams with `rules` added or replaced, and without the rules named in `removed`."""
    return replace(teams, table=changed_table(teams.table, rules, removed, teams.table.enforced))


def add_member(cluster: Connection, team: str, user: str, *, may_create: bool = False, force: bool = False) -> None:
    """Make `user` a member of `team`. A new team gets the role and the Unix user of its name, and the first team turns
    the access table on. Raises MesosActorError, also if jobs would lose their role and `force` is not set."""
    team = team.removeprefix(GROUP_PREFIX)
    before = ask_teams(cluster)
    rule = next((rule for rule in before.table.rules if rule.name == GROUP_PREFIX + team), None)
    if rule is not None:
        if user not in rule.members:
            larger = replace(rule, members=(*rule.members, Principal(user)))
            cluster.request(teams_request(before, with_rules(before, [larger])))
    elif may_create:
        _create_team(cluster, before, team, Principal(user), force)
    else:
        raise MesosActorError(
            f"there is no team {team!r}; define it in a file for `apply`, or see: mesos-actor team show"
        )
    tell(f"{user} is a member of {team}")


def _create_team(cluster: Connection, before: Teams, team: str, member: Principal, force: bool) -> None:
    if not re.fullmatch(r"[a-z_][a-z0-9_-]{0,31}", team) or team == "root":
        raise InvalidInput(
            f"--team: {team!r} cannot be a team's Unix user; choose a short name in lower case, not root"
        )

    # Only root can start a task as another user.
    unix_user = AGENT_USER if _has_only_ordinary_agents(cluster) else team
    rule = AccessRule(GROUP_PREFIX + team, (member,), (unix_user,), (Role(team),))
    is_first = not before.table.rules
    table = changed_table(before.table, [rule], (), before.table.enforced or is_first)
    require_consent(find_orphans(cluster, Access(before.table), Access(table)), is_given=force)
    cluster.request(teams_request(before, replace(before, table=table)))

    if unix_user == team:
        tell(f"the new team's tasks run as the Unix user {team}. On hosts that lack it, run: useradd --system {team}")
    if is_first:
        for name in sorted(ask_key_holders(cluster) - {member}):
            if not name.startswith(JOB_PRINCIPAL):
                tell(f"warning: {name} is in no team, and can start nothing until: mesos-actor team add {team} {name}")


def _has_only_ordinary_agents(cluster: Connection) -> bool:
    agents = [row for row in cluster.query("agents") if row["state"] != "gone"]
    return bool(agents) and all("root" in row.get("unenforced", ()) for row in agents)


def warn_of_guest(cluster: Connection, user: str) -> None:
    """Say what an invited user can do, unless a team confines the user."""
    row = cluster.query("access")[0]
    access = Access(msgspec.convert({"rules": row["rules"], "enforced": row["enforced"]}, AccessTable))
    if access.has(user, "all"):
        return

    if not access.may_run_as(user, ""):
        tell(f"{user} is in no team, and can start nothing until: mesos-actor team add TEAM {user}")
    elif access.may_be_root(user):
        remedy = "give the team a Unix user of its own" if access.enforced else "invite with --team TEAM"
        reach = "as root wherever root runs the agent, and can then read and change every file there"
        if _has_only_ordinary_agents(cluster):
            reach = "as whoever runs each agent, and can read and change that account's files"
            remedy = f"run the agents as root, and {remedy}"
        tell(f"warning: {user} can run commands {reach}; to prevent that, {remedy}")


def apply_teams(cluster: Connection, source: JobFile, *, dry_run: bool, force: bool) -> Iterator[Applied]:
    """Replace the cluster's teams, and yield the difference. A change that needs `force` is only planned, and
    MesosActorError follows its record."""
    with source.located():
        after = read_teams(source.written)
    before = ask_teams(cluster)
    if after == before:
        tell(f"the teams are as {source.name} says; nothing to change")
        yield {"kind": "teams", "name": "", "change": "unchanged", "lines": []}
        return

    difference = list(format_difference(before, after))
    losses = find_losses(cluster, before.table, after.table)
    if quota_changes(before, after):
        objections = cluster.request(teams_request(before, after, dry_run=True)).data
        losses += objections.decode().removeprefix(INVALID).splitlines()
    if dry_run or (losses and not force):
        yield {"kind": "teams", "name": "", "change": "planned", "lines": difference}
    require_consent(losses, is_given=force or dry_run, other_way="For today's teams, see: mesos-actor team show")

    # These are asked first, since the file may take away the right to ask.
    warn_of_agents(cluster, after.table)
    key_holders = ask_key_holders(cluster)
    revocable = ask_revocable_people(cluster)
    if dry_run:
        tell("nothing was changed" + ("; applying this file needs --force" if losses else ""))
        return

    cluster.request(teams_request(before, after, force=force))
    yield {"kind": "teams", "name": "", "change": "changed", "lines": difference}
    tell(f"the teams are now as {source.name} says")
    if after.table.enforced and not before.table.enforced:
        tell("from now on, whoever is not in the file can start nothing")
    for name in sorted(people_in(after.table) - people_in(before.table) - key_holders):
        tell(f"{name} has no key yet: mesos-actor invite user {name}")
    for name in sorted((people_in(before.table) - people_in(after.table)) & revocable):
        tell(f"{name} still has a key; revoke it: mesos-actor team remove {name}")
