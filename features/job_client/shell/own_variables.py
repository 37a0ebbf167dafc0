"""`--env NAME` and `--env-all`: chooses among this process's variables, and stores them as a secret of one batch."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from typing import Any

from mesos_actor.protocol import passed_variables
from mesos_actor.protocol.environment import OF_AN_MPI_RANK, OF_THREADS, RESERVED
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Role
from mesos_actor.protocol.messages.access import MAX_SECRET_BYTES, PutSecret, SecretValue
from mesos_actor.runtime.client import new_id
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.progress import tell

ALL = ""
"""The name that stands for `--env-all` in a list of variables."""

_OF_THE_TASK = re.compile(
    rf"""MESOS_.* | SLURM_.* | .*_VISIBLE_DEVICES | ZE_AFFINITY_MASK | GPU_DEVICE_ORDINAL | {OF_THREADS}
    | (LOCAL_)?(RANK|WORLD_SIZE) | MASTER_(ADDR|PORT) | PORT(S|\d*|_.*) | HOST(NAME)? | USER | LOGNAME | HOME
    | TMP(DIR)? | TEMP | XDG_RUNTIME_DIR | (OLD)?PWD | GLOO_SOCKET_IFNAME | SHLVL | _ | {OF_AN_MPI_RANK}""",
    re.VERBOSE,
).fullmatch
_NOT_UTF8 = re.compile("[\ud800-\udfff]").search


def read(names: Sequence[str]) -> bytes:
    """Return these variables, encoded. Raises InvalidInput if one cannot be passed on, or they are too large."""
    chosen = {}
    for name, value in os.environ.items() if ALL in names else ():
        if _NOT_UTF8(name + value):
            tell(f"--env-all leaves out {name!a}, which is not UTF-8 text")
        elif name and "=" not in name and not _OF_THE_TASK(name):
            chosen[name] = value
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
        raise InvalidInput(f"the variables have over {MAX_SECRET_BYTES} bytes; leave some out, such as {largest}")
    return data


def with_secret(batch: dict[str, Any], *secret: str) -> dict[str, Any]:
    """Return the batch with this secret of variables, or with none, in place of an earlier one."""

    def replace_secret(table: dict[str, Any]) -> dict[str, Any]:
        kept = [name for name in table.get("secrets", ()) if not name.startswith(passed_variables.PREFIX)]
        return table | {"secrets": [*kept, *secret]}

    return batch | {key: list(map(replace_secret, batch[key])) for key in ("task", "service") if key in batch}


def store(cluster: Connection, batch: dict[str, Any], names: Sequence[str]) -> tuple[dict[str, Any], dict[str, str]]:
    """Store the variables. Returns the batch that uses them, and its labels. Raises InvalidInput, Unavailable."""
    if not (data := read(names)):
        return batch, {}
    secret = passed_variables.PREFIX + new_id()
    cluster.request(PutSecret(new_id(), Role(batch.get("role", "*")), SecretValue(secret, data)))
    return with_secret(batch, secret), {
        passed_variables.SECRET_LABEL: secret,
        passed_variables.NAMES_LABEL: "=".join(names),
    }
