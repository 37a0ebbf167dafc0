"""Formats a job's stored definition as the text of a job file."""

from typing import Any

import msgspec

from mesos_actor.features.jobs.specs.cron import cron_spec
from mesos_actor.features.jobs.specs.fields import tables_in
from mesos_actor.features.jobs.specs.jobs import TaskSpec, batch_spec
from mesos_actor.features.jobs.specs.services import service_spec
from mesos_actor.features.jobs.specs.workers import worker_specs
from mesos_actor.protocol import passed_variables
from mesos_actor.protocol.resources.text import SIZED_NAMES, amount_text, printable_text

MAX_ITEMS = 50
"""The most items shown of a list in a definition that is only to be read, and of the list of missing files."""


def definition_text(kind: str, spec: Any, *, is_whole: bool = False) -> str:
    """Return the spec of a `batch`, a `service` or a `cron` job as TOML, without defaults. Comments say what it lacks.
    With `is_whole` no list is cut, so that `apply` takes the text. Raises InvalidInput."""
    if kind == "cron":
        cron = cron_spec(spec)
        written = _written(cron.batch_keys) | _written(cron.timing)
    else:
        written = _written(service_spec(spec) if kind == "service" else batch_spec(spec))
    written.pop("output_marker", None)  # `submit` has set it
    written.pop("requires_volumes", None)  # the scheduler has set it
    if "scale" in written or "every_host" in written:  # the service has set it, and `apply` would refuse it
        written.pop("instances", None)

    tables = list(tables_in(written))
    files = list(dict.fromkeys(name for table in tables for name in _name_files(table)))
    hidden = sorted({name for table in tables for name in table.pop("hidden_env", ())})
    passed = [name for table in tables for name in _drop_passed_variables(table)]

    comments = []
    if files:
        comments.append(f"These files were sent along, and must be where you apply this: {', '.join(_cut(files))}")
    if hidden:
        comments.append(f"These variables are secret, and must be in `env` or `env_file`: {', '.join(_cut(hidden))}")
    if passed:
        comments.append("The variables of the submitter's shell are not kept; pass yours with `submit --env-all`.")
    if any(table.get("workdir") for table in tables):
        comments.append("`workdir` names the folder as it was sent. To send a folder anew, write its path there.")
    heading = "".join(f"# {printable_text(comment)}\n" for comment in comments)
    return heading + msgspec.toml.encode(written if is_whole else _cut(written)).decode()


def secrets_of(kind: str, spec: Any) -> set[str]:
    """Return the secrets that a job of this kind and spec names. Raises InvalidInput."""
    if kind == "service":
        return set(service_spec(spec).secret_names())

    batch = cron_spec(spec).batch if kind == "cron" else batch_spec(spec)
    return {name for shape in (*batch.task, *worker_specs(batch)) for name in shape.secret_names()}


def _written(value: Any) -> Any:
    if isinstance(value, msgspec.Struct):
        fields = sorted(msgspec.structs.fields(value), key=lambda field: field.name != "name")
        given = [(field, getattr(value, field.name)) for field in fields]
        # Without `mem`, a batch's group would get a share of a host instead.
        needed = ("mem",) if isinstance(value, TaskSpec) else ()
        value = {
            field.encode_name: item for field, item in given if field.name in needed or not _is_default(item, field)
        }
        for name in SIZED_NAMES:
            if isinstance(value.get(name), int):
                value[name] = amount_text(name, value[name] * 1_000)
    if isinstance(value, dict):
        return {key: _written(item) for key, item in value.items() if item is not None}
    if isinstance(value, list | tuple):
        return [_written(item) for item in value]
    return value


def _name_files(table: dict[str, Any]) -> list[str]:
    """Put what the user has written in place of the table's carried files, and return those paths."""
    names = list(table.pop("item_files", ()))  # their pattern is still among the `uris`
    for file in table.pop("files", ()):
        sources = file.get("sources") or [file["name"]]
        names += sources
        if file["name"] in table.get("packages", ()):
            table["packages"] = sources
        elif not _name_volumes(table, file["name"], sources[0]):
            table.setdefault("uris", []).append(sources[0] + ("#extract" if file.get("extract") else ""))
    return names


def _name_volumes(table: dict[str, Any], name: str, path: str) -> bool:
    """Give the volumes that mount the carried file `name` their local path back. Returns whether there are any."""
    volumes = table.get("container", {}).get("volumes", [])
    places = [place for place, volume in enumerate(volumes) if volume.startswith(f"./{name}:")]
    for place in places:
        volumes[place] = volumes[place].replace(f"./{name}", f"./{path}", 1)
    return bool(places)


def _drop_passed_variables(table: dict[str, Any]) -> list[str]:
    """Remove the secrets that end with their job, and return those with the variables of a shell."""
    secrets = table.pop("secrets", [])
    if lasting := [name for name in secrets if not name.startswith(passed_variables.PREFIX)]:
        table["secrets"] = lasting
    return [name for name in secrets if name not in lasting and passed_variables.OF_A_FILE not in name]


def _cut(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: _cut(item) for key, item in value.items()}
    if not isinstance(value, list):
        return value

    items = [_cut(item) for item in value[:MAX_ITEMS]]
    if len(value) > MAX_ITEMS:
        items.append(f"... and {len(value) - MAX_ITEMS:,} more")
    return items


def _is_default(value: Any, field: msgspec.structs.FieldInfo) -> bool:
    default = field.default
    if callable(field.default_factory):
        default = field.default_factory()
    return value in (default, f"{default}", f"{default}s")  # the command line gives its defaults as texts
