"""Which of the host's GPUs an agent may give out, and which of those are there now."""

from __future__ import annotations

import threading
from collections.abc import Callable, Sequence

from ...protocol.messages.health import GpusCounted
from .discovery import Gpu, discover


class GpuSelection:
    """The `count` GPUs that an agent declares: the first of `names`, or without names the first that `find` returns.

    A name is a PCI address, the beginning of a UUID, or an index as `nvidia-smi` shows it. Each place is bound to its
    card when that card is first seen. So a card that goes is never replaced by one that the operator has left out,
    although the indexes change. The methods block, and may be called on any thread.
    """

    def __init__(self, count: int, names: Sequence[str] = (), find: Callable[[], Sequence[Gpu]] = discover) -> None:
        self._count = count
        self._names = tuple(names[:count])
        self._find = find
        self._lock = threading.Lock()
        #: place among the declared GPUs -> the address of its card
        self._addresses: dict[int, str] = {}

    def present(self) -> tuple[Gpu, ...]:
        """Return the selected GPUs that the host has now, in the order in which they are given out."""
        if not self._count:
            return ()

        found = self._find()
        with self._lock:
            for place in range(self._count):
                if place not in self._addresses:
                    self._bind(place, found)
            addresses = [self._addresses[place] for place in sorted(self._addresses)]

        by_address = {gpu.address: gpu for gpu in found}
        return tuple(by_address[address] for address in addresses if address in by_address)

    def count(self) -> GpusCounted:
        """Return how many of the selected GPUs the host has now, and the names of the others."""
        present = {gpu.address for gpu in self.present()}
        with self._lock:
            names = dict(enumerate(self._names)) | self._addresses
        missing = tuple(names[place] for place in sorted(names) if self._addresses.get(place) not in present)
        return GpusCounted(len(present), missing)

    def _bind(self, place: int, found: Sequence[Gpu]) -> None:
        candidates = found
        if self._names:
            name = self._names[place]
            # Once a card has gone, an index may mean a card that was left out.
            has_lost_card = not {gpu.address for gpu in found}.issuperset(self._addresses.values())
            candidates = () if name.isdecimal() and has_lost_card else _named(name, found)

        for gpu in candidates:
            if gpu.address not in self._addresses.values():
                self._addresses[place] = gpu.address
                return


def _named(name: str, found: Sequence[Gpu]) -> Sequence[Gpu]:
    """The GPU with this name, or none."""
    if not name.isdecimal():
        return [gpu for gpu in found if gpu.address == name.lower() or (gpu.uuid and gpu.uuid.startswith(name))][:1]

    # A driver counts only its own cards. Those of the first vendor are the ones that compute.
    cards = sorted((gpu for gpu in found if gpu.vendor == found[0].vendor), key=lambda gpu: gpu.address)
    return cards[int(name) :][:1]
