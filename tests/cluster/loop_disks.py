"""A real ext4 in a file, which can lose its power. Needs root, a loop device and mkfs.ext4."""

import contextlib
import fcntl
import os
import struct
import subprocess
from collections.abc import Generator
from pathlib import Path

EXT4_IOC_SHUTDOWN = 0x8004587D
EXT4_GOING_FLAGS_NOLOGFLUSH = 2
"""Write neither the journal nor any data. xfstests imitates a power cut in the same way."""
LOOP_SET_STATUS64 = 0x4C04
LOOP_GET_STATUS64 = 0x4C05
LOOP_INFO_BYTES = 232
SIZE_LIMIT_OFFSET_BYTES = 32
"""Of `lo_sizelimit` in `struct loop_info64`."""
UNUSED_BYTES = 1_024
"""ext4 leaves the beginning of its device to a boot loader."""


class LoopDisk:
    """A new file system, which is mounted at `directory` until `unmount`. Its image lies beside the directory."""

    def __init__(self, directory: Path, size_bytes: int) -> None:
        self.directory = directory
        self.is_hanging = False
        self._image = directory.with_name(f"{directory.name}.ext4")
        directory.mkdir(parents=True)
        self._image.touch()
        os.truncate(self._image, size_bytes)
        subprocess.run(["/sbin/mkfs.ext4", "-q", "-m0", "-b4096", self._image], check=True)
        self._mount()

    def _mount(self) -> None:
        # `mount -o loop` would take the file's old device, and with that device the dead file system.
        self._device = subprocess.check_output(["/sbin/losetup", "--find", "--show", self._image], text=True).strip()
        try:
            subprocess.run(["mount", self._device, self.directory], check=True)
        finally:
            subprocess.run(["/sbin/losetup", "--detach", self._device], check=True)  # which waits for the last unmount

    def unmount(self) -> None:
        subprocess.run(["umount", "--lazy", self.directory], check=True)

    def _require_mount(self) -> None:
        """Without its mount the directory is on the machine's own disk, which a fault would stop."""
        if not self.directory.is_mount():
            raise OSError(f"{self.directory} is not mounted")

    @contextlib.contextmanager
    def hang(self) -> Generator[None]:
        """Let every write wait until the block ends. No signal ends such a wait."""
        self._require_mount()
        subprocess.run(["/sbin/fsfreeze", "--freeze", self.directory], check=True)
        self.is_hanging = True
        try:
            yield
        finally:
            subprocess.run(["/sbin/fsfreeze", "--unfreeze", self.directory], check=True)
            self.is_hanging = False

    def cut_power(self) -> None:
        """Drop all that the kernel has not written yet. Every later write fails, until `restore_power`."""
        self._require_mount()
        descriptor = os.open(self.directory, os.O_RDONLY)
        try:
            fcntl.ioctl(descriptor, EXT4_IOC_SHUTDOWN, struct.pack("I", EXT4_GOING_FLAGS_NOLOGFLUSH))
        finally:
            os.close(descriptor)

    def restore_power(self) -> None:
        """Mount what has reached the disk, which replays the journal."""
        self._shrink_device()
        self.unmount()
        self._mount()

    def _shrink_device(self) -> None:
        """Another mount namespace may still hold the dead file system, which must never write to the file again."""
        status = bytearray(LOOP_INFO_BYTES)
        with open(self._device, "rb") as device:
            fcntl.ioctl(device, LOOP_GET_STATUS64, status)
            struct.pack_into("Q", status, SIZE_LIMIT_OFFSET_BYTES, UNUSED_BYTES)
            fcntl.ioctl(device, LOOP_SET_STATUS64, status)
