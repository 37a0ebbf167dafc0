"""Reads the cluster's teams, and replaces them with those of a file."""

from __future__ import annotations

from collections.abc import Iterator

import msgspec

from ....protocol.access import is_group
from ....protocol.errors import MesosActorError
from ....protocol.messages.access import AccessTable, ApplyTeams, Teams
from ....protocol.ownership import TRUSTED
from ....protocol.rows.jobs import Applied
from ....protocol.validation.access import digest_of, quota_changes
from ....protocol.validation.quotas import INVALID
from ....runtime.connection import Connection, new_id
from ....runtime.progress import tell
from .access_warnings import find_losses, require_consent, warn_of_agents
from .job_file import JobFile
from .team_file import format_difference, read_teams


def ask_teams(cluster: Connection) -> Teams:
    """Return the cluster's teams. Raises MesosActorError for a user who is no operator."""
    rows = cluster.query("teams")
    if not rows:
        raise MesosActorError(
            "this needs the cluster's key or the right 'all'; for your own rules, see: mesos-actor access show"
        )
    return msgspec.convert(rows[0]["teams"], Teams)


def teams_order(before: Teams, after: Teams, *, dry_run: bool = False, force: bool = False) -> ApplyTeams:
    """Return the order that replaces the teams, if they are still as `before`."""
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
        objections = cluster.order(teams_order(before, after, dry_run=True)).data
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

    cluster.order(teams_order(before, after, force=force))
    yield {"kind": "teams", "name": "", "change": "changed", "lines": difference}
    tell(f"the teams are now as {source.name} says")
    if after.table.enforced and not before.table.enforced:
        tell("from now on, whoever is not in the file can start nothing")
    for name in sorted(people_in(after.table) - people_in(before.table) - key_holders):
        tell(f"{name} has no key yet: mesos-actor invite user {name}")
    for name in sorted((people_in(before.table) - people_in(after.table)) & revocable):
        tell(f"{name} still has a key; revoke it: mesos-actor team remove {name}")
