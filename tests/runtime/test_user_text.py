"""Every reader of users' text gives the same result for a file, however an editor or a shell has saved it."""

import io
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from mesos_actor.apps.cli.submission.task_options import batch_from_options
from mesos_actor.features.job_client.shell.admitting.configuration import with_configuration
from mesos_actor.features.job_client.shell.sending.requirements import requirements_of
from mesos_actor.features.job_client.shell.submitting.job_file import JobFile
from mesos_actor.features.slurm.shell import sbatch
from mesos_actor.features.slurm.shell.inherited import read_node_files
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.runtime.user_text import decode_text, read_text
from tests.saved_text import SAVED_FORMS

READERS: dict[str, tuple[str, Callable[[Path], object], object]] = {
    "toml": ('name = "é"\nrole = "r"\n', lambda path: JobFile(path).written, {"name": "é", "role": "r"}),
    "json": ('{\n"name": "é"\n}\n', lambda path: JobFile(path).written, {"name": "é"}),
    "env_file": (
        "A=é\nB=2\n",
        lambda path: with_configuration({"env_file": str(path)})["env"],
        {"A": "é", "B": "2"},
    ),
    "template": (
        "é\nb\n",
        lambda path: with_configuration({"template": [{"source": str(path)}]})["template"][0]["text"],
        "é\nb\n",
    ),
    "requirements": (
        "six \\\n  --hash=sha256:0\nidna\n",
        lambda path: requirements_of([str(path)]).text.split()[-3:],
        ["six", "--hash=sha256:0", "idna"],
    ),
    "nodes": ("a # é\nb\n", lambda path: read_node_files({"nodefile": str(path)}), {"nodelist": "a,b"}),
    "items": ("é\nb c\n", lambda _: batch_from_options(["echo"], each=True)["task"][0]["each"], ["é", "b c"]),
    "commands": ("# x\na \\\nb\nc\n", lambda _: batch_from_options(["-"])["task"][0]["each"], ["a b", "c"]),
}


@pytest.mark.parametrize("form", SAVED_FORMS)
@pytest.mark.parametrize("kind", READERS)
def test_a_file_means_the_same_however_it_was_saved(
    kind: str, form: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    text, read, expected = READERS[kind]
    data = SAVED_FORMS[form](text)
    (tmp_path / "saved.txt").write_bytes(data)
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(data)))

    assert read(tmp_path / "saved.txt") == expected


@pytest.mark.parametrize("kind", READERS)
def test_an_endless_file_is_refused(kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (endless := tmp_path / "endless.txt").symlink_to("/dev/zero")
    with endless.open() as stream:
        monkeypatch.setattr(sys, "stdin", stream)

        with pytest.raises(InvalidInput, match="is larger than 16,777,216 bytes"):
            READERS[kind][1](endless)


@pytest.mark.parametrize("data", [b"a\nb\n\xe9", b"\xef\xbb\xbfa\r\nb\r\n\xe9", "a\rb\rc".encode("utf-16")[:-1]])
def test_another_encoding_is_refused_with_its_line(data: bytes) -> None:
    with pytest.raises(InvalidInput, match=r"^list:3: is not UTF-8 text; save it as UTF-8$"):
        decode_text(data, "list")


def test_a_file_may_be_as_large_as_its_limit(tmp_path: Path) -> None:
    (tmp_path / "a").write_text("12345")

    assert read_text(tmp_path / "a", 5) == "12345"
    with pytest.raises(InvalidInput, match="larger than 4 bytes"):
        read_text(tmp_path / "a", 4)


@pytest.mark.parametrize("form", sorted(SAVED_FORMS.keys() - {"unix"}))
def test_a_script_that_the_kernel_would_misread_is_refused(form: str, tmp_path: Path) -> None:
    (tmp_path / "job.sh").write_bytes(SAVED_FORMS[form]("#!/bin/sh\n#SBATCH --time=1\ntrue\n"))

    with pytest.raises(InvalidInput, match=r"convert it with (dos|mac)2unix"):
        sbatch.main({}, [str(tmp_path / "job.sh")])
