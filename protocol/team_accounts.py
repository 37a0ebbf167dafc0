"""The Unix accounts that belong to teams alone. Standard library only, because the launcher reads this too.

A new team's account has a prefix that no person or program uses, so naming a team hands out nobody's files. A host need
not list such an account: its id follows from its name, and so is the same on all hosts.
"""

import zlib

ACCOUNT_PREFIX = "mesos-team-"
"""The prefix of the Unix user that a team gets unless the operator names one."""
ACCOUNT_IDS = range(2_000_200_000, 2_147_000_000)
"""The ids of the teams' accounts that a host does not list. They lie above the default ranges of useradd, FreeIPA and
SSSD, and below systemd's foreign ids and the subordinate ids of images."""


def account_id(account: str) -> int:
    """Return the user and group id of a team's account on a host that does not list it."""
    return ACCOUNT_IDS[zlib.crc32(account.encode(errors="replace")) % len(ACCOUNT_IDS)]
