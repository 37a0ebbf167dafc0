"""The commands `team show|add|remove`."""

from typing import Annotated

from msgspec.structs import replace
from typer import Argument

from mesos_actor.apps.cli.operators import invitations, keys
from mesos_actor.apps.cli.operators.access import Force
from mesos_actor.apps.cli.options import CLUSTER, SecureConnection, Subcommands
from mesos_actor.apps.cli.output import fail, note
from mesos_actor.features.job_client.shell.orphans import find_orphans
from mesos_actor.features.teams.shell.access_warnings import (
    require_consent,
)
from mesos_actor.features.teams.shell.teams import (
    add_member,
    ask_key_holders,
    ask_revocable_people,
    ask_teams,
    teams_request,
    with_rules,
)
from mesos_actor.features.teams.team_file import format_teams
from mesos_actor.protocol.access import Access, people_in
from mesos_actor.protocol.new_teams import is_own_team
from mesos_actor.protocol.suggestions import command
from mesos_actor.runtime.connection import Connection

Member = Annotated[str, Argument(metavar="USER", help="The person's name in the cluster.")]
INVITATION_S = 86_400
"""How long the invitation of a new team member is valid."""


def show(cluster: Connection = CLUSTER) -> None:
    """Print the members, rights, quotas, weights and time limits, as a file for `apply`."""
    print(format_teams(ask_teams(cluster)))


def add(
    team: Annotated[str, Argument(metavar="TEAM", help="A team of `team show`.")],
    user: Member,
    cluster: SecureConnection = CLUSTER,
) -> None:
    """Add a member to a team. If the member has no key yet, print the command with which the member joins."""
    add_member(cluster, team, user)
    if user in ask_key_holders(cluster):
        note(f"{user} has a key or an invitation already. For another invitation: {command('invite', 'user', user)}")
    else:
        invitations.user(user, expires=INVITATION_S, cluster=cluster)


def remove(user: Member, force: Force = False, cluster: SecureConnection = CLUSTER) -> None:
    """Take a person out of all teams, and revoke the person's keys. If that fails halfway, run it again."""
    before = ask_teams(cluster)
    is_listed = user in people_in(before.table)
    has_key = user in ask_revocable_people(cluster)
    if not (is_listed or has_key):
        fail(f"{user!r} is in no team and has no key; see: mesos-actor team show")
    if cluster.query("access")[0]["asker"] == user:
        fail("you would lose the right to revoke your own key halfway; ask another operator to remove you")

    if is_listed:
        groups = [rule for rule in before.table.rules if user in rule.members]
        shared = [rule for rule in groups if not is_own_team(rule)]
        smaller = [replace(rule, members=tuple(name for name in rule.members if name != user)) for rule in shared]
        after = with_rules(before, smaller, removed=[user, *(rule.name for rule in groups if is_own_team(rule))])
        orphans = find_orphans(cluster, Access(before.table), Access(after.table))
        require_consent(orphans, is_given=force, other_way="Or end those jobs first: mesos-actor cancel JOB")
        cluster.request(teams_request(before, after))
        print(f"{user} is in no team any more")
    if has_key:
        keys.revoke_in_cluster(cluster, user, spares_hosts=True)


team = Subcommands("Add and remove members, and print the teams as a file.", show, add, remove)
