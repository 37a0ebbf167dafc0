"""The page on job files and the JSON Schema say what the parser does."""

import contextlib
import functools
import json
import tomllib
from pathlib import Path
from typing import Any

import pytest
from jsonschema import Draft7Validator

from mesos_actor.features.job_client.shell.sending.local_files import with_local_files
from mesos_actor.features.job_client.shell.submitting.file_variables import FileVariables
from mesos_actor.features.jobs.specs.conversion import noun, table_in
from mesos_actor.protocol.errors import InvalidInput
from scripts.generate.pages.job_files import CHOICES, EXAMPLES, FILES, RANGES, TABLES, Key, schema_text
from tests.job_files import KEYS, example, file_with, key_id, parse

EXAMPLE_FILES = [
    path
    for path in sorted((Path(__file__).resolve().parents[2] / "examples").rglob("*.toml"))
    if path.parent.name not in ("config", "pools")
]
WRITTEN = {
    "size": (1, 512.5, "1G", "512m", "1.5 GiB", "64", "1Gi", -1, "1X", "G", "1 G B", ""),
    "duration": (30, "30", "1m30s", "10min", "0:01:00", "0-00:01", "0-00:01:00", -1, "1:30", "soon", "0:61:00", ""),
}


@functools.cache
def _validator() -> Any:
    schema = json.loads(schema_text())
    Draft7Validator.check_schema(schema)
    return Draft7Validator(schema)


def _verdicts(data: dict[str, Any]) -> tuple[str, str]:
    """What the parser and the schema object to."""
    by_schema = next((error.message for error in _validator().iter_errors(data)), "")
    try:
        parse(data)
    except InvalidInput as error:
        return str(error), by_schema
    return "", by_schema


@pytest.mark.parametrize("key", KEYS, ids=key_id)
def test_every_key_has_a_text_and_an_example_that_works(key: Key) -> None:
    assert key.text, "write a docstring below the field"
    assert key.look_up(EXAMPLES), "add one to scripts/generate/pages/job_files.py"
    assert table_in(key.type) in (None, *TABLES)
    assert _verdicts(file_with(key, example(key))) == ("", "")


def test_nothing_is_said_of_keys_that_do_not_exist() -> None:
    assert {*EXAMPLES, *CHOICES, *RANGES} - {name for key in KEYS for name in (key.name, key_id(key))} == set()


def test_the_files_on_the_page_and_in_the_examples_are_valid() -> None:
    assert EXAMPLE_FILES
    directories = dict.fromkeys(FILES.values(), Path()) | {path.read_text(): path.parent for path in EXAMPLE_FILES}
    for text, directory in directories.items():
        data = FileVariables({"servers": "2"}).fill(tomllib.loads(text))
        assert _verdicts(data)[1] == ""
        with contextlib.chdir(directory.parent if directory.name == "jobs" else directory):
            packed = with_local_files(data)
        for job in packed.get("service", [packed]):
            parse(job)


@pytest.mark.parametrize("key", KEYS, ids=key_id)
def test_the_schema_and_the_parser_agree(key: Key) -> None:
    values = [[[0]], {"x": []}, *WRITTEN.get(noun(key.type), ())]
    if key_id(key) == "scale.timeout":  # a pattern cannot say that a duration is at most 30 s
        values = [[[0]], 30, "30", "500ms", "0:00:10", -1, "soon", ""]
    if key.name == "gpu_mem":  # nor that a size is at least 1 GiB
        values = [[[0]], 1_024, "24576", "1G", "1.5 GiB", "1Gi", -1, "1X", "G", "1 G B", ""]
    if key.name == "checkpoint_wait":  # nor that a duration is at least a minute
        values = [[[0]], 60, "90", "2h", "0:10:00", -1, "soon", ""]
    if key.name == "parallel":
        values += ["25%", "100%", "0%", "101%"]
    if choices := key.look_up(CHOICES):
        values += [*choices, "other"]
    if limits := key.look_up(RANGES):
        values += [limits[0] - 1, limits[0], limits[1] - (key_id(key) == "task.instances"), limits[1] + 1, 1.5, "1"]
    for data in (*(file_with(key, value) for value in values), file_with(key._replace(name="unknown"), 1)):
        by_parser, by_schema = _verdicts(data)

        assert bool(by_parser) == bool(by_schema), (data, by_parser, by_schema)
