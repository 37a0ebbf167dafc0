"""A command's output goes to a file only in a directory with the marker, and never through a link below it."""

import os
from pathlib import Path

import pytest

from mesos_actor.isolation.launcher.output_files import redirect
from mesos_actor.isolation.launcher.program import OutputFileFields


@pytest.mark.parametrize(
    ("name", "marker", "is_redirected"),
    [
        ("old", "marker", True),
        ("new/file", "marker", True),
        ("old", "missing", False),
        ("link/file", "marker", False),
        ("link", "marker", False),
        ("../file", "marker", False),
    ],
)
def test_redirect(
    name: str, marker: str, is_redirected: bool, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    directory = tmp_path / "out"
    (directory / "marker").mkdir(parents=True)
    (directory / "marker" / "batch").touch(0o640)
    (directory / "link").symlink_to(tmp_path)
    (directory / "old").write_text("an earlier attempt")
    (directory / "old").chmod(0o600)
    own = os.dup(1)
    try:
        redirect(
            [{"streams": ["stdout"], "directory": str(directory), "name": name, "marker": marker, "receipt": "r"}],
            {"MESOS_SANDBOX": str(directory)},
        )
        os.write(1, b"words")
    finally:
        os.dup2(own, 1)
        os.close(own)

    assert (directory / "marker" / "r").exists() == is_redirected
    assert list(tmp_path.iterdir()) == [directory]
    if is_redirected:
        assert (directory / name).read_text() == "words"
        assert (directory / name).stat().st_mode & 0o777 == (0o600 if name == "old" else 0o640)
        assert capfd.readouterr().out == ""
        assert (directory / ".stdout.direct").read_text().endswith(f" {directory / name}")
    else:
        assert capfd.readouterr().out == "words"
        assert (directory / "old").read_text() == "an earlier attempt"


def test_an_attempt_sets_the_earlier_file_aside_and_both_streams_keep_their_order(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    def attempt(receipt: str, earlier_name: str, marker: str = "marker") -> str:
        own = {descriptor: os.dup(descriptor) for descriptor in (2, 1)}
        file = OutputFileFields(
            streams=["stdout", "stderr"], directory=str(tmp_path), name="log", marker=marker, receipt=receipt
        )
        file["earlier_name"] = earlier_name
        redirect([file], {})
        for descriptor, before in own.items():
            os.write(descriptor, f"{receipt}{descriptor}".encode())
            os.dup2(before, descriptor)
            os.close(before)
        return (tmp_path / "log").read_text()

    (tmp_path / "marker" / "batch").mkdir(parents=True)
    (tmp_path / "log").write_text("old")

    assert attempt("a", "s", "unshared") == "old"
    assert capfd.readouterr().out == "a2a1"
    assert attempt("b", "") == "b2b1"
    with (tmp_path / "log").open("a") as lost_attempt:
        assert attempt("c", "kept") == "c2c1"
        lost_attempt.write(" late")
    assert (tmp_path / "log").read_text() == "c2c1"
    assert (tmp_path / "kept").read_text() == "b2b1 late"
