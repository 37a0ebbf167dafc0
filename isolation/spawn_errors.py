"""The error that says why a task's program did not start, and helpers that raise it. Standard library only: the
launcher imports this.
"""

import contextlib
from collections.abc import Iterator


class SpawnError(Exception):
    """The error raised when a task's program did not start. `reason` is a ContainerFailed reason."""

    def __init__(self, reason: str, text: str) -> None:
        super().__init__(text)
        self.reason = reason
        self.text = text


@contextlib.contextmanager
def step(what: str, reason: str = "spawn") -> Iterator[None]:
    """Turn an OSError or ValueError into a SpawnError that says "cannot `what`"."""
    try:
        yield
    except (OSError, ValueError) as error:
        raise SpawnError(reason, f"cannot {what}: {error_text(error)}") from None


def error_text(error: Exception) -> str:
    """Return an error's text, without the number and the file name of an OSError."""
    if isinstance(error, OSError) and error.strerror:
        return error.strerror
    return str(error)
