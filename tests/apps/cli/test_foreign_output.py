"""Another principal's output cannot control the terminal."""

import asyncio
import os
import tty
from collections.abc import AsyncIterator
from typing import Any

import pytest

from mesos_actor.apps.cli.file_transfer import print_file
from mesos_actor.protocol.rows import JsonObject
from mesos_actor.runtime.escaping import RESET, Escaper, escaped

TITLE, ESCAPED_TITLE = b"\x1b]0;hi\x07", rb"\x1b]0;hi\x07"


@pytest.mark.parametrize(
    ("data", "shown"),
    [
        ("größe\t1\r2\n".encode(), "größe\t1\r2\n".encode()),
        (b"\x1b[1;31m\x1b[Kred", b"\x1b[1;31m\x1b[Kred" + RESET),
        (TITLE + b"\x1b[2J\x1b[>4m\x0e", ESCAPED_TITLE + rb"\x1b[2J\x1b[>4m\x0e"),
        (b"\x9b2J\xc2\x9b2J\xc3", rb"\x9b2J\x9b2J\xc3"),
        (b"\x1b[31", rb"\x1b[31"),
    ],
)
def test_only_text_and_colours_pass_however_the_stream_is_split(data: bytes, shown: bytes) -> None:
    for at in range(len(data)):
        escaper = Escaper("utf-8")
        assert escaper.filter(data[:at]) + escaper.filter(data[at:]) + escaper.finish() == shown


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("größe\t1\r\n", "größe\t1\r\n"),
        ("\x1b[31mours\x1b[0m\n", "\x1b[31mours\x1b[0m\n"),
        ("\x1b[8mhidden", "\x1b[8mhidden\x1b[0m"),
        ("eve\rann \x9b2J\x1b[31", r"eve\x0dann \x9b2J\x1b[31"),
        (TITLE.decode(), ESCAPED_TITLE.decode()),
    ],
)
def test_printed_text_cannot_change_other_text(text: str, shown: str) -> None:
    assert escaped(text) == shown


class Sandbox:
    """A sandbox and its client, for the asker `olga`."""

    task_id, framework_id = "t", "f"

    def __init__(self, owner: str, is_enforced: bool) -> None:
        self.client = self
        self._rows: dict[str, JsonObject] = {
            "access": {"enforced": is_enforced, "asker": "olga"},
            "frameworks": {"principal": owner},
        }

    async def query(self, what: str, match: object = None) -> list[JsonObject]:
        return [self._rows[what]]

    async def pieces(self, *_: object) -> AsyncIterator[bytes]:
        yield TITLE


@pytest.mark.parametrize(
    ("owner", "is_enforced", "is_terminal", "is_raw", "shown"),
    [
        ("eve", True, True, False, ESCAPED_TITLE),
        ("olga", True, True, False, TITLE),
        ("eve", False, True, False, TITLE),
        ("eve", True, False, False, TITLE),
        ("eve", True, True, True, TITLE),
    ],
)
def test_a_file_is_escaped_only_on_a_terminal_and_if_it_is_anothers(
    monkeypatch: pytest.MonkeyPatch, owner: str, is_enforced: bool, is_terminal: bool, is_raw: bool, shown: bytes
) -> None:
    reader, writer = os.openpty() if is_terminal else os.pipe()
    if is_terminal:
        tty.setraw(writer)
    sandbox: Any = Sandbox(owner, is_enforced)
    with open(reader, "rb", buffering=0) as source, open(writer, "w") as stdout:
        monkeypatch.setattr("sys.stdout", stdout)
        asyncio.run(print_file(sandbox, "stdout", is_raw=is_raw))

        assert source.read(100) == shown
