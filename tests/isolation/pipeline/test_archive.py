"""An archive is unpacked whole, or refused; nothing of it lands anywhere else."""

import bz2
import gzip
import io
import lzma
import os
import stat
import tarfile
import zipfile
from collections.abc import Callable
from compression import zstd
from pathlib import Path

import pytest

from mesos_actor.isolation.pipeline.archive import unpack
from mesos_actor.isolation.pipeline.fetch_target import FetchTarget
from mesos_actor.isolation.pipeline.helper_process import FetchError

MIB = 1 << 20


@pytest.fixture
def sandbox(tmp_path: Path) -> Path:
    path = tmp_path / "sandbox"
    path.mkdir()
    return path


def get(sandbox: Path, path: Path, below: str = "", max_bytes: int = MIB, max_members: int = 1_000) -> None:
    with FetchTarget(str(sandbox), max_bytes, lambda: None) as target, path.open("rb") as source:
        unpack(path.name, source, target, tuple(below.split()), max_members)


def tar(path: Path, *members: tuple[str, bytes | str | None], kind: bytes = tarfile.SYMTYPE) -> Path:
    """An archive of (name, bytes: file, str: link to that, None: directory)."""
    with tarfile.open(path, "w:gz" if path.name.endswith("gz") else "w") as archive:
        for name, content in members:
            info = tarfile.TarInfo(name)
            if isinstance(content, bytes):
                info.size = len(content)
                info.mode = 0o755
                archive.addfile(info, io.BytesIO(content))
            else:
                info.type = tarfile.DIRTYPE if content is None else kind
                info.linkname = content or ""
                archive.addfile(info)
    return path


@pytest.mark.parametrize("name", ["a.tar", "a.tar.gz", "a.tgz"])
def test_archive_is_unpacked(sandbox: Path, tmp_path: Path, name: str) -> None:
    packed = tar(tmp_path / name, ("d", None), ("d/tool", b"#!"), ("d/link", "tool"), ("./e/f", b"x"))
    get(sandbox, packed)

    assert (sandbox / "d/link").read_bytes() == b"#!"
    assert os.access(sandbox / "d/tool", os.X_OK)
    assert (sandbox / "e/f").read_bytes() == b"x"


def test_hard_link_is_another_name_of_what_came_before(sandbox: Path, tmp_path: Path) -> None:
    get(sandbox, tar(tmp_path / "a.tar", ("f", b"x"), ("g", "f"), kind=tarfile.LNKTYPE))

    assert (sandbox / "g").read_bytes() == b"x"


@pytest.mark.parametrize(
    ("members", "kind"),
    [
        ([("../out", b"x")], tarfile.SYMTYPE),
        ([("/out", b"x")], tarfile.SYMTYPE),
        ([("a/../../out", b"x")], tarfile.SYMTYPE),
        ([("l", ".."), ("l/out", b"x")], tarfile.SYMTYPE),
        ([("l", ".."), ("l/out", "x")], tarfile.SYMTYPE),
        ([("l", ".."), ("l", None)], tarfile.SYMTYPE),
        ([("l", "/etc/hostname")], tarfile.LNKTYPE),
        ([("l", "d"), ("d", None), ("l/x", b"x"), ("stdout", b"x")], tarfile.SYMTYPE),
        ([("stdout", "x")], tarfile.SYMTYPE),
        ([("pipe", "x")], tarfile.FIFOTYPE),
        ([("disk", "x")], tarfile.BLKTYPE),
    ],
)
def test_hostile_archive_is_refused_and_writes_nothing_outside(
    sandbox: Path, tmp_path: Path, members: list[tuple[str, bytes | str | None]], kind: bytes
) -> None:
    packed = tar(tmp_path / "a.tar", *members, kind=kind)
    before = sorted(tmp_path.iterdir())

    with pytest.raises(FetchError):
        get(sandbox, packed)

    assert sorted(tmp_path.iterdir()) == before
    assert not (tmp_path / "out").exists()


def test_link_left_by_one_archive_is_not_followed_by_the_next(sandbox: Path, tmp_path: Path) -> None:
    (sandbox / "way").symlink_to(tmp_path)

    with pytest.raises(FetchError):
        get(sandbox, tar(tmp_path / "a.tar", ("way/out", b"x")))
    assert not (tmp_path / "out").exists()


def test_zip_is_unpacked_and_its_escapes_refused(sandbox: Path, tmp_path: Path) -> None:
    with zipfile.ZipFile(tmp_path / "a.zip", "w") as archive:
        archive.writestr("d/f", "x")
    with zipfile.ZipFile(tmp_path / "b.zip", "w") as archive:
        archive.writestr("../out", "x")
    get(sandbox, tmp_path / "a.zip", "below")

    assert (sandbox / "below/d/f").read_text() == "x"
    with pytest.raises(FetchError, match=r"without '\.\.'"):
        get(sandbox, tmp_path / "b.zip")


@pytest.mark.parametrize("name", ["a.tar", "a.tar.gz", "a.tar.bz2", "a.tar.xz", "a.zip"])
@pytest.mark.parametrize("content", [b"", b"rubbish" * 200])
def test_damaged_archive_is_reported(sandbox: Path, tmp_path: Path, name: str, content: bytes) -> None:
    (tmp_path / name).write_bytes(content)

    with pytest.raises(FetchError, match="archive"):
        get(sandbox, tmp_path / name)


def test_cut_off_archive_is_told_and_so_is_a_wrong_checksum(sandbox: Path, tmp_path: Path) -> None:
    whole = tar(tmp_path / "a.tar.gz", ("f", os.urandom(5_000))).read_bytes()
    for damaged in (whole[:-3_000], whole[:-8] + bytes(8)):
        (tmp_path / "b.tar.gz").write_bytes(damaged)
        with pytest.raises(FetchError, match="archive"):
            get(sandbox, tmp_path / "b.tar.gz")


def test_bounds(sandbox: Path, tmp_path: Path) -> None:
    two = tar(tmp_path / "a.tar", ("f", b"x" * 6), ("g", b"x" * 6))
    with zipfile.ZipFile(tmp_path / "a.zip", "w") as archive:
        archive.writestr("f", "x" * 6)
        archive.writestr("g", "x" * 6)
    for packed in (two, tmp_path / "a.zip"):
        with pytest.raises(FetchError, match="more than 10 bytes"):
            get(sandbox, packed, max_bytes=10)
        with pytest.raises(FetchError, match="more than 1 members"):
            get(sandbox, packed, max_members=1)


def test_a_huge_name_takes_no_memory(sandbox: Path, tmp_path: Path) -> None:
    """Its length is believed only up to a bound."""
    packed = tar(tmp_path / "a.tar", ("n" * (2 * MIB), b"x"))

    with pytest.raises(FetchError, match="headers of one entry take more than"):
        get(sandbox, packed)


@pytest.mark.parametrize("compress", [bytes, gzip.compress, bz2.compress, lzma.compress, zstd.compress])
def test_any_tar_keeps_links_times_and_modes(sandbox: Path, tmp_path: Path, compress: Callable[[bytes], bytes]) -> None:
    (folder := tmp_path / "venv").mkdir()
    (folder / "python").symlink_to("/usr/bin/python3")
    modes = {"venv/key": (0o400, 0o400), "venv/tool": (0o4777, 0o775), "venv": (0o750, 0o750)}
    for name, (mode, _) in modes.items():
        (tmp_path / name).touch()
        (tmp_path / name).chmod(mode)
        os.utime(tmp_path / name, (10**9, 10**9))
    with tarfile.open(fileobj=(packed := io.BytesIO()), mode="w") as archive:
        archive.add(folder, "venv")
    (tmp_path / "download").write_bytes(compress(packed.getvalue()))
    get(sandbox, tmp_path / "download")

    assert (sandbox / "venv/python").readlink() == Path("/usr/bin/python3")
    for name, (_, mode) in modes.items():
        found = (sandbox / name).stat()
        assert stat.S_IMODE(found.st_mode) == mode
        assert found.st_mtime == 10**9


def test_a_zip_is_known_by_its_content_and_keeps_times(sandbox: Path, tmp_path: Path) -> None:
    with zipfile.ZipFile(tmp_path / "download", "w") as archive:
        archive.writestr(zipfile.ZipInfo("f", (2001, 9, 9, 12, 0, 0)), "x")
    get(sandbox, tmp_path / "download")

    assert (sandbox / "f").stat().st_mtime == pytest.approx(10**9, abs=2 * 86_400)


def test_damaged_gzip_data_is_explained(sandbox: Path, tmp_path: Path) -> None:
    path = tmp_path / "a.tar.gz"
    path.write_bytes(gzip.compress(b"")[:10] + b"\xff" * 100)

    with pytest.raises(FetchError):
        get(sandbox, path)
