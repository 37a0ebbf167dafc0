"""Image errors. Images are untrusted: every part is validated, and an invalid layer is discarded completely."""

import errno

from mesos_actor.protocol.errors import InvalidInput

FULL_ERRNOS = (errno.ENOSPC, errno.EDQUOT)
"""The error numbers that mean that a disk or a quota is full."""
LAYER_BOUND = "the bound for one layer"
"""The words that end the message about a layer that is too large."""


class ImageError(InvalidInput):
    """The error raised when a container image cannot be used. The message gives the image, the affected part and the
    reason.
    """

    def __init__(self, text: str, full: bool = False, wanted_bytes: int = 0) -> None:
        super().__init__(text)
        self.wanted_bytes = wanted_bytes
        """How much of a full disk would have to be free; 0 if that is not known."""
        self.full = full
        """Whether the cause was a full disk; the image itself may be valid."""


class ImageTooLarge(ImageError):
    """The error raised when an image exceeds a bound of this agent, so that another pull would fail too."""


class ImageDenied(ImageError):
    """The error raised when an image registry answers with 401, 403 or 404. Many registries do not distinguish a
    missing image from a private one.
    """

    def __init__(self, text: str, status: int) -> None:
        super().__init__(text)
        self.status = status


def from_os_error(what: str, error: OSError) -> ImageError:
    """Convert an OSError to an ImageError about `what`."""
    return ImageError(f"{what}: {error.strerror or error}", full=error.errno in FULL_ERRNOS)


def image_failure_text(error: Exception) -> str:
    """Return the message of a task whose image cannot be used. It begins with the word `image`, once."""
    text = str(error)
    return text if text.startswith(("image ", "image:")) else f"image: {text}"
