"""Keeps the access table on while the cluster has users, whose tasks would otherwise run as whoever runs each agent.

Requests that would leave users without a table are refused. Users also arrive without a request: as a key in a
file, or in a registry of an old release. The leader then turns the table on by itself. For an old registry it waits for
`finish-upgrade`: a user's team gets the roles of the user's volumes, which only the started hosts can report.
"""

from collections.abc import Collection, Mapping, Sequence

from msgspec.structs import replace

from mesos_actor.actors.actor import Context
from mesos_actor.actors.composition import on_event
from mesos_actor.actors.master_parts.state.cluster_state import ClusterState
from mesos_actor.actors.master_parts.state.registry_client import RegistryClient
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.protocol.access import AGENT_USER, DEFAULT_ROLE, Access, first_role, key_holders, people_in
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Role
from mesos_actor.protocol.keys import PRINCIPAL_NAME
from mesos_actor.protocol.messages.access import AccessRule, AccessTable
from mesos_actor.protocol.messages.registry import SetAccess, SetSecret
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.protocol.new_teams import own_team, taken_names
from mesos_actor.protocol.ownership import TRUSTED
from mesos_actor.protocol.passed_variables import is_passed
from mesos_actor.protocol.releases import FIRST_WITH_TEAMS, parse_release
from mesos_actor.protocol.resources.details import NO_DETAILS
from mesos_actor.protocol.validation.access import changed_table

NEEDS_TABLE = "A user needs a team, or would run tasks as whoever runs each agent"
"""The refusal of an invitation for a user while the access table is off."""


def users_of(cluster: ClusterState, now_us: int) -> list[str]:
    """Return the people who have a key or an open invitation."""
    return sorted(filter(_can_have_rule, key_holders(cluster.keys.rows(now_us))))


def switch_off_error(cluster: ClusterState, now_us: int) -> str | None:
    """Why the access table cannot be off, or None."""
    users = users_of(cluster, now_us)
    if not users or not cluster.access.enforced:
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

    @on_event("upgrade_finished")
    def on_upgrade_finished(self, ctx: Context) -> None:
        self.check(ctx)

    @on_event("users_added")
    def check(self, ctx: Context) -> None:
        """Propose the table that the cluster's users need, unless one is enforced."""
        cluster = self.cluster
        if cluster.access.enforced or parse_release(cluster.finished_release) < FIRST_WITH_TEAMS:
            return
        if not (users := users_of(cluster, ctx.now_us)):
            return

        table = cluster.access.table
        programs = {secret.user for secret in cluster.keys.http_secrets} - set(users)
        frameworks = [entry.info for entry in cluster.frameworks.values()]
        try:
            rules = first_rules(table, users, programs, frameworks, _stored_roles(cluster))
        except InvalidInput as error:  # an empty table is safe too: whoever has no rule can start nothing
            ctx.warn("teams_not_created", text=str(error))
            rules = ()
        else:
            self._copy_secrets(ctx, Access(changed_table(table, rules, (), enforced=True)), users)
        ctx.warn("access_table_turned_on", text="the cluster has users; for their teams, see: mesos-actor team show")
        self._registry.propose(ctx, "first table", SetAccess(rules, (), enforced=True))

    def _copy_secrets(self, ctx: Context, access: Access, users: Collection[str]) -> None:
        """Copy the secrets that `users` have set in the role `*` to the roles in which their jobs will look for them.
        The copies are proposed before the table, so that the next leader makes any that are missing."""
        store = self.cluster.secrets
        for record in list(store.records.values()):
            role, _, name = record.path.rpartition("/")
            if role != DEFAULT_ROLE or record.principal not in users or is_passed(record.path):
                continue

            own = next((role for role in access.grant(record.principal).roles if role != DEFAULT_ROLE), None)
            path = f"{own}/{name}"
            if own is not None and path not in store.records and (data := store.unseal(record)) is not None:
                copy = SetSecret(path, store.seal(path, data), record.principal, record.since_us)
                self._registry.propose(ctx, ("first table", path), copy)


def _stored_roles(cluster: ClusterState) -> dict[str, set[str]]:
    """Return the roles that hold secrets or volumes, each with those who are known to have stored them. A volume rarely
    names its maker, so the owners of the role's ended jobs stand in."""
    makers: dict[str, set[str]] = {}
    for agent in cluster.agents.values():
        for entry in agent.total.volumes():
            makers.setdefault(entry.role, set()).add((entry.details or NO_DETAILS).volume.principal)
    for away in cluster.inactive_agents.values():
        for role, _ in away.volumes or ():
            makers.setdefault(role, set())
    for ended in cluster.removed.values():
        for role in makers.keys() & ended.info.roles:
            makers[role].add(ended.info.principal)

    for record in cluster.secrets.records.values():
        role = record.path.rpartition("/")[0]
        if role != DEFAULT_ROLE and not is_passed(record.path):
            makers.setdefault(role, set()).add(record.principal)
    return makers


def first_rules(
    table: AccessTable,
    users: Sequence[str],
    programs: Collection[str],
    frameworks: Sequence[FrameworkInfo],
    stored_roles: Mapping[str, Collection[str]],
) -> tuple[AccessRule, ...]:
    """Return the rules to add to `table`: a team for each of `users` who has no rule, with the `stored_roles` that
    name the user; the right to view for `programs`; and for the owners of `frameworks` what these need to go on.
    Raises InvalidInput if the table cannot hold them."""
    listed = people_in(table)
    rules: dict[str, AccessRule] = {}
    taken = taken_names(table, (role for info in frameworks for role in info.roles))
    for user in users:
        if user not in listed:
            of_others = {role.partition("/")[0] for role, makers in stored_roles.items() if user not in makers}
            team = own_team(user, taken | of_others)
            kept = sorted(Role(role) for role, makers in stored_roles.items() if user in makers)
            rules[team.name] = replace(team, roles=tuple(dict.fromkeys((*team.roles, *kept))))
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
