"""A model of the contents of a simulated host's checkpoint folders. Every process is taken to write to its folder until
its end.
"""

import math
from collections.abc import Iterable

from mesos_actor.protocol import environment
from mesos_actor.protocol.messages.checkpoints import ROLE, LinkFolders
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.operations import VolumeDirectory

type Contents = dict[tuple[str, str], float]
"""A job's id and a task's id -> up to which true time, in microseconds, the folder has what that task has written."""


class FakeCheckpoints:
    """The checkpoint folders of one simulated machine."""

    def __init__(self) -> None:
        self.contents: dict[VolumeDirectory, Contents] = {}
        self.found: dict[str, Contents] = {}
        """What each container has found at its start."""
        self.links: dict[VolumeDirectory, dict[str, Contents]] = {}
        """Each directory of links to handed-on folders -> what it has under each path."""
        self.handed: dict[str, dict[str, Contents]] = {}
        """What each container has found in such a directory at its start."""
        self.arrived_us: dict[tuple[str, str], int] = {}
        """A job's id and a task's id -> when the first copy of that task's files to this machine began."""
        self.cramped_until_us = 0
        """The true time until which the disk has no space for a checkpoint from another host."""
        self.refusals: dict[str, tuple[str, int]] = {}
        """The id of each copy that was refused for that reason -> its line's key, and when."""

    def note_start(self, launch: LaunchContainer) -> None:
        for volume in launch.volumes:
            if volume.directory in self.links:
                self.handed[launch.container_id] = self.links[volume.directory]
            elif volume.directory.role == ROLE:
                contents = self.contents.setdefault(volume.directory, {})
                self.found[launch.container_id] = dict(contents)
                contents[launch.framework_id, launch.env[environment.TASK_ID]] = math.inf

    def link(self, request: LinkFolders) -> None:
        self.links[request.target] = {
            path: dict(self.contents.get(folder, {})) for path, folder in request.folders.items()
        }

    def add(self, target: VolumeDirectory, sources: Iterable[Contents], read_us: float = math.inf) -> None:
        """Add to a folder what was in others at the time `read_us`."""
        contents = self.contents.setdefault(target, {})
        for source in sources:
            for writer, until_us in source.items():
                contents[writer] = max(contents.get(writer, 0), min(until_us, read_us))
