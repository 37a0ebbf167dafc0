"""Exceptions of calls arrive as themselves, whatever their authors did."""

import pickle
import subprocess
import threading
from pathlib import Path
from typing import Any

import pytest

from mesos_actor.features.calls.shell import results
from mesos_actor.features.calls.shell.results import RemoteTraceback, opened, raised, returned
from mesos_actor.features.calls.wire import WorkerSettings
from mesos_actor.features.workers.shell.unpickling import HUGE_BYTES, map_file


class Forwards(Exception):
    """Gives its base something else than it got."""

    def __init__(self, response: Any) -> None:
        super().__init__(response.status)


class ByKeyword(Exception):
    def __init__(self, *, status: int) -> None:
        super().__init__(f"status {status}")
        self.status = status


class OfSystem(OSError):
    def __init__(self, path: str) -> None:
        super().__init__(5, "broken", path)
        self.path = path


class Holds(ValueError):
    """Its arguments and attributes may be anything."""

    def __init__(self, text: str, thing: object) -> None:
        super().__init__(text, thing)
        self.thing = thing
        self.code = 7


class Reduces(Holds):
    def __reduce__(self) -> Any:
        raise TypeError("never pickled")


class Response:
    status = 404


def there_and_back(error: BaseException, directory: Path) -> BaseException:
    try:
        raise error
    except BaseException as caught:  # noqa: BLE001
        result, _ = raised(caught, directory / "result", WorkerSettings((3, 11), 1))
    _, found = opened([result])
    assert found is not None and isinstance(found.__cause__, RemoteTraceback)
    return found


@pytest.mark.parametrize(
    "error",
    [
        ValueError("x", 1),
        Forwards(Response()),
        ByKeyword(status=404),
        OfSystem("/x"),
        FileNotFoundError(2, "gone", "/x"),
        subprocess.CalledProcessError(3, ["sh"], b"out"),
        UnicodeDecodeError("utf-8", b"\xff", 0, 1, "bad"),
        KeyError("k"),
    ],
    ids=lambda error: type(error).__name__,
)
def test_an_exception_has_its_class_arguments_and_attributes(error: BaseException, tmp_path: Path) -> None:
    found = there_and_back(error, tmp_path)

    assert type(found) is type(error)
    assert str(found) == str(error)
    assert found.args == error.args
    assert vars(found) == vars(error)


@pytest.mark.parametrize("kind", [Holds, Reduces])
def test_what_cannot_be_pickled_is_left_out_of_an_exception(kind: type[Holds], tmp_path: Path) -> None:
    found = there_and_back(kind("text", threading.Lock()), tmp_path)

    assert type(found) is kind
    assert found.args[0] == "text" and "lock" in found.args[1]
    assert vars(found) == {"code": 7}


def test_the_members_of_a_group_keep_their_classes(tmp_path: Path) -> None:
    found = there_and_back(ExceptionGroup("several", [ByKeyword(status=1), KeyError(2)]), tmp_path)

    assert isinstance(found, ExceptionGroup)
    assert [type(member) for member in found.exceptions] == [ByKeyword, KeyError]


@pytest.mark.parametrize("piece_bytes", [1, 7, 1_000])
def test_buffers_return_however_a_result_is_cut(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, piece_bytes: int
) -> None:
    monkeypatch.setattr(results, "HUGE_BYTES", 10)
    contents = [b"B" * 10, b"short", bytes(range(50))]
    buffers = [pickle.PickleBuffer(bytearray(content)) for content in contents]
    data = results.returned(buffers, tmp_path / "result", WorkerSettings((3, 11), 1))

    value, error = opened([data[begin : begin + piece_bytes] for begin in range(0, len(data), piece_bytes)])

    assert value == contents
    assert error is None
    assert not value[0].readonly


@pytest.mark.slow
@pytest.mark.parametrize(("is_asked", "has_space"), [(True, True), (True, False), (False, True)])
def test_a_result_is_mapped_only_if_the_submitter_can_and_the_disk_has_space(
    is_asked: bool, has_space: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    numpy = pytest.importorskip("numpy")
    monkeypatch.setattr(results, "has_ample_space", lambda *_: has_space)
    arrays = [numpy.full(HUGE_BYTES + odd, ord("P"), "u1") for odd in (1, 2)]
    path = tmp_path / "result"
    returned(arrays, path, WorkerSettings((0, 0), 1, pads_results=is_asked))
    with path.open("rb") as file:
        mapped = map_file(file.fileno(), path.stat().st_size)

    for pieces, is_file in (([mapped], True), ([path.read_bytes()], False)):
        found, _ = opened(pieces)
        assert all(map(numpy.array_equal, found, arrays, strict=True))
        assert all(array.flags.writeable and array.ctypes.data % 64 == 0 for array in found)
        shared = [numpy.shares_memory(array, numpy.frombuffer(mapped, "u1")) for array in found]
        assert shared == [is_asked and has_space and is_file] * 2


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["table", "batch", "column", "array"])
def test_a_slice_of_arrow_data_travels_alone(kind: str, tmp_path: Path) -> None:
    arrow = pytest.importorskip("pyarrow")
    table = arrow.table({"text": [str(n) for n in range(30_000)], "list": [[n, None] for n in range(30_000)]})
    whole = {"table": table, "batch": table.to_batches()[0], "column": table["text"], "array": table["list"].chunk(0)}
    rows = whole[kind].slice(20_001, 10)

    result = returned(rows, tmp_path / "result", WorkerSettings((0, 0), 1))

    assert len(result) < 2_000
    assert opened([result])[0].equals(rows)
