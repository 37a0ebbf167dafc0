"""Lets a team's container write to the directories of its image, such as /var/cache.

The engine has no user namespace for a single container, so a team's image runs as the team's Unix user. That user gets
an image with one more layer, in which all directories are the user's. The layer is made in a container that has no
mounts and never starts, so a link in the image cannot lead to the host's files.
"""

import hashlib
import io
import tarfile
import threading
from typing import IO

from mesos_actor.isolation.docker.engine import Engine, EngineError

REGISTRY = "mesos-actor.invalid"
"""The prefix of the derived images' names. No task may name such an image, which may be another team's private one."""
MAX_LAYER_BYTES = 64 << 20
"""The largest layer that is added to a team's image: enough for about 100,000 directories."""


def derived_name(image_id: str, user: str) -> str:
    """The name of the image that `derive_image` makes."""
    digest = hashlib.sha256(f"{image_id} {user}".encode()).hexdigest()
    return f"{REGISTRY}/team-image:{digest}"


def derive_image(engine: Engine, engine_id: str, user: str, name: str, cancelled: threading.Event) -> None:
    """Give the directories of a created container to `user`, which is `UID:GID`, and save the result as the image
    `name`. Raises EngineError."""
    layer = engine.read_files(engine_id, lambda files: _directories_for(user, files, cancelled))
    engine.commit_with(engine_id, layer, name)


def _directories_for(user: str, files: IO[bytes], cancelled: threading.Event) -> bytes:
    user_id, group_id = map(int, user.split(":"))
    layer = io.BytesIO()
    with tarfile.open(fileobj=files, mode="r|") as source, tarfile.open(fileobj=layer, mode="w") as target:
        while (entry := source.next()) is not None:
            source.members.clear()  # type: ignore[attr-defined]  # it would keep every entry in memory
            if cancelled.is_set():
                raise EngineError("image", "cancelled")
            if layer.tell() > MAX_LAYER_BYTES:
                raise EngineError("image", "it has too many directories for a team; use container.type 'linux'")

            if entry.isdir():
                directory = tarfile.TarInfo(entry.name)
                directory.type = tarfile.DIRTYPE
                directory.mode = entry.mode
                directory.mtime = entry.mtime
                directory.uid = user_id
                directory.gid = group_id
                target.addfile(directory)
    return layer.getvalue()
