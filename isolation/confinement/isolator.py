"""The isolator that sets up a container's root file system, volumes, namespaces and privileges.

A command with a ContainerSpec gets its own mount, pid, ipc and uts namespaces, the network it requested, and Docker's
default capabilities and system call filter. It cannot gain privileges. An image becomes its root through an overlay in
its own mount namespace, so no mount remains on the host; if overlayfs cannot represent the image, it is copied. A
non-root agent does all this in a user namespace that maps the container's root to the agent's user.

Stored under `directory`: `images` (images/store.py), and `roots/<container>` with the container's writes to its root.

A container with an image also gets /etc/hosts and /etc/resolv.conf. Images leave both files to the runtime: they are
missing, empty, or those of the host that built the image. Each container gets its own copies, which it may change.

Mesos: isolators filesystem/linux, docker/runtime, volume/*, namespaces/*, linux/{capabilities,nnp,seccomp}.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from functools import partial
from pathlib import Path

import msgspec

from ...protocol.errors import InvalidInput
from ...protocol.ids import ContainerId
from ...protocol.messages.containers import LaunchContainer
from ...protocol.messages.values import ContainerSpec
from ...protocol.messages.values import Volume as HostVolume
from ...protocol.validation import capabilities
from ...protocol.validation.container import DOCKER
from ...protocol.validation.image_reference import parse_image_reference
from ...protocol.validation.network import BRIDGE, DEFAULT_SUBNET
from ..images.errors import ImageError
from ..images.logins import login_of
from ..images.manifest import resolve_user, run_in_image
from ..images.registry import RegistryOptions
from ..images.rootfs import RootfsPlan, StoredLayer, copy_rootfs, is_in, text_of
from ..images.store import IMAGES_MAX_BYTES, MAX_IMAGE_BYTES, ImageCaches, ImageStore, provide
from ..images.unpack import Unpacked, unpack_in_helper
from ..inside import remove_all
from ..network.isolator import RESOLVER, Joined
from ..outlet import Outlet, connecting_from
from ..pipeline.command import CommandError, as_host_user, directory_of, host_identity, owner_of
from ..pipeline.fetch import AnyReader, Hidden, PrivateReader
from ..pipeline.isolator import BaseIsolator, Contribution, IsolatorContext, IsolatorError
from ..pipeline.paths import SANDBOX_INSIDE, directory_name
from ..pipeline.volumes import hand_over, source_of
from .plan import MAX_OPTION_BYTES, Confinement, Overlay, User, Volume, fields_of

HOSTS = "/etc/hosts"
LOCALHOST = b"127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n"


def name_volumes(plan: Confinement, directory: Path, host: Path = Path("/")) -> tuple[Volume, ...]:
    """Write the files into `directory` and return their volumes. Omits a file that a volume of `plan` provides. `host`
    is the host's root. Raises OSError."""
    volumes = []
    for target, content in _contents(plan, host):
        if not content or any(Path(target).is_relative_to(volume.target) for volume in plan.volumes):
            continue
        copy = directory / Path(target).name
        copy.write_bytes(content)
        copy.chmod(0o644)
        volumes.append(Volume(source=str(copy), target=target, read_only=plan.read_only_root))
    return tuple(volumes)


def _contents(plan: Confinement, host: Path) -> Iterator[tuple[str, bytes]]:
    own = f"127.0.1.1\t{plan.hostname}\n".encode() if plan.hostname else b""
    if plan.network == "host":
        yield HOSTS, own + (_read(host, HOSTS) or LOCALHOST)
        yield RESOLVER, _read(host, RESOLVER)
    elif plan.network == "join":
        # The host's name must still lead to the host. The network isolator gives the resolver.
        yield HOSTS, LOCALHOST + own
    else:
        yield HOSTS, LOCALHOST + f"127.0.1.1\t{plan.hostname or socket.gethostname()}\n".encode()


def _read(host: Path, path: str) -> bytes:
    try:
        return (host / path.lstrip("/")).read_bytes()
    except FileNotFoundError:
        return b""


MAX_ACCOUNTS_BYTES = 1 << 20
"""Maximum bytes read from an image's /etc/passwd and /etc/group."""
NETWORKS = {"host": "host", "own": "loopback", "none": "none", BRIDGE: "join"}


class RootIsolator(BaseIsolator):
    """Confines containers. Volumes must be under one of the host directories `volume_roots`. `confine_all` also
    confines commands without a ContainerSpec. `joined` returns a bridged container's network, and is None if the agent
    has no bridge. `user_id` defaults to the agent's. A private launch cannot load an image from `hidden`, and
    a team's cannot pull from `container_subnet`. `outlet` is `NetworkIsolator.outlet`."""

    name = "root"
    makes_containers = True

    def __init__(
        self,
        directory: Path,
        volume_roots: Sequence[str] = (),
        *,
        confine_all: bool = False,
        images_max_bytes: int = IMAGES_MAX_BYTES,
        registries: RegistryOptions | None = None,
        auth_file: Path | None = None,
        user_id: int | None = None,
        joined: Callable[[ContainerId], Joined | None] | None = None,
        hidden: tuple[Hidden, ...] = (),
        container_subnet: str = DEFAULT_SUBNET,
        outlet: Callable[[LaunchContainer], AbstractContextManager[Outlet | None]] = lambda _: nullcontext(),
    ) -> None:
        self._roots = directory / "roots"
        # A single larger image would evict all others and still exceed the limit.
        max_image_bytes = min(MAX_IMAGE_BYTES, images_max_bytes)
        make = partial(ImageStore, max_image_bytes=max_image_bytes, unpack=unpack_in_helper, left_out=self._log_skipped)
        self._caches = ImageCaches(directory / "images", make)
        #: The store in which each container holds its image.
        self._holds: dict[str, ImageStore] = {}
        self._volume_roots = tuple(volume_roots)
        self._confine_all = confine_all
        self._images_max_bytes = images_max_bytes
        self._registries = registries or RegistryOptions()
        self._auth_file = auth_file
        self._subnet = container_subnet
        self._rootless = (os.geteuid() if user_id is None else user_id) != 0
        self._joined = joined
        self._outlet = outlet
        self._hidden = hidden

    def start(self, watch: IsolatorContext) -> None:
        """Raises ImageError when the directory cannot be used."""
        self._watch = watch
        self._caches.open()
        self._roots.mkdir(mode=0o700, parents=True, exist_ok=True)

    def slow(self, launch: LaunchContainer) -> bool:
        spec = launch.command.container
        return spec is not None and bool(spec.image)

    def prepare(self, launch: LaunchContainer, sandbox: str) -> Contribution:
        spec = launch.command.container
        if spec is None:
            if not self._confine_all:
                return Contribution()
            spec = ContainerSpec()
        if spec.type == DOCKER:
            text = "container.type: 'docker' needs Docker Engine: start the agent with --containerizers docker"
            raise IsolatorError("spawn", f"{text}, or leave the type out")
        try:
            return self._with_image(launch, spec, sandbox) if spec.image else self._on_host(launch, spec, sandbox)
        except ImageError as error:
            raise IsolatorError("fetch", f"image: {error}") from None
        except (InvalidInput, CommandError) as error:
            raise IsolatorError("spawn", f"container: {error}") from None

    # -- on the host's own files --------------------------------------------------------------------------------------

    def _on_host(self, launch: LaunchContainer, spec: ContainerSpec, sandbox: str) -> Contribution:
        owner = owner_of(launch.command.user)
        groups = () if owner is None else tuple(os.getgrouplist(owner.name, owner.group_id))
        user = None if owner is None else User(owner.user_id, owner.group_id, groups)
        plan = msgspec.structs.replace(self._plan(launch, spec, user), cwd=directory_of(launch.command, sandbox))
        return Contribution(fields={"confine": fields_of(plan)})

    # -- in an image --------------------------------------------------------------------------------------------------

    def _reader(self, launch: LaunchContainer, spec: ContainerSpec) -> AnyReader | None:
        """The permissions with which a local image is read. A relative path stays in the launch's own sandbox."""
        user = host_identity(launch)
        if launch.private and parse_image_reference(spec.image).path.startswith("/"):
            return PrivateReader(user, self._hidden)
        return user

    @contextmanager
    def _registries_of(self, launch: LaunchContainer) -> Iterator[RegistryOptions]:
        """The options that keep the launch's pull away from what its team cannot reach."""
        with self._outlet(launch) as outlet, connecting_from(outlet) if outlet else nullcontext() as connect:
            closed_subnet = self._subnet if launch.team_name else ""
            yield msgspec.structs.replace(
                self._registries, closed_subnet=closed_subnet, avoids_loopback=launch.avoids_loopback, connect=connect
            )

    def _with_image(self, launch: LaunchContainer, spec: ContainerSpec, sandbox: str) -> Contribution:
        store = self._caches.of(launch.team_name)
        login = login_of(launch, self._auth_file)
        with self._registries_of(launch) as registries:
            image = provide(store, spec, registries, self._reader(launch, spec), self._roots, sandbox, login)
        self._holds[launch.container_id] = store
        layers = store.hold(image.image_id, launch.container_id)
        if layers is None:
            raise ImageError(f"image {spec.image!r} was collected at this very moment; launch again")
        self._collect(store)
        run = run_in_image(as_host_user(launch).command, image.config)
        root, overlay, layers = self._prepare_root(layers, launch.container_id)
        who = resolve_user(
            run.user,
            text_of(layers, "/etc/passwd", MAX_ACCOUNTS_BYTES),
            text_of(layers, "/etc/group", MAX_ACCOUNTS_BYTES),
        )
        # A team's ids are the host's. The image could list even a number as the name of root.
        on_host = host_identity(launch)
        user = User(who.uid, who.gid, who.groups) if on_host is None else User(on_host.user_id, min(on_host.groups), ())
        if self._rootless and (user.user_id, user.group_id) != (0, 0):
            text = f"user: {run.user!r} of the image: an agent that is not root has only its own user, which is root"
            raise InvalidInput(f"{text} inside; name the user 0:0")
        if not self._rootless:
            os.chown(sandbox, user.user_id, user.group_id)
        of_image = run.working_dir if image.config.working_dir else SANDBOX_INSIDE
        cwd = directory_of(launch.command, SANDBOX_INSIDE) or of_image
        # A cwd set by the command is never created: it may be in a volume or the sandbox.
        needed = run.volumes if launch.command.cwd or cwd == SANDBOX_INSIDE else (*run.volumes, cwd)
        plan = self._plan(launch, spec, user)
        plan = msgspec.structs.replace(
            plan,
            volumes=(
                *plan.volumes,
                *_group_volumes(launch, sandbox),
                *_persistent_volumes(launch, sandbox, None if self._rootless else (user.user_id, user.group_id)),
                *name_volumes(plan, self._own(launch.container_id)),
            ),
            root=root,
            overlay=overlay,
            sandbox=sandbox,
            sandbox_target=SANDBOX_INSIDE,
            cwd=cwd,
            # Paths resolve only in the complete root, so a missing directory is created after mounting.
            directories=tuple(path for path in needed if not is_in(layers, path)),
            stop_signal=run.stop_signal,
        )
        return Contribution(
            defaults={"HOME": who.home, **run.env},
            argv=run.argv,
            sandbox=SANDBOX_INSIDE,
            fields={"confine": fields_of(plan)},
        )

    def _prepare_root(self, layers: RootfsPlan, container_id: ContainerId) -> tuple[str, Overlay | None, RootfsPlan]:
        """Prepare the image as a root. Returns its directory, the overlay to mount (None for a copy) and its layers."""
        own = self._own(container_id)
        remove_all(own)  # left by an agent that died after preparing this launch
        upper = own / "upper"
        work = own / "work"
        short = (
            max(len(":".join(layers.lower)), *(len(os.fsencode(str(path))) for path in (upper, work)))
            <= MAX_OPTION_BYTES
        )
        plain = not any(character in f"{upper}" for character in ",:\\")
        if short and plain and not layers.why_copy(user_xattr=self._rootless):
            for path in (upper, work):
                path.mkdir(mode=0o700, parents=True)
            mode, owner, group = layers.root_attributes()
            upper.chmod(mode)
            if not self._rootless:
                os.chown(upper, owner, group)
            overlay = Overlay(
                store=layers.store, lower=layers.lower, upper=str(upper), work=str(work), user_xattr=self._rootless
            )
            return str(upper), overlay, layers
        own.mkdir(mode=0o700, parents=True)
        copy_rootfs(layers, str(own / "root"))
        return str(own / "root"), None, RootfsPlan(str(own), (StoredLayer("root", Unpacked(0, 0)),))

    def _log_skipped(self, image: str, left_out: Mapping[str, int]) -> None:
        text = ", ".join(f"{count} {what}" for what, count in sorted(left_out.items()))
        self._watch.log("image_without", image=image, text=f"left out: {text}")

    def _collect(self, used: ImageStore) -> None:
        """Garbage-collect images. A failure does not prevent the launch."""
        try:
            results = self._caches.collect(used, self._images_max_bytes)
        except OSError as error:
            self._watch.log("images_not_removed", level="warning", text=str(error))
            return
        for result in results:
            if result.images:
                self._watch.log("images_removed", images=", ".join(result.images), freed_bytes=result.freed_bytes)

    # -- common settings ----------------------------------------------------------------------------------------------

    def _plan(self, launch: LaunchContainer, spec: ContainerSpec, user: User | None) -> Confinement:
        joined = self._network(launch.container_id) if spec.network == BRIDGE else Joined("", "")
        volumes = tuple(map(self._volume, spec.volumes))
        if joined.resolver and not any(volume.target == RESOLVER for volume in volumes):
            volumes += (Volume(source=joined.resolver, target=RESOLVER, read_only=True),)
        is_root = (user is None or user.user_id == 0) and not self._rootless
        allowed = capabilities.remaining(spec.dropped_capabilities)
        return Confinement(
            hostname=spec.hostname,
            network=NETWORKS[spec.network],  # type: ignore[arg-type]
            network_path=joined.namespace,
            read_only_root=spec.read_only_root,
            volumes=volumes,
            user=user,
            effective=allowed if is_root or self._rootless else (),
            bounding=allowed,
            root_ids=(os.geteuid(), os.getegid()) if self._rootless else None,
        )

    def _network(self, container_id: ContainerId) -> Joined:
        joined = None if self._joined is None else self._joined(container_id)
        if joined is None:
            why = "is for agents of root: links and rules are the host's" if self._rootless else "has no isolator here"
            raise InvalidInput(
                f"network: 'bridge' {why}; start the agent as root, name the type 'docker' where the agent has Docker "
                "Engine, or choose 'host', 'own' or 'none'"
            )
        return joined

    def _volume(self, wanted: HostVolume) -> Volume:
        source = wanted.host_path
        target = wanted.container_path
        read_only = wanted.read_only
        for allowed in self._volume_roots:
            inside = allowed.rstrip("/")
            if source.rstrip("/") == inside:
                return Volume(source=allowed, target=target, read_only=read_only)
            if source.startswith(f"{inside}/"):
                relative = source[len(inside) + 1 :]
                return Volume(source=relative, target=target, read_only=read_only, within=allowed)
        roots = ", ".join(self._volume_roots) or "nothing"
        raise InvalidInput(
            f"volume: host_path {source!r} is not allowed on this agent, which allows what is in: {roots}; its "
            "operator names directories by --volume-roots"
        )

    # -- cleanup and recovery -----------------------------------------------------------------------------------------

    def cleanup(self, container_id: ContainerId) -> None:
        try:
            remove_all(self._own(container_id))
            if (store := self._holds.get(container_id)) is not None:
                store.release(container_id)
                del self._holds[container_id]
        except OSError as error:
            raise IsolatorError("sandbox", f"root: cannot remove {error.filename}: {error.strerror}") from None
        except InvalidInput:
            return  # an invalid id never had a root

    def recover(self, kept: Collection[ContainerId]) -> Collection[ContainerId]:
        for store in self._caches.all():
            self._holds |= dict.fromkeys(store.release_others(set(kept)), store)
        names = {directory_name("container_id", container_id) for container_id in kept}
        return [ContainerId(name) for name in sorted(os.listdir(self._roots)) if name not in names]  # noqa: PTH208

    def _own(self, container_id: ContainerId) -> Path:
        return self._roots / directory_name("container_id", container_id)


def _group_volumes(launch: LaunchContainer, sandbox: str) -> Iterator[Volume]:
    for volume in launch.command.group_volumes:
        source = source_of(volume, launch, sandbox)
        target = str(Path(SANDBOX_INSIDE, volume.path))
        yield Volume(source=source.name, within=str(source.parent), target=target, read_only=volume.read_only)


def _persistent_volumes(launch: LaunchContainer, sandbox: str, owner: tuple[int, int] | None) -> Iterator[Volume]:
    for volume in launch.volumes:
        source = hand_over(volume, sandbox, owner)
        target = Path(SANDBOX_INSIDE, volume.path)
        yield Volume(source=str(source), target=str(target), read_only=volume.read_only)
