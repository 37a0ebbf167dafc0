"""The simulated port `volumes`, whose directories survive every crash of their machine."""

from __future__ import annotations

from collections.abc import Iterator

from ...protocol.messages.base import Message
from ...protocol.messages.operations import TendVolume, VolumeDirectory, VolumeTended
from .http import AnsweringPort


class FakeVolumes(AnsweringPort):
    """`directories` maps each existing directory to the bytes in it, which a test may set."""

    def __init__(self, directories: dict[VolumeDirectory, int]) -> None:
        self._directories = directories

    def answers(self, message: Message) -> Iterator[Message]:
        if isinstance(message, TendVolume):
            if message.action == "create":
                self._directories.setdefault(message.directory, 0)
            elif message.action == "delete":
                self._directories.pop(message.directory, None)
            yield VolumeTended(message, used_bytes=self._directories.get(message.directory, 0))
