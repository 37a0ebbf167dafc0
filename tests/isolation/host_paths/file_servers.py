"""Stand-ins for NFS: a server that is down, and one with root squash. Both need root and FUSE."""

import contextlib
import functools
import os
import subprocess
import time
from collections.abc import Generator
from pathlib import Path

from mesos_actor.isolation.mount_table import read_mounts
from tests.patience import PATIENCE_S

SYSTEM_PYTHON = "/usr/bin/python3"
_SQUASHING = """
import ctypes, os, sys
from fusepy import FUSE, Operations, fuse_get_context

libc = ctypes.CDLL(None)

class Squashing(Operations):
    def __call__(self, name, path, *rest):
        user_id, group_id, _ = fuse_get_context()
        libc.setfsgid(group_id or 54321)
        libc.setfsuid(user_id or 54321)
        return getattr(self, name)(sys.argv[1] + path, *rest)

    def getattr(self, path, handle=None):
        found = os.lstat(path)
        return {key: getattr(found, key) for key in ("st_uid", "st_gid", "st_mode", "st_nlink", "st_size")}

    def readdir(self, path, handle):
        return os.listdir(path)

    def open(self, path, flags):
        return os.open(path, flags)

    def read(self, path, size, offset, handle):
        return os.pread(handle, size, offset)

    def release(self, path, handle):
        os.close(handle)

os.setgroups([])
FUSE(Squashing(), sys.argv[2], foreground=True, allow_other=True, entry_timeout=0, attr_timeout=0)
"""


def can_mount_fuse() -> bool:
    return os.geteuid() == 0 and os.access("/dev/fuse", os.W_OK)


@functools.cache
def has_fusepy() -> bool:
    return subprocess.run(["sh", "-c", f"{SYSTEM_PYTHON} -c 'import fusepy' 2>/dev/null"], check=False).returncode == 0


@contextlib.contextmanager
def hanging(directory: Path) -> Generator[None]:
    """Within the block, nothing in `directory` answers."""
    with open("/dev/fuse", "r+b", buffering=0) as device:
        options = f"fd={device.fileno()},rootmode=40000,user_id=0,group_id=0,allow_other"
        mount = ["mount", "-i", "-t", "fuse", "-o", options, "none", str(directory)]
        subprocess.run(mount, pass_fds=[device.fileno()], check=True)
        try:
            yield
        finally:
            device.close()
            subprocess.run(["umount", "--lazy", "--no-canonicalize", str(directory)], check=True)


@contextlib.contextmanager
def squashing(export: Path, directory: Path) -> Generator[None]:
    """Within the block, `directory` shows `export` for reading, and treats root as a stranger."""
    with subprocess.Popen([SYSTEM_PYTHON, "-c", _SQUASHING, str(export), str(directory)]) as server:
        try:
            deadline_s = time.monotonic() + PATIENCE_S
            while str(directory) not in (mount.point for mount in read_mounts()):
                assert server.poll() is None and time.monotonic() < deadline_s
                time.sleep(0.02)
            yield
        finally:
            server.kill()
            subprocess.run(["umount", "--lazy", "--no-canonicalize", str(directory)], check=False)
