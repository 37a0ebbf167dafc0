"""Maps the users and groups of a team's image to ids on the host, and gives them access to directories.

    in the image                                on the host
    the user and group that it starts as        the team's Unix user and its primary group
    any other id N below 65,536                 N in that user's subordinate range (id_ranges.py)
    groups from 65,536 up                       that user's supplementary groups

An image usually starts as root. One with another USER can never become root, so that user gets the team's id instead,
and with it the team's files. With a persistent volume it keeps its own id, which is the same in all of the team's
images, unless the data there has only the team's. The host's root is never mapped.
"""

import os
import stat
import struct
from collections import deque
from collections.abc import Collection, Iterable
from contextlib import suppress
from itertools import count, islice
from pathlib import Path
from typing import NamedTuple

import msgspec

from mesos_actor.isolation.confinement.id_ranges import RANGE_SIZE
from mesos_actor.isolation.images.manifest import ImageUser

NOBODY = 65_534
"""The id of the user and group `nobody`, which stands in for an id outside the subordinate range."""
MAX_MAPPED_GROUPS = 200
"""The most supplementary groups that are mapped into a user namespace. A map must fit into one page. Further groups
apply too, but cannot be taken again after a change of user.
"""
MAX_ACCOUNTS = 200
"""The most users of an image that are considered. An access control list must fit into one block."""
MAX_SAMPLED_FILES = 1_000
"""The most files of a volume whose owners are sampled."""
MAX_SAMPLED_DEPTH = 4
"""The deepest directory level at which the owners of a volume's files are sampled."""
LATER_ACCOUNTS = (*range(100, 120), *range(900, 1_100), 65_532, NOBODY)
"""The ids that entry points commonly give to a user that they create."""


class User(msgspec.Struct, frozen=True):
    """The Unix user that a command runs as. The ids are the host's, unless the agent is not root."""

    user_id: int
    group_id: int
    groups: tuple[int, ...] = ()


class Extent(NamedTuple):
    """A range of ids that a user namespace maps: one line of uid_map or gid_map. See user_namespaces(7)."""

    inside: int
    outside: int
    size: int


class IdMapping(msgspec.Struct, frozen=True):
    """The mapping of one container's user and group ids to the host's. `owner` is the team's user, and `owner_inside`
    has its ids in the container.
    """

    owner: User
    owner_inside: User
    first_id: int

    def user_extents(self) -> list[Extent]:
        return self._extents(self.owner_inside.user_id, self.owner.user_id)

    def group_extents(self) -> list[Extent]:
        return [*self._extents(self.owner_inside.group_id, self.owner.group_id), *self._supplementary_extents()]

    def _extents(self, inside: int, outside: int) -> list[Extent]:
        below = Extent(0, self.first_id, min(inside, RANGE_SIZE))
        above = Extent(inside + 1, self.first_id + inside + 1, RANGE_SIZE - inside - 1)
        return [extent for extent in (below, Extent(inside, outside, 1), above) if extent.size > 0]

    def _supplementary_extents(self) -> list[Extent]:
        groups = sorted(set(self.owner.groups) - {self.owner.group_id})[:MAX_MAPPED_GROUPS]
        free_ids = (inside for inside in count(RANGE_SIZE) if inside != self.owner_inside.group_id)
        return [Extent(next(free_ids), group, 1) for group in groups]

    def host_user_id(self, inside: int) -> int:
        return self._translate(inside, self.owner_inside.user_id, self.owner.user_id)

    def host_group_id(self, inside: int) -> int:
        return self._translate(inside, self.owner_inside.group_id, self.owner.group_id)

    def _translate(self, inside: int, own_inside: int, own_outside: int) -> int:
        if inside == own_inside:
            return own_outside
        return self.first_id + (inside if inside < RANGE_SIZE else NOBODY)

    def host_ids(self, user_id: int, group_id: int) -> tuple[int, int]:
        """The owner on the host of a file of the image."""
        return self.host_user_id(user_id), self.host_group_id(group_id)

    def host_user(self, user: ImageUser) -> User:
        """The ids on the host of a user of the image, which also gets the groups of the team's user."""
        user_id, group_id = self.host_ids(user.uid, user.gid)
        groups = {*map(self.host_group_id, user.groups), *self.owner.groups, self.owner.group_id}
        return User(user_id, group_id, tuple(sorted(groups)))

    def is_subordinate(self, host_id: int) -> bool:
        return self.first_id <= host_id < self.first_id + RANGE_SIZE

    def group_entries(self, members: Iterable[str]) -> str:
        """Lines for /etc/group with which `members` keep the supplementary groups when they call initgroups(3)."""
        names = ",".join(members)
        return "".join(f"host-{group.outside}:x:{group.inside}:{names}\n" for group in self._supplementary_extents())


def choose_mapping(owner: User, first_id: int, starts_as: ImageUser, volumes: Collection[set[int]]) -> IdMapping:
    """The mapping for an image that `starts_as` this user. `volumes` has, for each persistent volume, the ids on the
    host that own its data."""
    data_owners = set[int]().union(*volumes)
    needs_teams_id = owner.user_id in data_owners and first_id + starts_as.uid not in data_owners
    if volumes and 0 < starts_as.uid < RANGE_SIZE and not needs_teams_id:
        return IdMapping(owner, User(0, 0), first_id)
    return IdMapping(owner, User(starts_as.uid, starts_as.gid), first_id)


def owners_below(directory: Path) -> set[int]:
    """The owners of the MAX_SAMPLED_FILES files nearest to the top of `directory`. Raises OSError."""
    owners: list[int] = []
    pending = deque([(str(directory), 1)])
    while pending and len(owners) < MAX_SAMPLED_FILES:
        path, depth = pending.popleft()
        # A running task may remove files meanwhile.
        with suppress(FileNotFoundError, NotADirectoryError), os.scandir(path) as entries:
            for entry in islice(entries, MAX_SAMPLED_FILES - len(owners)):
                with suppress(FileNotFoundError):
                    owners.append(entry.stat(follow_symlinks=False).st_uid)
                if depth < MAX_SAMPLED_DEPTH and entry.is_dir(follow_symlinks=False):
                    pending.append((entry.path, depth + 1))
    return set(owners)


# include/uapi/linux/posix_acl_xattr.h and posix_acl.h
_ACL_HEADER = struct.pack("<I", 2)
_ACL_ENTRY = struct.Struct("<HHI")
_ACL_OWNER = 0x01
_ACL_USER = 0x02
_ACL_OWNING_GROUP = 0x04
_ACL_MASK = 0x10
_ACL_OTHERS = 0x20


def open_to_users(directory: Path, user_ids: Iterable[int], *, writable: bool) -> None:
    """Let these users into a directory that only its owner may enter, by an access control list. Another mode is
    somebody's choice, and stays. A wider mode would admit the host's other users too. Raises OSError."""
    if stat.S_IMODE(directory.stat().st_mode) != 0o700:
        return

    rights = 0o7 if writable else 0o5
    entries = [(_ACL_OWNER, 0o7, 0)]
    entries += [(_ACL_USER, rights, user_id) for user_id in sorted(set(user_ids))]
    entries += [(_ACL_OWNING_GROUP, 0, 0), (_ACL_MASK, rights, 0), (_ACL_OTHERS, 0, 0)]
    packed = b"".join(_ACL_ENTRY.pack(*entry) for entry in entries)
    os.setxattr(directory, "system.posix_acl_access", _ACL_HEADER + packed, follow_symlinks=False)
