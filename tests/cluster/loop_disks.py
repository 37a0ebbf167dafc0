"""A real ext4 in a file, which can lose its power. Needs root, a loop device and mkfs.ext4."""

from __future__ import annotations

import fcntl
import os
import struct
import subprocess
from pathlib import Path

EXT4_IOC_SHUTDOWN = 0x8004587D
EXT4_GOING_FLAGS_NOLOGFLUSH = 2
"""Write neither the journal nor any data. xfstests imitates a power cut in the same way."""


class LoopDisk:
    """A new file system, which is mounted at `directory` until `unmount`. Its image lies beside the directory."""

    def __init__(self, directory: Path, size_bytes: int) -> None:
        self.directory = directory
        self._image = directory.with_name(f"{directory.name}.ext4")
        directory.mkdir(parents=True)
        self._image.touch()
        os.truncate(self._image, size_bytes)
        subprocess.run(["/sbin/mkfs.ext4", "-q", "-m0", "-b4096", self._image], check=True)
        self._mount()

    def _mount(self) -> None:
        subprocess.run(["mount", "-o", "loop", self._image, self.directory], check=True)

    def unmount(self) -> None:
        subprocess.run(["umount", "--lazy", self.directory], check=True)

    def cut_power(self) -> None:
        """Drop all that the kernel has not written yet. Every later write fails, until `restore_power`."""
        descriptor = os.open(self.directory, os.O_RDONLY)
        try:
            fcntl.ioctl(descriptor, EXT4_IOC_SHUTDOWN, struct.pack("I", EXT4_GOING_FLAGS_NOLOGFLUSH))
        finally:
            os.close(descriptor)

    def restore_power(self) -> None:
        """Mount what has reached the disk, which replays the journal."""
        self.unmount()

        # Another mount namespace may still hold the dead file system, and mounting the same file would return that one.
        copy = self._image.with_suffix(".copy")
        subprocess.run(["cp", "--sparse=always", self._image, copy], check=True)
        copy.replace(self._image)
        self._mount()
