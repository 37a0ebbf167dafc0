"""Calls with the same large value have the same parts, and each still unpickles as what was submitted."""

from __future__ import annotations

import os
import pickle
import tracemalloc
from typing import Any

import msgspec
import pytest

from mesos_actor.features.calls.shell.content import CallContent
from mesos_actor.features.calls.shell.handles import ClusterHandle
from mesos_actor.features.calls.shell.pickling import FunctionCache
from mesos_actor.features.calls.shell.sharing import size_of
from mesos_actor.features.calls.shell.wire import CALLS, Piece, Wanted

MIB = 1 << 20
PRELUDE = "import collections, functools, os, pathlib"
VALUES = [
    ("os.urandom(1 << 20)", "table = table[:7] + bytes([table[7] ^ 1]) + table[8:]"),
    ("os.urandom(1 << 19).hex()", "table = table[:7] + 'x' + table[8:]"),
    ("bytearray(os.urandom(1 << 20))", "table[7] ^= 1"),
    ("[{'key': os.urandom(1000)} for _ in range(1000)]", "table[7]['key'] = bytes(1000)"),
    ("collections.UserDict({n: {'key': os.urandom(1000)} for n in range(1000)})", "table[7].clear()"),
]
CALLS_WITH_TABLE = {
    "first argument": "(lambda t, _: t[7]), (table, other), {}",
    "last argument": "(lambda *all: all[-1][7]), (other, pathlib.PurePath(str(other)), table), {}",
    "keyword": "(lambda _, t: t[7]), (other,), {'t': table}",
    "chunk": "(lambda chunk: chunk[0][1][7]), ([(other, table), (0, table)],), {}",
    "partial": "functools.partial(lambda t, _: t[7], table), (other,), {}",
    "closure": "(lambda a, t: lambda: (a, t)[1][7])(other, table), (), {}",
    "global": "(lambda _: table[7]), (other,), {}",
}


@pytest.fixture(scope="module")
def cache() -> FunctionCache:
    return FunctionCache()


def run_whole(content: CallContent) -> Any:
    """Fetch and run a call as a worker does that knows nothing of parts."""
    messages = content.answers(Wanted("t", CALLS, 0, content.size_bytes))
    pieces = [msgspec.msgpack.decode(message[1:], type=Piece).data for message in messages]
    function, args, kwargs = pickle.loads(b"".join(pieces))
    return function(*args, **kwargs)


@pytest.mark.parametrize("place", CALLS_WITH_TABLE)
@pytest.mark.parametrize(("value", "change"), VALUES, ids=["bytes", "str", "buffer", "list", "instance"])
def test_a_value_is_shared_until_it_changes(cache: FunctionCache, value: str, change: str, place: str) -> None:
    script: dict[str, Any] = {"__name__": "__main__"}

    def submit_after(statement: str) -> CallContent:
        exec(f"{statement}; call = {CALLS_WITH_TABLE[place]}", script)  # noqa: S102
        return cache.call(*script["call"])

    first = submit_after(f"{PRELUDE}; table = {value}; other = []")
    second = submit_after("other = ['more', ['objects'], 1 << 40]")
    before = repr(script["table"][7])
    changed = submit_after(change)

    assert size_of(set(second.parts) - set(first.parts)) < size_of(second.parts) // 100
    assert repr(run_whole(first)) == repr(run_whole(second)) == before
    assert repr(run_whole(changed)) == repr(script["table"][7]) != before


def test_the_program_holds_one_copy_while_any_call_needs_it(cache: FunctionCache) -> None:
    table = bytearray(os.urandom(MIB))
    cache.call(len, (table,), {})  # archives the modules

    tracemalloc.start()
    calls = [cache.call(max, (number, table), {}) for number in range(10)]
    held_bytes, _ = tracemalloc.get_traced_memory()
    calls.clear()
    left_bytes, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()

    assert left_bytes < MIB <= held_bytes < 2 * MIB


def test_identities_and_handles_survive(cache: FunctionCache) -> None:
    row: list[Any] = [ClusterHandle()]
    table = [row, bytes(MIB), *range(1_000)]
    row.append(table)

    content = cache.call(lambda first, whole: whole is table is first[1] and first is whole[0], (row, table), {})

    assert run_whole(content) is True
    assert content.needs_credential
