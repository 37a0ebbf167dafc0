"""Looks up the digests of images for a containerizer, in answer to FindDigest. Each tenant has threads of its own for
that, which no pull occupies.
"""

from collections.abc import Callable

from mesos_actor.isolation.images.errors import ImageDenied
from mesos_actor.protocol.errors import MesosActorError
from mesos_actor.protocol.messages.containers import FindDigest, ImageLookedUp, LaunchContainer
from mesos_actor.protocol.validation.image_reference import ImageSummary
from mesos_actor.runtime.system.threads import Threads

MAX_LOOKUPS_PER_TENANT = 32
"""The most unfinished image lookups of one tenant; further ones are refused."""
MAX_ERROR_CHARS = 1_000
"""The longest error text in the answer to a lookup."""


def answer_lookup(
    message: FindDigest,
    find_digest: Callable[[LaunchContainer, str], ImageSummary],
    pull_image: Callable[[LaunchContainer], None],
    threads: Threads,
    send: Callable[[ImageLookedUp], None],
) -> None:
    """Call `find_digest` or `pull_image` on a thread, and `send` the result or the error."""
    if message.is_repeat:
        return

    launch = message.launch

    def work() -> ImageLookedUp:
        try:
            if message.pulls:
                pull_image(launch)
                return ImageLookedUp(launch.container_id)
            found = find_digest(launch, message.known_digest)
            return ImageLookedUp(launch.container_id, found.digest, data_paths=found.data_paths)
        except (MesosActorError, OSError, ValueError) as error:
            text = str(error)[:MAX_ERROR_CHARS] or type(error).__name__
            return ImageLookedUp(launch.container_id, error=text, is_denied=isinstance(error, ImageDenied))

    queue = f"pulls of {launch.tenant}" if message.pulls else f"lookups of {launch.tenant}"
    if threads.unfinished(queue) < MAX_LOOKUPS_PER_TENANT:
        threads.run(work, send, queue)
    else:
        send(ImageLookedUp(launch.container_id, error=f"{MAX_LOOKUPS_PER_TENANT} images are being looked up already"))
