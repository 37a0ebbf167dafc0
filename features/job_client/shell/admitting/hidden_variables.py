"""Moves the variables of a job's `env_file`, and the credentials in its `env`, out of its definition and into secrets.
Reads the files anew for a rerun."""

import contextlib
import hashlib
import os
import shlex
from collections.abc import Callable, Collection, Sequence
from pathlib import Path
from typing import Any

from mesos_actor.features.job_client.shell.admitting.configuration import read_by_template, with_env_files
from mesos_actor.features.job_client.shell_variables import looks_like_credential
from mesos_actor.features.jobs.specs.fields import TABLES_WITH_WORKDIRS, tables_in
from mesos_actor.features.jobs.specs.placeholders import ANY_PLACEHOLDER, PLACEHOLDER
from mesos_actor.protocol import passed_variables
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import FrameworkId, Role
from mesos_actor.protocol.messages.access import MAX_SECRET_BYTES, PutSecret, SecretValue
from mesos_actor.protocol.passed_variables import LASTING_PREFIX, OF_A_FILE
from mesos_actor.protocol.variables import VARIABLE, unescaped
from mesos_actor.runtime.client import new_id
from mesos_actor.runtime.connection import Connection

type Table = dict[str, Any]


def with_credentials_marked(job: Table, find_stored: Callable[[], Sequence[object]]) -> Table:
    """Return a checked job with the names of the credentials of each `env` in its `hidden_env`.

    `find_stored` returns the definitions that `job` is to replace. A value that one of them shows stays in `env`: the
    history has it already, and hiding it would restart a service whose file is unchanged.
    """
    if not any(map(_find_credentials, tables_in(job))):
        return job
    stored = {item for spec in find_stored() for table in tables_in(spec) for item in table.get("env", {}).items()}

    def mark(table: Table) -> Table:
        names = {name for name in _find_credentials(table) if (name, table["env"][name]) not in stored}
        return table | {"hidden_env": sorted(names.union(table.get("hidden_env", ())))} if names else table

    return _change_tables(job, mark, having="env")


def _find_credentials(table: Table) -> set[str]:
    """Return the credentials in a table's `env`, except those that the cluster must read or complete."""
    placeholder = ANY_PLACEHOLDER if table.get("table") else PLACEHOLDER
    names = [
        name
        for name, value in table.get("env", {}).items()
        if looks_like_credential(name, unescaped(value))
        and not name.startswith("MESOS_ACTOR_")
        and not (_has_variable(value) or placeholder.search(value))
    ]
    read = {(table.get(key) or {}).get("port") for key in ("health_check", "readiness_check")}
    for template in table.get("template", ()) if names else ():
        read |= read_by_template(template.get("text", ""), names)
    return set(names) - read


def _has_variable(value: str) -> bool:
    """Whether an agent must complete the value. An escape only stands for text."""
    return any(found[0] == unescaped(found[0]) for found in VARIABLE.finditer(value))


def hide(cluster: Connection, job: Table, *, batch_secret: str, owners_job: str, dry_run: bool) -> Table:
    """Store the variables of each `hidden_env` of a checked job, and return the job without their values.

    The secrets end with the batch whose label names `batch_secret`. If that is empty, they belong to the owner of the
    job with the id `owners_job`, or else to this user. Raises InvalidInput, Unavailable.
    """
    if cluster.insecure:  # there are no secrets then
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
        values = {name: unescaped(env.pop(name)) for name in sorted(table["hidden_env"]) if name in env}
        if not values:
            return table

        data = passed_variables.encode(values)
        if len(data) > MAX_SECRET_BYTES:
            raise InvalidInput(
                f"env_file, env: the variables have {len(data):,} bytes, and a secret holds {MAX_SECRET_BYTES:,}; "
                "send the large ones as files"
            )
        if data not in names:
            names[data] = store(data)
        secrets = [name for name in table.get("secrets", ()) if name != names[data]]
        return table | {"env": env, "secrets": [*secrets, names[data]]}

    return _change_tables(job, with_secret)


def _without_env_file(table: Table) -> Table:
    return {key: value for key, value in table.items() if key not in ("env_file", "hidden_env")}


def _change_tables(table: Table, change: Callable[[Table], Table], having: str = "hidden_env") -> Table:
    """Return a job's keys with `change` applied to each table that has the key `having`."""
    changed = change(table) if having in table else table
    inner = {
        key: [_change_tables(part, change, having) for part in changed[key]]
        for key in TABLES_WITH_WORKDIRS
        if key in changed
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


def with_files_read_again(batch: Table, passed: Collection[str], advice: str) -> Table:
    """Return a stored batch with the values that its files have now. Its other hidden variables must be among those
    that the user has `passed` on. Raises InvalidInput, which ends with `advice`."""
    main_tables = {id(table) for key in ("task", "service") for table in batch.get(key, ())}

    def read(table: Table) -> Table:
        paths = _paths_of(table)
        for path in paths:
            if not (_record_of(batch["name"], path).exists() and Path(path).is_file()):
                raise InvalidInput(f"the job needs its env_file {path!r}, which is not on this machine; {advice}")
        secrets = [name for name in table.get("secrets", ()) if not name.startswith(passed_variables.PREFIX)]
        done = with_env_files(table | {"secrets": secrets}, paths)

        gets_passed = id(table) in main_tables  # a sidecar does not
        lacking = sorted(set(table["hidden_env"]).difference(done.get("env", ()), passed if gets_passed else ()))
        if lacking:
            options = " ".join(f"--env {shlex.quote(name)}" for name in lacking)
            other_way = f"export yours and add {options}, or " if gets_passed else ""
            raise InvalidInput(f"the cluster has not kept the value of {', '.join(lacking)}; {other_way}{advice}")
        return done

    return _change_tables(batch, read)


def _paths_of(table: Table) -> list[str]:
    paths = table.get("env_file", [])
    return [paths] if isinstance(paths, str) else list(paths)


def _record_of(job_name: str, path: str) -> Path:
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
    return cache / "mesos-actor-env-files" / hashlib.sha256(os.fsencode(f"{job_name}\0{path}")).hexdigest()
