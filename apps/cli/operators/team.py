"""The commands `team show|add|remove`, and `apply` for a file of teams."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Annotated

import msgspec
from msgspec.structs import replace
from typer import Argument

from ....protocol.access import GROUP_PREFIX, Access, is_group
from ....protocol.messages.access import AccessRule, AccessTable, ApplyTeams, Teams
from ....protocol.ownership import TRUSTED
from ....protocol.validation.access import changed_table, digest_of, quota_changes
from ....protocol.validation.quotas import INVALID
from ....runtime.connection import Connection, new_id
from ..options import CLUSTER, Group, SecureConnection
from ..output import fail, note
from ..submission.job_file import JobFile
from . import invitations, keys
from .access import Force, find_losses, find_orphans, require_consent, warn_of_agents
from .team_file import format_difference, format_teams, read_teams

Member = Annotated[str, Argument(metavar="USER", help="The person's name in the cluster.")]
INVITATION_S = 86_400


def _ask_teams(cluster: Connection) -> Teams:
    rows = cluster.query("teams")
    if not rows:
        fail("this needs the cluster's key or the right 'all'; for your own rules, see: mesos-actor access show")
    return msgspec.convert(rows[0]["teams"], Teams)


def _make_order(before: Teams, after: Teams, *, dry_run: bool = False, force: bool = False) -> ApplyTeams:
    return ApplyTeams(new_id(), digest_of(before), dry_run, force, after)


def _with_rules(teams: Teams, rules: Iterable[AccessRule], removed: Iterable[str] = ()) -> Teams:
    return replace(teams, table=changed_table(teams.table, rules, removed, teams.table.enforced))


def _people_in(table: AccessTable) -> set[str]:
    return {name for rule in table.rules for name in (rule.members if is_group(rule) else (rule.name,))}


def _key_holders(cluster: Connection) -> set[str]:
    """The people who have a valid key or an open invitation."""
    return {row["name"] for row in cluster.query("keys") if row["kind"] == "user" and row["source"] != "expired"}


def _revocable_people(cluster: Connection) -> set[str]:
    """The people who have any key, secret or invitation, or have made an invitation that is still open."""
    rows = cluster.query("keys")
    inviters = {row["invited_by"] for row in rows if row["source"] == "invitation"} - TRUSTED
    return inviters | {row["name"] for row in rows if row["kind"] != "agent"}


def apply_teams(cluster: Connection, source: JobFile, *, dry_run: bool, force: bool) -> None:
    """Print how the file differs from the cluster's teams, and then replace those."""
    with source.located():
        after = read_teams(source.written)
    before = _ask_teams(cluster)
    if after == before:
        note(f"the teams are as {source.name} says; nothing to change")
        return

    print("\n".join(format_difference(before, after)), flush=True)
    losses = find_losses(cluster, before.table, after.table)
    if quota_changes(before, after):
        objections = cluster.order(_make_order(before, after, dry_run=True)).data
        losses += objections.decode().removeprefix(INVALID).splitlines()
    require_consent(losses, is_given=force or dry_run, other_way="For today's teams, see: mesos-actor team show")

    # These are asked first, since the file may take away the right to ask.
    warn_of_agents(cluster, after.table)
    key_holders = _key_holders(cluster)
    revocable = _revocable_people(cluster)
    if dry_run:
        note("nothing was changed" + ("; applying this file needs --force" if losses else ""))
        return

    cluster.order(_make_order(before, after, force=force))
    note(f"the teams are now as {source.name} says")
    if after.table.enforced and not before.table.enforced:
        note("from now on, whoever is not in the file can start nothing")
    for name in sorted(_people_in(after.table) - _people_in(before.table) - key_holders):
        note(f"{name} has no key yet: mesos-actor invite user {name}")
    for name in sorted((_people_in(before.table) - _people_in(after.table)) & revocable):
        note(f"{name} still has a key; revoke it: mesos-actor team remove {name}")


def show(cluster: Connection = CLUSTER) -> None:
    """Print the members, rights, quotas, weights and time limits, as a file for `apply`."""
    print(format_teams(_ask_teams(cluster)))


def add(
    team: Annotated[str, Argument(metavar="TEAM", help="A team of `team show`.")],
    user: Member,
    cluster: SecureConnection = CLUSTER,
) -> None:
    """Add a member to a team. If the member has no key yet, print the command with which the member joins."""
    before = _ask_teams(cluster)
    name = GROUP_PREFIX + team.removeprefix(GROUP_PREFIX)
    rule = next((rule for rule in before.table.rules if rule.name == name), None)
    if rule is None:
        fail(f"there is no team {team!r}; define it in a file for `apply`, or see: mesos-actor team show")

    if user not in rule.members:
        cluster.order(_make_order(before, _with_rules(before, [replace(rule, members=(*rule.members, user))])))
    note(f"{user} is a member of {team}")
    if user in _key_holders(cluster):
        note(f"{user} has a key or an invitation already. For another invitation: mesos-actor invite user {user}")
    else:
        invitations.user(user, 1, INVITATION_S, cluster=cluster)


def remove(user: Member, force: Force = False, cluster: SecureConnection = CLUSTER) -> None:
    """Take a person out of all teams, and revoke the person's keys. If that fails halfway, run it again."""
    before = _ask_teams(cluster)
    is_listed = user in _people_in(before.table)
    has_key = user in _revocable_people(cluster)
    if not (is_listed or has_key):
        fail(f"{user!r} is in no team and has no key; see: mesos-actor team show")
    if cluster.query("access")[0]["asker"] == user:
        fail("you would lose the right to revoke your own key halfway; ask another operator to remove you")

    if is_listed:
        groups = (rule for rule in before.table.rules if user in rule.members)
        smaller = [replace(rule, members=tuple(name for name in rule.members if name != user)) for rule in groups]
        after = _with_rules(before, smaller, removed=[user])
        orphans = find_orphans(cluster, Access(before.table), Access(after.table))
        require_consent(orphans, is_given=force, other_way="Or end those jobs first: mesos-actor cancel JOB")
        cluster.order(_make_order(before, after))
        print(f"{user} is in no team any more")
    if has_key:
        keys.revoke_in_cluster(cluster, user, spares_hosts=True)


team = Group("Add and remove members, and print the teams as a file.", show, add, remove)
