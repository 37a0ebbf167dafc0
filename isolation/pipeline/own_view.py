"""Gives a task without an image what a task in an image sees: its own cgroup, and an account with its home.

Both are volumes (confinement/entry.py).
"""

import os
import threading
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from mesos_actor.isolation.host_paths.accounts import Owner
from mesos_actor.isolation.launcher.cgroup_members import CGROUP_MOUNT, UNSHARE_CAPABILITY
from mesos_actor.isolation.pipeline.isolator import Contribution

PASSWD = "/etc/passwd"
"""The path of the host's file of accounts."""
_ALL_CAPABILITIES = (1 << 63) - 1
_HOME_FIELD = 5


def has_own_mounts_on_host(added: Contribution) -> bool:
    """Whether the task has a mount namespace, and no image."""
    return "mount" in added.confine.get("namespaces", ()) and not added.confine.get("root")


def with_own_cgroup(added: Contribution) -> Contribution:
    """Put the task's cgroup at the top of /sys/fs/cgroup, the only place where Dask and Ray look for their limits."""
    confine = _with_volume(added, added.cgroup.rpartition("/")[0], CGROUP_MOUNT, version="each task")
    confine["namespaces"] = [*confine["namespaces"], "cgroup"]

    # A runner retains a capability for the namespace, and no_new_privs would let a set-user-ID program keep that.
    if confine.get("no_new_privs") and "bounding" not in confine and "user" not in confine["namespaces"]:
        confine["bounding"] = _ALL_CAPABILITIES & ~UNSHARE_CAPABILITY
    return replace(added, confine=confine)


def _with_volume(added: Contribution, source: str, target: str, version: str) -> dict[str, Any]:
    """Return the confinement with a further volume. The job's own volumes come later, and so may cover this one."""
    volume = {"source": source, "within": "", "target": target, "read_only": True, "version": version}
    return {**added.confine, "volumes": [volume, *added.confine.get("volumes", ())]}


def passwd_with_home(passwd: bytes, owner: Owner, home: str) -> bytes:
    """Return the text of /etc/passwd in which `owner` lives in `home`. An account of LDAP gets a line."""
    rows = [line.split(b":") for line in passwd.splitlines()]
    own_rows = [row for row in rows if len(row) > _HOME_FIELD and row[2] == b"%d" % owner.user_id]
    for row in own_rows:
        row[_HOME_FIELD] = os.fsencode(home)
    if not own_rows:  # before any `+` line of NIS
        rows.insert(0, [os.fsencode(f"{owner.name}:x:{owner.user_id}:{owner.group_id}::{home}:{owner.shell}")])
    return b"".join(b":".join(row) + b"\n" for row in rows)


class AccountFiles:
    """Keeps in `directory` a copy of the host's /etc/passwd for each home directory that the agent provides.
    Thread-safe.
    """

    def __init__(self, directory: Path, passwd: str = PASSWD) -> None:
        self._directory = directory
        self._passwd = passwd
        self._lock = threading.Lock()
        #: For each home, what its copy was made from.
        self._versions: dict[str, str] = {}

    def with_account(self, added: Contribution, owner: Owner, home: str) -> Contribution:
        """Make `home` the home of the task's account: Java and OpenSSH ignore HOME. Raises OSError."""
        if ":" in home or "\n" in home:  # the file has no way to write these
            return added

        found = os.stat(self._passwd)  # noqa: PTH116 - once for every task
        version = f"{found.st_ino} {found.st_ctime_ns} {found.st_size} {owner.name} {owner.group_id} {owner.shell}"
        copy = f"{self._directory}/{home.rpartition('/')[2]}"
        with self._lock:
            if self._versions.get(home) != version:
                self._write(copy, passwd_with_home(Path(self._passwd).read_bytes(), owner, home))
                self._versions[home] = version
        return replace(added, confine=_with_volume(added, copy, PASSWD, version))

    def _write(self, path: str, content: bytes) -> None:
        self._directory.mkdir(mode=0o700, exist_ok=True)
        new = self._directory / "new"
        new.write_bytes(content)
        new.chmod(0o644)
        new.replace(path)
