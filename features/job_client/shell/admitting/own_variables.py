"""Stores the user's variables as a secret of one batch: a typed command's, and those of `--env NAME`."""

import os
import re
from collections.abc import Sequence
from typing import Any

from mesos_actor.features.job_client.shell.admitting.own_shell import OwnShell, remember
from mesos_actor.features.job_client.shell_variables import describes_task
from mesos_actor.protocol import passed_variables, variables
from mesos_actor.protocol.environment import RESERVED
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Role
from mesos_actor.protocol.messages.access import MAX_SECRET_BYTES, PutSecret, SecretValue
from mesos_actor.runtime.client import new_id
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.progress import tell

ALL = ""
"""The name that stands for `--env-all` in a list of variables."""
MAX_NAMED = 20
"""The most credentials that a label names."""

_OF_THE_TASK = re.compile(
    r"""MESOS_.* | SLURM_.* | .*_VISIBLE_DEVICES | HOSTNAME | USER | LOGNAME | HOME | TMP(DIR)? | TEMP
    | XDG_RUNTIME_DIR | (OLD)?PWD | SHLVL | _""",
    re.VERBOSE,
).fullmatch
_NOT_UTF8 = re.compile("[\ud800-\udfff]").search


def read(names: Sequence[str], shell: OwnShell | None = None) -> bytes:
    """Return these variables and the shell's, encoded. Raises InvalidInput if one cannot be passed on, or they are too
    large."""
    chosen = {}
    for name, value in os.environ.items() if ALL in names else ():
        if _NOT_UTF8(name + value):
            tell(f"--env-all leaves out {name!a}, which is not UTF-8 text")
        elif name and "=" not in name and not (_OF_THE_TASK(name) or describes_task(name)):
            chosen[name] = value
    chosen |= shell.variables if shell else {}
    for name in filter(None, names):
        if name in RESERVED:
            raise InvalidInput(f"--env {name}: the cluster sets this variable in each task; leave it out")
        if name not in os.environ:
            raise InvalidInput(f"--env {name}: it is not set here; export it, or write NAME=VALUE")
        if _NOT_UTF8(name + os.environ[name]):
            raise InvalidInput(f"--env {name!a}: it is not UTF-8 text; use --secret")
        chosen[name] = os.environ[name]
    if len(data := passed_variables.encode(chosen)) > MAX_SECRET_BYTES:
        largest = max(chosen, key=lambda name: len(chosen[name]))
        advice = "take directories off your PATH" if largest == passed_variables.SHELL else f"unset {largest}"
        raise InvalidInput(f"the variables have over {MAX_SECRET_BYTES} bytes; {advice}, or give --no-env")
    return data


def with_secret(batch: dict[str, Any], *secret: str) -> dict[str, Any]:
    """Return the batch with this secret of variables, or with none, in place of an earlier one."""

    def replace_secret(table: dict[str, Any]) -> dict[str, Any]:
        kept = [name for name in table.get("secrets", ()) if not name.startswith(passed_variables.PREFIX)]
        return table | {"secrets": [*kept, *secret]}

    return batch | {key: list(map(replace_secret, batch[key])) for key in ("task", "service") if key in batch}


def labels_of(names: Sequence[str], shell: OwnShell | None) -> dict[str, str]:
    """Return the labels that say which variables a batch gets, and which it does not."""
    labels = {passed_variables.NAMES_LABEL: "=".join(names)} if names else {}
    if shell and ALL not in names and (left := [name for name in shell.credentials if name not in names]):
        more = [f"and {len(left) - MAX_NAMED} more"] if len(left) > MAX_NAMED else []
        labels[passed_variables.LEFT_LABEL] = ", ".join([*(name[:60] for name in left[:MAX_NAMED]), *more])
    return labels


def store(
    cluster: Connection, batch: dict[str, Any], names: Sequence[str], shell: OwnShell | None, *, may_rerun: bool
) -> tuple[dict[str, Any], dict[str, str]]:
    """Store the variables. Returns the batch that uses them, and its labels. Raises InvalidInput, Unavailable."""
    labels = labels_of(names, shell)
    if shell and cluster.insecure and not names:  # there are no secrets then
        env = {name: variables.as_typed(value) for name, value in shell.variables.items()}
        return batch | {"task": [group | {"env": env | group.get("env", {})} for group in batch["task"]]}, labels
    if not (data := read(names, shell)):
        return batch, {}

    if shell and may_rerun:
        labels[passed_variables.SHELL_LABEL] = remember(shell)
    secret = passed_variables.PREFIX + new_id()
    cluster.request(PutSecret(new_id(), Role(batch.get("role", "*")), SecretValue(secret, data)))
    return with_secret(batch, secret), labels | {passed_variables.SECRET_LABEL: secret}
