"""Image errors. Images are untrusted: every part is validated, and an invalid layer is discarded completely."""

from __future__ import annotations

import errno

from mesos_actor.protocol.errors import InvalidInput

FULL_ERRNOS = (errno.ENOSPC, errno.EDQUOT)
LAYER_BOUND = "the bound for one layer"
"""Ends the message about a layer that is too large."""


class ImageError(InvalidInput):
    """An image cannot be used. The message gives the image, the affected part and the reason."""

    def __init__(self, text: str, full: bool = False) -> None:
        super().__init__(text)
        self.full = full
        """Whether the cause was a full disk; the image itself may be valid."""


class ImageTooLarge(ImageError):
    """The image exceeds a bound of this agent, so another pull would fail too."""


class ImageDenied(ImageError):
    """The registry has answered with 401, 403 or 404. Many registries do not tell a missing image from a closed one."""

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
