"""The simulated `disk` port. Free space depends on the fault plan and on what containers have written."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from ...isolation.disk.fullness import FULL_LOOK_S, Lacking, Space, lacking
from ...protocol.ids import Address, ContainerId, Principal, local
from ...protocol.messages.base import Message
from ...protocol.messages.containers import (
    DiskSpace,
    LookAtDisk,
    MeasureSandboxes,
    SandboxSize,
    SandboxSizes,
)
from ...protocol.ownership import LOCAL
from ...protocol.ports import Outlet

LOW_BYTES = 1 << 30
_LOOK_US = int(FULL_LOOK_S * 1_000_000)


class FakeDisk:
    """Reports disk usage. `space` returns the free space, and `written` and `files` the usage per sandbox. Call `look`
    after a change, because the port polls only while the disk is full."""

    def __init__(
        self,
        space: Callable[[], Space],
        listener: Address = local("agent"),  # noqa: B008 (a constant string)
        written: Callable[[], Mapping[ContainerId, int]] = dict,
        files: Callable[[], Mapping[ContainerId, int]] = dict,
    ) -> None:
        self._space = space
        self._listener = listener
        self._written, self._files = written, files
        self._lacking: Lacking = ""
        self._waits = self._closed = False

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet
        self.look()

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if isinstance(message, MeasureSandboxes) and principal == LOCAL:
            written, files = self._written(), self._files()
            sizes = (
                SandboxSize(name, written.get(name, 0), 1 + files.get(name, 0), "all of it")
                for _, name in message.containers
            )
            self._outlet.send(sender, SandboxSizes(tuple(sizes)))
        elif isinstance(message, LookAtDisk) and principal == LOCAL:
            self.look(asked=True)
        else:
            self._outlet.log("unexpected_message", level="warning", kind=type(message).__name__, sender=sender)

    def on_flush(self) -> None:
        """Do nothing: no messages are buffered."""

    def close(self) -> None:
        self._closed = True

    def look(self, asked: bool = False) -> None:
        """Report the disk state if it has changed or the disk is full. While it is full, check again soon."""
        was = self._lacking
        self._lacking, missing = lacking(space := self._space(), LOW_BYTES, was)
        if self._lacking or was or asked:
            text = f"the disk {'is full' if self._lacking else 'has room again'}: {space.free_bytes} bytes are free"
            missing_bytes, missing_inodes = (0, missing) if self._lacking == "inodes" else (missing, 0)
            self._outlet.send(
                self._listener, DiskSpace(space.free_bytes, missing_bytes, self._lacking, missing_inodes, text)
            )
        if self._lacking and not self._waits:
            self._waits = True
            self._outlet.call_later(_LOOK_US, self._look_again)

    def _look_again(self) -> None:
        self._waits = False
        if not self._closed:
            self.look()
