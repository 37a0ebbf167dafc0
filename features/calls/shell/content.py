"""A pickled call, as the scheduler passes it to workers."""

from __future__ import annotations

import msgspec

from ..values import Parcel, Part
from .wire import CallData

_NO_PARTS: frozenset[Part] = frozenset()


class CallContent:
    """A pickled call, and the archive of the submitter's own modules called `name`.

    `shared` is the encoded `CallData` without `arguments`, so it is equal for calls that differ only in those. Calls
    with the same `function_name` are expected to take equally long. `size_bytes` is the size of what travels with the
    call, and `parts` are what its worker fetches.
    """

    __slots__ = ("arguments", "function_name", "modules", "modules_name", "parcel", "parts", "shared", "size_bytes")

    def __init__(
        self,
        parcel: Parcel,
        modules: bytes = b"",
        name: str = "",
        function_name: str = "",
        arguments: bytes = b"",
        shared: bytes = b"",
    ) -> None:
        self.parcel = parcel
        self.modules = modules
        self.modules_name = name
        self.function_name = function_name
        self.arguments = arguments
        self.parts = frozenset(parcel.manifest.parts) if parcel.blocks else _NO_PARTS
        self.size_bytes = len(parcel.manifest.inline) + len(arguments)
        self.shared = shared or self._encoded()

    @property
    def data(self) -> bytes:
        """The data of a task that runs this call."""
        return self._encoded(self.arguments) if self.arguments else self.shared

    @property
    def needs_credential(self) -> bool:
        """Whether the call holds a `ClusterHandle`."""
        return self.parcel.needs_credential

    def with_arguments(self, arguments: bytes) -> CallContent:
        """Return the same call with other pickled arguments, without copying the rest."""
        return CallContent(self.parcel, self.modules, self.modules_name, self.function_name, arguments, self.shared)

    def for_lane_task(self) -> CallContent:
        """Return the content of a lane task for calls with the same modules, and with no other parts."""
        manifest = msgspec.structs.replace(self.parcel.manifest, inline=b"")
        data = msgspec.msgpack.encode(CallData(manifest=manifest, is_lane_task=True))
        return CallContent(Parcel(manifest, self.parcel.blocks), self.modules, self.modules_name, shared=data)

    def runs_on(self, lane_task: CallContent) -> bool:
        """Whether a lane task with that content has the files that this call needs."""
        return self.parts <= lane_task.parts and self.modules_name == lane_task.modules_name

    def _encoded(self, arguments: bytes = b"") -> bytes:
        if self.parts:
            return msgspec.msgpack.encode(CallData(b"", self.parcel.manifest, arguments))
        return msgspec.msgpack.encode(CallData(self.parcel.manifest.inline, None, arguments))
