"""Real starts on file servers that hang, come late, or refuse root. The team's Unix user is `nobody`."""

import os
import shutil
import tarfile
import tempfile
import threading
import zipfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.isolation.confinement import isolator
from mesos_actor.isolation.host_paths import account_waits, accounts, slow_starts
from mesos_actor.isolation.images.unpack import unpack_here
from mesos_actor.isolation.pipeline.pipeline import PREPARE_THREADS
from mesos_actor.isolation.sandbox import ReadError, read_piece
from mesos_actor.protocol.messages.containers import (
    ContainerFailed,
)
from mesos_actor.protocol.messages.values import Command, ContainerSpec, OutputFile, Uri, Volume
from tests.cluster.command_line.hiding import can_hide
from tests.isolation.host_paths.file_servers import can_mount_fuse, hanging, has_fusepy, squashing
from tests.isolation.host_paths.start_bench import BUSYBOX, NOBODY, Host

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(
        not (can_mount_fuse() and BUSYBOX.exists() and can_hide()), reason="needs root, FUSE, namespaces and busybox"
    ),
]
TRUE = Command(("true",), user="nobody")
PRINT_HOME = Command(("printenv", "HOME"), user="nobody")


@pytest.fixture
def host(monkeypatch: pytest.MonkeyPatch) -> Iterator[Host]:
    monkeypatch.setattr(isolator, "unpack_in_helper", unpack_here)
    for name in ("SLOW_S", "SILENT_S", "INTERVAL_S"):
        monkeypatch.setattr(slow_starts, name, 0.1)
    monkeypatch.setattr(account_waits, "LOOK_AGAIN_S", 0.05)
    monkeypatch.setattr(accounts, "MAX_AGE_S", 0)
    monkeypatch.setattr(accounts, "_answers", {})
    top = Path(tempfile.mkdtemp(dir="/run"))  # a team's task has its own /tmp
    top.chmod(0o755)
    host = Host(top)
    real_look_up = accounts.look_up

    def look_up(user: str, *limit_s: float) -> accounts.Owner | None:
        assert threading.current_thread() is not threading.main_thread(), "the loop must not ask"
        host.name_service_answers.wait()
        owner = real_look_up(user, *limit_s)
        assert owner is not None
        accounts._answers[user] = accounts._answers[user]._replace(owner=owner._replace(home=host.home))
        return owner._replace(home=host.home)

    monkeypatch.setattr(accounts, "look_up", look_up)
    yield host
    host.name_service_answers.set()
    host.close()
    shutil.rmtree(top, ignore_errors=True)  # the containerizer's cleanup may still be removing files


def _script(host: Host) -> str:
    script = host.top / "script"
    script.write_text(f"#!{host.nfs}/venv/python\n")
    script.chmod(0o755)
    return str(script)


def _link(host: Host) -> str:
    (host.top / "nfs-link").symlink_to("nfs/project")
    return str(host.top / "nfs-link")


def _output_file(host: Host) -> OutputFile:
    return OutputFile(streams=("stdout",), directory=f"{host.nfs}/out", name="log", marker="marker", receipt="0")


NAMING: dict[str, Callable[[Host], Command]] = {
    "cwd": lambda host: Command(("true",), cwd=f"{host.nfs}/project"),
    "link": lambda host: Command(("true",), cwd=_link(host)),
    "program": lambda host: Command((f"{host.nfs}/train",)),
    "PATH": lambda host: Command(("true",), env={"PATH": f"{host.nfs}/bin:/bin"}),
    "interpreter": lambda host: Command((_script(host),)),
    "uri": lambda host: Command(("true",), uris=(Uri(f"{host.nfs}/model"),)),
    "output": lambda host: Command(("true",), output_files=(_output_file(host),)),
    "image": lambda host: Command(("sh",), container=ContainerSpec(f"oci:{host.nfs}/image")),
    "volume": lambda host: Command(
        ("sh",), container=ContainerSpec(host.image, volumes=(Volume(f"{host.nfs}/project", "/w"),))
    ),
    "mount point": lambda host: Command(
        ("true",), container=ContainerSpec(volumes=(Volume(str(host.top / "image"), f"{host.nfs}/data"),))
    ),
}


def _probe_threads() -> set[threading.Thread]:
    return {thread for thread in threading.enumerate() if thread.name == "probe"}


@pytest.mark.parametrize("kind", NAMING)
def test_a_path_that_hangs_is_named_delays_nobody_else_and_can_be_cancelled(host: Host, kind: str) -> None:
    command = NAMING[kind](host)
    (host.top / "local").write_text("works")
    other = Command(("cat", "local"), uris=(Uri(str(host.top / "local")),))
    foreign_probes = _probe_threads()  # of earlier tests that have abandoned a containerizer during a slow start

    with hanging(host.nfs):
        users = ("", "nobody") * (PREPARE_THREADS + 1 if kind in ("uri", "image") else 1)
        names = [host.launch(replace(command, user=user), job="hangs") for user in users]
        for name in names:
            host.await_cause(name, str(host.nfs))

        for user in ("", "nobody"):
            assert host.output(host.launch(replace(other, user=user))) == "works"
        host.cancel(*names[1:])  # in the kernel, they may wait behind the first one
        host.cancel(names[0])
        host.until(lambda: not host.causes(), "the end of the report")
        host.until(lambda: _probe_threads() <= foreign_probes, "the probes' end")


def test_a_link_from_a_sandbox_to_a_hanging_path_is_refused_unseen(host: Host) -> None:
    name = host.launch(Command(("ln", "-s", f"{host.nfs}/a/b", "out")))
    host.output(name)

    with hanging(host.nfs), pytest.raises(ReadError):
        read_piece(str(host.sandbox_of(name)), "out", 0, 1)


def test_a_home_that_hangs_holds_only_the_tasks_that_get_it(host: Host) -> None:
    host.home = f"{host.nfs}/alice"
    with hanging(host.nfs):
        name = host.launch(TRUE)
        host.await_cause(name, f"the home directory {host.home} does not answer")

        assert host.output(host.launch(host.in_image("echo works"))) == "works"
        host.cancel(name)


def test_a_name_service_that_hangs_holds_only_the_tasks_of_other_users(host: Host) -> None:
    host.name_service_answers.clear()
    name = host.launch(TRUE)
    host.await_cause(name, "the name service does not answer for the user nobody")
    host.output(host.launch(Command(("true",))))

    host.name_service_answers.set()
    host.output(name)


def _make_home(path: Path) -> Path:
    path.mkdir(mode=0o700, parents=True)
    os.chown(path, NOBODY.pw_uid, NOBODY.pw_gid)
    return path


def test_a_late_home_is_waited_for_and_a_changed_account_applies(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(account_waits, "MAX_MISSING_S", 3_600)
    provided = host.output(host.launch(PRINT_HOME))
    assert provided.startswith(f"{host.work_dir}/homes/")

    host.home = f"{host.nfs}/alice"
    assert host.output(host.launch(PRINT_HOME)) == provided

    Path(provided).rmdir()
    name = host.launch(PRINT_HOME)
    host.await_cause(name, f"{host.home} is missing or not mounted")
    _make_home(host.top / "new").rename(host.home)
    assert host.output(name) == host.home


def test_a_home_that_never_comes_is_not_replaced(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(account_waits, "MAX_MISSING_S", 0.1)
    host.home = f"{host.nfs}/alice"

    assert host.output(host.launch(PRINT_HOME)) == host.home
    assert f"{host.home} is missing on this host" in host.output(host.launch(TRUE), ".warnings")


def test_a_deleted_home_is_only_missing(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(account_waits, "MAX_MISSING_S", 0.1)
    home = _make_home(host.top / "alice")
    host.home = str(home)
    host.output(host.launch(TRUE))

    home.rmdir()
    host.restart_agent()
    assert host.output(host.launch(PRINT_HOME)) == host.home


def test_an_unmounted_home_gives_tasks_back_but_not_for_ever(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(account_waits, "MAX_UNMOUNTED_S", 0.1)
    host.home = f"{host.nfs}/alice"
    known_homes = Path(host.work_dir, "known_homes")
    known_homes.mkdir(exist_ok=True)
    (known_homes / str(NOBODY.pw_uid)).write_text(f"{host.home}\0{host.nfs}")

    failed = host.expect(ContainerFailed, host.launch(TRUE))
    assert failed.reason == "host"
    assert failed.text.startswith(f"the home directory {host.home} is not mounted on this host")
    assert "usermod --home /nonexistent" in failed.text

    monkeypatch.setattr(account_waits, "MAX_UNMOUNTED_S", 3_600)
    monkeypatch.setattr(account_waits, "MAX_AWAY_S", 2.5)
    assert host.output(host.launch(PRINT_HOME)) == host.home


@pytest.mark.skipif(not has_fusepy(), reason="needs python3-fusepy")
def test_a_home_with_root_squash_serves_files_images_volumes_and_the_working_directory(host: Host) -> None:
    stored = _make_home(host.top / "export/alice")
    (stored / "project/src").mkdir(parents=True)
    (stored / "project/src/model").write_text("weights")
    with tarfile.open(stored / "a.tgz", "w:gz") as tar, zipfile.ZipFile(stored / "a.zip", "w") as zipped:
        tar.add(stored / "project/src/model", "model")
        zipped.writestr("model", "weights")
    host.write_image(stored / "image")
    home = host.home = f"{host.nfs}/alice"
    project = f"{home}/project"

    def cat(**fields: Any) -> Command:
        return Command(("cat", "model"), user="nobody", **fields)

    commands = [
        cat(cwd=f"{project}/src"),
        cat(uris=(Uri(f"{project}/src/model"),)),
        cat(uris=(Uri(f"{home}/a.tgz", extract=True),)),
        cat(uris=(Uri(f"{home}/a.zip", extract=True),)),
        cat(container=ContainerSpec(volumes=(Volume(f"{project}/src", project),)), cwd=project),
        host.in_image("cat model", Volume(project, "/w"), cwd="/w/src"),
        host.in_image("cat /model", Volume(f"{project}/src/model", "/model")),
        replace(host.in_image("echo weights"), container=ContainerSpec(f"oci:{home}/image")),
    ]
    with squashing(stored.parent, host.nfs):
        with pytest.raises(PermissionError):
            Path(project).stat()
        for command in commands:
            assert host.output(host.launch(command)) == "weights", command


def test_a_member_reaches_nothing_behind_a_directory_that_is_closed_to_her(host: Host) -> None:
    (host.nfs / "bob").mkdir(mode=0o700)
    (host.nfs / "bob/project").mkdir()

    as_volume = host.in_image("true", Volume(f"{host.nfs}/bob/project", "/w"))
    as_directory = host.in_image("true", Volume(str(host.nfs), "/w"), cwd="/w/bob/project")
    for command in (as_volume, as_directory):
        assert "Permission denied" in host.expect(ContainerFailed, host.launch(command)).text
