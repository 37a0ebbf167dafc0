"""Calls with the same large value have the same parts, and each still unpickles as what was submitted."""

import os
import pickle
import tracemalloc
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from mesos_actor.features.calls.content import CallContent
from mesos_actor.features.calls.shell.pickling import FunctionCache
from mesos_actor.features.workers.shell import outbox
from mesos_actor.features.workers.shell.handles import ClusterHandle
from mesos_actor.features.workers.shell.outbox import OUTBOX, own_boot_id, unfinished_name
from mesos_actor.features.workers.shell.unpickling import HUGE_BYTES, map_part, unpickle
from mesos_actor.features.workers.shell.variables import put
from mesos_actor.features.workers.values import Data, Place, Read, Written, size_of
from mesos_actor.protocol.flow import PIECE_BYTES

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
    contents = {block.part: memoryview(block.data) for block in content.parcel.blocks}
    function, args, kwargs = unpickle(content.parcel.manifest, contents.__getitem__)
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


def test_a_handle_is_a_snapshot_that_may_stand_anywhere(cache: FunctionCache) -> None:
    table = [bytes(MIB), ClusterHandle()]
    inner: Any = put(table)
    outer = put({"inner": inner})
    table.clear()

    content = cache.call(lambda given: (len(given[0]["inner"]), len(inner)), ([outer],), {})

    assert run_whole(content) == (2, 2)
    assert content.needs_credential and len(content.data) < 2_000
    with pytest.raises(TypeError, match="can only be passed to a call"):
        pickle.dumps(inner)


@pytest.mark.parametrize("place", [1, -2])
def test_one_changed_byte_of_a_huge_buffer_is_noticed(place: int) -> None:
    buffer = memoryview(bytearray(HUGE_BYTES + 5))
    before = OUTBOX.intern(buffer)
    assert OUTBOX.intern(buffer) is before

    buffer[place] = 1

    assert before.data[place] == 0
    assert OUTBOX.intern(buffer).data[place] == 1


def test_an_answer_has_at_most_one_piece() -> None:
    block = OUTBOX.intern(bytes(MIB))

    assert OUTBOX.answer(Read(block.part.digest, 1, 5, MIB)) == Data(block.part.digest, 1, 5, bytes(PIECE_BYTES))


@pytest.mark.parametrize("kind", ["the part's", "a link", "longer", "missing", "on another host"])
def test_a_worker_can_have_only_a_parts_own_file_written(tmp_path: Path, kind: str) -> None:
    block = OUTBOX.intern(b"new")
    path = tmp_path / unfinished_name(block.part)
    target = tmp_path / "other" if kind in ("a link", "missing") else path
    target.write_bytes(b"older" if kind == "longer" else b"old")
    if kind == "a link":
        path.symlink_to(target)
    place = Place("another" if kind == "on another host" else own_boot_id(), bytes(tmp_path))

    answer = OUTBOX.answer(Read(block.part.digest, 1, 0, 3, place))

    assert answer == Written(block.part.digest, 1, 3 if kind == "the part's" else 0)
    assert target.read_bytes().startswith(b"new") == (kind == "the part's")


@pytest.mark.slow
@pytest.mark.parametrize(
    "expression",
    [
        "array",
        "array.T",
        "array[:, ::2]",
        "array.astype('M8[s]')",
        "array.astype('>m8[ns]')[::2]",
        "array.view('i4,i4')",
    ],
)
def test_an_array_is_mapped_and_each_call_may_change_its_own(tmp_path: Path, expression: str) -> None:
    numpy = pytest.importorskip("numpy")
    array = eval(expression, {"array": numpy.arange(1 << 16).reshape(64, -1)})  # noqa: S307
    parcel = put(array).parcel
    for block in parcel.blocks:
        (tmp_path / block.part.digest.hex()).write_bytes(block.data)

    changed, kept = (unpickle(parcel.manifest, partial(map_part, tmp_path)) for _ in range(2))
    changed[0] = changed[1]

    assert size_of(parcel.manifest.buffers) == array.nbytes
    assert kept.dtype == array.dtype and (kept == array).all() and not (changed == array).all()
    assert Path("/proc/self/maps").read_text().count(str(tmp_path)) == 2
    del changed, kept
    assert str(tmp_path) not in Path("/proc/self/maps").read_text()


@pytest.mark.parametrize("owner", ["own", "other", "link"])
def test_a_snapshot_becomes_the_file_only_of_this_users_own_worker(
    owner: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    if owner == "other" and os.geteuid():
        pytest.skip("not applicable: only root can write into another user's directory")
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.setattr(outbox, "has_ample_space", lambda *_: True)
    table = outbox.BlockTable()
    table.note_worker(own_boot_id())
    data = bytearray(os.urandom(HUGE_BYTES))
    block = table.intern(memoryview(data))
    path, precious = tmp_path / unfinished_name(block.part), tmp_path / "precious"
    precious.write_bytes(bytes(HUGE_BYTES))
    if owner == "link":
        path.symlink_to(precious)
    else:
        path.write_bytes(bytes(HUGE_BYTES))
    if owner == "other":
        os.chown(path, 12_345, -1)
    before = path.lstat()

    answer = table.answer(Read(block.part.digest, 1, 0, HUGE_BYTES, Place(own_boot_id(), bytes(tmp_path))))

    assert answer == Written(block.part.digest, 1, 0 if owner == "link" else HUGE_BYTES)
    assert path.read_bytes() == (bytes(HUGE_BYTES) if owner == "link" else data)
    assert os.path.samestat(before, path.lstat()) == (owner != "own")


def test_keyed_names_tell_values_apart_and_stay_the_same(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(outbox, "KEYED_BYTES", 100)
    values = [bytes(1_000), bytes(999) + b"1", bytes(1_001), bytes(1_000)]

    digests = [outbox.BlockTable().intern(value).part.digest for value in values]

    assert len(set(digests)) == 3
    assert digests[0] == digests[-1]
