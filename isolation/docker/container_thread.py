"""The thread that manages one Docker container from image pull to exit. It replaces the process that Docker's own
client would need, and mostly waits for the engine.

Events are reported through `tell`, which may be called from any thread. If the engine becomes unreachable, calls are
retried, and logs are reread from the start, skipping the bytes already in the sandbox.
"""

from __future__ import annotations

import errno
import os
import stat
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import msgspec

from ...protocol.messages.containers import LaunchContainer
from ...protocol.messages.values import Volume
from ...protocol.ownership import TRUSTED
from ...protocol.validation.container import sandbox_source
from ...protocol.validation.image_reference import DOCKER_ARCHIVE, parse_image_reference
from ..disk.block_device import NoDisk, disk_for
from ..host_paths.accounts import refresh_account
from ..host_paths.processes import cancelled_by, helper_of
from ..host_paths.rights import Reader, ReadRules
from ..images.errors import FULL_ERRNOS, ImageError, image_failure_text
from ..images.logins import login_of
from ..images.source import open_regular
from ..inside import real_path
from ..output.files import STREAMS, written_bytes
from ..pipeline.command import CommandError, as_host_user, owner_of
from ..pipeline.fetch import DEFAULT_SOURCES, Sources, fetch
from ..pipeline.helper_process import FetchError
from ..pipeline.isolator import IsolatorError
from .engine import Engine, EngineError, ignoring
from .private_images import ImagePermit
from .spec import create_parameters, mounted_secrets, persistent_mounts, spec_of, volume_error

ENGINE_PAUSE_S = 1.0
"""Retry delay while the engine is unreachable."""
LOG_DRAIN_S = 5.0
"""After a container's exit, the copying of its output is abandoned once it has added nothing for this long."""
READ_AGAIN_BYTES = 16 << 20
"""A longer log is not reread after the exit, because the engine would resend all of it."""
NOBODY = 65_534


class WatchOptions(msgspec.Struct, frozen=True):
    key: str
    work_dir: Path
    volume_roots: tuple[str, ...] = ()
    pids_limit: int = 0
    pause_s: float = ENGINE_PAUSE_S
    sources: Sources = DEFAULT_SOURCES
    auth_file: Path | None = None


class ContainerThread(msgspec.Struct, eq=False, dict=True):
    """Manages one container; `launch` is None if it was recovered after an agent restart. `tell(kind, what)` reports
    `started` and `ended` with an EngineState, `failed` with a IsolatorError, and `removed` if the engine lost it."""

    open_engine: Callable[[], Engine]
    options: WatchOptions
    name: str
    sandbox: str
    tell: Callable[[str, Any], None]
    pulls: threading.Semaphore
    launch: LaunchContainer | None
    extra: dict[str, str]
    cancelled: threading.Event = msgspec.field(default_factory=threading.Event)
    """Set when the launch is cancelled; nothing is started afterwards."""
    killed: threading.Event = msgspec.field(default_factory=threading.Event)
    """Set by a kill. The exit then does not wait for all output, because another task may need the resources."""
    closed: threading.Event = msgspec.field(default_factory=threading.Event)
    """Set when the agent shuts down; the container keeps running."""
    copied_s: float = 0.0
    """When output was last added."""

    def begin(self) -> None:
        threading.Thread(target=self._run, name="docker", daemon=True).start()

    def pull_only(self, launch: LaunchContainer) -> None:
        """Get the launch's image on the caller's thread, in place of `begin`. Raises MesosActorError, OSError."""
        with closing(self.open_engine()) as self._engine:
            self._image(as_host_user(launch))

    def _run(self) -> None:
        try:
            with closing(self.open_engine()) as self._engine, cancelled_by(self.cancelled):
                self._watch(self._prepare(self.launch) if self.launch is not None else self.name)
        except IsolatorError as failed:
            self.tell("failed", failed)
        except EngineError as error:
            self.tell("failed", IsolatorError("spawn", str(error)))
        except Exception as error:  # noqa: BLE001 - a bug of ours must not leave the launch without an answer
            self.tell("failed", IsolatorError("spawn", f"internal error in the container's thread: {error!r}"))

    # -- preparation ------------------------------------------------------------------------------------------------

    def _prepare(self, launch: LaunchContainer) -> str:
        """Get the image, fetch the files and start the container. Returns its engine id."""
        launch = self._as_its_user(launch)
        try:
            self._fetch(launch)
            image = self._image(launch)
            key = self.options.key
            pids_limit = self.options.pids_limit
            disk = disk_for(launch.limits, self.sandbox)
            node = None if disk is None else disk.path
            parameters = create_parameters(launch, image, self.sandbox, key, self.extra, pids_limit, node)
            self._check_volumes(launch, parameters)
            parameters["HostConfig"]["Mounts"] += persistent_mounts(launch, self.sandbox)
            parameters["HostConfig"]["Mounts"] += mounted_secrets(launch, self.sandbox)
            self._stop_if_cancelled()
            engine_id = self._create(parameters)
            if not self._engine.inspect(engine_id).has_started:
                self._stop_if_cancelled(engine_id)
                self._start(engine_id)
        except (CommandError, ImageError, NoDisk) as error:
            raise IsolatorError("full" if getattr(error, "full", False) else "spawn", str(error)) from None
        except FetchError as error:
            raise IsolatorError("fetch-full" if error.full else "fetch", str(error)) from None
        except OSError as error:
            raise IsolatorError("full" if error.errno in FULL_ERRNOS else "spawn", str(error)) from None
        except EngineError as error:
            text = image_failure_text(error) if error.kind == "image" else str(error)
            raise IsolatorError("fetch" if error.kind == "image" else "spawn", text) from None
        return engine_id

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
        on_disk = reference.transport == DOCKER_ARCHIVE
        if on_disk and launch.is_of_a_team and launch.principal not in TRUSTED:
            # The engine takes the names in a tarball for all its users, so they could replace another team's image.
            raise IsolatorError("fetch", "image: a team cannot load a tarball into Docker Engine; use a registry")
        name = reference.tag if on_disk else str(reference)
        if reference.digest:
            name = f"{reference.registry}/{reference.repository}@{reference.digest}"
        try:
            login = login_of(launch, self.options.auth_file)
        except ImageError as error:
            raise IsolatorError("fetch", image_failure_text(error)) from None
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

    def _check_named(self, volume: Volume) -> None:
        """The engine would silently create a missing volume as an empty local one."""
        driver = self._engine.volume_driver(volume.name)
        if not driver:
            raise IsolatorError("sandbox", f"volume: {volume.name!r} is not on this host; run `docker volume create`")
        if volume.driver and volume.driver not in (driver, driver.removesuffix(":latest")):
            raise IsolatorError("sandbox", f"volume: {volume.name!r} has the driver {driver!r}, not {volume.driver!r}")

    def _create(self, parameters: dict[str, Any]) -> str:
        with ignoring("conflict"):
            return self._engine.create(self.name, parameters)
        # The agent created it and died before the reply. The name is unique to this container.
        return self._engine.inspect(self.name).engine_id

    def _start(self, engine_id: str) -> None:
        try:
            self._engine.start(engine_id)
        except EngineError:
            self._engine.remove(engine_id)
            raise

    def _stop_if_cancelled(self, engine_id: str = "") -> None:
        if self.cancelled.is_set() or self.closed.is_set():
            if engine_id:
                self._engine.remove(engine_id)
            raise IsolatorError("cancelled", "cancelled")

    # -- while it runs ----------------------------------------------------------------------------------------------

    def _watch(self, engine_id: str) -> None:
        state = self._retry(lambda: self._engine.inspect(engine_id))
        if state is None:
            return
        self.tell("started", state)
        logs = [threading.Thread(target=self._copy_log, args=(engine_id, stream), daemon=True) for stream in STREAMS]
        for log in logs:
            log.start()
        while state is not None and not state.has_ended:
            self._retry(lambda: self._engine.wait(engine_id))
            if self.closed.is_set():
                return
            state = self._retry(lambda: self._engine.inspect(engine_id))
        for log in logs:
            self._await_output(log)
        if state is not None:
            self.tell("ended", state)

    def _await_output(self, log: threading.Thread) -> None:
        log.join(LOG_DRAIN_S)
        while log.is_alive() and not self.killed.is_set() and time.monotonic() < self.copied_s + LOG_DRAIN_S:
            log.join(LOG_DRAIN_S)

    def _retry(self, ask: Callable[[], Any]) -> Any:
        """Retry `ask` until the engine responds. Returns None if the container no longer exists."""
        while not self.closed.is_set():
            try:
                return ask()
            except EngineError as error:
                if error.kind == "missing":
                    self.tell("removed", str(error))
                    return None
                self.closed.wait(self.options.pause_s)
        return None

    def _copy_log(self, engine_id: str, stream: str) -> None:
        """Append new log output to the file in the sandbox, until the container exits or the disk is full.

        A followed log may miss the last output (as with podman), so it is reread after the exit, unless it is large.
        """
        has_ended = False
        with closing(self.open_engine()) as engine:
            while not self.closed.is_set():
                try:
                    self._copy_from_start(engine, engine_id, stream)
                    if has_ended:
                        return
                    has_ended = engine.inspect(engine_id).has_ended
                    if not has_ended:
                        self.closed.wait(self.options.pause_s)  # the connection to the engine was lost
                    elif written_bytes(self.sandbox, stream) > READ_AGAIN_BYTES:
                        return
                except EngineError as error:
                    if error.kind != "away":
                        return
                    self.closed.wait(self.options.pause_s)
                except OSError as error:
                    self.tell("log", f"{stream}: {error.strerror}")
                    return

    def _copy_from_start(self, engine: Engine, engine_id: str, stream: str) -> None:
        flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_NOFOLLOW | os.O_CLOEXEC | os.O_NONBLOCK
        with os.fdopen(os.open(f"{self.sandbox}/{stream}", flags, 0o644), "wb", buffering=0) as file:
            found = os.fstat(file.fileno())
            if not stat.S_ISREG(found.st_mode):
                raise OSError(errno.EINVAL, "it is not a file any more")
            skipped = written_bytes(self.sandbox, stream)
            with closing(engine.follow(engine_id, stream)) as pieces:
                for piece in pieces:
                    if self.closed.is_set():
                        return  # the agent copies the rest after its restart
                    new = piece[skipped:]
                    skipped = max(0, skipped - len(piece))
                    view = memoryview(new)
                    while view:
                        view = view[file.write(view) :]
                    if new:
                        self.copied_s = time.monotonic()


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
