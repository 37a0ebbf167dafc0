"""Signal names, detach keys, and the output of several sessions."""

import os
from concurrent.futures import ThreadPoolExecutor

import pytest

from mesos_actor.features.commands.shell.exec_session import DetachKeys, write_output
from mesos_actor.features.job_client.shell.job_requests import signal_number
from mesos_actor.protocol.errors import InvalidInput


def test_signals_are_named_as_for_kill() -> None:
    assert [signal_number(name) for name in ("HUP", "sigterm", "9", "64")] == [1, 15, 9, 64]
    for name in ("0", "65", "_DFL", ""):
        with pytest.raises(InvalidInput, match="is no signal"):
            signal_number(name)


def test_detach_keys_are_found_across_reads_and_a_lone_first_key_is_passed_on() -> None:
    keys = DetachKeys()

    seen = [(keys.filter(data), keys.are_typed) for data in (b"a\x10", b"b\x11", b"\x10", b"\x11c")]

    assert seen == [(b"a", False), (b"\x10b\x11", False), (b"", False), (b"", True)]


def test_what_sessions_write_to_one_pipe_does_not_mix() -> None:
    pieces, (reader, writer) = [letter * 500_000 + b"\n" for letter in (b"a", b"b", b"c")], os.pipe()
    with open(reader, "rb") as output, open(writer, "wb"), ThreadPoolExecutor(len(pieces)) as threads:
        for piece in pieces:
            threads.submit(write_output, writer, piece)
        letters = [set(output.readline()) for _ in pieces]

    assert [len(one) for one in letters] == [2, 2, 2]
