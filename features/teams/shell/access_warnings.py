"""Warns an operator of what an access table does not protect, and of what a change to the table takes away."""

from collections import Counter
from collections.abc import Sequence

from mesos_actor.protocol.access import AGENT_USER, GROUP_PREFIX, Access, is_group, people_in
from mesos_actor.protocol.errors import MesosActorError
from mesos_actor.protocol.messages.access import AccessTable
from mesos_actor.protocol.new_teams import is_own_team
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.progress import tell

OFF = "the access table is not enforced: every client may use any role and Unix user, and see every task"
"""The warning that the access table is not enforced."""
UNENFORCED = {
    "root": "not run by root, so all teams have one Unix user",
    "cgroups": "no cgroups, so a task can take all memory and processors; see `start --check` there",
    "project-quotas": "no project quotas, so a task can fill the disk; start the agent with --disk-image SIZE",
    "xfs-allocsize": "XFS allocates ahead, so a task within its `disk` can be terminated; mount it with allocsize=64k",
    "source-ports": (
        "the offered ports overlap the source ports, 32768 to 60999, so a team can take another's port or datagrams; "
        "offer other ports"
    ),
    "docker": "tasks in Docker Engine have no limit on disk or ports, and share its images",
}
"""Name in AgentInfo.unenforced -> the consequence, and the fix."""
ON_HOST_NETWORK = "tasks share the host's network, with its loopback and its ports; set --network bridge"
"""The warning about tasks that share the host's network."""
WITHOUT_SEGMENT = "all teams reach the tasks' published ports; set --segment NUMBER, or --segment open if they should"
"""The warning about published ports that all teams can reach."""
SHARED_USER = "tasks may run as root, as the agent or as another team's user; give each team its own with --users"
"""The warning about tasks that may run as a Unix user which is not their team's own."""
MAX_NAMES = 10
"""The most hosts or principals that one warning names; the others are counted."""


def warn_of_agents(cluster: Connection, table: AccessTable) -> None:
    """If the table restricts anybody, name the principals and hosts that lack a limit between teams."""

    access = Access(table)
    if not table.enforced or not access.restricted:
        return
    uses = [(name, role) for name in access.restricted for role in access.grant(name).roles]
    if on_host := sorted({name for name, role in uses if not access.is_kept_off_host_network(name, role)}):
        tell(f"warning: {_some(on_host, 'access show')}: {ON_HOST_NETWORK}")
    decided = {name for rule in table.rules if rule.segment for name in (rule.name, *rule.members)}
    if undecided := sorted(access.restricted - decided - set(on_host)):
        tell(f"warning: {_some(undecided, 'access show')}: {WITHOUT_SEGMENT}")
    if sharing := _without_own_user(access):
        tell(f"warning: {_some(sharing, 'access show')}: {SHARED_USER}")
    hosts: dict[str, list[str]] = {}
    for row in cluster.query("agents"):
        for name in row.get("unenforced", ()) if row["state"] != "gone" else ():
            hosts.setdefault(UNENFORCED.get(name) or name, []).append(row["hostname"])
    for text, names in hosts.items():
        tell(f"warning: {_some(sorted(names), 'agents --json')}: {text}")


def _without_own_user(access: Access) -> list[str]:
    """The principals of teams that may use a Unix user which can reach another team's files or processes."""
    uses = [(name, user) for name in sorted(access.restricted) for user in access.grant(name).users]
    teams = Counter(user for _, user in {(access.team_of(name), user) for name, user in uses})
    return [*dict.fromkeys(name for name, user in uses if user in ("root", "0", AGENT_USER) or teams[user] > 1)]


def _some(names: list[str], command: str) -> str:
    more = f" and {len(names) - MAX_NAMES} more (see `{command}`)" if len(names) > MAX_NAMES else ""
    return ", ".join(names[:MAX_NAMES]) + more


def find_losses(before: AccessTable, after: AccessTable) -> list[str]:
    """Describe each member whom the change drops, and whether it turns the table off."""
    kept = {rule.name: rule for rule in after.rules}
    losses: list[str] = []
    listed = people_in(after)
    for rule in before.rules:
        if is_own_team(rule) and rule.members[0] in listed:
            continue  # it only stood in for the team that the user has now

        staying = kept[rule.name].members if rule.name in kept else ()
        team = rule.name.removeprefix(GROUP_PREFIX)
        losses += (f"{member} leaves the team {team}" for member in rule.members if member not in staying)
        if not is_group(rule) and rule.name not in kept:
            losses.append(f"{rule.name} loses the rule of that name")
    if before.enforced and not after.enforced:
        losses.append(OFF)
    return losses


def require_consent(losses: Sequence[str], *, is_given: bool, other_way: str = "") -> None:
    """Name the losses. If there are any, raise MesosActorError unless the operator has accepted them."""
    for loss in losses:
        tell(f"warning: {loss}")
    if losses and not is_given:
        raise MesosActorError(f"nothing was changed. If you want the above, add --force. {other_way}")
