"""Keeps the access table on while the cluster has users, whose tasks would otherwise run as whoever runs each agent.

Requests that would leave users without a table are refused. Users also arrive without a request: in the registry of a
release before 0.8, or as a key in a file. The leader then turns the table on by itself.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from msgspec.structs import replace

from mesos_actor.actors.actor import Context
from mesos_actor.actors.composition import on_event
from mesos_actor.actors.master_parts.state.cluster_state import ClusterState
from mesos_actor.actors.master_parts.state.registry_client import RegistryClient
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.protocol.access import AGENT_USER, Access, first_role, people_in
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.keys import PRINCIPAL_NAME
from mesos_actor.protocol.messages.access import AccessRule, AccessTable
from mesos_actor.protocol.messages.registry import SetAccess
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.protocol.new_teams import own_team, taken_names
from mesos_actor.protocol.ownership import TRUSTED
from mesos_actor.protocol.validation.access import changed_table

NEEDS_TABLE = "A user needs a team, or would run tasks as whoever runs each agent; invite with mesos-actor 0.8 or later"
"""The refusal of an invitation for a user while the access table is off."""


def users_of(cluster: ClusterState, now_us: int) -> list[str]:
    """Return the people who have a key or an open invitation."""
    rows = (row for row in cluster.keys.rows(now_us) if row["kind"] == "user")
    names = {row["name"] for row in rows if row["source"] not in ("job", "expired")}
    return sorted(name for name in names if _can_have_rule(name))


def switch_off_error(cluster: ClusterState, now_us: int) -> str | None:
    """Why the access table cannot be off, or None."""
    users = users_of(cluster, now_us)
    if not users:
        return None
    return (
        f"The access table must stay on, or users such as '{users[0]}' would run tasks as whoever runs each agent; "
        f"revoke their keys first, or give their team the Unix user {AGENT_USER}"
    )


class FirstTable(TermPart):
    """The leader's part that turns the access table on if the cluster has users without it."""

    def __init__(self, tables: TermTables, registry: RegistryClient) -> None:
        super().__init__(tables)
        self._registry = registry

    @on_event("term_began")
    def on_term_began(self, ctx: Context, _records: object) -> None:
        self.check(ctx)

    @on_event("access_changed")
    def on_access_changed(self, ctx: Context) -> None:
        self.check(ctx)  # a request to turn the table off may have passed an invitation on its way to the registry

    @on_event("users_added")
    def check(self, ctx: Context) -> None:
        """Propose the table that the cluster's users need, unless one is enforced."""
        cluster = self.cluster
        if cluster.access.enforced or not (users := users_of(cluster, ctx.now_us)):
            return

        table = cluster.access.table
        programs = {secret.user for secret in cluster.keys.http_secrets} - set(users)
        frameworks = [entry.info for entry in cluster.frameworks.values()]
        try:
            rules = first_rules(table, users, programs, frameworks)
        except InvalidInput as error:  # an empty table is safe too: whoever has no rule can start nothing
            ctx.warn("teams_not_created", text=str(error))
            rules = ()
        ctx.warn("access_table_turned_on", text="the cluster has users; for their teams, see: mesos-actor team show")
        self._registry.propose(ctx, "first table", SetAccess(rules, (), enforced=True))


def first_rules(
    table: AccessTable, users: Sequence[str], programs: Collection[str], frameworks: Sequence[FrameworkInfo]
) -> tuple[AccessRule, ...]:
    """Return the rules to add to `table`: a team for each of `users` who has no rule, the right to view for `programs`,
    and for the owners of `frameworks` what these need to go on. Raises InvalidInput if the table cannot hold them."""
    listed = people_in(table)
    rules: dict[str, AccessRule] = {}
    taken = taken_names(table, (role for info in frameworks for role in info.roles))
    for user in users:
        if user not in listed:
            team = own_team(user, taken)
            rules[team.name] = team
            taken.add(team.roles[0])
    for program in sorted(programs):
        if program not in listed and _can_have_rule(program):
            rules[program] = AccessRule(program, rights=("view",))

    with_teams = changed_table(table, rules.values(), (), enforced=True)
    access = Access(with_teams)
    known = {rule.name: rule for rule in with_teams.rules}
    for info in frameworks:
        owner = info.principal
        stored = replace(info, user=info.user or AGENT_USER)
        if _can_have_rule(owner) and access.framework_error(owner, stored):
            rule = rules.get(owner) or known.get(owner) or AccessRule(owner)
            rules[owner] = _with_needs(rule, access, stored)

    changed_table(table, rules.values(), (), enforced=True)
    return tuple(rules.values())


def _with_needs(rule: AccessRule, access: Access, info: FrameworkInfo) -> AccessRule:
    """Add a framework's Unix user and roles to its owner's rule. That rule decides the defaults, so the team's come
    first, and new jobs do not get the old account."""
    users = (*rule.users, *access.users_of(rule.name, first_role(info))[:1], info.user)
    roles = (*rule.roles, *access.grant(rule.name).roles[:1], *info.roles)
    return replace(rule, users=tuple(dict.fromkeys(users)), roles=tuple(dict.fromkeys(roles)))


def _can_have_rule(name: str) -> bool:
    return name not in TRUSTED and PRINCIPAL_NAME.fullmatch(name) is not None
