"""Names the folder of a job file, so that a later `apply --prune` knows the jobs that this folder has made.

A name that two folders share would let one remove the other's jobs, and many folders are called `jobs`. So in a git
repository with the remote `origin`, the name is that remote and the path in the repository, which every clone shares.
Anywhere else, it is the host's name and the absolute path.
"""

import hashlib
import os
import re
import socket
from pathlib import Path

from mesos_actor.features.results.shell.git_view import read_origin
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.instructions import MAX_SOURCE_CHARS

_REMOTE = re.compile(r"(?:[\w+]+://)?(?:[^/]*@)?(?P<host>[^/:]{2,})(?::\d+(?=/))?[:/]+(?P<path>[^?#]+?)(?:\.git)?/*")
"""The forms of a remote's address. A login, which may have a token, and the port are no part of the name."""


def name_folder(folder: Path, *, must_be_sure: bool) -> str:
    """Return the name by which the cluster knows a folder. If git cannot read the folder's repository, raise
    InvalidInput or, without `must_be_sure`, return an empty name: the folder's jobs then keep the one they have."""
    folder = folder.resolve()
    try:
        address, prefix = read_origin(folder)
    except InvalidInput as error:
        if not must_be_sure:
            return ""
        raise InvalidInput(f"--prune: {folder} is known by its git repository, which cannot be read: {error}") from None

    remote = None if address.startswith((".", "/", "file:")) else _REMOTE.fullmatch(address)
    if remote:
        return as_label(f"{remote['host'].lower()}/{remote['path']}:/{prefix.removesuffix('/')}")
    return as_label(f"{socket.gethostname()}:{folder}")


def as_label(name: str) -> str:
    """Return a name from the file system as valid text within the limit of a source. Different names stay different."""
    text = os.fsencode(name).decode(errors="backslashreplace")
    if len(text) <= MAX_SOURCE_CHARS:
        return text
    digest = hashlib.sha256(text.encode()).hexdigest()[:16]
    return f"{digest}{text[len(digest) - MAX_SOURCE_CHARS :]}"
