"""A pickled call, as the scheduler passes it to workers."""

from collections.abc import Sequence
from typing import Any
lazy from concurrent.futures import Future

import msgspec

from mesos_actor.features.calls.wire import CallData
from mesos_actor.features.workers.values import Block, Holder, Keeping, Parcel, Part

_NO_PARTS: frozenset[Part] = frozenset()


class CallContent:
    """A pickled call, and the archive of the submitter's own modules called `name`.

    `shared` is the encoded `CallData` without `arguments`, so it is equal for calls that differ only in those. Calls
    with the same `function_name` are expected to take equally long. `size_bytes` is the size of what travels with the
    call, and `parts` are what its worker fetches; `kept` are those of them that come from other workers. A call with
    `inputs` waits for these futures. For `keeping` and `is_copy`, see `CallData`.
    """

    __slots__ = (
        *("arguments", "function_name", "inputs", "is_copy", "keeping", "kept"),
        *("modules", "modules_name", "parcel", "parts", "shared", "size_bytes"),
    )

    def __init__(
        self,
        parcel: Parcel,
        modules: bytes = b"",
        name: str = "",
        function_name: str = "",
        arguments: bytes = b"",
        shared: bytes = b"",
        *,
        inputs: Sequence[Future[Any]] = (),
        keeping: Keeping | None = None,
        is_copy: bool = False,
    ) -> None:
        self.parcel = parcel
        self.modules = modules
        self.modules_name = name
        self.function_name = function_name
        self.arguments = arguments
        self.inputs = inputs
        self.keeping = keeping
        self.is_copy = is_copy
        self.parts = _NO_PARTS
        self.kept: Sequence[Part] = ()
        if parcel.blocks:
            self.parts = frozenset(parcel.manifest.parts)
            self.kept = [block.part for block in parcel.blocks if block.is_kept]
        self.size_bytes = len(parcel.manifest.inline) + len(arguments)
        self.shared = shared or self._encoded(b"", ())

    @property
    def data(self) -> bytes:
        """The data of a task that runs this call."""
        return self.encode() if self.arguments else self.shared

    @property
    def needs_credential(self) -> bool:
        """Whether the call holds a `ClusterHandle`."""
        return self.parcel.needs_credential

    def with_arguments(self, arguments: bytes) -> CallContent:
        """Return the same call with other pickled arguments, without copying the rest."""
        return CallContent(
            self.parcel, self.modules, self.modules_name, self.function_name, arguments, self.shared, inputs=self.inputs
        )

    def with_keeping(self, keeping: Keeping) -> CallContent:
        """Return the same call for `keep`."""
        return self._changed(self.parcel, keeping, self.inputs)

    def with_parcel(self, parcel: Parcel) -> CallContent:
        """Return the same call with another pickle, which holds no futures."""
        return self._changed(parcel, self.keeping, ())

    def with_blocks(self, blocks: tuple[Block, ...]) -> CallContent:
        """Return the same call, keeping only these blocks alive."""
        return self.with_parcel(msgspec.structs.replace(self.parcel, blocks=blocks))

    def _changed(self, parcel: Parcel, keeping: Keeping | None, inputs: Sequence[Future[Any]]) -> CallContent:
        return CallContent(
            parcel, self.modules, self.modules_name, self.function_name, self.arguments, inputs=inputs, keeping=keeping
        )

    @property
    def needs_own_task(self) -> bool:
        """Whether the call must be a task, because the worker needs its result and does not see the results on the
        lane.
        """
        return self.keeping is not None or self.is_copy

    def for_lane_task(self) -> CallContent:
        """Return the content of a lane task for calls with the same modules, and with no other parts."""
        manifest = msgspec.structs.replace(self.parcel.manifest, inline=b"")
        data = msgspec.msgpack.encode(CallData(manifest=manifest, is_lane_task=True))
        return CallContent(Parcel(manifest, self.parcel.blocks), self.modules, self.modules_name, shared=data)

    def runs_on(self, lane_task: CallContent) -> bool:
        """Whether a lane task with that content has the files that this call needs."""
        has_files = self.parts <= lane_task.parts and self.modules_name == lane_task.modules_name
        return has_files and not self.needs_own_task

    def encode(self, holders: tuple[Holder, ...] = ()) -> bytes:
        """Return the data of a task that runs this call, and reads its kept parts from `holders`."""
        return self._encoded(self.arguments, holders)

    def _encoded(self, arguments: bytes, holders: tuple[Holder, ...]) -> bytes:
        manifest = self.parcel.manifest if self.parts else None
        pickled = b"" if self.parts else self.parcel.manifest.inline
        data = CallData(pickled, manifest, arguments, keeping=self.keeping, holders=holders, is_copy=self.is_copy)
        return msgspec.msgpack.encode(data)
