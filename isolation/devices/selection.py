"""Selects the host's GPUs that an agent may assign to tasks, and checks which of them are present."""

import contextlib
import threading
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

import msgspec

from mesos_actor.isolation.devices.discovery import Gpu
from mesos_actor.isolation.devices.nvidia_nodes import GpuFinder
from mesos_actor.isolation.devices.readings import read_gpus
from mesos_actor.isolation.launcher.process_tree import boot_id
from mesos_actor.isolation.pipeline.records import Assigned
from mesos_actor.protocol.messages.health import GpusCounted, GpusMeasured

ASSIGNMENTS_DIRECTORY = "gpus"
"""The folder of the work directory that records which container has which cards."""
BINDINGS_FILE = "gpu-bindings.json"
"""The file in the work directory that records which card each declared GPU is."""


class _Bindings(msgspec.Struct, frozen=True):
    """What BINDINGS_FILE holds. A reboot may give the cards other addresses, and another declaration means others."""

    boot_id: str
    count: int
    names: tuple[str, ...]
    addresses: dict[int, str]
    first_indexes: dict[int, int]


class GpuSelection:
    """The `count` GPUs that an agent declares: the first of `names`, or without names the first that `find` returns.

    A name is a PCI address, the beginning of a UUID, or an index as `nvidia-smi` shows it. Each place is bound to its
    card when that card is first seen. So a card that goes is never replaced by one that the operator has left out,
    although the indexes change. The methods block, and may be called on any thread.
    """

    def __init__(self, count: int, names: Sequence[str] = (), find: Callable[[], Sequence[Gpu]] | None = None) -> None:
        self._count = count
        self._names = tuple(names[:count])
        self._find = find or GpuFinder()
        self._lock = threading.Lock()
        #: place among the declared GPUs -> the address of its card
        self._addresses: dict[int, str] = {}
        #: place -> the index that its card had when it was bound
        self._first_indexes: dict[int, int] = {}
        self._file: Path | None = None
        self._saved_count = 0

    def remember_in(self, work_dir: Path) -> None:
        """Take over the bindings of an earlier agent, and save later ones. Call this before any other method.

        After a card has gone, nothing else tells which index that card had.
        """
        self._file = work_dir / BINDINGS_FILE
        try:
            saved = msgspec.json.decode(self._file.read_bytes(), type=_Bindings)
        except FileNotFoundError, msgspec.DecodeError:  # only a crash of the host tears the file
            return
        if (saved.boot_id, saved.count, saved.names) == (boot_id(), self._count, self._names):
            self._addresses = saved.addresses
            self._first_indexes = saved.first_indexes

    def present(self) -> tuple[Gpu, ...]:
        """Return the selected GPUs that the host has now, in the order in which they are given out."""
        return tuple(self._by_place(self._find()).values()) if self._count else ()

    def count(self, assignments: Iterable[Assigned] = ()) -> GpusCounted:
        """Return which of the selected GPUs the host has now, the names of the others, and which of the containers in
        `assignments` have lost a card."""
        found = self._find()
        cards = self._by_place(found)
        with self._lock:
            names = dict(enumerate(self._names)) | self._addresses
            lost = tuple(self._name_of(place) for place in sorted(self._addresses) if place not in cards)
            fault = next((gpu.fault for gpu in found if gpu.fault and gpu.address in self._addresses.values()), "")
        missing = tuple(names[place] for place in sorted(names) if place not in cards)

        present = {}
        for place, gpu in cards.items():
            name = self._name_of(place)
            index = _index_of(gpu, found)
            is_renumbered = name.isdecimal() and index != self._first_indexes[place]
            present[name] = (gpu.uuid or str(index)) if is_renumbered else name

        addresses = {gpu.address for gpu in found}
        stranded = tuple(held.container_id for held in assignments if not addresses.issuperset(held.names))
        return GpusCounted(len(cards), missing, present=present, stranded=stranded, lost=lost, fault=fault)

    def measure(self, assignments: Iterable[Assigned] = (), root: str = "/") -> GpusMeasured:
        """Return a reading of each selected GPU that the host has now, and which containers have which."""
        cards = self._by_place(self._find())
        names = {gpu.address: self._name_of(place) for place, gpu in cards.items()}
        readings = read_gpus(list(cards.values()), root)

        # A card that has gone keeps its address, under which there is no reading.
        assigned = {
            held.container_id: tuple(names.get(address, address) for address in held.names) for held in assignments
        }
        return GpusMeasured(dict(zip(names.values(), readings, strict=True)), assigned)

    def _name_of(self, place: int) -> str:
        return self._names[place] if self._names else str(place)

    def _by_place(self, found: Sequence[Gpu]) -> dict[int, Gpu]:
        with self._lock:
            for place in range(self._count):
                if place not in self._addresses:
                    self._bind(place, found)
            self._save()
            addresses = sorted(self._addresses.items())

        by_address = {gpu.address: gpu for gpu in found if not gpu.fault}
        return {place: by_address[address] for place, address in addresses if address in by_address}

    def _save(self) -> None:
        if self._file is None or len(self._addresses) == self._saved_count:
            return

        bindings = _Bindings(boot_id(), self._count, self._names, self._addresses, self._first_indexes)
        draft = self._file.with_suffix(".new")
        # A full disk has a problem of its own, and must not hide a lost card. The next count tries again.
        with contextlib.suppress(OSError):
            draft.write_bytes(msgspec.json.encode(bindings))
            draft.replace(self._file)
            self._saved_count = len(self._addresses)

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
                self._first_indexes[place] = _index_of(gpu, found)
                return


def _index_of(gpu: Gpu, found: Sequence[Gpu]) -> int:
    """The number that its driver gives the card."""
    return sum(other.vendor == gpu.vendor and other.address < gpu.address for other in found)


def _named(name: str, found: Sequence[Gpu]) -> Sequence[Gpu]:
    """The GPU with this name, or none."""
    if not name.isdecimal():
        return [gpu for gpu in found if gpu.address == name.lower() or (gpu.uuid and gpu.uuid.startswith(name))][:1]

    # A driver counts only its own cards. Those of the first vendor are the ones that compute.
    cards = sorted((gpu for gpu in found if gpu.vendor == found[0].vendor), key=lambda gpu: gpu.address)
    return cards[int(name) :][:1]
