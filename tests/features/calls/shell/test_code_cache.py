"""The cache of code trusts neither its files nor other workers."""

from pathlib import Path

import pytest

from mesos_actor.features.calls.lane import digest_of
from mesos_actor.features.calls.shell import code_cache
from mesos_actor.features.calls.shell.code_cache import MAX_CACHED, CodeCache


@pytest.fixture(autouse=True)
def _directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(code_cache, "cache_directory", lambda _kind: tmp_path)


def is_fetched(code: bytes) -> bool:
    found = (cache := CodeCache()).get(digest_of(code))
    cache.put(digest_of(code), code)
    assert found in (b"", code)
    return not found


def test_a_changed_file_is_fetched_again(tmp_path: Path) -> None:
    (tmp_path / digest_of(b"code")).write_bytes(b"other code")
    assert [is_fetched(b"code") for _ in range(2)] == [True, False]


@pytest.mark.parametrize(("mode", "kept"), [(0o700, MAX_CACHED), (0o755, 0)])
def test_the_cache_is_bounded_and_private(tmp_path: Path, mode: int, kept: int) -> None:
    tmp_path.chmod(mode)
    assert all(is_fetched(b"%d" % number) for number in range(2 * MAX_CACHED))
    assert len(list(tmp_path.iterdir())) == kept


def test_a_stalled_fetch_is_not_awaited_for_ever(monkeypatch: pytest.MonkeyPatch) -> None:
    stalled, digest = CodeCache(), digest_of(b"code")
    assert (stalled.get(digest), CodeCache().get(digest)) == (b"", None)
    monkeypatch.setattr(code_cache, "PATIENCE_S", 0)
    assert is_fetched(b"code")
    stalled.put(digest, b"")
