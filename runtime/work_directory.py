"""Checks a process's work directory: its earlier use, its write permissions, and which machine it is on."""

import contextlib
import grp
import hashlib
import os
import pwd
import shutil
import signal
import stat
from pathlib import Path

from mesos_actor.protocol.errors import ConfigError
from mesos_actor.protocol.location import copied
from mesos_actor.protocol.messages.base import Record
from mesos_actor.protocol.messages.operations import ResourcesRecord
from mesos_actor.protocol.messages.records import AgentIdentityRecord, Location
from mesos_actor.runtime.file_names import LOCK_NAME
from mesos_actor.runtime.store import is_unused

STOP_SIGNAL = signal.SIGUSR1
"""The signal that makes the process in a work directory end with its tasks. SIGTERM leaves them running."""
STORE_FILE = "state.sqlite3"
"""The file of a process's store in its state directory."""
HISTORY_FILE = "history/history.db"
"""The file with a master's history."""
RESULTS_FILE = "results/results.db"
"""The file with a master's saved results and workdirs."""
OUTBOX_DIRECTORY = "outbox"
"""The subdirectory with the mails that a master has yet to deliver."""
REGISTRY_DIRECTORY = "registry"
"""The subdirectory with a master's replica of the registry."""
LAUNCHER_DIRECTORY = "launcher"
"""The subdirectory with the records of an agent's launcher."""
IMAGE_FILE = "disk.img"
"""The file system image of an agent's directory."""

_HARDWARE = (
    "/sys/class/dmi/id/product_uuid",  # root alone may read it
    "/sys/firmware/devicetree/base/serial-number",
    "/sys/hypervisor/uuid",
)
_NO_HARDWARE = {
    "03000200-0400-0500-0006-000700080009",  # a placeholder that some mainboard vendors leave unchanged
    "12345678-1234-5678-90ab-cddeefaabbcc",
}
_INSTANCE = "/var/lib/cloud/data/instance-id"
"""The file with the machine's id, which cloud-init writes at the first start of each new machine, before services."""
_SYSTEM = ("/etc/machine-id", "/var/lib/dbus/machine-id")
_MAX_MARK_BYTES = 256
_MAX_CARDS = 64


def lock_holder(lock: Path) -> int:
    """Return the pid that a lock file names if that process holds the lock; otherwise 0."""
    with contextlib.suppress(OSError, ValueError):
        pid = int(lock.read_bytes())
        for link in Path(f"/proc/{pid}/fd").iterdir():
            with contextlib.suppress(OSError):  # closed meanwhile
                if link.samefile(lock) and "FLOCK" in Path(f"/proc/{pid}/fdinfo/{link.name}").read_text():
                    return pid
    return 0


def daemon_in(directory: Path) -> int:
    """Return the pid of the master or agent that uses this state directory; 0 if none does."""
    locks = (directory / f"{STORE_FILE}.lock", directory / REGISTRY_DIRECTORY / LOCK_NAME)
    for pid in filter(None, map(lock_holder, locks)):
        with contextlib.suppress(OSError):
            if b"mesos_actor.apps.daemon" in Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0"):
                return pid
    return 0


def check_use(work_dir: Path, role: str) -> None:
    """Raise ConfigError if the work directory was used in another role, whose state would not be found. `role`:
    `master`, `agent` or `both`."""
    alone = _is_used(work_dir)
    apart = ["master"] if (work_dir / "master" / REGISTRY_DIRECTORY).exists() else []
    apart += ["agent"] if _is_used(work_dir / "agent") else []
    if alone if role != "both" else apart:
        was = "a one-host cluster" if alone else " and ".join(apart)
        raise ConfigError(
            f"work_dir: {work_dir} holds the state of {was}, and this would be "
            f"{'a one-host cluster' if role == 'both' else role}; give another --work-dir, or "
            "start it as it was (is MESOS_ACTOR_MASTERS set by mistake?)"
        )
    # A restore leaves a registry, but no store yet.
    if role == "master" and "master" not in apart and (work_dir / REGISTRY_DIRECTORY).exists():
        raise ConfigError(
            f"work_dir: {work_dir} holds the registry of a one-host cluster, and this would be a master; start it "
            "without --as and --masters, or repeat `registry import` into a new --work-dir, with the --as, --masters "
            "or --config of this start"
        )


def _is_used(directory: Path) -> bool:
    """Whether the directory has a disk image, or its store has data. A start that failed on a port or a setting leaves
    an empty store."""
    store = directory / STORE_FILE
    return (directory / IMAGE_FILE).exists() or (store.exists() and not is_unused(store))


def check_owner(path: Path) -> None:
    """Raise ConfigError if another user can write to this directory. That user could add tasks, which would run as this
    process's user."""
    found = path.stat()
    mine = os.geteuid()
    if found.st_uid not in (mine, 0):
        raise ConfigError(
            f"work_dir: {path} belongs to {_user(found.st_uid)}, who could have tasks run as {_user(mine)}: "
            f"chown {_user(mine)} {path}, or name another --work-dir"
        )
    if found.st_mode & stat.S_IWOTH or (found.st_mode & stat.S_IWGRP and not _is_alone_in(found.st_gid)):
        raise ConfigError(
            f"work_dir: others may write in {path} (mode {stat.S_IMODE(found.st_mode):04o}), and could have tasks run "
            f"as {_user(mine)}: chmod go-w {path}, or name another --work-dir"
        )


def _user(number: int) -> str:
    try:
        return pwd.getpwuid(number).pw_name
    except KeyError:
        return str(number)


def _is_alone_in(group: int) -> bool:
    """Whether this is the user's private group. Many systems create one per user, with write access by default."""
    if group not in (os.getegid(), 0):
        return False
    try:
        return set(grp.getgrgid(group).gr_mem) <= {_user(os.geteuid()), "root"}
    except KeyError:
        return True


def location_of(directory: Path, root: Path = Path("/")) -> Location:
    """The Location of `directory`. System files are read below `root`."""
    hardware = next((mark for name in _HARDWARE if (mark := _mark(root, name)) and _is_unique(mark)), "")
    cards = sorted((root / "sys/class/net").glob("*/device"))[:_MAX_CARDS]  # virtual interfaces have no device
    network = {
        _hashed(mark) for card in cards if (mark := _mark(root, str(card.with_name("address").relative_to(root))))
    }
    return Location(
        _hashed(hardware),
        _hashed(_mark(root, _INSTANCE)),
        tuple(sorted(network)),
        _hashed(next((mark for name in _SYSTEM if (mark := _mark(root, name))), "")),
        str(directory.resolve()),
        directory.stat().st_ino,
        f"{os.statvfs(directory).f_fsid:x}",
    )


def _mark(root: Path, name: str) -> str:
    """The content of a small file, in lower case; empty when there is none that we may read."""
    try:
        with (root / name.lstrip("/")).open("rb") as file:
            return file.read(_MAX_MARK_BYTES).decode("ascii", "replace").strip("\0 \n").lower()
    except OSError:
        return ""


def _is_unique(mark: str) -> bool:
    return len(set(mark) - {"-"}) > 1 and mark not in _NO_HARDWARE


def _hashed(mark: str) -> str:
    """Hash an identifier: machine-id(5) says not to expose the raw value."""
    return hashlib.blake2b(mark.encode(), key=b"mesos-actor", digest_size=8).hexdigest() if mark else ""


def check_copied_volumes(directory: Path, identity: Record | None, resources: Record | None) -> None:
    """Raises ConfigError if an agent with persistent volumes would start as a new one, because its directory looks like
    a copy. That would erase the records of the volumes for good."""
    if not (isinstance(identity, AgentIdentityRecord) and isinstance(resources, ResourcesRecord)):
        return
    if resources.directories and (why := copied(identity.location, location_of(directory))):
        raise ConfigError(
            f"work_dir: {directory} has {len(resources.directories)} persistent volumes, and was moved or copied "
            f"({why}); if it was moved, start once with --moved; if it is a copy, use an empty work directory"
        )


def forget_copied_launcher(directory: Path, identity: Record | None) -> None:
    """Remove the launcher's records from a copy of an agent's directory. On the same machine, a new launcher would
    otherwise adopt and kill the original's processes. Raises OSError."""
    launcher = directory / LAUNCHER_DIRECTORY
    is_copy = isinstance(identity, AgentIdentityRecord) and copied(identity.location, location_of(directory))
    if is_copy and launcher.exists():
        shutil.rmtree(launcher)
