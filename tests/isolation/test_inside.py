"""Whatever a path says and whatever links it meets, nothing outside the directory is opened, made or changed."""

import errno
import os
import stat
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from mesos_actor.isolation.images.directory import NotADirectory, Tree
from mesos_actor.isolation.inside import INNER_LINKS, NO_LINKS, ROOT_LINKS, make_inside, open_inside, real_path


@pytest.fixture
def root(tmp_path: Path) -> Iterator[int]:
    """`root/` with links of each kind; `outside/` beside it."""
    (tmp_path / "outside").mkdir()
    (tmp_path / "outside" / "file").write_text("outside")
    top = tmp_path / "root"
    (top / "real" / "deep").mkdir(parents=True)
    (top / "file").write_text("inside")
    for name, target in {
        "near": "real",
        "again": str(top / "real"),
        "up": "../outside",
        "host": str(tmp_path / "outside"),
        "rooted": "/real",
        "nothing": "/not/there",
        "round": "round",
        "long": f"{top}/{'real/../' * 200}file",
        "real/back": "../file",
    }.items():
        (top / name).symlink_to(target)
    descriptor = os.open(top, os.O_PATH)
    yield descriptor
    os.close(descriptor)


def place(descriptor: int) -> str:
    """Where an open file is, relative to the fixture's directory; closes it."""
    path = Path(f"/proc/self/fd/{descriptor}").readlink()
    os.close(descriptor)
    return str(path).partition("/root")[2] or "/"


def refused(attempt: Callable[[], int]) -> int:
    with pytest.raises(OSError) as caught:
        attempt()
    assert caught.value.errno is not None
    return caught.value.errno


@pytest.mark.parametrize(
    ("path", "none", "inner", "rooted"),
    [
        ("file", "/file", "/file", "/file"),
        ("real/deep", "/real/deep", "/real/deep", "/real/deep"),
        ("near/deep", errno.ELOOP, "/real/deep", "/real/deep"),
        ("real/back", errno.ELOOP, "/file", "/file"),
        ("near", errno.ELOOP, "/real", "/real"),
        ("again/deep", errno.ELOOP, "/real/deep", errno.ENOENT),
        ("up/file", errno.ELOOP, errno.EXDEV, errno.ENOENT),
        ("host/file", errno.ELOOP, errno.EXDEV, errno.ENOENT),
        ("host", errno.ELOOP, errno.EXDEV, errno.ENOENT),
        ("rooted/deep", errno.ELOOP, errno.EXDEV, "/real/deep"),
        ("../outside/file", errno.EXDEV, errno.EXDEV, errno.ENOENT),
        ("real/../../outside", errno.EXDEV, errno.EXDEV, errno.ENOENT),
        ("/file", errno.EXDEV, errno.EXDEV, "/file"),
        ("round", errno.ELOOP, errno.ELOOP, errno.ELOOP),
        ("long", errno.ELOOP, errno.ELOOP, errno.ENOENT),
    ],
)
def test_links_are_followed_as_far_as_the_rule_says(
    root: int, path: str, none: str | int, inner: str | int, rooted: str | int
) -> None:
    for links, expected in ((NO_LINKS, none), (INNER_LINKS, inner), (ROOT_LINKS, rooted)):
        for flags in (os.O_PATH, os.O_RDONLY):
            if isinstance(expected, str):
                assert place(open_inside(root, path, flags, links)) == expected
            else:
                assert refused(lambda f=flags, r=links: open_inside(root, path, f, r)) == expected


@pytest.mark.usefixtures("root")
@pytest.mark.parametrize("path", ["", "near/./deep/", "again/back", "up/..//root", "nothing/x", "../" * 50])
def test_a_real_path_is_that_of_the_standard_library(tmp_path: Path, path: str) -> None:
    assert real_path(f"{tmp_path}/root/{path}") == os.path.realpath(f"{tmp_path}/root/{path}")


@pytest.mark.parametrize(
    ("path", "made"),
    [
        ("/real/new/sub", "/real/new/sub"),
        ("/near/new", "/real/new"),
        ("/rooted/new", "/real/new"),
        ("/up/new", "/outside/new"),
        ("/nothing/new", "/not/there/new"),
        ("/../../new", "/new"),
        ("/near", "/real"),
    ],
)
def test_what_is_missing_is_made_where_the_container_will_look_for_it(
    root: int, tmp_path: Path, path: str, made: str
) -> None:
    links = {link: link.readlink() for link in (tmp_path / "root").iterdir() if link.is_symlink()}

    assert place(make_inside(root, path)) == made

    assert place(open_inside(root, path, os.O_PATH, ROOT_LINKS)) == made
    assert [entry.name for entry in (tmp_path / "outside").iterdir()] == ["file"]
    assert links == {link: link.readlink() for link in links}, "a link was replaced"


def test_a_file_is_made_for_a_file_and_a_way_through_a_file_or_in_a_circle_is_refused(root: int) -> None:
    descriptor = make_inside(root, "/etc/resolv.conf", is_file=True)
    assert stat.S_ISREG(os.fstat(descriptor).st_mode)
    os.close(descriptor)

    assert refused(lambda: make_inside(root, "/file/new")) == errno.ENOTDIR
    assert refused(lambda: make_inside(root, "/round/new")) == errno.ELOOP


NAMES = st.sampled_from(["a", "b", "c", "..", "."])
PATHS = st.lists(NAMES, min_size=1, max_size=5).map("/".join)


@settings(max_examples=60, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(
    links=st.dictionaries(st.sampled_from(["a", "b", "c", "b/a"]), st.tuples(st.booleans(), PATHS), max_size=4),
    path=PATHS,
)
def test_no_web_of_links_leads_out(
    tmp_path_factory: pytest.TempPathFactory, links: dict[str, tuple[bool, str]], path: str
) -> None:
    base = tmp_path_factory.mktemp("web")
    top = base / "root"
    top.mkdir()
    for name, (absolute, target) in links.items():
        if not (top / name).parent.is_symlink():
            (top / name).parent.mkdir(exist_ok=True)
            if not os.path.lexists(top / name):
                (top / name).symlink_to(f"/{target}" if absolute else target)
    root = os.open(top, os.O_PATH)
    try:
        try:
            found = make_inside(root, path)
        except OSError as error:
            assert error.errno == errno.ELOOP
        else:
            assert str(Path(f"/proc/self/fd/{found}").readlink()).startswith(str(top))
            os.close(found)
        assert [entry.name for entry in base.iterdir()] == ["root"]
    finally:
        os.close(root)


def test_a_tree_is_written_to_through_no_link(root: int, tmp_path: Path) -> None:
    with Tree(str(tmp_path / "root")) as tree:
        for parts in (("host",), ("near",), ("host", "new")):
            with pytest.raises(NotADirectory, match=parts[0]):
                tree.directory(parts, lambda _: None)
    assert [entry.name for entry in (tmp_path / "outside").iterdir()] == ["file"]


def test_a_walk_of_the_host_triggers_automounts(tmp_path: Path) -> None:
    """The kernel mounts `tracing` in debugfs on demand, like a directory of autofs."""
    mounted = ("unshare", "--mount", "sh", "-c", 'mount -t debugfs none "$0" && "$@"', tmp_path)
    if subprocess.run((*mounted, "test", "-e", tmp_path / "tracing/README"), check=False).returncode:
        pytest.skip("needs the right to mount debugfs, with tracing")
    program = "import sys; from mesos_actor.isolation.inside import open_through; open_through(sys.argv[1], bool)"

    subprocess.run((*mounted, sys.executable, "-c", program, tmp_path / "tracing/README"), check=True)
