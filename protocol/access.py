"""Authorization: what the access table allows each principal. Masters, gateways and agents each hold an `Access`.

    access.may_use_role(principal, role)           may its frameworks, reservations and volumes use the role?
    access.may_see(principal, framework_info)      may it see this framework, and its tasks, labels and usage?
    access.sees_all(principal)                     if so, no answer needs filtering
    access.has(principal, "hosts")                 does it have this right?

A task's Unix users and network come from the rules of its role, and not from those of its owner's other teams.
A principal may also be a job's credential that is limited to one role (job_keys.py).

Holders of the cluster's key may do everything. docs/operate/teams.md describes the table for operators.
"""

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple

import msgspec

from mesos_actor.protocol.fair_bounds import is_full_for
from mesos_actor.protocol.ids import Principal, Role
from mesos_actor.protocol.job_keys import acting_in, is_within, owner_of, split_limited
from mesos_actor.protocol.messages.access import AccessRule, AccessTable
from mesos_actor.protocol.messages.values import Command, FrameworkInfo, Task
from mesos_actor.protocol.new_teams import is_own_team
from mesos_actor.protocol.ownership import TRUSTED, may_act_for
from mesos_actor.protocol.validation.network import BRIDGE, SEGMENTS
from mesos_actor.protocol.validation.team_limits import team_limits_error

RIGHTS = {
    "view": "see the jobs, tasks, labels and usage of all roles",
    "kill": "kill, tear down and scale what it sees, and preempt colleagues by priority",
    "exec": "read the sandboxes of the tasks that it sees, and run commands in them",
    "hosts": "cordon, drain and remove agents, and plan maintenance",
    "roles": "set the weights, quotas and reservations of all roles",
    "audit": "read everybody's audit lines",
    "metadata": "let its tasks ask a cloud's metadata service, and so use the host's role",
    "all": "everything, including changes of the access table",
}
"""The rights that a rule can give, beyond the use of its roles and users."""
REQUEST_RIGHTS = {
    "CordonAgent": "hosts",
    "UncordonAgent": "hosts",
    "ChangeMaintenance": "hosts",
    "MarkAgentGone": "hosts",
    "SetRoleWeight": "roles",
    "UpdateQuotas": "roles",
    "UpdateTimeLimit": "roles",
}
"""Class name of a request of `Sender.OPERATOR` -> the right that it needs. A request that is not listed needs `all`."""
GROUP_PREFIX = "@"
"""The prefix that marks a name in the access table as a group's."""
AGENT_USER = ":agent"
"""The entry in an access rule's users that stands for the user of the agent's own process. No Unix user can have this
name.
"""
ROOT_USERS = frozenset(("root", "0", AGENT_USER))
"""The entries in an access rule's users that may mean root."""
OWN_USER = ":own"
"""The entry in an access rule's users that stands for the Unix user with each principal's own name, if that is a
person's account.
"""
DEFAULT_ROLE = "*"
"""The shared role, which belongs to no team."""


class Grant(NamedTuple):
    """The Unix users, roles and rights that one principal has from all access rules together."""

    users: tuple[str, ...] = ()
    roles: tuple[str, ...] = ()
    rights: tuple[str, ...] = ()


NOTHING = Grant()
"""The grant of a principal to which no rule applies: no users, roles or rights."""


class Access:
    """The permission checks for the current access table. `load` replaces the table, so parts may keep this object."""

    def __init__(self, table: AccessTable = AccessTable()) -> None:  # noqa: B008 - frozen
        self.load(table)

    def load(self, table: AccessTable) -> None:
        """Use `table` from now on."""
        self.table = table
        self.enforced = table.enforced
        self.digest = hashlib.blake2b(msgspec.msgpack.encode(table), digest_size=8).hexdigest() if self.enforced else ""
        """A hash that identifies the access table; empty if the table is not enforced."""
        self.agent_table = table if self.enforced else AccessTable()
        """The table as agents get it."""
        rules: dict[str, list[AccessRule]] = {}
        # The first rule decides the defaults: a principal's own, then the teams that others share, then its own team.
        for rule in sorted(table.rules if self.enforced else (), key=lambda rule: (is_group(rule), is_own_team(rule))):
            for name in rule.members if is_group(rule) else (rule.name,):
                rules.setdefault(name, []).append(rule)
        listed = {name: Grant(*(_union(own, field) for field in Grant._fields)) for name, own in rules.items()}
        self._grants = {name: _with_own_user(name, grant) for name, grant in listed.items()}
        self._listed_as_users = frozenset(name for name, grant in listed.items() if name in grant.users)
        self._rules = rules
        tops = {name: [role.partition("/")[0] for role in grant.roles] for name, grant in self._grants.items()}
        firsts = ((name, next((role for role in own if role != DEFAULT_ROLE), "")) for name, own in tops.items())
        self._teams = {name: GROUP_PREFIX + role for name, role in firsts if role and name not in TRUSTED}
        self._members: dict[str, list[Principal]] = {}
        for name, team in self._teams.items():
            self._members.setdefault(team, []).append(Principal(name))
        self.top_roles = frozenset(role for own in tops.values() for role in own)
        """The top-level roles that the table lists."""
        self.restricted = frozenset(name for name, own in tops.items() if own and not self.has(name, "all"))
        """The principals that have roles, and lack the right `all`."""

    def team_of(self, principal: str) -> str:
        """Return the principal's team: `@ROLE`, with its first top-level role other than `*`. Without one, the
        principal itself."""
        person = owner_of(principal)
        return self._teams.get(person, person)

    def teammates(self, principal: str) -> Sequence[Principal]:
        """The principals with the same `team_of`, including `principal`. They share the limits for each principal."""
        return self._members.get(self.team_of(principal)) or (Principal(principal),)

    def holder_text(self, principal: str) -> str:
        """Name the principal or team that has reached a per-principal limit, as the subject of a sentence."""
        return f"User '{principal}'" + (" with the team" if len(self.teammates(principal)) > 1 else "")

    def refusal_text(self, principal: str, info: FrameworkInfo, *rights: str) -> str:
        """Say why `principal` may not act on a job, for which it needs `rights`. A hidden job's owner stays hidden."""
        if not self.may_see(principal, info):
            return "That job belongs to another team"
        if principal == info.principal:
            return f"User '{principal}' may no longer use the role of {info.name}; ask an operator"
        needed = " and ".join(f"the right '{right}'" for right in rights)
        return (
            f"{info.name} belongs to '{info.principal}', so '{principal}' needs {needed}; ask its owner or an operator"
        )

    def is_full_for(self, principal: str, count: int, limit: int, principals: Iterable[str]) -> bool:
        """Whether a shared table refuses another entry of `principal`, by `fair_bounds.is_full_for`. The entries of one
        team count together.
        """
        return is_full_for(self.team_of(principal), count, limit, map(self.team_of, principals))

    def grant(self, principal: str) -> Grant:
        """The users, roles and rights that the table gives `principal`."""
        grant = self._grants.get(principal)
        if grant is not None:
            return grant

        owner, role = split_limited(principal)
        if role and self.may_use_role(owner, role):
            return Grant(self.users_of(owner, role), (role,))
        return NOTHING

    def _rules_in(self, principal: str, role: str) -> list[AccessRule]:
        """The rules for the principal's work in `role`: all but those of teams that lack the role. No team is left out
        for the shared role `*`, for an empty `role`, or for a role that the rules do not list."""
        rules = self._rules.get(principal, [])
        if role == DEFAULT_ROLE or not any(is_within(role, rule.roles) for rule in rules):
            return rules
        return [rule for rule in rules if not (is_group(rule) and rule.roles) or is_within(role, rule.roles)]

    def users_of(self, principal: str, role: str = "") -> tuple[str, ...]:
        """The Unix users of the principal's tasks in `role`, the default first. An empty `role` means any role."""
        if not role or len(self._rules.get(principal, ())) <= 1:
            return self.grant(principal).users
        return _with_own_user(principal, Grant(_union(self._rules_in(principal, role), "users"))).users

    def is_limited(self, owner: str, role: str) -> bool:
        """Whether a credential for `role` may do less than its `owner`, who has other roles, or rights."""
        grant = self.grant(owner)
        has_other_roles = not all(is_within(own, (role,)) for own in grant.roles)
        return self.enforced and (has_other_roles or bool(grant.rights))

    def has(self, principal: str, right: str) -> bool:
        """Whether `principal` has `right`, a key of RIGHTS. Without a table only the cluster's key has rights."""
        rights = self.grant(principal).rights
        return principal in TRUSTED or right in rights or "all" in rights

    def may_use_role(self, principal: str, role: str) -> bool:
        """Whether `principal` may use `role`. A rule's role includes the roles below it."""
        return not self.enforced or self.has(principal, "all") or self._covers(principal, role)

    def may_run_as(self, principal: str, user: str, role: str = "") -> bool:
        """Whether the tasks of `principal` in `role` may run as the Unix user `user`; empty: as its default user."""
        if not self.enforced or principal in TRUSTED:
            return True
        users = self.users_of(principal, role)
        return user in users if user else bool(users)

    def may_be_root(self, principal: str) -> bool:
        """Whether some tasks of `principal` may run as root, or as whoever runs an agent."""
        return any(self.may_run_as(principal, user) for user in ROOT_USERS)

    def users_in_role(self, role: str) -> tuple[str, ...]:
        """The Unix users, other than the agent's own, that the table gives to the members of `role`."""
        members = (principal for principal in self._grants if self._covers(principal, role))
        return tuple(sorted({user for member in members for user in self.users_of(member, role)} - {AGENT_USER}))

    def needs_personal_account(self, principal: str, user: str) -> bool:
        """Whether nothing but `:own` could let `principal` run as `user`. Only a host knows what kind of account has
        that name, so the host must then refuse a system account."""
        is_listed = principal in TRUSTED or principal in self._listed_as_users
        return self.enforced and user == principal and not is_listed

    def default_role(self, principal: str, volume_owner: str = "") -> Role:
        """The role of the principal's work that names none: `*` if it may use that, or else its first. No volume can
        belong to `*`, so for a service with one, its name `volume_owner` takes that place."""
        usual = volume_owner or DEFAULT_ROLE
        if self.may_use_role(principal, usual):
            return Role(usual)
        return Role(next((role for role in self.grant(principal).roles if role != DEFAULT_ROLE), usual))

    def resolve_role(self, principal: str, role: Role) -> Role:
        """Return `role`, or the principal's default in place of `*`."""
        return self.default_role(principal) if role == DEFAULT_ROLE else role

    def default_user(self, principal: str, role: str = "") -> str:
        """The Unix user of the principal's tasks that name none; empty: the agent's own."""
        return next(("" if user == AGENT_USER else user for user in self.users_of(principal, role)), "")

    def user_after_takeover(self, principal: str, user: str, role: str = "") -> str:
        """The Unix user of a job that has run as `user`, once `principal` owns the job; empty: the agent's own."""
        return user if user and self.may_run_as(principal, user, role) else self.default_user(principal, role)

    def is_kept_off_host_network(self, principal: str, role: str = "") -> bool:
        """Whether the principal's tasks get the network `bridge` where they ask for the host's."""
        networks = (rule.network for rule in self._rules_in(principal, role) if rule.network)
        return next(networks, "") == BRIDGE

    def segment_of(self, principal: str, role: str = "") -> int:
        """The network segment of the principal's tasks; 0 if their published ports are open to all teams."""
        segments = (rule.segment for rule in self._rules_in(principal, role) if rule.segment)
        return SEGMENTS.get(next(segments, ""), 0)

    def may_reach_metadata(self, principal: str, role: str) -> bool:
        """Whether a rule for the principal's work in `role` has the right `metadata`."""
        return any("metadata" in rule.rights for rule in self._rules_in(principal, role))

    def owned_by(self, owner: Principal, info: FrameworkInfo) -> FrameworkInfo:
        """The info of a new framework of `owner`, with the owner's default user and role unless it names them."""
        if names_no_role(info):
            info = msgspec.structs.replace(info, roles=(self.default_role(owner),))
        user = info.user or self.default_user(owner, first_role(info))
        return msgspec.structs.replace(info, principal=owner, user=user)

    def sees_all(self, principal: str) -> bool:
        """Whether `principal` may see every framework and role."""
        return not self.enforced or self.has(principal, "view")

    def may_see(self, principal: str, framework: FrameworkInfo) -> bool:
        """Whether `principal` may see a framework, and its tasks, offers, labels, events and usage."""
        principal = acting_in(principal, framework.roles)
        return self.sees_all(principal) or self._is_in_team(principal, framework)

    def may_see_role(self, principal: str, role: str) -> bool:
        """Whether `principal` may see a role's weight, quota and usage: its own roles, their parents, and `*`."""
        if self.sees_all(principal) or role == DEFAULT_ROLE or self._covers(principal, role):
            return True
        return any(own.startswith(f"{role}/") for own in self.grant(principal).roles)

    def may_read(self, principal: str, framework: FrameworkInfo) -> bool:
        """Whether `principal` may read the specification of a job."""
        principal = acting_in(principal, framework.roles)
        return self._is_in_team(principal, framework) or self.may(principal, "exec", framework)

    def may_read_sandboxes(self, principal: str, framework: FrameworkInfo) -> bool:
        """Whether `principal` may read a job's sandboxes. The rule is that of `may_read`, but an owner that has lost a
        role may not: sandboxes hold the role's data and secrets.
        """
        principal = acting_in(principal, framework.roles)
        if principal == framework.principal and self.lost_role_error(principal, framework.roles):
            return self.has(principal, "exec") and self.sees_all(principal)
        return self.may_read(principal, framework)

    def granting_role(self, principal: str, role: str) -> str:
        """The outermost role in the principal's rules that includes `role`; `role` itself if there is none."""
        return min((own for own in self.grant(principal).roles if role.startswith(f"{own}/")), key=len, default=role)

    def may(self, principal: str, right: str, framework: FrameworkInfo) -> bool:
        """Whether `principal` may use `right` (`kill` or `exec`) on a framework. Its owner always may."""
        principal = acting_in(principal, framework.roles)
        if may_act_for(framework.principal, Principal(principal)):
            return True
        return self.has(principal, right) and self.may_see(principal, framework)

    def may_take_over(self, principal: str, framework: FrameworkInfo) -> bool:
        """Whether the owner of a job has lost its role, and `principal` can run it. The cluster's key cannot: the job
        would gain all rights."""
        if principal in TRUSTED or not self.lost_role_error(framework.principal, framework.roles):
            return False
        return self.may_run_as(principal, "") and all(self._covers(principal, role) for role in framework.roles)

    def team_in_role(self, principal: str, role: str) -> str:
        """The team of the principal's work in `role`: the top-level role, or in the role `*` the principal's own team.
        A principal without one is a team by itself. Empty without a table, and with the right `all`."""
        if not self.enforced or self.has(principal, "all"):
            return ""
        if role != DEFAULT_ROLE:
            return role.partition("/")[0]
        home = self._teams.get(principal, "").removeprefix(GROUP_PREFIX)
        return home or _team_of_one(principal)

    def possible_teams(self, principal: str) -> set[str]:
        """The teams that the principal's work in the role `*` may have had (`team_in_role`) before the principal was
        given further roles or rights.
        """
        top_roles = (role.partition("/")[0] for role in self.grant(principal).roles)
        return {_team_of_one(principal), *top_roles}

    def _covers(self, principal: str, role: str) -> bool:
        return is_within(role, self.grant(principal).roles)

    def _is_in_team(self, principal: str, framework: FrameworkInfo) -> bool:
        """Whether the principal owns the framework or has all its roles. The shared role `*` does not count."""
        if principal == framework.principal:
            return True
        roles = [role for role in framework.roles if role != DEFAULT_ROLE]
        return bool(roles) and all(self._covers(principal, role) for role in roles)

    # -- refusals, for the principal to read --------------------------------------------------------------------------

    def request_error(self, principal: str, request: str) -> str | None:
        """Why `principal` may not send the operator's request with this class name, or None."""
        right = REQUEST_RIGHTS.get(request, "all")
        if self.has(principal, right):
            return None
        return f"{request} needs the cluster's key or the right '{right}'; '{principal}' has neither"

    def roles_error(self, principal: str, roles: Iterable[str]) -> str | None:
        """Why `principal` may not use all of `roles`, or None."""
        for role in roles:
            if not self.may_use_role(principal, role):
                return _refusal(principal, f"use the role {role!r}", "role", self.grant(principal).roles)
        return None

    def lost_role_error(self, owner: str, roles: Iterable[str]) -> str | None:
        """Why `owner` may only see and end its work in `roles`, or None. The shared role `*` protects nothing."""
        return self.roles_error(owner, (role for role in roles if role != DEFAULT_ROLE)) if self.enforced else None

    def framework_error(self, principal: str, info: FrameworkInfo) -> str | None:
        """Why `principal` may not create this framework, or None."""
        return self.roles_error(principal, info.roles) or self.user_error(principal, info.user, first_role(info))

    def launch_error(self, framework: FrameworkInfo, role: str, task: Task, pids_limit: int = 0) -> str | None:
        """Why the framework's owner may not launch this task in `role`, or None. An agent passes its
        `container_pids_limit` as `pids_limit`."""
        owner = framework.principal
        user = command_of(task).user or framework.user or AGENT_USER
        problem = self.roles_error(owner, (role,)) or self.user_error(owner, user, role)
        if problem or not self.enforced or self.has(owner, "all"):
            return problem
        problem = team_limits_error(task, pids_limit)
        if unlisted := task.unlisted_ports:
            problem = f"port {unlisted[0]} is not among its resources; ask the operator to add it to the hosts' ports"
        return problem and f"User '{owner}' needs the right 'all' for this task: {problem}"

    def user_error(self, principal: str, user: str, role: str = "") -> str | None:
        """Why the tasks of `principal` in `role` may not run as `user`, or None."""
        if self.may_run_as(principal, user, role):
            return None
        what = {"": "run tasks", AGENT_USER: "run tasks as the agent's user"}.get(user, f"run tasks as {user!r}")
        if self.may_run_as(principal, user):
            what += f" in the role {role!r}"
        return _refusal(principal, what, "user", self.users_of(principal, role))


def first_role(info: FrameworkInfo) -> str:
    """The role that decides a framework's default Unix user; empty if it has no role."""
    return next(iter(info.roles), "")


def names_no_role(info: FrameworkInfo) -> bool:
    """Whether a framework leaves its role to the master. One with Mesos' MULTI_ROLE has chosen `*`, and would ignore
    the offers for another role."""
    return info.roles == (DEFAULT_ROLE,) and "MULTI_ROLE" not in (info.capabilities or ())


def own_role(role: Role, info: FrameworkInfo) -> Role:
    """The role that a framework means by `role`. One that was given a default role may go on calling it `*`."""
    if role == DEFAULT_ROLE and len(info.roles) == 1:
        return info.roles[0]
    return role


def command_of(task: Task) -> Command:
    """The command that a valid task starts: its own, or its executor's."""
    command = task.command if task.executor is None else task.executor.command
    assert command is not None
    return command


def is_group(rule: AccessRule) -> bool:
    return rule.name.startswith(GROUP_PREFIX)


def people_in(table: AccessTable) -> set[str]:
    """The people who have a rule, or are members of a team."""
    return {name for rule in table.rules for name in (rule.members if is_group(rule) else (rule.name,))}


def key_holders(rows: Iterable[Mapping[str, Any]]) -> set[str]:
    """Return the people who have a valid key or an open invitation, from the rows of the query `keys`. A job's key is
    no person's."""
    return {row["name"] for row in rows if row["kind"] == "user" and row["source"] not in ("job", "expired")}


def _with_own_user(principal: str, grant: Grant) -> Grant:
    """Put the principal's name in place of `:own`. A name of digits would mean whoever has that user id."""
    users = grant.users
    if principal == "root" or principal.isdigit():
        return grant._replace(users=tuple(user for user in users if user != OWN_USER))
    return grant._replace(users=tuple(principal if user == OWN_USER else user for user in users))


def _union(rules: Iterable[AccessRule], field: str) -> tuple[str, ...]:
    return tuple(dict.fromkeys(item for rule in rules for item in getattr(rule, field)))


def _refusal(principal: str, what: str, field: str, allowed: tuple[str, ...]) -> str:
    owner, role = split_limited(principal)
    if role is not None:
        return f"This job's credential may not {what}: it has only the job's role; use a key of '{owner}' instead"

    fix = (
        f"set the {field} to one of: {', '.join(allowed)}" if allowed else f"ask an operator to give the user a {field}"
    )
    if allowed[:1] == (AGENT_USER,):  # that word is for rules, and no task can name it
        fix = "leave the user empty, which runs tasks as the agent's user"
    return f"User '{principal}' may not {what}; {fix}"


def _team_of_one(principal: str) -> str:
    return f"principal {principal}"  # no role has a space
