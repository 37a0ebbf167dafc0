"""Reads the TOML or JSON file that defines a batch, service or cron job."""

from __future__ import annotations

import codecs
import contextlib
import json
import sys
import tomllib
from pathlib import Path
from typing import Any

from ....protocol.errors import InvalidInput
from .local_files import with_local_files

MAX_SPEC_BYTES = 16 * 1024 * 1024


def read_spec(file: Path) -> Any:
    """Parse the TOML or JSON in `file` and embed the local files that it names. `-` is standard input, which is parsed
    as JSON if it begins with a brace."""
    return parse_spec(file, read_file(file))


def read_file(file: Path) -> bytes:
    """Read `file`; `-` is standard input. Raises InvalidInput when it cannot be read, or is too large."""
    try:
        # Limit the read: the file may be an endless device.
        with contextlib.nullcontext(sys.stdin.buffer) if str(file) == "-" else file.open("rb") as source:
            raw = source.read(MAX_SPEC_BYTES + 1)
    except OSError as error:
        raise InvalidInput(f"{file}: {error.strerror}; give the path of a TOML or JSON file") from None
    if len(raw) > MAX_SPEC_BYTES:
        raise InvalidInput(f"{file}: larger than {MAX_SPEC_BYTES} bytes")
    return raw.removeprefix(codecs.BOM_UTF8)  # written by editors and spreadsheets on Windows


def parse_spec(file: Path, raw: bytes) -> Any:
    """The TOML or JSON in `raw`, which was read from `file`. Raises InvalidInput."""
    try:
        text = raw.decode()
        as_json = file.suffix == ".json" or text.lstrip().startswith("{")
        return with_local_files(json.loads(text) if as_json else tomllib.loads(text))
    except (RecursionError, ValueError) as error:
        script = "; a script is run by: mesos-actor submit -- /ITS/PATH" if raw.startswith(b"#!") else ""
        raise InvalidInput(f"{file}: cannot be read as TOML or JSON: {error}{script}") from None
