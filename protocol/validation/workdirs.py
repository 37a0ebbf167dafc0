"""Names and size limits of workdirs. A workdir is a user's folder, packed, which the masters store and a task starts
in.
"""

import re
from collections.abc import Iterable
from typing import NamedTuple

MAX_WORKDIR_BYTES = 256 << 20
"""The largest total size of a workdir's files, before compression."""
MAX_ARCHIVE_BYTES = 2 * MAX_WORKDIR_BYTES
"""The largest size of a workdir's archive. An archive also holds the files' names, and some files cannot be
compressed.
"""
WORKDIRS_LABEL = "mesos-actor/workdirs"
"""The label in which a job names its workdirs, one a line. The masters keep those until the job has ended."""
MAX_WORKDIRS_PER_JOB = 32
"""The most workdirs that one job may name."""
REQUIRED_LINK = "mesos-actor: a task needs this link's target"
"""The PAX comment of an absolute link in a sent folder. The links of other archives may lead nowhere."""
_NAME = r"sha256:([0-9a-f]{64}):([1-9][0-9]{0,9}):(.{0,300})"


class WorkdirName(NamedTuple):
    """The content address of a workdir's archive: its digest, its size, and the team for which it is stored. As a text:
    `sha256:HEX:SIZE:TEAM`.

    Teams share no archives, so that none can store other content under a digest that another team will use.
    """

    sha256: str
    size_bytes: int
    team: str = ""

    @classmethod
    def parse(cls, text: str) -> WorkdirName | None:
        """Parse a workdir's name; None if the text is no such name."""
        found = re.fullmatch(_NAME, text)
        if found is None or int(found[2]) > MAX_ARCHIVE_BYTES:
            return None
        return cls(found[1], int(found[2]), found[3])

    def __str__(self) -> str:
        return f"sha256:{self.sha256}:{self.size_bytes}:{self.team}"


def workdir_labels(workdirs: Iterable[str]) -> dict[str, str]:
    """Return the labels of a job that needs these workdirs, the most important first. Empty texts are left out."""
    names = [name for name in dict.fromkeys(workdirs) if name and WorkdirName.parse(name)]
    if not names:
        return {}
    return {WORKDIRS_LABEL: "\n".join(names[:MAX_WORKDIRS_PER_JOB])}
