"""Checks the rows of a group's `table`, and the placeholders that stand for its cells or for the items of `each`."""

import re
from collections.abc import Mapping, Sequence

from mesos_actor.features.jobs.batch.output_names import item_placeholders
from mesos_actor.features.jobs.specs.placeholders import (
    COLUMN_NAME,
    ITEM,
    PLACEHOLDER,
    VARIABLES,
    check_columns,
    check_supported,
    placeholders_in,
    variables_of,
)
from mesos_actor.features.jobs.specs.sidecars import GroupShape
from mesos_actor.features.jobs.specs.templates import READ_BY_COMMANDS
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.resources.text import shown


def check_rows(table: Sequence[Mapping[str, str]] | str, key: str) -> None:
    """Raise InvalidInput unless the table has rows with the same columns, which placeholders can name."""
    if isinstance(table, str):
        raise InvalidInput(f"{key}: {READ_BY_COMMANDS} as a list of rows")
    if not (table and table[0]):
        raise InvalidInput(f"{key}: has no cell, so there is nothing to run")

    for name in table[0]:
        if not re.fullmatch(COLUMN_NAME, name) or f"{{{name}}}" in VARIABLES:
            raise InvalidInput(f"{key}: the column {shown(name)} cannot be written in braces; rename it")
    for number, row in enumerate(table):
        if differing := row.keys() ^ table[0].keys():
            raise InvalidInput(
                f"{key}[{number}]: differs from the first row in {shown(min(differing))}; give all the same columns"
            )


def check_file_placeholders(pattern: str, columns: tuple[str, ...], key: str, *, is_sweep: bool) -> None:
    """Raise InvalidInput for a placeholder in the name of an output file that the group has no value for."""
    if is_sweep:
        check_supported(pattern, key, columns)
    if columns:
        check_columns([pattern], columns, key)

    known = variables_of(columns) if is_sweep else {}
    for placeholder in item_placeholders(pattern):
        if placeholder.removeprefix("%") not in known:
            needed = "the items of `each`" if placeholder in VARIABLES else "such a column of `table`"
            raise InvalidInput(f"{key}: {placeholder} needs {needed}; write %a for the index")


def check_placeholders(group: GroupShape, columns: tuple[str, ...], mounts: Sequence[str], where: str) -> None:
    """Raise InvalidInput for a placeholder of a sweep that would stay as it is."""
    replaced = {"command": group.command, "shell": (group.shell,), "uris": group.uris, "cwd": (group.cwd,)}
    for field, texts in replaced.items():
        for text in texts:
            check_supported(text, f"{where}.{field}", columns)
    if columns:
        values = tuple(value for name, value in group.env.items() if name not in (group.hidden_env or ()))
        _check_named_columns(replaced | {"env": values}, columns, where)

    unreplaced = {"mounts": list(mounts)}
    if group.container:
        unreplaced["container"] = [group.container.image, *group.container.volumes]
    for field, tables in (
        ("init", group.init),
        ("sidecar", group.sidecar),
        ("health_check", [group.health_check]),
        ("readiness_check", [group.readiness_check]),
    ):
        unreplaced[field] = [text for table in tables if table for text in (table.shell, *table.command)]

    for field, words in unreplaced.items():
        line = " ".join(words)
        if found := placeholders_in(line, columns) or PLACEHOLDER.findall(line):
            raise InvalidInput(f"{where}.{field}: {found[0]} is not replaced there; let a command read ${ITEM}")


def _check_named_columns(replaced: dict[str, tuple[str, ...]], columns: tuple[str, ...], where: str) -> None:
    for field, texts in replaced.items():
        check_columns(texts, columns, f"{where}.{field}")

    used = {found for texts in replaced.values() for text in texts for found in placeholders_in(text, columns)}
    if used <= {"{#}"}:
        raise InvalidInput(
            f"{where}.table: no column is used, so every row would run the same command; name one, as in "
            f"{{{columns[0]}}}"
        )
