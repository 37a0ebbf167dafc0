"""Validation and changes of the access table."""

from __future__ import annotations

import re
from collections.abc import Iterable

import msgspec

from ..access import AGENT_USER, GROUP_PREFIX, OWN_USER, RIGHTS, is_group
from ..errors import InvalidInput
from ..ids import role_error
from ..messages.access import AccessRule, AccessTable
from ..messages.bounds import MAX_FEW
from ..ownership import TRUSTED
from .network import BRIDGE, MAX_SEGMENT, SEGMENTS

MAX_TABLE_BYTES = 128 << 10
"""The encoded size of the table, which every agent receives and stores."""

_PRINCIPAL = re.compile(r"\w[\w.@-]{0,199}", re.ASCII).fullmatch
_USER = re.compile(r"\w[\w.@$-]{0,254}(:[\w.-]{1,255})?", re.ASCII).fullmatch


def check_rule(rule: AccessRule) -> None:
    """Raise InvalidInput, naming the field and the fix, if the rule is invalid."""
    if rule.members and not is_group(rule):
        raise InvalidInput(f"members: {rule.name!r} is a user; name the group {GROUP_PREFIX}{rule.name}")
    for name in (rule.name.removeprefix(GROUP_PREFIX), *rule.members):
        field = "members" if name in rule.members else "name"
        if not _PRINCIPAL(name):
            raise InvalidInput(f"{field}: {name!r} is not valid; use letters, digits and . _ @ -")
        if name in TRUSTED:
            raise InvalidInput(f"{field}: {name!r} is reserved and has all rights; choose another")
    for user in rule.users:
        if user not in (AGENT_USER, OWN_USER) and not _USER(user):
            raise InvalidInput(
                f"users: {user!r} is not valid; give the name of a Unix user, {OWN_USER} or {AGENT_USER}"
            )
    for role in rule.roles:
        if problem := role_error(role):
            raise InvalidInput(f"roles: {problem}")
    for right in rule.rights:
        if right not in RIGHTS:
            raise InvalidInput(f"rights: {right!r} is not one of {', '.join(RIGHTS)}")
    if rule.network not in ("", "host", BRIDGE):
        raise InvalidInput(f"network: {rule.network!r} is not one of host, {BRIDGE}")
    if rule.segment not in SEGMENTS:
        raise InvalidInput(f"segment: {rule.segment!r} is not valid; give a number from 1 to {MAX_SEGMENT}, or open")


def changed_table(
    table: AccessTable, rules: Iterable[AccessRule], removed: Iterable[str], enforced: bool
) -> AccessTable:
    """Return `table` without the rules named in `removed`, and with `rules`. Raises InvalidInput."""
    gone = set(removed)
    by_name = {rule.name: rule for rule in table.rules if rule.name not in gone}
    for rule in rules:
        check_rule(rule)
        by_name[rule.name] = rule
    changed = AccessTable(tuple(by_name[name] for name in sorted(by_name)), enforced)
    size_bytes = len(msgspec.msgpack.encode(changed))
    if len(by_name) > MAX_FEW or size_bytes > MAX_TABLE_BYTES:
        raise InvalidInput(
            f"The access table would have {len(by_name)} rules and {size_bytes} bytes; its limits are {MAX_FEW} and "
            f"{MAX_TABLE_BYTES}: put users in groups"
        )
    return changed
