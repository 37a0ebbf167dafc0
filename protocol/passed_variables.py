"""The submitter's variables that `--env NAME` and `--env-all` pass on.

They are one secret, whose name begins with `PREFIX`. Unlike a role's secrets, it serves only whoever has set it, and
the leader deletes it when the framework whose `SECRET_LABEL` names it has ended.
"""

from __future__ import annotations

from collections.abc import Mapping

PREFIX = "passed-variables."
SECRET_LABEL = "passed-variables-secret"


def is_passed(path: str) -> bool:
    """Whether the secret `ROLE/NAME` holds passed variables."""
    return path.rpartition("/")[2].startswith(PREFIX)


def encode(variables: Mapping[str, str]) -> bytes:
    """Return the secret's value, in the format of `env -0`. Raises UnicodeEncodeError."""
    return "".join(f"{name}={value}\0" for name, value in variables.items()).encode()


def decode(data: bytes) -> dict[str, str]:
    """The reverse of `encode`. Raises UnicodeDecodeError."""
    entries = (entry.partition("=") for entry in data.decode().split("\0") if entry)
    return {name: value for name, _, value in entries}
