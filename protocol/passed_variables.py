"""The encoding of the submitter's environment variables, which a typed command, `--env NAME` or `sbatch` passes on.

They are one secret, whose name begins with `PREFIX`. Unlike a role's secrets, it serves only whoever has set it, and
the leader deletes it when the framework whose `SECRET_LABEL` names it has ended; see `KEPT_LABEL`.

The values of an `env_file` are such secrets too. Those of a batch extend the name in its label by `OF_A_FILE`, and end
with the batch. Those of other jobs begin with `LASTING_PREFIX`, and stay while their owner has any job: the earlier
versions of a service, the runs of a cron job and a program's detached actors still need them, and no label names them.
"""

import shlex
from collections.abc import Mapping, Sequence

from msgspec import Struct

PREFIX = "passed-variables."
"""The prefix of the name of a secret that holds passed environment variables."""
OF_A_FILE = ".file-"
"""The part of a secret's name that marks the variables of an `env_file`."""
LASTING_PREFIX = PREFIX.removesuffix(".") + OF_A_FILE
"""The prefix of the name of a secret with the variables of an `env_file`, for a job other than a batch."""
SECRET_LABEL = "passed-variables-secret"
"""The label in which a framework names the secret with its passed environment variables."""
KEPT_LABEL = "passed-variables-kept"
"""The label of a framework whose variables stay for a while if it does not finish, so that it can be run again."""
KEPT_AFTER_FAILURE_S = 300
"""For how long they then serve a new framework: Slurm's MinJobAge."""
NAMES_LABEL = "passed-variables"
"""The label with the passed variables' names, for `submit --again`. They are joined by `=`, which no name contains."""
SHELL_LABEL = "passed-shell"
"""The label with the name under which the submitter's own host keeps the shell of a typed command."""
LEFT_LABEL = "variables-left-at-home"
"""The label with the names of the variables that were not passed on because they look like credentials."""
SHELL = "MESOS_SUBMITTERS_SHELL"
"""The passed variable that holds a `Shell` as JSON. The agent takes it out."""


class Shell(Struct, frozen=True, omit_defaults=True):
    """What a typed command takes along besides variables."""

    limits: dict[str, int] = {}
    """The soft limits, by names such as `STACK`."""
    first: dict[str, list[str]] = {}
    """The user's own directories that come before the system's on PATH, each with its programs."""
    last: list[str] = []
    """Those that come after the system's."""
    word: str = ""
    """The command's first word."""
    folders: list[str] = []
    """The workdir's absolute paths on the user's host."""
    folder_name: str = ""
    """The workdir's name, which the task's copy has too."""
    moved: list[str] = []
    """The variables in which those paths stand for the task's copy."""


def names_locale(name: str) -> bool:
    """Whether the variable with this name chooses a locale."""
    return name in _OF_THE_LOCALE


_OF_THE_LOCALE = frozenset(
    (
        *("LANG", "LC_ALL", "LC_ADDRESS", "LC_COLLATE", "LC_CTYPE", "LC_IDENTIFICATION", "LC_MEASUREMENT"),
        *("LC_MESSAGES", "LC_MONETARY", "LC_NAME", "LC_NUMERIC", "LC_PAPER", "LC_TELEPHONE", "LC_TIME"),
    )
)


def left_at_home_note(labels: Mapping[str, str]) -> str:
    """Return the sentence that names the credentials which a job with these labels did not get; or an empty text."""
    names = labels.get(LEFT_LABEL, "")
    return names and f"These variables look like credentials, and stay at home unless --env names them: {names}"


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
