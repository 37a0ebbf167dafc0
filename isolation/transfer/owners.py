"""Translates the owners of files that are moved to another host. A team's Unix user may have other ids on the new host,
where its old ones may be somebody else's. So its ids are translated by its name, with those of its images' users. All
other ids stay as they are.
"""

import os
import struct
from collections.abc import Iterator, Sequence

from mesos_actor.isolation.confinement.id_ranges import FIRST_ID, RANGE_SIZE, IdRanges
from mesos_actor.isolation.pipeline.command import CommandError, owner_of
from mesos_actor.isolation.transfer.records import Survey, UnixAccount
from mesos_actor.protocol.errors import InvalidInput

# include/uapi/linux/posix_acl_xattr.h and posix_acl.h
_ACL_HEADER_BYTES = 4
_ACL_ENTRY = struct.Struct("<HHI")
_ACL_USER = 0x02
_ACL_GROUP = 0x08


def find_account(name: str, ranges: IdRanges | None) -> UnixAccount | None:
    """Return a user's ids on this host, with its range if `ranges` is given; None if the host has no such user."""
    user, _, group = name.partition(":")
    if user.isdecimal() and group.isdecimal():
        user_id = int(user)
        group_id = int(group)
    else:
        try:
            owner = owner_of(user)
        except CommandError:
            return None
        if owner is None:
            return UnixAccount(name, os.geteuid(), os.getegid())
        user_id = owner.user_id
        group_id = owner.group_id
    return UnixAccount(name, user_id, group_id, ranges.first_id_of(user_id) if ranges and user_id else 0)


def describe_accounts(users: Sequence[str], ranges: IdRanges) -> Iterator[UnixAccount]:
    """On the source: yield the accounts of the agent and of these users."""
    for name in ("", *users):
        account = find_account(name, None)
        if account is not None:
            yield UnixAccount(name, account.user_id, account.group_id, ranges.allocated().get(account.user_id, 0))


class Owners:
    """Translates the user and group ids of moved files from the source host's into this host's. Raises InvalidInput if
    the files cannot get their owners here.
    """

    def __init__(self, survey: Survey, users: Sequence[str], ranges: IdRanges) -> None:
        self._users: dict[int, int] = {}
        self._groups: dict[int, int] = {}
        self._ranges: dict[int, int] = {}
        self._team: list[UnixAccount] = []
        for there in {account.name: account for account in survey.accounts}.values():
            if there.name and there.name not in users:
                continue
            here = find_account(there.name, ranges if there.first_id and there.name else None)
            if here is not None:
                self._add(there, here)
            elif any(there.user_id == owner or _is_in_range(owner, there) for owner in survey.user_ids):
                raise InvalidInput(
                    f"the host has no Unix user {there.name!r}, who owns files of the volume; add that user"
                )

        if os.geteuid() and set(map(self.user_id, survey.user_ids)) - {os.geteuid()}:
            raise InvalidInput("the host's agent is not root, and so cannot keep the owners of the files")

    def _add(self, there: UnixAccount, here: UnixAccount) -> None:
        self._users[there.user_id] = here.user_id
        self._groups[there.group_id] = here.group_id
        if here.first_id:
            self._ranges[there.first_id] = here.first_id
        if here.user_id not in (0, os.geteuid()):
            self._team.append(here)

    def user_id(self, there: int) -> int:
        return self._users.get(there, self._subordinate_id(there))

    def group_id(self, there: int) -> int:
        return self._groups.get(there, self._subordinate_id(there))

    def _subordinate_id(self, there: int) -> int:
        offset = there % RANGE_SIZE
        return self._ranges.get(there - offset, there - offset) + offset

    def is_teams_user(self, user_id: int) -> bool:
        """Whether the team's tasks could act as this user of this host anyway."""
        return any(user_id == account.user_id or _is_in_range(user_id, account) for account in self._team)

    def is_teams_group(self, group_id: int) -> bool:
        """Whether the team's tasks could act as this group of this host anyway."""
        return any(group_id == account.group_id or _is_in_range(group_id, account) for account in self._team)

    def translate_acl(self, acl: bytes) -> bytes:
        """Return an access control list with this host's ids. Raises struct.error."""
        entries = []
        for tag, rights, there in _ACL_ENTRY.iter_unpack(acl[_ACL_HEADER_BYTES:]):
            here = {_ACL_USER: self.user_id(there), _ACL_GROUP: self.group_id(there)}.get(tag, there)
            entries.append(_ACL_ENTRY.pack(tag, rights, here))
        return acl[:_ACL_HEADER_BYTES] + b"".join(entries)


def _is_in_range(number: int, account: UnixAccount) -> bool:
    return FIRST_ID <= account.first_id <= number < account.first_id + RANGE_SIZE
