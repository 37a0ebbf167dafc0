"""The local image stores: layers keyed by content digest and unpacked once, and the images that containers use.

    lock  unpack.lock        `lock` is held briefly. All unpacks share `unpack.lock`. Both use flock, which works
                             across processes and threads and is released when the holder dies
    layers/ALGORITHM-HEX/    fs/ (the files) and layer.json (metadata, see unpack.Unpacked)
    s/NUMBER                 a short symlink to a layer's fs/, because mount options must fit in one page
    images/HEX.json          configuration and layers; the mtime is the image's last use
    names/DIGEST.json        reference -> image
    holds/CONTAINER          the image that a container uses
    staging/                 unfinished work; emptied at startup
    staging/NAME/needs       the layers of an image that is being added, which no collection may remove

Everything under its final name is complete, because it was synced before the rename.

An agent has a store for each team, and one for all work without a team. Teams share no store. A layer is found by its
digest alone, so a team could name another's private layer in an image of its own.

A layer is stored as soon as it is complete, and the image's record with the first one. So the layers of a pull that has
failed serve the next pull, and are evicted like any unused image. Only a complete image gets a name.
"""

import contextlib
import fcntl
import hashlib
import os
import sys
import tempfile
import threading
import uuid
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from pathlib import Path

import msgspec

from mesos_actor.isolation.disk.fullness import spare_bytes
from mesos_actor.isolation.disk.space import space_of, sync_file_system
from mesos_actor.isolation.host_paths.rights import AGENTS_RULES, ReadRules
from mesos_actor.isolation.images.blob import UnpackLimits, checked_digest
from mesos_actor.isolation.images.errors import ImageError, ImageTooLarge, from_os_error
from mesos_actor.isolation.images.layer_fetches import Claims, Destination, LayerFetches
from mesos_actor.isolation.images.logins import Login, fingerprint
from mesos_actor.isolation.images.manifest import ImageConfig
from mesos_actor.isolation.images.registry import RegistryOptions, RegistrySource
from mesos_actor.isolation.images.rootfs import RootfsPlan, StoredLayer
from mesos_actor.isolation.images.source import ImageSource, LayerBlob, Resolved, disk_source
from mesos_actor.isolation.images.tar import ByteSource
from mesos_actor.isolation.images.unpack import LayerRequest, Unpack, Unpacked, checked_record_bytes, unpack_here
from mesos_actor.isolation.inside import closed_after, remove_all
from mesos_actor.isolation.pipeline.fetch_context import current_context
from mesos_actor.isolation.pipeline.helper_process import FetchError
from mesos_actor.isolation.pipeline.paths import directory_name
from mesos_actor.protocol.messages.values import ContainerSpec
from mesos_actor.protocol.space import UNLIMITED_BYTES, fit_error
from mesos_actor.protocol.validation.image_reference import parse_image_reference
from mesos_actor.runtime.storage.checksummed import Unusable, seal, unseal
from mesos_actor.runtime.store import sync_directory

IMAGES_MAX_BYTES = 100 << 30
"""The total size of images above which unused ones are evicted, least recently used first.
(AgentSettings.images_max_bytes)
"""
DISK_SHARE = 4
"""The divisor of the file system's size that gives a second limit on the total size of images."""


class ImageFacts(msgspec.Struct, frozen=True):
    """The facts about a stored image that decide its eviction: its layers, its last use, and whether a container holds
    it.
    """

    image_id: str
    layers: tuple[str, ...]
    used_ns: int
    """When the image was last used."""
    held: bool


def to_remove(
    images: Iterable[ImageFacts], sizes: Mapping[str, int], max_bytes: int
) -> tuple[list[str], list[str], int]:
    """The (images, layers, bytes) to remove to get down to `max_bytes`. Held images are never removed.

    `sizes` has the bytes of each layer. The least recently used image is removed first, and a layer with its last
    image. Unreferenced layers are always removed.
    """
    images = list(images)
    uses = Counter(diff_id for image in images for diff_id in set(image.layers))
    unused = [diff_id for diff_id in sizes if not uses[diff_id]]
    left_bytes = sum(sizes.values()) - sum(sizes[diff_id] for diff_id in unused)
    gone = []
    for image in sorted(images, key=lambda image: (image.used_ns, image.image_id)):
        if left_bytes <= max_bytes:
            break
        if image.held:
            continue
        gone.append(image.image_id)
        for diff_id in sorted(set(image.layers)):
            uses[diff_id] -= 1
            if not uses[diff_id] and diff_id in sizes:
                unused.append(diff_id)
                left_bytes -= sizes[diff_id]
    return gone, unused, sum(sizes[diff_id] for diff_id in unused)


def fair_level(sizes_bytes: Iterable[int], max_bytes: int) -> int:
    """The largest size to which the larger stores must shrink so that all fit into `max_bytes` (max-min fairness)."""
    sizes = sorted(sizes_bytes, reverse=True)
    left_bytes = max_bytes
    while sizes and sizes[-1] * len(sizes) <= left_bytes:
        left_bytes -= sizes.pop()
    return left_bytes // len(sizes) if sizes else max_bytes


LAYERS_AT_A_TIME = 3
"""The most layers that one pull from a registry fetches at a time, as in Docker."""
MAX_REFUSALS = 100
"""The most images that a store remembers as too large."""
MAX_NAMES = 100_000
"""The most image names in one store."""
_MAGIC = b"mactimg\n"
_VERSION = 1
_UNPACKING = "unpack.lock"
_NEEDS = "needs"


class StoredImage(msgspec.Struct, frozen=True):
    """The record of an image in the local image store."""

    image_id: str
    config: ImageConfig
    layers: tuple[str, ...]
    """Diff ids, lowest first."""
    size_bytes: int
    """The image's size; 0 until the image is complete."""


class _LayerRecord(msgspec.Struct, frozen=True):
    diff_id: str
    number: int
    unpacked: Unpacked


class _Name(msgspec.Struct, frozen=True):
    reference: str
    image_id: str


class Collected(msgspec.Struct, frozen=True):
    """The result of a garbage collection of an image store."""

    images: tuple[str, ...]
    freed_bytes: int
    left_bytes: int


class ImageStore:
    """A store of unpacked container images on the agent's disk, with LRU eviction; see the module docstring.
    Thread-safe. Methods may block on disk, `add` also on the network.
    """

    def __init__(
        self,
        root: Path,
        limits: UnpackLimits | None = None,
        max_image_bytes: int = IMAGES_MAX_BYTES,
        unpack: Unpack = unpack_here,
        left_out: Callable[[str, Mapping[str, int]], None] | None = None,
    ) -> None:
        """`left_out` is called when unpacking skipped something, with the image name, what was skipped and how
        often."""
        self._left_out = left_out
        self._unpack_layer = unpack
        self._root = root.absolute()
        self._limits = msgspec.structs.replace(limits or UnpackLimits(), max_bytes=max_image_bytes)
        self.max_image_bytes = max_image_bytes
        self._claims = Claims()
        #: Why the latest images that were too large were refused, by reference and layers.
        self._refusals: dict[tuple[str, tuple[LayerBlob, ...]], str] = {}

    def open(self) -> None:
        """Create missing directories and remove leftovers of a crash. Raises ImageError."""
        try:
            self._root.mkdir(mode=0o700, parents=True, exist_ok=True)
            self._root.chmod(0o700)  # the store contains setuid files, so keep other users out
            for name in ("layers", "s", "images", "names", "holds", "staging"):
                (self._root / name).mkdir(mode=0o700, exist_ok=True)
            if_unused = fcntl.LOCK_EX | fcntl.LOCK_NB
            with contextlib.suppress(BlockingIOError), self._locked(_UNPACKING, if_unused), self._locked():
                for left in (self._root / "staging").iterdir():
                    remove_all(left)
                for link in (self._root / "s").iterdir():
                    if not link.exists():
                        link.unlink()
        except OSError as error:
            raise from_os_error(f"image store {self._root}: cannot be used", error) from None

    # -- locks ------------------------------------------------------------------------------------------------------

    @contextlib.contextmanager
    def _locked(self, name: str = "lock", operation: int = fcntl.LOCK_EX) -> Iterator[None]:
        """Hold the lock `name`. With LOCK_NB, raises BlockingIOError while another holds it."""
        with closed_after(os.open(self._root / name, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)) as descriptor:
            fcntl.flock(descriptor, operation)
            yield

    # -- finding ----------------------------------------------------------------------------------------------------

    def find(self, reference: str) -> StoredImage | None:
        """The image that was last stored under this name, if it is still here."""
        name = self._read(self._name_path(reference), _Name)
        return None if name is None or name.reference != reference else self.get(name.image_id)

    def get(self, image_id: str) -> StoredImage | None:
        """The image with this id, if it and all its layers are stored."""
        image = self._read(self._image_path(image_id), StoredImage)
        if image is None or any(self._layer(diff_id) is None for diff_id in image.layers):
            return None
        return image

    def _read[T](self, path: Path, kind: type[T]) -> T | None:
        """Read a record. Returns None if it is missing or unreadable; it is then recreated."""
        try:
            return msgspec.json.decode(unseal(_MAGIC, _VERSION, path.read_bytes()), type=kind)
        except OSError, Unusable, msgspec.MsgspecError, UnicodeDecodeError:
            return None

    def _is_here(self, image_id: str) -> bool:
        try:
            return self._image_path(image_id).exists()
        except ImageError:
            return False

    def _layer(self, diff_id: str) -> _LayerRecord | None:
        folder = self._layer_path(diff_id)
        record = self._read(folder / "layer.json", _LayerRecord)
        return record if record is not None and record.diff_id == diff_id and (folder / "fs").is_dir() else None

    def _layer_path(self, diff_id: str) -> Path:
        return self._root / "layers" / checked_digest(diff_id, "layer").replace(":", "-")

    def _image_path(self, image_id: str) -> Path:
        return self._root / "images" / f"{checked_digest(image_id, 'image').replace(':', '-')}.json"

    def _name_path(self, reference: str) -> Path:
        return self._root / "names" / f"{hashlib.sha256(reference.encode(errors='replace')).hexdigest()}.json"

    # -- adding -----------------------------------------------------------------------------------------------------

    def add(
        self, source: ImageSource, reference: str, key: str = "", origin: str = "", at_a_time: int = 1
    ) -> StoredImage:
        """Store the image from `source` as `reference` followed by `key`, reading `at_a_time` missing layers at once.

        A layer that another `add` is reading from the same `origin` is waited for. The thread's FetchContext shows the
        progress, and can cancel. Raises ImageError.
        """
        what = f"image {reference!r}"
        short_name, _, _ = reference.partition("@sha")
        context = current_context()
        try:
            with context.fetching(f"pulling the image {short_name}") as progress:
                found = context.retry(source.resolve)
                with self._refusing_once(found, reference), self._staging() as staging:
                    destination = Destination(self._claims, self._has_layer, partial(self._unpack, staging, what))
                    fetches = LayerFetches(source, origin, destination, progress, at_a_time)
                    image = self._add_layers(found, fetches, staging, reference)
                    self._commit_image(image, reference + key, staging)
                    return image
        except FetchError as error:
            raise ImageError(f"{what}: {error}", error.full) from None
        except OSError as error:
            raise from_os_error(what, error) from None
        finally:
            source.close()

    def add_name(self, image: StoredImage, reference: str) -> None:
        """Let `find` return a stored image for this name too. Raises ImageError."""
        if self._read(self._name_path(reference), _Name) == _Name(reference, image.image_id):
            return
        try:
            with self._staging() as staging:
                self._commit_image(image, reference, staging)
        except OSError as error:
            raise from_os_error("the image's name", error) from None

    def _has_layer(self, diff_id: str) -> bool:
        return self._layer(diff_id) is not None

    @contextlib.contextmanager
    def _refusing_once(self, found: Resolved, reference: str) -> Iterator[None]:
        """Remember an image that proves too large, so that its other tasks fetch nothing, and drop its layers."""
        if refusal := self._refusals.get((reference, found.layers)):
            raise ImageTooLarge(refusal)
        try:
            yield
        except ImageTooLarge as error:
            with self._locked():
                self._refusals[reference, found.layers] = str(error)
                if len(self._refusals) > MAX_REFUSALS:
                    del self._refusals[next(iter(self._refusals))]
                record = self._read(self._image_path(found.image_id), StoredImage)
                if record is not None and not record.size_bytes:
                    self._image_path(found.image_id).unlink()
            self.collect(sys.maxsize)
            raise

    def _add_layers(self, found: Resolved, fetches: LayerFetches, staging: Path, reference: str) -> StoredImage:
        diff_ids = tuple(checked_digest(layer.diff_id, "layer") for layer in found.layers)
        unfinished = StoredImage(found.image_id, found.config, diff_ids, 0)
        with self._locked():
            (staging / _NEEDS).write_text(" ".join(diff_ids))

        size_bytes = self._checked_size_bytes(found, {}, reference)
        missing = {layer.diff_id: layer for layer in found.layers if not self._has_layer(layer.diff_id)}
        needed_bytes = sum(max(0, layer.size_bytes) for layer in missing.values())  # unpacked, they are larger
        if error := fit_error(needed_bytes, spare_bytes(space_of(self._root), low_bytes=0)):
            text = f"image {reference!r}: the host's disk has no space for it: at least {error}"
            raise ImageError(text, full=True, wanted_bytes=needed_bytes)

        skipped = Counter[str]()
        with contextlib.closing(fetches.run(list(missing.values()))) as batches:
            for new in batches:
                size_bytes = self._checked_size_bytes(found, new, reference)
                if new:
                    self._commit_layers(new, unfinished, staging)
                for unpacked in new.values():
                    skipped.update(unpacked.skipped)

        if skipped and self._left_out is not None:
            self._left_out(reference, skipped)
        return msgspec.structs.replace(unfinished, size_bytes=size_bytes)

    def _checked_size_bytes(self, found: Resolved, new: Mapping[str, Unpacked], reference: str) -> int:
        """Return the image's size, in which a missing layer counts as its download. Raises ImageError."""
        size_bytes = record_bytes = 0
        for layer in found.layers:
            known = self._layer(layer.diff_id)
            unpacked = known.unpacked if known else new.get(layer.diff_id)
            if unpacked is None:
                size_bytes += max(0, layer.size_bytes)
            else:
                size_bytes += unpacked.size_bytes
                record_bytes = checked_record_bytes(unpacked, f"image {reference!r}", record_bytes)

        what = f"image {reference!r}"
        needs = f"it needs at least {size_bytes >> 20:,} MiB"
        if size_bytes > self.max_image_bytes:
            raise ImageTooLarge(f"{what}: more than {self.max_image_bytes} bytes (see images_max_bytes); {needs}")
        if error := fit_error(size_bytes, space_of(self._root).size_bytes or UNLIMITED_BYTES):
            raise ImageError(f"{what}: it is larger than the agent's whole disk: at least {error}")
        return size_bytes

    @contextlib.contextmanager
    def _staging(self) -> Iterator[Path]:
        with self._locked(_UNPACKING, fcntl.LOCK_SH):
            staging = Path(tempfile.mkdtemp(dir=self._root / "staging"))
            try:
                yield staging
            finally:
                remove_all(staging)

    def _unpack(self, staging: Path, image: str, stream: ByteSource, layer: LayerBlob) -> Unpacked:
        what = f"{image}: layer {layer.diff_id[:19]}"
        files = staging / layer.diff_id.replace(":", "-") / "fs"
        files.mkdir(parents=True, mode=0o700)
        request = LayerRequest(
            what=what,
            path=str(files),
            digest=layer.digest,
            size_bytes=layer.size_bytes,
            diff_id=layer.diff_id,
            limits=self._limits,
        )
        return self._unpack_layer(stream, request)

    def _commit_layers(self, new: Mapping[str, Unpacked], image: StoredImage, staging: Path) -> None:
        """Give the staged layers their final names, and the image a record that keeps them."""
        sync_file_system(staging)  # outside the lock, which every launch needs
        with self._locked():
            if not self._is_here(image.image_id):
                self._write(self._image_path(image.image_id), image, staging)
            for diff_id, unpacked in new.items():
                # A layer that another origin has delivered meanwhile may be mounted already, and must stay.
                if not self._has_layer(diff_id):
                    self._commit_layer(diff_id, unpacked, staging)
            sync_directory(self._root / "layers")

    def _commit_layer(self, diff_id: str, unpacked: Unpacked, staging: Path) -> None:
        final = self._layer_path(diff_id)
        number = 1
        for link in (self._root / "s").iterdir():
            number = max(number, int(link.name) + 1)
            if link.readlink().parent.name == final.name:
                link.unlink()  # left by a damaged layer

        # The link comes first: after a crash, `open` removes a link without a layer.
        self._write(staging / final.name / "layer.json", _LayerRecord(diff_id, number, unpacked), staging)
        (self._root / "s" / str(number)).symlink_to(f"../layers/{final.name}/fs")
        sync_directory(self._root / "s")
        if final.exists():  # the layer exists, but its record is unreadable
            final.rename(staging / f"damaged-{final.name}")
        (staging / final.name).rename(final)

    def _commit_image(self, image: StoredImage, reference: str, staging: Path) -> None:
        with self._locked():
            is_new = not self._name_path(reference).exists()
            if is_new and sum(1 for _ in (self._root / "names").iterdir()) >= MAX_NAMES:
                raise ImageError(f"image store {self._root}: {MAX_NAMES} names, its bound; collect what is not used")
            self._write(self._image_path(image.image_id), image, staging)
            self._write(self._name_path(reference), _Name(reference, image.image_id), staging)

    def _write(self, path: Path, record: msgspec.Struct, staging: Path) -> None:
        new = staging / path.name
        with new.open("wb") as file:
            file.write(seal(_MAGIC, _VERSION, msgspec.json.encode(record)))
            file.flush()
            os.fsync(file.fileno())
        new.rename(path)
        sync_directory(path.parent)

    # -- using ------------------------------------------------------------------------------------------------------

    def hold(self, image_id: str, container_id: str) -> RootfsPlan | None:
        """Protect the image from collection until `release`, even across restarts. Returns its root file system plan,
        or None if the image is not stored."""
        with self._locked():
            image = self._read(self._image_path(image_id), StoredImage)
            records = [self._layer(diff_id) for diff_id in image.layers] if image else []
            if image is None or None in records:
                return None
            path = self._root / "holds" / directory_name("container_id", container_id)
            path.write_text(image_id)
            os.utime(self._image_path(image_id))
            return RootfsPlan(
                str(self._root),
                tuple(StoredLayer(f"s/{record.number}", record.unpacked) for record in records if record),
            )

    def release(self, container_id: str) -> None:
        """Release the container's image. Call after the container and its mounts are gone."""
        with self._locked():
            (self._root / "holds" / directory_name("container_id", container_id)).unlink(missing_ok=True)

    def release_others(self, container_ids: set[str]) -> list[str]:
        """After a restart, release the holds of all containers not in `container_ids`. Returns those that hold one."""
        kept = {directory_name("container_id", container_id): container_id for container_id in container_ids}
        with self._locked():
            for path in (holds := list((self._root / "holds").iterdir())):
                if path.name not in kept:
                    path.unlink()
        return [kept[path.name] for path in holds if path.name in kept]

    # -- collecting -------------------------------------------------------------------------------------------------

    def collect(self, max_bytes: int) -> Collected:
        """Evict least recently used images, except held ones, until the total is at most `max_bytes`. Always removes
        unreferenced layers. The layers of an image that is being added count as held."""
        trash: list[Path] = []
        with self._locked(_UNPACKING, fcntl.LOCK_SH):
            try:
                with self._locked():
                    return self._collect(max_bytes, trash)
            finally:
                for folder in trash:
                    remove_all(folder)

    def size_bytes(self) -> int:
        """The unpacked size of all layers."""
        with self._locked():
            _, layers = self._facts()
        return sum(layers.values())

    def _unfinished_images(self) -> Iterator[ImageFacts]:
        for staging in (self._root / "staging").iterdir():
            with contextlib.suppress(FileNotFoundError):  # it has just ended, or is a collection's
                yield ImageFacts("", tuple((staging / _NEEDS).read_text().split()), 0, held=True)

    def _facts(self) -> tuple[list[ImageFacts], dict[str, int]]:
        held = {path.read_text(errors="replace") for path in (self._root / "holds").iterdir()}
        all_held = any(not self._is_here(image_id) for image_id in held)  # a damaged hold could mean any image
        images = list(self._unfinished_images())
        for path in (self._root / "images").iterdir():
            image = self._read(path, StoredImage)
            if image is not None:
                used_ns = path.stat().st_mtime_ns
                is_held = all_held or image.image_id in held
                images.append(ImageFacts(image.image_id, image.layers, used_ns, is_held))
            else:
                path.unlink()  # outdated or damaged; recreated on demand
        layers = {}
        for folder in (self._root / "layers").iterdir():
            record = self._read(folder / "layer.json", _LayerRecord)
            layers[folder.name.replace("-", ":", 1)] = record.unpacked.size_bytes if record else 0
        return images, layers

    def _collect(self, max_bytes: int, trash: list[Path]) -> Collected:
        """Adds to `trash` what the caller must delete. Creates nothing, since the disk may be full."""
        images, layers = self._facts()
        gone, unused, freed_bytes = to_remove(images, layers, max_bytes)
        for image_id in gone:
            self._image_path(image_id).unlink()
        if gone:
            for path in (self._root / "names").iterdir():
                name = self._read(path, _Name)
                if name is None or name.image_id in gone:
                    path.unlink()
            sync_directory(self._root / "images")
        for diff_id in unused:
            folder = self._layer_path(diff_id)
            record = self._read(folder / "layer.json", _LayerRecord)
            if record is not None:
                (self._root / "s" / str(record.number)).unlink(missing_ok=True)
            trash.append(folder.rename(self._root / "staging" / uuid.uuid4().hex))
        left_bytes = sum(layers.values()) - freed_bytes
        return Collected(tuple(gone), freed_bytes, left_bytes)


_TEAMS = "teams"


class ImageCaches:
    """All image stores of an agent: `root`, and `root/teams/DIGEST` for each team. `make` constructs each. Thread-safe.
    Methods may block on the disk, and raise ImageError or OSError.
    """

    def __init__(self, root: Path, make: Callable[[Path], ImageStore]) -> None:
        self._root = root
        self._make = make
        self._lock = threading.Lock()
        self._stores: dict[Path, ImageStore] = {}
        #: The size of each store at its latest collection.
        self._sizes_bytes: dict[ImageStore, int] = {}

    def open(self) -> None:
        """Open the existing stores."""
        for path in (self._root, *(self._root / _TEAMS).glob("*")):
            self._at(path)

    def of(self, team_name: str) -> ImageStore:
        """Return the team's store, after creating it if needed. An empty name means no team."""
        digest = hashlib.sha256(team_name.encode(errors="replace")).hexdigest()[:32]
        return self._at(self._root / _TEAMS / digest if team_name else self._root)

    def _at(self, path: Path) -> ImageStore:
        with self._lock:
            if path not in self._stores:
                store = self._make(path)
                store.open()
                self._stores[path] = store
            return self._stores[path]

    def all(self) -> list[ImageStore]:
        """The open stores."""
        with self._lock:
            return list(self._stores.values())

    def collect(self, used: ImageStore, max_bytes: int) -> list[Collected]:
        """Evict unused images until all stores together have at most `max_bytes` and their share of the disk, from
        the largest stores. No store loses an image while it has at most an equal part.

        `used` is the store that may have grown."""
        max_bytes = min(max_bytes, space_of(self._root).size_bytes // DISK_SHARE or max_bytes)
        stores = self.all()
        results = []

        def collect(store: ImageStore, most_bytes: int) -> None:
            results.append(collected := store.collect(most_bytes))
            self._sizes_bytes[store] = collected.left_bytes

        for store in stores:
            if store is used or store not in self._sizes_bytes:
                collect(store, max_bytes)
        level_bytes = fair_level([self._sizes_bytes[store] for store in stores], max_bytes)
        for store in stores:
            if len(stores) > 1 and self._sizes_bytes[store] > level_bytes:
                collect(store, level_bytes)
        return results


def free_images(root: Path, missing_bytes: int) -> bool:
    """Evict unused images of this size in all from the stores of `ImageCaches(root)`, the largest store first. Returns
    whether any went. Raises OSError."""
    stores = map(ImageStore, (root, *(root / _TEAMS).glob("*")))
    sizes_bytes = {store: store.size_bytes() for store in stores}
    freed_bytes = 0
    for store in sorted(sizes_bytes, key=sizes_bytes.__getitem__, reverse=True):
        if freed_bytes < missing_bytes:
            freed_bytes += store.collect(max(0, sizes_bytes[store] - (missing_bytes - freed_bytes))).freed_bytes
    return freed_bytes > 0


def find_pulled(store: ImageStore, spec: ContainerSpec, login: Login | None) -> StoredImage | None:
    """Return the stored image of a registry, if a task with `spec` and `login` may use it without asking there."""
    reference = parse_image_reference(spec.image)
    if spec.pull == "always" and not reference.digest:  # an image that is named by its digest never changes
        return None
    return store.find(str(reference) + fingerprint(login))


def provide(
    store: ImageStore,
    spec: ContainerSpec,
    registries: RegistryOptions | None = None,
    rules: ReadRules = AGENTS_RULES,
    scratch: Path | None = None,
    sandbox: str = "",
    login: Login | None = None,
) -> StoredImage:
    """Get the image named by `spec`. Host files are read as far as `rules` allow. Compressed tarballs are
    decompressed in `scratch`. Relative paths start at the task's `sandbox`. An image that was pulled with a secret
    is found only with the same `login`; for any other, the registry is asked again.

    A local image is checked every time, regardless of the policy: it may have changed, or this user may lack
    permission. Only new layers are read. Raises ImageError, or InvalidInput for an invalid name.
    """
    reference = parse_image_reference(spec.image)
    name = str(reference)
    if reference.is_on_disk:
        source = disk_source(reference, rules, str(scratch) if scratch else None, sandbox, store.max_image_bytes)
        return store.add(source, name, origin=reference.path)
    image = find_pulled(store, spec, login)
    if image is None:
        if spec.pull == "never":
            raise ImageError(f"image {spec.image!r} is not on this host, and 'pull' is 'never'")
        registry = RegistrySource(reference, registries, login=login)
        image = store.add(registry, name, fingerprint(login), reference.registry, LAYERS_AT_A_TIME)
    if reference.digest and reference.tagged_name:  # while the registry is away, a new job can name only the tag
        store.add_name(image, reference.tagged_name + fingerprint(login))
    return image
