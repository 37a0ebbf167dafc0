"""The encoding of the submitter's environment variables that `--env NAME` and `--env-all` pass to a job.

They are one secret, whose name begins with `PREFIX`. Unlike a role's secrets, it serves only whoever has set it, and
the leader deletes it when the framework whose `SECRET_LABEL` names it has ended.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence

PREFIX = "passed-variables."
"""The prefix of the name of a secret that holds passed environment variables."""
SECRET_LABEL = "passed-variables-secret"
"""The label in which a framework names the secret with its passed environment variables."""
NAMES_LABEL = "passed-variables"
"""The label with the passed variables' names, for `submit --again`. They are joined by `=`, which no name contains."""


def is_passed(path: str) -> bool:
    """Whether the secret `ROLE/NAME` holds passed variables."""
    return path.rpartition("/")[2].startswith(PREFIX)


def missing_options(labels: Mapping[str, str], names: Sequence[str]) -> list[str]:
    """Return the options that would pass the variables which a batch with these labels was passed, and `names` lacks.
    They are not passed automatically, because somebody else may have written the label, and only the user decides which
    variables leave this host.
    """
    used = labels[NAMES_LABEL].split("=") if NAMES_LABEL in labels else []
    return [f"--env {shlex.quote(name)}" if name else "--env-all" for name in used if name not in names]


def encode(variables: Mapping[str, str]) -> bytes:
    """Return the secret's value, in the format of `env -0`. Raises UnicodeEncodeError."""
    return "".join(f"{name}={value}\0" for name, value in variables.items()).encode()


def decode(data: bytes) -> dict[str, str]:
    """Return the variables in a secret's value, which `encode` has made. Raises UnicodeDecodeError."""
    entries = (entry.partition("=") for entry in data.decode().split("\0") if entry)
    return {name: value for name, _, value in entries}
