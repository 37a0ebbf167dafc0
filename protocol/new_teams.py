"""The rules of teams that are created with an invitation, or for the users of a cluster that had no access table."""

import hashlib
import re
from collections.abc import Collection, Iterable, Iterator

from mesos_actor.protocol.ids import Principal, Role
from mesos_actor.protocol.messages.access import AccessRule, AccessTable
from mesos_actor.protocol.team_accounts import ACCOUNT_PREFIX

TEAM_NAME = re.compile(r"[a-z0-9_][a-z0-9_-]{0,31}")
"""The pattern of a name that suits a team, its role and its Unix user alike."""


def new_team(name: str, member: str) -> AccessRule:
    """Return the rule of a team with one member, the role of its name, and a Unix user that nobody else has."""
    return AccessRule(f"@{name}", (Principal(member),), (ACCOUNT_PREFIX + name,), (Role(name),))


def own_team(user: str, taken: Collection[str]) -> AccessRule:
    """Return the team of a user who was put into none. It has the user's name, unless that is among `taken`."""
    return new_team(next(name for name in _own_names(user) if name not in taken), user)


def is_own_team(rule: AccessRule) -> bool:
    """Whether the rule is a user's own team, perhaps with later changes other than to its members."""
    if len(rule.members) != 1:
        return False

    user = rule.members[0]
    return rule.name == f"@{user}" or rule.name.startswith(f"@{_with_digest(user)}")


def taken_names(table: AccessTable, roles: Iterable[str]) -> set[str]:
    """Return the names that would give a new team what others have in `table`, or in `roles`."""
    names = {role.partition("/")[0] for role in roles}
    for rule in table.rules:
        names |= {role.partition("/")[0] for role in rule.roles}
        names |= {user.removeprefix(ACCOUNT_PREFIX) for user in rule.users if user.startswith(ACCOUNT_PREFIX)}
        if rule.name.startswith("@"):
            names.add(rule.name[1:])
    return names


def _own_names(user: str) -> Iterator[str]:
    if TEAM_NAME.fullmatch(user):
        yield user
    yield _with_digest(user)
    for number in range(2, 1 << 20):
        yield f"{_with_digest(user)}-{number}"


def _with_digest(user: str) -> str:
    plain = re.sub(r"[^a-z0-9]+", "_", user.lower())[:12]
    return f"{plain}-{hashlib.sha256(user.encode()).hexdigest()[:6]}"
