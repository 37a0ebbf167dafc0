"""The port `volumes`: creates, deletes, measures and limits the directories of persistent volumes.

A volume is `<disk>/volumes/roles/<role>/<id>.<version>`, where the disk is the work directory or an additional one.
Source: Mesos src/slave/paths.cpp `getPersistentVolumePath`.
"""

import os
from collections.abc import Mapping
from contextlib import closing
from functools import partial
from pathlib import Path

from mesos_actor.isolation.disk.limit import FIRST_VOLUME_PROJECT, HEADROOM_BYTES, LAST_VOLUME_PROJECT
from mesos_actor.isolation.disk.merging import link_folders, merge_directories
from mesos_actor.isolation.disk.quota import ProjectQuotas, QuotaError
from mesos_actor.isolation.disk.usage import measured
from mesos_actor.isolation.inside import closed_after, remove_tree
from mesos_actor.isolation.pipeline.volumes import directory_of
from mesos_actor.isolation.pipeline.working_directory import can_mount_for_tasks
from mesos_actor.protocol.errors import ConfigError, InvalidInput
from mesos_actor.protocol.ids import Address, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.checkpoints import LIVE, DirectoriesMerged, LinkFolders, MergeDirectories
from mesos_actor.protocol.messages.checkpoints import ROLE as CHECKPOINTS
from mesos_actor.protocol.messages.operations import TendVolume, VolumeDirectory, VolumeTended
from mesos_actor.protocol.ports import Outlet
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.resources.operations import checkpointed
from mesos_actor.protocol.senders import Sender, may_send
from mesos_actor.runtime.store import sync_directory
from mesos_actor.runtime.system.threads import Threads

ACCEPTS: Mapping[type[Message], Sender] = dict.fromkeys((TendVolume, MergeDirectories, LinkFolders), Sender.PORT)
"""The messages that this port accepts, and who may send each."""


def check_disks(declared: Resources) -> None:
    """Raises ConfigError unless the agent can offer `declared`. Volumes must not end up below a missing mount."""
    if made := checkpointed(declared):
        raise ConfigError(
            f"resources: {made.brief()} cannot be declared; use `mesos-actor reservation add` or `volume create`"
        )
    for details in (entry.details for entry in declared if entry.details is not None):
        if not (os.path.ismount(details.root) if details.is_mount else Path(details.root).is_dir()):
            what = "a mount point; mount it" if details.is_mount else "a directory; create it"
            raise ConfigError(f"resources: disk: {details.root!r} is not {what} before the agent starts")


class VolumesPort:
    """The port (I/O adapter) that manages the directories of persistent volumes. It creates and limits a directory at
    once, because a launch may follow in the same turn. It deletes and measures on threads, so that one top-level role's
    large volumes do not delay another's.
    """

    def __init__(self, work_dir: Path) -> None:
        self._work_dir = work_dir.absolute()
        self._busy: set[TendVolume] = set()
        self._threads = Threads(1, "volumes")

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet
        self._threads = Threads(1, "volumes")  # the port may have been closed before

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if not (
            may_send(ACCEPTS, principal, message) and isinstance(message, TendVolume | MergeDirectories | LinkFolders)
        ):
            self._outlet.log("unexpected_message", "warning", kind=type(message).__name__, sender=sender)
        elif isinstance(message, MergeDirectories | LinkFolders):
            self._threads.run(
                partial(self._merge, message), partial(self._outlet.send, sender), message.target.volume_id
            )
        elif message.action in ("create", "limit"):
            self._answer(sender, self._tend(message))
        elif message not in self._busy:
            self._busy.add(message)
            queue = f"{message.action} {message.directory.role.partition('/')[0]}"
            if message.directory.role == CHECKPOINTS:  # behind a merge that an earlier agent has asked for
                queue = message.directory.volume_id
            self._threads.run(partial(self._tend, message), partial(self._answer, sender), queue)

    def _answer(self, agent: Address, answer: VolumeTended) -> None:
        self._busy.discard(answer.request)
        self._outlet.send(agent, answer)

    def _merge(self, request: MergeDirectories | LinkFolders) -> DirectoriesMerged:
        error = self._tend(TendVolume("create", request.target)).error
        if error:
            return DirectoriesMerged(request.target, error)

        try:
            target = directory_of(self._work_dir, request.target)
            if isinstance(request, LinkFolders):
                folders = {path: directory_of(self._work_dir, folder) for path, folder in request.folders.items()}
                link_folders(target, folders, protects_files=not can_mount_for_tasks())
            else:
                sources = [directory_of(self._work_dir, source) for source in request.sources]
                merge_directories(target, sources, has_peers=request.has_peers)
        except (InvalidInput, OSError) as failure:
            return DirectoriesMerged(request.target, str(failure))
        return DirectoriesMerged(request.target)

    def _tend(self, request: TendVolume) -> VolumeTended:
        try:
            path = directory_of(self._work_dir, request.directory)
            if request.action == "measure":
                usage = measured(str(path))
                return VolumeTended(request, used_bytes=usage.used_bytes, incomplete=usage.incomplete)
            if request.action == "limit":
                limit_directory(path, request.size_bytes + HEADROOM_BYTES)
            elif request.action == "create":
                for folder in (*reversed(path.parents[:3]), path):  # not the disk itself, which must exist
                    if not folder.is_dir():
                        folder.mkdir(mode=0o700 if folder == path else 0o711, exist_ok=True)
                        if folder != path or not _is_synced_later(request.directory):
                            sync_directory(folder.parent)
            elif os.path.lexists(path):
                if not remove_tree(path, lambda: self._threads.is_closed):
                    return VolumeTended(request, f"{path} cannot be removed")
                sync_directory(path.parent)
        except (InvalidInput, OSError) as error:
            return VolumeTended(request, str(error))
        return VolumeTended(request)

    def close(self) -> None:
        """Abandon the work in progress, which the agent asks for again after its restart."""
        self._threads.close()


def _is_synced_later(directory: VolumeDirectory) -> bool:
    """A copy of parts ends with one sync for all its directories, and a task's links need none."""
    return directory.role == CHECKPOINTS and directory.version != LIVE


def limit_directory(path: Path, limit_bytes: int) -> None:
    """Set the project quota of a volume or a home, if its disk has them. Raises OSError.

    Only an empty directory joins its project: files cannot be renamed from one project into another.
    """
    try:
        quotas = ProjectQuotas(str(path))
    except QuotaError:
        return  # it is only measured
    with closing(quotas), closed_after(os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)) as descriptor:
        project = FIRST_VOLUME_PROJECT + os.fstat(descriptor).st_ino
        if project > LAST_VOLUME_PROJECT:
            raise OSError(f"{path} gets no project quota: its inode number is too large")
        quotas.set_limit(project, limit_bytes)
        if quotas.project() != project:  # a listing waits for the directory's lock, which a task can hold
            with os.scandir(descriptor) as entries:
                if next(entries, None) is None:
                    quotas.assign(descriptor, project)
