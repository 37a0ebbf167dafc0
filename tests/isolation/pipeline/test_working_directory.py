"""A task's working directory holds only its user's files, and keeps its path from one attempt to the next."""

import io
import os
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from mesos_actor.isolation.pipeline import fetch
from mesos_actor.isolation.pipeline.volumes import directory_of
from mesos_actor.isolation.sandbox import list_directory, read_files, read_piece
from mesos_actor.protocol.messages.containers import ContainerExited, ReadFile
from mesos_actor.protocol.messages.values import Uri
from tests.cluster.command_line.hiding import can_hide
from tests.isolation.checkpoint_launches import (
    FOLDER,
    READ_STEP,
    WRITE_STEP,
    check_the_folder_is_handed_on,
    with_checkpoint,
)
from tests.isolation.images.image_files import archive, member
from tests.isolation.reuse.reuse_bench import BUSYBOX, Job, control_launcher

pytestmark = pytest.mark.skipif(
    os.geteuid() != 0 or not BUSYBOX.exists() or not can_hide(), reason="needs root, namespaces and a static busybox"
)
WORKDIR = {"uris": (Uri("workdir:project", extract=True), Uri("extra", data=b"added")), "cwd": "."}


@pytest.fixture(params=["operator", "client", "team", "team-confined", "team-image", "client-image"])
def job(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[Job]:
    def open_workdir(*_arguments: object) -> io.BufferedRandom:
        file = tempfile.TemporaryFile()  # noqa: SIM115 - the fetcher closes it
        file.write(archive(member("src/a", b"sent"), member("volume-1", b"")))
        file.seek(0)
        return file

    control_launcher(monkeypatch, price=0)
    monkeypatch.setattr(fetch.Downloads, "open_cached", open_workdir)
    with tempfile.TemporaryDirectory(dir="/tmp", ignore_cleanup_errors=True) as top:
        Path(top).chmod(0o711)
        made = Job(Path(top))
        made.become(request.param)
        yield made
        made.end()


def test_a_workdir_has_only_the_users_files_and_readers_find_them_beside_the_streams(job: Job) -> None:
    script = (
        'ls -A; cat "$MESOS_SANDBOX/extra"; echo made >result; (: >up; exec sleep 99) & until [ -e up ]; do :; done'
    )
    for is_new in (True, False, False):
        assert job.run(script, fresh_container=is_new, **WORKDIR).split() == ["extra", "src", "volume-1", "added"]

    sandbox = str(job.sandbox(job.last.container_id))
    assert read_piece(sandbox, "src/a", 0, 99).data == b"sent"
    assert read_piece(sandbox, "stdout", 0, 5).data == b"extra"
    result = read_files(sandbox, ReadFile(job.last.container_id, job.last.framework_id, "result", 0, 99))
    assert result.data == b"made\n"
    assert "were killed" in result.warning

    names: list[str] = []
    after = None
    while after != b"":
        entries, after = list_directory(sandbox, ".", 2, after or b"")
        names += (entry.name for entry in entries if not entry.name.startswith("."))
    assert names == ["extra", "result", "src", "stderr", "stdout", "up", "volume-1"]


def test_a_task_may_start_in_a_folder_of_its_workdir(job: Job) -> None:
    assert job.run("cat a ../extra", **WORKDIR | {"cwd": "src"}) == "sentadded"


def test_a_confined_task_has_one_path_in_new_and_reused_containers_and_only_its_own_files_there(job: Job) -> None:
    script = "pwd -P; ls; touch left"
    outputs = [job.run(script, fresh_container=is_new, **WORKDIR).split() for is_new in (True, False, False, False)]
    runner = job.parent(**WORKDIR)

    assert [names for _, *names in outputs] == [["extra", "src", "volume-1"]] * 4
    assert job.parent(**WORKDIR) == runner
    if job.who == "operator":  # the host's daemons can use its path
        assert outputs[0][0].startswith(str(job.work_dir))
    else:
        assert {path for path, *_ in outputs} in ({"/run/mesos-sandbox/mesos-workdir"}, {"/mnt/mesos/sandbox"})


@pytest.mark.parametrize("files", [{}, WORKDIR], ids=["plain", "workdir"])
def test_a_link_and_a_stored_path_into_a_checkpoint_outlast_the_attempt(job: Job, files: dict[str, object]) -> None:
    directory_of(job.work_dir, FOLDER.directory).mkdir(mode=0o700, parents=True)
    save = 'echo 90 >out/step; ln -s "$PWD/out/step" out/latest; echo "$MESOS_SANDBOX/out/step" >out/best'

    for script in (save, 'cat out/latest "$(cat out/best)"'):
        launch = with_checkpoint(job.next_launch("sh", "-c", script, **files))
        job.send(launch)
        sandbox = job.sandbox(launch.container_id)
        assert job.expect(ContainerExited, launch.container_id).exit_status == 0, (sandbox / "stderr").read_text()
        printed = (sandbox / "stdout").read_text()
        assert read_piece(str(sandbox), "out/step", 0, 99).data == b"90\n"
        sandbox.rename(f"{sandbox}.gone")  # as if the next attempt ran on another host

    assert printed == "90\n90\n"


@pytest.mark.parametrize("files", [{}, WORKDIR], ids=["plain", "workdir"])
def test_a_step_can_read_handed_on_files_and_cannot_change_them(job: Job, files: dict[str, object]) -> None:
    writer, reader = (job.next_launch("sh", "-c", line, **files) for line in (WRITE_STEP, READ_STEP))

    check_the_folder_is_handed_on(job, writer, reader)
