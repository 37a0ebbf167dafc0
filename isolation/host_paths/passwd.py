"""Finds a Unix user in the host's name service, or among the teams' accounts. Standard library only. Blocks."""

import pwd

from mesos_actor.protocol.team_accounts import ACCOUNT_PREFIX, account_id


def find_user(user: str) -> pwd.struct_passwd | None:
    """Return the entry of a user, given by name or number; None if there is none."""
    entry = _listed(user)
    if entry is not None or not user.startswith(ACCOUNT_PREFIX):
        return entry

    number = account_id(user)
    if _listed(str(number)) is not None:  # the host has given this id to somebody else
        return None
    return pwd.struct_passwd((user, "x", number, number, "", "/nonexistent", "/bin/sh"))


def _listed(user: str) -> pwd.struct_passwd | None:
    try:
        return pwd.getpwuid(int(user)) if user.isdigit() else pwd.getpwnam(user)
    except KeyError, OverflowError, ValueError:
        return None
