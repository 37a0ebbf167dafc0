"""Files of this host in a spec: the same content the same text, within a bound, and unpacked as they were."""

import io
import os
import threading
from pathlib import Path
from typing import Any

import pytest

from mesos_actor.features.job_client.shell.sending.local_files import with_local_files
from mesos_actor.features.job_client.shell.sending.sent_files import SentFile
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.features.jobs.specs.services import service_spec
from mesos_actor.isolation.pipeline.fetch import fetch
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.values import Volume
from mesos_actor.transport.security import create_client_key


@pytest.fixture(autouse=True)
def _here(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def spec(*uris: str) -> Any:
    return {"name": "b", "task": [{"name": "t", "command": ["true"], "uris": list(uris)}]}


def test_files_and_directories_arrive_as_they_were(tmp_path: Path) -> None:
    project = tmp_path / "project"
    (project / "empty").mkdir(parents=True)
    (project / "run.sh").write_text("#!/bin/sh\n")
    (project / "run.sh").chmod(0o755)
    (project / "link").symlink_to("run.sh")
    (tmp_path / "data.csv").write_bytes(b"1,2\n")
    sandbox = tmp_path / "sandbox"
    sandbox.mkdir()

    (group,) = batch_spec(with_local_files(spec("./project/", "data.csv", "/srv/agents"))).task
    uris = group.to_command().uris
    fetch([uri for uri in uris if uri.data is not None], str(sandbox), threading.Event())

    assert [uri.path for uri in uris] == ["/srv/agents", "project.tar.gz", "data.csv"]
    assert (sandbox / "data.csv").read_bytes() == b"1,2\n"
    assert sorted(path.name for path in (sandbox / "project").iterdir()) == ["empty", "link", "run.sh"]
    assert os.access(sandbox / "project" / "run.sh", os.X_OK)
    assert (sandbox / "project" / "link").readlink() == Path("run.sh")


def test_the_user_is_told_how_the_copy_of_a_directory_differs(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    for directory in ("project", "shared", "plain"):
        (tmp_path / directory).mkdir()
    (tmp_path / "project/.env").touch()
    (tmp_path / "project/data").symlink_to("../shared")

    with_local_files(spec("project", "plain"))

    assert caplog.messages == [
        f"uris: 'project': 0 B in 0 files; links lead out of it, so its copy also holds '{tmp_path}/shared'; "
        "left out, because they are private and untracked: '.env'"
    ]


@pytest.mark.parametrize(
    ("job", "is_service"),
    [
        ({"shell": "run", "uris": ["a"]}, True),
        ({"service": [{"sidecar": [{"uris": ["a"]}]}]}, True),
        ({"container": {"image": "app", "volumes": ["./a:/a"]}}, True),
        (spec("a"), False),
    ],
)
def test_a_touch_changes_a_batch_but_no_service(tmp_path: Path, job: Any, is_service: bool) -> None:
    """An unchanged service must not be replaced at each `apply`."""
    (tmp_path / "a").mkdir()
    (tmp_path / "a" / "file").write_text("x")
    before = with_local_files(job, ".")
    os.utime(tmp_path / "a" / "file", (1, 1))

    assert (with_local_files(job, ".") == before) == is_service


@pytest.mark.parametrize(
    ("uri", "text"),
    [
        ("missing", "'missing': No such file or directory: missing; a relative path names a file of this host"),
        ("pipe", "'pipe' is neither a file nor a directory"),
        ("\udce9.txt", "is not valid Unicode text; write it in UTF-8"),
        ("keys/client.key", "is a secret key, which your whole team could read"),
    ],
)
def test_files_that_cannot_be_sent_are_refused_locally(tmp_path: Path, uri: str, text: str) -> None:
    os.mkfifo(tmp_path / "pipe")
    (tmp_path / "\udce9.txt").touch()  # a name in Latin-1
    create_client_key(tmp_path / "keys")

    with pytest.raises(InvalidInput, match=text):
        batch_spec(with_local_files(spec(uri)))


def test_two_files_of_one_name_are_refused(tmp_path: Path) -> None:
    """The second would replace the first, and nobody would know."""
    for name in ("a", "b"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "part").write_text(name)

    with pytest.raises(InvalidInput, match=r"'a/part' and '\./b/part' would both be 'part' in the sandbox"):
        with_local_files(spec("a/part", "./b/part"))
    with pytest.raises(InvalidInput, match="'a/part' and '/srv/part' would both be 'part'"):
        with_local_files(spec("a/part", "/srv/part"))


def test_an_invalid_spec_is_left_to_validation() -> None:
    strange: list[Any] = [None, [], {"uris": 3}, {"task": 3}, {"task": [{"uris": [3]}]}]
    for data in strange:
        assert with_local_files(data) == data


def test_a_local_volume_is_sent_and_mounted_read_only(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "conf").mkdir()
    (tmp_path / "conf/site").write_text("text")
    monkeypatch.chdir(tmp_path)

    def service(image: str, *volumes: str) -> object:
        return with_local_files({"name": "web", "shell": "run", "container": {"image": image, "volumes": [*volumes]}})

    command = service_spec(service("nginx", "./conf/site:/etc/site", "/srv:/srv")).to_command()
    assert [(uri.path, uri.data) for uri in command.uris] == [("site", b"text")]
    assert command.container is not None
    assert command.container.volumes == (Volume("./site", "/etc/site", read_only=True), Volume("/srv", "/srv"))
    with pytest.raises(InvalidInput, match="a sent file is read-only"):
        service_spec(service("nginx", "./conf:/data:rw"))
    with pytest.raises(InvalidInput, match="needs an image"):
        service_spec(service("", "./conf:/data"))


def test_sent_volumes_may_have_the_same_base_name(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in "xy":
        (tmp_path / name).mkdir()
        (tmp_path / name / "config").write_text(name)
    monkeypatch.chdir(tmp_path)
    container = {"image": "app", "volumes": ["./x/config:/a", "./y/config:/b", "./y/config:/c"]}

    command = service_spec(with_local_files({"name": "web", "container": container})).to_command()

    sent = {f"./{uri.path}": uri.data for uri in command.uris}
    assert command.container is not None
    assert [sent[volume.host_path] for volume in command.container.volumes] == [b"x", b"y", b"y"]


@pytest.mark.parametrize(("path", "text"), [("tree/.git/pack", "more than 1 MiB"), ("tree", "files are '.git/pack'")])
def test_what_is_above_the_limit_is_refused(tmp_path: Path, path: str, text: str) -> None:
    (tmp_path / "tree" / ".git").mkdir(parents=True)
    (tmp_path / "tree" / ".git" / "pack").write_bytes(os.urandom((1 << 20) + 1))

    with pytest.raises(InvalidInput, match=text):
        SentFile(path).pack(io.BytesIO(), max_bytes=1 << 20)
