"""Layers unpacked: what is kept, and what is refused with nothing outside touched."""

import gzip
import io
import os
import stat
import subprocess
import tarfile
from pathlib import Path

import pytest

from mesos_actor.isolation.images.blob import UnpackLimits
from mesos_actor.isolation.images.directory import is_whiteout
from mesos_actor.isolation.images.errors import ImageError
from mesos_actor.isolation.images.tar import TarReader
from mesos_actor.isolation.images.unpack import LayerRequest, unpack_here, unpack_in_helper
from tests.isolation.images.image_files import WHAT, archive, link, member, sha, tree_of, unpack

# A process of its own unpacks a layer to the same as a thread of ours, and fails in the same words.

LAYER = archive(member("d", mode=0o750), member("d/f", b"x" * 9), link("l", "d"), member("d/.wh.gone", b""))


def request(path: Path, blob: bytes, layer: bytes = LAYER, **limits: int) -> LayerRequest:
    path.mkdir()
    return LayerRequest(
        what="image 'x': layer 1",
        path=str(path),
        digest=sha(blob),
        size_bytes=len(blob),
        diff_id=sha(layer),
        limits=UnpackLimits(**limits),
    )


def test_both_unpackers_give_the_same_files(tmp_path: Path) -> None:
    blob = gzip.compress(LAYER)
    here = unpack_here(io.BytesIO(blob), request(tmp_path / "here", blob))
    apart = unpack_in_helper(io.BytesIO(blob), request(tmp_path / "apart", blob))

    assert apart == here
    assert tree_of(tmp_path / "apart") == tree_of(tmp_path / "here")


def test_both_unpackers_give_the_same_errors(tmp_path: Path) -> None:
    told = []
    for number, unpack_layer in enumerate((unpack_here, unpack_in_helper)):
        # More than a pipe holds: what is read no further must not hold up whoever passes it on.
        big = archive(member("f", os.urandom(1 << 20) if number else bytes(1 << 20)))
        with pytest.raises(ImageError) as caught:
            unpack_layer(io.BytesIO(big), request(tmp_path / str(number), big, big, max_bytes=10))
        told.append(str(caught.value))

    assert told[0] == told[1]
    assert "more than 10 bytes" in told[0]


@pytest.fixture
def root(tmp_path: Path) -> Path:
    """The directory to unpack to, beside one that must stay as it is."""
    (tmp_path / "outside").mkdir()
    (tmp_path / "outside" / "secret").write_text("kept")
    return tmp_path / "root"


def test_files_directories_and_links_are_what_the_archive_says(root: Path) -> None:
    data = archive(
        member("./"),
        member("bin/", mode=0o751),
        member("bin/su", b"program", mode=0o4755),
        link("bin/copy", "bin/su", hard=True),
        link("sh", "/bin/su"),
        member("empty", b""),
        member("pipe", type=tarfile.FIFOTYPE),
    )

    unpacked = unpack(data, root)

    assert tree_of(root) == {
        "bin": ("directory", 0o751),
        "bin/copy": ("file", 0o4755, b"program", "bin/copy"),
        "bin/su": ("file", 0o4755, b"program", "bin/copy"),
        "empty": ("file", 0o644, b"", "empty"),
        "pipe": ("special", stat.S_IFIFO, 0),
        "sh": ("link", "/bin/su"),
    }
    assert unpacked.entries == 7
    assert unpacked.opaque == ()
    assert unpacked.implied == ()
    assert unpacked.skipped == {}
    assert unpacked.size_bytes == 8 * 4096 - 4096 + 4096
    assert (root / "bin").stat().st_mtime == 1_000


def test_whiteouts_hide_what_is_below_wherever_they_stand(root: Path) -> None:
    data = archive(
        member("new/"),
        member("new/.wh..wh..opq", b""),
        member("new/own", b"1"),
        member(".wh.old", b""),
        member("again", b"2"),
        member(".wh.again", b""),
        member("made/x", b"3"),
        member(".wh.made", b""),
        member(".wh..wh.plnk", b""),
    )

    unpacked = unpack(data, root)

    assert is_whiteout((root / "old").lstat())
    assert sorted(path.name for path in root.iterdir()) == ["again", "made", "new", "old"]
    assert (root / "new" / "own").read_bytes() == b"1"
    assert unpacked.opaque == ("made", "new")
    assert unpacked.implied == ("",)
    assert unpacked.skipped == {"AUFS metadata": 1}
    for sign in unpacked.opaque_xattrs:
        assert os.getxattr(root / "new", sign) == b"y"


def test_later_entry_of_a_name_wins(root: Path) -> None:
    data = archive(
        member("a", b"first"),
        member("a", b"second"),
        member("d/"),
        member("d/x/"),
        member("d/x/y", b""),
        member("d", b"file"),
        member("f", b""),
        member("f/", mode=0o700),
        member("e/", mode=0o700),
        member("e/kept", b""),
        member("e/", mode=0o711),
    )

    unpack(data, root)

    assert tree_of(root) == {
        "a": ("file", 0o644, b"second", "a"),
        "d": ("file", 0o644, b"file", "d"),
        "e": ("directory", 0o711),
        "e/kept": ("file", 0o644, b"", "e/kept"),
        "f": ("directory", 0o700),
    }


def test_link_in_the_way_of_a_link_is_replaced_not_followed(root: Path) -> None:
    unpack(archive(link("a", "../outside/secret"), member("a", b"mine")), root)

    assert (root / "a").read_bytes() == b"mine"
    assert (root.parent / "outside" / "secret").read_text() == "kept"


OUT = link("out", "../outside")
FOUND_INSIDE: dict[str, tuple[bytes, dict[str, str]]] = {
    "absolute": (archive(member("/etc/passwd", b"x")), {"etc/passwd": "x"}),
    "many slashes": (archive(member("//a//./b", b"x")), {"a/b": "x"}),
    "dots": (archive(member("a/../../outside/x", b"x")), {"outside/x": "x"}),
    "dots inside": (archive(member("a/"), member("a/../b", b"x")), {"a": "", "b": "x"}),
    "through a link": (archive(OUT, member("out/secret", b"x")), {"out": "", "outside/secret": "x"}),
    "through an absolute link": (archive(link("l", "/etc"), member("l/x", b"x")), {"l": "", "etc/x": "x"}),
    "through links of links": (
        archive(member("d/e/"), link("d/up", ".."), link("l", "d/up/d/e"), member("l/x", b"x")),
        {"d/e/x": "x", "d/up": "", "l": ""},
    ),
    "directory through a link": (archive(OUT, member("out/new/")), {"out": "", "outside/new": ""}),
    "directory in the place of a link": (archive(OUT, member("out/"), member("out/x", b"x")), {"out/x": "x"}),
    "link through a link": (archive(link("out", ".."), link("out/x", "y")), {"out": "", "x": ""}),
    "hard link through a link": (
        archive(OUT, member("out/secret", b"x"), link("x", "out/secret", hard=True)),
        {"out": "", "outside/secret": "x", "x": "x"},
    ),
    "hard link by absolute names": (archive(member("/a", b"x"), link("/b", "/a", hard=True)), {"a": "x", "b": "x"}),
}
"""Layer -> the files and empty directories that it makes."""


@pytest.mark.parametrize("name", FOUND_INSIDE)
def test_every_name_leads_to_a_place_inside(root: Path, name: str) -> None:
    data, expected = FOUND_INSIDE[name]

    unpacked = unpack(data, root)

    tree = tree_of(root)
    leaves = {path for path in tree if not any(other.startswith(f"{path}/") for other in tree)}
    assert {path: tree[path][2].decode() if tree[path][0] == "file" else "" for path in leaves} == expected
    assert unpacked.lower_links == ()
    assert [(path.name, path.read_text()) for path in (root.parent / "outside").iterdir()] == [("secret", "kept")]


def test_hard_links_to_other_layers_are_written_down(root: Path) -> None:
    data = archive(
        link("a", "/usr/lib/x", hard=True),
        link("b", "a", hard=True),
        link("c", "../outside/secret", hard=True),
        link("gone/d", "x", hard=True),
        member("gone", b""),
        link("e", "x", hard=True),
        member("e/f", b""),
    )

    assert unpack(data, root).lower_links == (("a", "usr/lib/x"), ("b", "usr/lib/x"), ("c", "outside/secret"))
    assert sorted(tree_of(root)) == ["e", "e/f", "gone"]


def test_files_that_aufs_kept_for_hard_links_are_seen_under_those_names_alone(root: Path) -> None:
    kept = ".wh..wh.plnk/12.34"
    data = archive(
        member(".wh..wh.plnk"),
        member(kept, b"content"),
        member(".wh..wh.plnk/below/x", b""),
        link("usr/a", kept, hard=True),
        link("usr/b", f"/{kept}", hard=True),
    )

    assert unpack(data, root).implied == ("", "usr")
    file = ("file", 0o644, b"content", "usr/a")
    assert tree_of(root) == {"usr": ("directory", 0o755), "usr/a": file, "usr/b": file}


def test_whiteouts_behind_a_link_hide_what_is_there(root: Path) -> None:
    unpack(archive(member("usr/"), link("a", "usr"), member("a/.wh.b", b"")), root)

    assert is_whiteout((root / "usr" / "b").lstat())


def sparse(content: str, first: str = "", size: str = "9", **fields: str) -> bytes:
    """A sparse file as PAX has it, its map in the headers or in its content."""
    headers = {f"GNU.sparse.{key}": value for key, value in {"realsize": size, **fields}.items()}
    return archive(member("x", (first + content).encode(), pax_headers=headers))


REFUSED: dict[str, tuple[bytes, str]] = {
    "link in a loop": (archive(link("a", "b"), link("b", "a"), member("a/x", b"")), "Too many levels of symbolic"),
    "through a link to a file": (archive(member("f", b""), link("a", "f"), member("a/x", b"")), "'f' on its way is no"),
    "too deep behind links": (
        archive(member("d/" * 60), link("l", "d/" * 60), member("l/" + "e/" * 60)),
        "more than 100 directories deep",
    ),
    "below a whiteout behind a link": (archive(link("a", ".wh.b"), member("a/x/y", b"")), "below a whiteout"),
    "hard link to itself": (archive(member("x", b""), link("x", "x", hard=True)), "which cannot be"),
    "hard link to a directory": (archive(member("d/"), link("x", "d", hard=True)), "which cannot be"),
    "hard link into itself": (archive(member("d/"), member("d/f", b""), link("d", "d/f", hard=True)), "cannot be"),
    "below a file": (archive(member("a", b""), member("a/b", b"")), "'a' on its way is no directory"),
    "below a whiteout": (archive(member(".wh.a/b", b"")), "below a whiteout"),
    "whiteout of nothing": (archive(member(".wh.", b"")), "whiteout of no file"),
    "whiteout of dots": (archive(member("a/.wh...", b"")), "whiteout of no file"),
    "root is a file": (archive(member(".", b"x")), "the root must be a directory"),
    "name too long": (archive(member("x" * 300, b"")), "File name too long"),
    "link to nothing": (archive(link("x", "")), "a link to nothing"),
    "too deep": (archive(member("d/" * 101)), "more than 100 directories deep"),
    "unknown type": (archive(member("x", type=b"Z")), "unknown type b'Z'"),
    "sparse, without a map": (sparse("", major="1"), "sparse file without an end of its map"),
    "sparse, with a map that goes on": (sparse("2\n0\n1\n" * 512, major="1"), "whose map is damaged"),
    "sparse, with a map of no lines": (sparse("1" * 2048, major="1"), "sparse file without an end of its map"),
    "sparse, with too many pieces": (sparse("0\n" * 512_000, major="1", first="100001\n"), "damaged, or too long"),
    "sparse, with pieces upon each other": (sparse("ab", map="0,1,0,1"), "whose map is damaged"),
    "sparse, with less than its map says": (sparse("ab", map="0,1,4,2"), "whose map is damaged"),
    "sparse, with data behind its end": (sparse("ab", map="0,1,10,1"), "whose map is damaged"),
    "sparse, of words": (sparse("ab", map="0,x"), "place of data is b'x'|damaged"),
    "sparse and huge": (sparse("ab", map="0,2", size=str(1 << 45)), "more than 17179869184 bytes"),
    "owner": (archive(member("x", b"", uid=1 << 40)), "uid 1099511627776"),
    "cut off": (archive(member("x", b"y" * 2000))[:1500], "cut off inside a file"),
    "header cut off": (archive(member("x", b"y"))[:100], "cut off inside a header"),
    "garbage": (b"garbage " * 200, "checksum"),
    "garbage later": (archive(member("x", b""))[:512] + b"garbage " * 200, "checksum is wrong|damaged"),
    "negative size": (archive(member("x", b"", pax_headers={"size": "-1"})), "claims -1 bytes"),
    "huge": (archive(member("x", b"", pax_headers={"size": str(1 << 45)})), "more than 17179869184 bytes"),
    "long PAX header": (archive(member("x", b"", pax_headers={"comment": "y" * (1 << 21)})), "take more than 1048576"),
    "long GNU name": (archive(member("x" * (1 << 21), b""), form=tarfile.GNU_FORMAT), "take more than 1048576"),
}


@pytest.mark.parametrize("name", REFUSED)
def test_malicious_layer_is_refused_and_nothing_outside_is_touched(root: Path, name: str) -> None:
    data, text = REFUSED[name]

    with pytest.raises(ImageError, match=text) as caught:
        unpack(data, root)

    assert str(caught.value).startswith(f"{WHAT}: ")
    outside = root.parent / "outside"
    assert [(path.name, path.read_text(), path.stat().st_nlink) for path in outside.iterdir()] == [
        ("secret", "kept", 1)
    ]


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({"max_entries": 3}, "more than 3 entries, the bound for one layer"),
        ({"max_bytes": 10}, "entry 'c': with it, more than 10 bytes"),
    ],
)
def test_bounds(root: Path, options: dict[str, int], text: str) -> None:
    members = [member("d/"), member("a", b"12345"), member("b", b"12345"), member("c", b"1")]

    with pytest.raises(ImageError, match=text):
        unpack(archive(*members), root, **options)


def test_device_nodes_are_left_out_and_counted(root: Path) -> None:
    null = member("dev/null", type=tarfile.CHRTYPE, devmajor=1, devminor=3)
    disk = member("dev/sda", type=tarfile.BLKTYPE, devmajor=8)
    hiding = member("a", type=tarfile.CHRTYPE)

    assert unpack(archive(member("dev/"), null, disk, hiding, member("x", b"")), root).skipped == {"device nodes": 3}
    assert sorted(tree_of(root)) == ["dev", "x"]


@pytest.mark.parametrize(
    "form", ["--format=gnu", *(f"--format=posix --sparse-version={version}" for version in ("0.0", "0.1", "1.0"))]
)
@pytest.mark.parametrize("pieces", [0, 3, 60])
def test_sparse_files_get_their_holes_back(root: Path, form: str, pieces: int) -> None:
    made = root.parent / "made"
    made.mkdir()
    with (made / "holes").open("wb") as file:
        for piece in range(pieces):
            file.seek(8_192, os.SEEK_CUR)
            file.write(b"%512d" % piece)
        file.truncate(3 << 20)
    (made / "next").write_bytes(b"next")
    tar = ["tar", "--sparse", "--hole-detection=raw", *form.split(), "-C", str(made), "-c", "holes", "next"]
    data = subprocess.run(tar, check=True, capture_output=True).stdout
    assert len(data) < 1 << 20

    unpack(data, root)

    assert (root / "holes").read_bytes() == (made / "holes").read_bytes()
    assert (root / "next").read_bytes() == b"next"
    assert [entry.name for entry in TarReader(io.BytesIO(data), WHAT)] == ["holes", "next"]


@pytest.mark.skipif(os.geteuid() != 0, reason="only root may give files away")
def test_owners_and_capabilities_are_kept_by_root(root: Path) -> None:
    capability = b"\x01\x00\x00\x02" + b"\x00\x20\x00\x00" + b"\x00" * 12
    headers = {"SCHILY.xattr.security.capability": capability.decode("latin1"), "SCHILY.xattr.trusted.x": "y"}
    owned = member("ping", b"", uid=1234, gid=70_000, pax_headers=headers)

    unpacked = unpack(archive(owned, link("l", "x", uid=5)), root)

    stats = (root / "ping").stat()
    assert stats.st_uid == 1234
    assert stats.st_gid == 70_000
    assert (root / "l").lstat().st_uid == 5
    assert os.getxattr(root / "ping", "security.capability") == capability
    assert unpacked.skipped == {"extended attribute trusted.x": 1}


def test_tarfile_and_we_read_the_same_names_in_all_formats(root: Path) -> None:
    names = ["short", "a" * 99, "b" * 100, "d" * 150 + "/" + "e" * 90, "ü" * 60, "f/" * 80 + "g"]
    for form in (tarfile.PAX_FORMAT, tarfile.GNU_FORMAT):
        data = archive(*(member(name, name.encode()) for name in names), form=form)

        archived = TarReader(io.BytesIO(data), WHAT)
        assert [(entry.name, archived.read(1 << 20).decode()) for entry in archived] == [(name, name) for name in names]


@pytest.mark.parametrize("name", ["\udcff/file", "\udcff/.wh.gone", "\udcff/.wh..wh..opq"])
def test_a_recorded_path_that_is_not_utf_8_is_refused_by_name(root: Path, name: str) -> None:
    with pytest.raises(ImageError, match=r"the path '\\udcff' is not UTF-8"):
        unpack(archive(member(name, b"")), root)


def test_other_names_need_not_be_utf_8(root: Path) -> None:
    layer = archive(member("\udcff", b"x", pax_headers={"SCHILY.xattr.?": "x"}))
    unpacked = unpack(layer.replace(b"xattr.?", b"xattr.\xff"), root)

    assert (root / "\udcff").read_bytes() == b"x"
    assert sum(unpacked.skipped.values()) == 1


@pytest.mark.parametrize("kind", [tarfile.REGTYPE, tarfile.DIRTYPE, tarfile.SYMTYPE, tarfile.FIFOTYPE])
@pytest.mark.parametrize("time_s", [1 << 63, -(1 << 80)])
def test_a_time_that_no_file_can_have_is_refused(root: Path, kind: bytes, time_s: int) -> None:
    layer = archive(member("entry", type=kind, linkname="other", mtime=time_s), form=tarfile.GNU_FORMAT)

    with pytest.raises(ImageError, match="no file can have its time"):
        unpack(layer, root)
