"""The thread that manages one Docker container from image pull to exit. It replaces the process that Docker's own
client would need, and mostly waits for the engine.

Events are reported through `tell`, which may be called from any thread. While the container runs, the thread waits for
the container's relay, and starts a new relay if the container outlives the old one.
"""

import os
import stat
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Any

import msgspec

from mesos_actor.isolation.confinement import later_mounts
from mesos_actor.isolation.disk.block_device import NoDisk, disk_for
from mesos_actor.isolation.docker import exits, team_images
from mesos_actor.isolation.docker.engine import Engine, EngineError, ignoring
from mesos_actor.isolation.docker.private_images import ImagePermit, LastPin
from mesos_actor.isolation.docker.processes import is_in_container, runs_in_container
from mesos_actor.isolation.docker.relay import Relay, RelayReport
from mesos_actor.isolation.docker.saved_states import SavedState, save_state
from mesos_actor.isolation.docker.spec import (
    EngineState,
    create_parameters,
    engine_name,
    labels_of,
    mounted_secrets,
    persistent_mounts,
    spec_of,
    volume_error,
    zone_mounts,
)
from mesos_actor.isolation.host_paths.accounts import refresh_account
from mesos_actor.isolation.host_paths.processes import cancelled_by, helper_of
from mesos_actor.isolation.host_paths.rights import Reader, ReadRules
from mesos_actor.isolation.images.errors import FULL_ERRNOS, ImageError, image_failure_text
from mesos_actor.isolation.images.logins import Login, login_of
from mesos_actor.isolation.images.source import open_regular
from mesos_actor.isolation.inside import real_path
from mesos_actor.isolation.launcher.output_note import add_warning
from mesos_actor.isolation.mount_table import read_mounts
from mesos_actor.isolation.pipeline.command import CommandError, as_host_user, host_identity, owner_of
from mesos_actor.isolation.pipeline.fetch import DEFAULT_SOURCES, Sources, fetch
from mesos_actor.isolation.pipeline.helper_process import FetchError
from mesos_actor.isolation.pipeline.isolator import IsolatorError
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.containers import ContainerExited, LaunchContainer
from mesos_actor.protocol.messages.values import Volume
from mesos_actor.protocol.ownership import TRUSTED
from mesos_actor.protocol.validation.container import sandbox_source
from mesos_actor.protocol.validation.image_reference import DOCKER_ARCHIVE, parse_image_reference
from mesos_actor.protocol.validation.mounts import (
    MAX_DATA_PATH_CHARS,
    MAX_DATA_PATHS,
    missing_volume_error,
    unmounted_paths,
)

ENGINE_PAUSE_S = 1.0
"""Retry delay while the engine is unreachable."""
VANISHED_TRIES = 10
"""The number of retry delays after a container's process has gone in which the engine may still return and report the
exit code.
"""
NOBODY = 65_534
"""The id of the user and group `nobody`, for a name that the host does not know."""
OPEN_NETWORK_WARNING = (
    "Docker Engine runs the task, and there the network 'own' is the engine's bridge, which reaches other hosts; "
    "for only a loopback, choose the network 'none'"
)
"""The warning for a task whose network `own` is Docker Engine's."""


class WatchOptions(msgspec.Struct, frozen=True):
    """The agent's settings that the threads of all its Docker containers share."""

    key: str
    work_dir: Path
    volume_roots: tuple[str, ...] = ()
    pids_limit: int = 0
    pause_s: float = ENGINE_PAUSE_S
    sources: Sources = DEFAULT_SOURCES
    auth_file: Path | None = None


class ContainerThread(msgspec.Struct, eq=False, dict=True):
    """The thread that manages one Docker container from image pull to exit. `launch` is None if the container was
    recovered after an agent restart. `tell(kind, what)` reports `started` with an EngineState, `ended` with a
    ContainerExited, `failed` with an IsolatorError, `log` with a text.
    """

    open_engine: Callable[[], Engine]
    options: WatchOptions
    container_id: ContainerId
    sandbox: str
    tell: Callable[[str, Any], None]
    pulls: threading.Semaphore
    launch: LaunchContainer | None
    extra: dict[str, str]
    start_error: Callable[[LaunchContainer], str | None] = lambda _launch: None
    """Returns why the launch must not start any more."""
    cancelled: threading.Event = msgspec.field(default_factory=threading.Event)
    """Set when the launch is cancelled; nothing is started afterwards."""
    closed: threading.Event = msgspec.field(default_factory=threading.Event)
    """Set when the agent shuts down; the container keeps running."""

    def __post_init__(self) -> None:
        self._name = engine_name(self.options.key, self.container_id)
        self.relay = Relay(self.options.work_dir, self._name, lambda text: self.tell("log", text))

    def begin(self, recovered: EngineState | None = None) -> None:
        """Start the thread. It follows the container `recovered`, or else carries out the launch."""
        threading.Thread(target=self._run, args=(recovered,), name="docker", daemon=True).start()

    def pull_only(self, launch: LaunchContainer) -> None:
        """Get the launch's image on the caller's thread, in place of `begin`. Raises MesosActorError, OSError."""
        with closing(self.open_engine()) as self._engine:
            self._image(as_host_user(launch))

    def _run(self, state: EngineState | None) -> None:
        try:
            if state is None:
                assert self.launch is not None
                with closing(self.open_engine()) as self._engine, cancelled_by(self.cancelled):
                    state = self._prepare(self.launch)
            self._watch(state)
        except IsolatorError as failed:
            self.tell("failed", failed)
        except EngineError as error:
            self.tell("failed", IsolatorError("spawn", str(error)))
        except Exception as error:  # noqa: BLE001 - a bug of ours must not leave the launch without an answer
            self.tell("failed", IsolatorError("spawn", f"internal error in the container's thread: {error!r}"))

    # -- preparation ------------------------------------------------------------------------------------------------

    def _prepare(self, launch: LaunchContainer) -> EngineState:
        """Get the image, fetch the files and start the container."""
        launch = self._as_its_user(launch)
        try:
            self._fetch(launch)
            image = self._image(launch)
            self._require_volumes(launch, image)
            image = self._image_for_user(launch, image)
            key = self.options.key
            pids_limit = self.options.pids_limit
            disk = disk_for(launch.limits, self.sandbox)
            node = None if disk is None else disk.path
            parameters = create_parameters(launch, image, self.sandbox, key, self.extra, pids_limit, node)
            self._check_volumes(launch, parameters)
            if launch.command.container is not None and launch.command.container.network == "own":
                add_warning(self.sandbox, OPEN_NETWORK_WARNING)
            parameters["HostConfig"]["Mounts"] += persistent_mounts(launch, self.sandbox)
            parameters["HostConfig"]["Mounts"] += mounted_secrets(launch, self.sandbox) + zone_mounts(launch)
            self._stop_if_cancelled()
            engine_id = self._create(parameters)
            state = self._engine.inspect(engine_id)
            if not state.has_started:
                self._stop_if_cancelled(engine_id)
                if problem := self.start_error(launch):
                    raise IsolatorError("expired", problem)
                state = self._start(state)
        except (CommandError, ImageError, NoDisk) as error:
            raise IsolatorError("full" if getattr(error, "full", False) else "spawn", str(error)) from None
        except FetchError as error:
            raise IsolatorError("fetch-full" if error.full else "fetch", str(error)) from None
        except OSError as error:
            raise IsolatorError("full" if error.errno in FULL_ERRNOS else "spawn", str(error)) from None
        except EngineError as error:
            if error.kind == "away" or not self._is_engine_there():
                raise IsolatorError("host", f"Docker Engine: {error}") from None
            text = image_failure_text(error) if error.kind == "image" else str(error)
            raise IsolatorError("fetch" if error.kind == "image" else "spawn", text) from None
        return state

    def _is_engine_there(self) -> bool:
        """Whether the engine accepts a new connection. An engine that shuts down refuses calls on its open connections,
        and accepts no new connection.
        """
        with ignoring("away"), closing(self.open_engine()) as engine:
            engine.ping()
            return True
        return False

    def _as_its_user(self, launch: LaunchContainer) -> LaunchContainer:
        """Give the sandbox to the launch's user, and return the launch with a team's user as numbers."""
        try:
            refresh_account(launch.command.user.partition(":")[0])
            launch = as_host_user(launch)
            uid, _, gid = launch.command.user.partition(":")
            if uid.isdecimal() and os.geteuid() == 0:  # a name in the image may mean another user on the host
                os.chown(self.sandbox, int(uid), int(gid) if gid.isdecimal() else -1)
        except (CommandError, OverflowError) as error:
            raise IsolatorError("sandbox", str(error)) from None
        except OSError as error:
            reason = "full" if error.errno in FULL_ERRNOS else "sandbox"
            raise IsolatorError(reason, f"cannot make the sandbox: {error.strerror}: {error.filename}") from None
        return launch

    def _fetch(self, launch: LaunchContainer) -> None:
        if launch.command.uris:
            rights = rights_of(launch.command.user)
            sources = self.options.sources.of(launch)
            disk_bytes = launch.resources.disk_bytes()
            fetch(launch.command.uris, self.sandbox, self.cancelled, rights, disk_bytes, sources, launch.principal)

    def _image(self, launch: LaunchContainer) -> str:
        """Make the image available according to the pull policy. Returns its name in the engine."""
        spec = spec_of(launch.command)
        reference = parse_image_reference(spec.image)
        try:
            login = login_of(launch, self.options.auth_file)
        except ImageError as error:
            raise IsolatorError("fetch", image_failure_text(error)) from None

        last_pin = LastPin(self.options.work_dir / "pinned-images", launch, login)
        if reference.tagged_name and not reference.digest and spec.pull == "missing":
            name = last_pin.read()
            if name and self._engine.has_image(name):
                return name

        name = self._fetch_image(launch, login)
        if reference.tagged_name and spec.pull != "never":
            last_pin.write(name if reference.digest else "")  # an image that was pulled by its tag is newer
        return name

    def _fetch_image(self, launch: LaunchContainer, login: Login | None) -> str:
        spec = spec_of(launch.command)
        reference = parse_image_reference(spec.image)
        on_disk = reference.transport == DOCKER_ARCHIVE
        if on_disk and launch.is_of_a_team and launch.principal not in TRUSTED:
            # The engine takes the names in a tarball for all its users, so they could replace another team's image.
            raise IsolatorError("fetch", "image: a team cannot load a tarball into Docker Engine; use a registry")
        name = reference.tag if on_disk else str(reference)
        if name.startswith(team_images.REGISTRY):
            raise IsolatorError("fetch", f"image: {spec.image!r} is the agent's own; name the image that it is made of")
        if reference.digest:
            name = f"{reference.registry}/{reference.repository}@{reference.digest}"
        permit = ImagePermit(self.options.work_dir / "private-images", launch, login)
        # In this order: another team's pull is recorded before its image appears.
        if spec.pull != "always" and name and self._engine.has_image(name) and permit.is_granted():
            return name
        if spec.pull == "never":
            raise IsolatorError("fetch", f"image {spec.image!r} is not on this host, and 'pull' is 'never'")
        if not on_disk:
            with self._turn_to_pull(), permit.pulling(self.cancelled):
                self._engine.pull(name, self.cancelled, login)
            return name

        # Opened first: a file that does not answer must not take the turn of other pulls.
        rights = rights_of(launch.command.user)
        rules = ReadRules(rights[2] if rights else None)
        with open_regular(reference.path, rules, self.sandbox) as file, self._turn_to_pull():
            loaded = self._engine.load(file, self.cancelled)
        return name or loaded

    def _require_volumes(self, launch: LaunchContainer, image: str) -> None:
        """Raise CommandError if the launch requires a volume for each VOLUME of the image, and lacks one."""
        container = launch.command.container
        if container is None or not container.requires_volumes:
            return
        if paths := unmounted_paths(self._engine.inspect_image(image).data_paths[:MAX_DATA_PATHS], launch.command):
            raise CommandError(missing_volume_error([path[:MAX_DATA_PATH_CHARS] for path in paths]))

    def _image_for_user(self, launch: LaunchContainer, name: str) -> str:
        """Return the image to run: for a team's user, one whose directories belong to that user."""
        identity = host_identity(launch)
        if identity is None or identity.user_id == 0:
            return name

        image = self._engine.inspect_image(name)
        derived = team_images.derived_name(image.image_id, launch.command.user)
        if self._engine.has_image(derived):
            return derived

        parameters: dict[str, Any] = {"Image": image.image_id, "Labels": labels_of(launch, self.options.key)}
        if not image.has_command:
            parameters["Cmd"] = ["the-image-names-no-command"]  # the engine creates no container without a command
        with self._turn_to_pull():
            if not self._engine.has_image(derived):
                # Under the task's own name, so that it is removed like the task's container if anything fails.
                engine_id = self._engine.create(self._name, parameters)
                try:
                    team_images.derive_image(self._engine, engine_id, launch.command.user, derived, self.cancelled)
                finally:
                    self._engine.remove(engine_id)
        return derived

    @contextmanager
    def _turn_to_pull(self) -> Iterator[None]:
        while not self.pulls.acquire(timeout=0.2):
            self._stop_if_cancelled()
        try:
            self._stop_if_cancelled()
            yield
        finally:
            self.pulls.release()

    def _check_volumes(self, launch: LaunchContainer, parameters: dict[str, Any]) -> None:
        """Resolve symlinks in the volume paths, and reject paths that the operator has not allowed."""
        volumes = spec_of(launch.command).volumes
        for volume, mount in zip(volumes, parameters["HostConfig"]["Mounts"][1:], strict=True):
            if volume.name:
                self._check_named(volume)
                continue

            roots = (real_path(self.sandbox),) if sandbox_source(volume) else self.options.volume_roots
            try:
                with helper_of(None) as helper:  # the engine mounts it as root
                    real = str(helper.call("real_path", str(Path(self.sandbox, volume.host_path))))
                    helper.call("touch", real)
            except OSError as error:
                raise IsolatorError("sandbox", f"volume: 'host_path' {volume.host_path!r}: {error.strerror}") from None
            problem = volume_error(msgspec.structs.replace(volume, host_path=real), roots)
            if problem is None and not os.path.lexists(real):
                problem = f"volume: 'host_path' {volume.host_path!r} does not exist on this host"
            if problem is None and launch.team_name and (place := _changeable_parent(Path(real))):
                problem = (
                    f"volume: other users than the agent's can write to {place}, and could replace {real} with a link"
                    " before Docker Engine mounts it; mount that directory itself, or use the type 'linux'"
                )
            if problem is not None:
                raise IsolatorError("sandbox", problem)
            mount["Source"] = real

            if warning := later_mounts.warning_of(real, "Docker Engine runs the task", read_mounts()):
                add_warning(self.sandbox, warning)

    def _check_named(self, volume: Volume) -> None:
        """Check that a named volume exists. The engine would silently create a missing volume as an empty local one."""
        driver = self._engine.volume_driver(volume.name)
        if not driver:
            raise IsolatorError("sandbox", f"volume: {volume.name!r} is not on this host; run `docker volume create`")
        if volume.driver and volume.driver not in (driver, driver.removesuffix(":latest")):
            raise IsolatorError("sandbox", f"volume: {volume.name!r} has the driver {driver!r}, not {volume.driver!r}")

    def _create(self, parameters: dict[str, Any]) -> str:
        with ignoring("conflict"):
            return self._engine.create(self._name, parameters)
        # The agent created it and died before the reply. The name is unique to this container.
        return self._engine.inspect(self._name).engine_id

    def _start(self, created: EngineState) -> EngineState:
        self.relay.start(self._engine, created, self.sandbox)
        try:
            with ignoring("away"):
                self._engine.start(created.engine_id)
                return self._engine.inspect(created.engine_id)
        except EngineError:
            self.relay.abort()
            raise
        return created  # the command may have begun, so this is no failed launch

    def _stop_if_cancelled(self, engine_id: str = "") -> None:
        if self.cancelled.is_set() or self.closed.is_set():
            if engine_id:
                self._engine.remove(engine_id)
            raise IsolatorError("cancelled", "cancelled")

    # -- while it runs ----------------------------------------------------------------------------------------------

    def _watch(self, state: EngineState) -> None:
        if not state.has_started:
            self.relay.abort()
            self.tell("ended", ContainerExited(self.container_id, text="Docker Engine went away during the start"))
            return

        if self.launch is not None:
            with suppress(OSError):  # the next agent notices the missing state, and asks the engine
                save_state(self.options.work_dir, self._name, state)

        is_visible = is_in_container(state.pid, state.engine_id)
        self.tell("started", state)
        tries_left = VANISHED_TRIES
        while tries_left:
            try:
                if (exited := self.wait_for_exit(state)) is not None:
                    self.tell("ended", exited)
                    return
            except (EngineError, OSError) as error:
                if isinstance(error, OSError):
                    self.tell("log", f"no relay can be started: {error.strerror}")
                if is_visible and not runs_in_container(state.pid, state.engine_id):
                    tries_left -= 1
            if self.closed.wait(self.options.pause_s):
                self.relay.wait()  # to reap it
                return
        self.tell("ended", ContainerExited(self.container_id, text=exits.UNSEEN))

    def wait_for_exit(self, state: EngineState) -> ContainerExited | None:
        """Wait for the relay, and return the container's exit. If the container still runs, start a new relay and
        return None. Raises EngineError, OSError."""
        report = self.relay.wait()
        exited = exits.reported_exit(self.container_id, state, report)
        if exited is None and not self.closed.is_set():
            exited = self._reconnect(state.engine_id, report)
        if exited is None:
            return None
        return msgspec.structs.replace(exited, killed=self.relay.is_marked_killed())

    def find_exit_without_engine(self, saved: SavedState) -> ContainerExited | None:
        """Return the exit of an earlier agent's container; None if that container may still run. Raises OSError."""
        report = self.relay.poll()
        if report is None:
            return None

        exited = exits.reported_exit(self.container_id, saved.state, report)
        if exited is None and saved.has_ended():
            exited = ContainerExited(self.container_id, text=exits.UNSEEN)
        if exited is None:
            return None
        return msgspec.structs.replace(exited, killed=self.relay.is_marked_killed())

    def _reconnect(self, engine_id: str, report: RelayReport) -> ContainerExited | None:
        with ignoring("missing"), closing(self.open_engine()) as engine:
            state = engine.inspect(engine_id)
            if not state.has_ended:
                self.relay.start(engine, state, self.sandbox, report)
                return None

            exited = exits.unreported_exit(self.container_id, state, engine)
            report = self.relay.fill_gap(engine, engine_id, self.sandbox, report)
            return exits.with_output_loss(exited, report)
        return ContainerExited(self.container_id, text=exits.REMOVED)


def rights_of(user: str) -> tuple[int, int, Reader] | None:
    """The identity that reads host files for a task and owns its files: the host user with that name or number, else
    `nobody`. None means the agent's own, if the task names no other user or the agent is not root."""
    if not user or os.geteuid() != 0:
        return None
    name, _, group = user.partition(":")
    try:
        owner = owner_of(name)
        return (owner.user_id, owner.group_id, owner.reader()) if owner is not None else None
    except CommandError:
        uid = int(name) if name.isdecimal() and len(name) < 10 else NOBODY
        gid = int(group) if group.isdecimal() and len(group) < 10 else NOBODY
        return uid, gid, Reader(uid, ())


def _changeable_parent(path: Path) -> Path | None:
    """The first directory above `path` in which a user other than root and the agent's can replace a part of it."""
    trusted = (0, os.geteuid())
    child = os.lstat(path)
    for parent in path.parents:
        found = os.lstat(parent)
        is_protected = found.st_mode & stat.S_ISVTX and child.st_uid in trusted
        if found.st_uid not in trusted or (found.st_mode & (stat.S_IWGRP | stat.S_IWOTH) and not is_protected):
            return parent
        child = found
    return None
