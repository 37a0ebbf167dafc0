"""Answers FindDigest for a containerizer. Each tenant has threads of its own for that, which no pull occupies."""

from __future__ import annotations

from collections.abc import Callable

from ...protocol.errors import MesosActorError
from ...protocol.messages.containers import ImageLookedUp, LaunchContainer
from .threads import Threads

MAX_LOOKUPS_PER_TENANT = 32
MAX_ERROR_CHARS = 1_000


def answer_lookup(
    launch: LaunchContainer,
    find_digest: Callable[[LaunchContainer], str],
    threads: Threads,
    send: Callable[[ImageLookedUp], None],
) -> None:
    """Call `find_digest` on a thread, and `send` its result or its error."""

    def work() -> ImageLookedUp:
        try:
            return ImageLookedUp(launch.container_id, find_digest(launch))
        except (MesosActorError, OSError, ValueError) as error:
            return ImageLookedUp(launch.container_id, error=str(error)[:MAX_ERROR_CHARS])

    queue = f"lookups of {launch.tenant}"
    if threads.unfinished(queue) < MAX_LOOKUPS_PER_TENANT:
        threads.run(work, send, queue)
    else:
        send(ImageLookedUp(launch.container_id, error=f"{MAX_LOOKUPS_PER_TENANT} images are being looked up already"))
