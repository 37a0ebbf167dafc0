"""Moves the variables of a job's `env_file` out of its definition and into secrets, and reads them anew for a rerun."""

from __future__ import annotations

import contextlib
import hashlib
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

from mesos_actor.features.job_client.shell.cluster_release import has_release
from mesos_actor.features.job_client.shell.configuration import with_env_files
from mesos_actor.features.jobs.specs.fields import TABLES_WITH_WORKDIRS
from mesos_actor.protocol import passed_variables
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import FrameworkId, Role
from mesos_actor.protocol.messages.access import MAX_SECRET_BYTES, PutSecret, SecretValue
from mesos_actor.protocol.passed_variables import LASTING_PREFIX, OF_A_FILE
from mesos_actor.protocol.releases import Release
from mesos_actor.runtime.client import new_id
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.progress import tell

Table = dict[str, Any]
NOT_HIDDEN = "env_file: the values are stored like those of `env`, until an operator runs finish-upgrade"
"""The notice for a cluster whose masters could still go back to a release that would delete the secrets."""


def hide(cluster: Connection, job: Table, *, batch_secret: str, owners_job: str, dry_run: bool) -> Table:
    """Store the variables of each `env_file` of a checked job, and return the job without their values.

    The secrets end with the batch whose label names `batch_secret`. If that is empty, they belong to the owner of the
    job with the id `owners_job`, or else to this user. Raises InvalidInput, Unavailable.
    """
    if cluster.insecure:  # there are no secrets then
        return _change_tables(job, _without_env_file)
    if not has_release(cluster, Release(0, 8)):
        tell(NOT_HIDDEN)
        return _change_tables(job, _without_env_file)

    role = Role(job.get("role", "*"))
    names: dict[bytes, str] = {}

    def store(data: bytes) -> str:
        if batch_secret:
            secret = SecretValue(f"{batch_secret}{OF_A_FILE}{len(names)}", data)
        else:
            secret = SecretValue(LASTING_PREFIX + new_id(), data)
        answer = cluster.request(PutSecret(new_id(), role, secret, FrameworkId(owners_job), dry_run))
        return answer.data.decode() or secret.name

    def with_secret(table: Table) -> Table:
        env = dict(table.get("env", {}))
        values = {name: env.pop(name) for name in sorted(table["hidden_env"]) if name in env}
        if not values:
            return table

        data = passed_variables.encode(values)
        if len(data) > MAX_SECRET_BYTES:
            raise InvalidInput(
                f"env_file: the variables have {len(data):,} bytes, and a secret holds {MAX_SECRET_BYTES:,}; "
                "send the large ones as files"
            )
        if data not in names:
            names[data] = store(data)
        secrets = [name for name in table.get("secrets", ()) if name != names[data]]
        return table | {"env": env, "secrets": [*secrets, names[data]]}

    return _change_tables(job, with_secret)


def _without_env_file(table: Table) -> Table:
    return {key: value for key, value in table.items() if key not in ("env_file", "hidden_env")}


def _change_tables(table: Table, change: Callable[[Table], Table]) -> Table:
    """Return a job's keys with `change` applied to each table that has read an `env_file`."""
    changed = change(table) if "hidden_env" in table else table
    inner = {
        key: [_change_tables(part, change) for part in changed[key]] for key in TABLES_WITH_WORKDIRS if key in changed
    }
    return changed | inner


# -- reruns -----------------------------------------------------------------------------------------------------------
# A job's credential can store a definition in its owner's name. So a rerun reads only a file that this user has given
# to a job of the same name on this machine, of which an empty file in the user's cache is the record.


def with_recorded_paths(batch: Table) -> Table:
    """Return a batch or a cron job with the absolute paths of its files, and record those for a rerun."""

    def record(table: Table) -> Table:
        paths = [str(Path(path).absolute()) for path in _paths_of(table)]
        with contextlib.suppress(OSError):  # a rerun then asks for the whole definition
            for marker in (_record_of(batch["name"], path) for path in paths):
                marker.parent.mkdir(0o700, parents=True, exist_ok=True)
                marker.touch()
        return table | {"env_file": paths}

    return _change_tables(batch, record)


def with_files_read_again(batch: Table, advice: str) -> Table:
    """Return a stored batch with the values that its files have now. Raises InvalidInput, which ends with `advice`."""

    def read(table: Table) -> Table:
        paths = _paths_of(table)
        for path in paths:
            if not (_record_of(batch["name"], path).exists() and Path(path).is_file()):
                raise InvalidInput(f"the job needs its env_file {path!r}, which is not on this machine; {advice}")
        secrets = [name for name in table.get("secrets", ()) if not name.startswith(passed_variables.PREFIX)]
        return with_env_files(table | {"secrets": secrets}, paths)

    return _change_tables(batch, read)


def _paths_of(table: Table) -> list[str]:
    paths = table.get("env_file", [])
    return [paths] if isinstance(paths, str) else list(paths)


def _record_of(job_name: str, path: str) -> Path:
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
    return cache / "mesos-actor-env-files" / hashlib.sha256(os.fsencode(f"{job_name}\0{path}")).hexdigest()
