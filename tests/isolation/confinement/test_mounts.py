"""The layers and the host's later mounts in real containers, both new and reused."""

import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from mesos_actor.isolation.confinement import isolator, later_mounts
from mesos_actor.isolation.images.manifest import MAX_LAYERS
from mesos_actor.isolation.mount_table import Mount
from mesos_actor.isolation.pipeline import image_copies
from mesos_actor.protocol.messages.containers import ContainerExited, ContainerStarted, ReportCondition
from mesos_actor.protocol.messages.values import ContainerSpec, Volume
from tests.isolation.confinement.needs import BUSYBOX, NEEDS_IMAGES
from tests.isolation.container_ids import own_id
from tests.isolation.images.image_files import archive, link, member, write_layout
from tests.isolation.reuse.reuse_bench import Job, control_launcher

pytestmark = [NEEDS_IMAGES, pytest.mark.slow]


@pytest.fixture
def is_reused() -> bool:
    return False


@pytest.fixture
def job(monkeypatch: pytest.MonkeyPatch, is_reused: bool) -> Iterator[Job]:
    control_launcher(monkeypatch, price=0 if is_reused else 1_000)
    monkeypatch.setattr(Job, "has_cgroups", False)
    with tempfile.TemporaryDirectory(dir="/tmp", ignore_cleanup_errors=True) as top:
        Path(top).chmod(0o711)
        team = Job(Path(top))
        team.become("team-image")
        yield team
        team.end()


@pytest.fixture
def data(job: Job) -> Iterator[Path]:
    """A shared mount, as under systemd."""
    path = job.work_dir.parent / "data"
    path.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "--make-shared", "none", path], check=True)
    yield path
    subprocess.run(["umount", "--lazy", path], check=True)


def image_with(job: Job, layers: list[bytes]) -> ContainerSpec:
    base = archive(member("bin/sh", BUSYBOX.read_bytes(), mode=0o755))
    return ContainerSpec(f"oci:{write_layout(job.work_dir.parent / 'image', [base, *layers], packed=False)}")


def numbered_layers(count: int) -> list[bytes]:
    return [archive(member(f"file{number}", b"")) for number in range(count)]


def copy_reports(job: Job) -> list[str]:
    reports = [message for message in job.inbox.messages if isinstance(message, ReportCondition)]
    return [report.text for report in reports if report.kind == image_copies.CONDITION]


@pytest.mark.parametrize("is_reused", [False, True])
def test_the_deepest_image_is_mounted_and_only_its_own_layer_skips_syncs(job: Job) -> None:
    image = image_with(job, numbered_layers(MAX_LAYERS - 1))

    said = job.run("ls /file* | wc -l; grep volatile /proc/mounts | cut -d' ' -f2,3", container=image)

    assert said.split() == [str(MAX_LAYERS - 1), "/", "overlay"]
    assert copy_reports(job) == []


def test_the_image_of_a_sidecar_is_mounted_although_its_id_has_a_colon(job: Job) -> None:
    launch = job.next_launch("sh", "-c", "grep ' / overlay ' /proc/mounts", container=image_with(job, []))
    name = own_id("main:log")
    job.send(replace(launch, container_id=name))

    assert job.expect(ContainerExited, name).exit_status == 0
    assert copy_reports(job) == []


def test_a_copy_is_explained_for_a_while_without_the_images_files(job: Job, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(image_copies, "SHOWN_US", 1_000)

    job.run("test -f /private", container=image_with(job, [archive(link("private", "bin/sh", hard=True))]))

    text = "the image of job f is copied for each task, because a layer has a hard link to a file of another"
    job.until(lambda: copy_reports(job) == [text, ""], "the condition comes and goes")
    assert dict(job.inbox.logged)["image_copied"]["path"] == "private"


def use_volume(job: Job, data: Path, *, read_only: bool) -> None:
    assert job.command.container is not None
    volume = Volume(str(data), "/data", read_only=read_only)
    job.command = replace(job.command, container=replace(job.command.container, volumes=(volume,)))


def list_later_mount(job: Job, data: Path) -> list[str]:
    """What a task sees of a file system that the host mounts after the task's start."""
    name = job.begin("echo ready; until [ -e /data/go ]; do sleep 0.01; done; ls /data/set")
    job.wait_for_file(job.sandbox(name) / "stdout", "ready")
    (data / "set").mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "none", data / "set"], check=True)
    (data / "set/labels").touch()
    (data / "go").touch()

    assert job.expect(ContainerExited, name).exit_status == 0
    return (job.sandbox(name) / "stdout").read_text().split()[1:]


@pytest.mark.parametrize("is_reused", [False, True])
def test_a_writable_volume_shows_a_later_mount_and_leaves_it_to_the_host(job: Job, data: Path, is_reused: bool) -> None:
    use_volume(job, data, read_only=False)
    waiter = job.parent()

    assert list_later_mount(job, data) == ["labels"]
    assert (job.expect(ContainerStarted, job.last.container_id).pid == waiter) == is_reused
    assert job.run("ls /data/set; grep NoNewPrivs /proc/self/status").split() == ["labels", "NoNewPrivs:", "1"]


@pytest.mark.parametrize("cause", ["read-only", "the host's root"])
def test_a_volume_that_needs_its_flags_shows_no_later_mount_and_says_so(
    job: Job, data: Path, monkeypatch: pytest.MonkeyPatch, cause: str
) -> None:
    monkeypatch.setattr(isolator, "read_mounts", lambda: [Mount(str(data), "autofs", "rw,indirect")])
    if cause == "the host's root":
        job.become("client-image")
    use_volume(job, data, read_only=cause == "read-only")

    assert list_later_mount(job, data) == []
    assert cause in (job.sandbox(job.last.container_id) / ".warnings").read_text()


def test_only_automounts_that_the_launch_does_not_trigger_are_warned_of() -> None:
    mounts = [Mount("/data", "autofs", "rw,indirect"), Mount("/srv/set", "autofs", "rw,direct"), Mount("/a/b", "nfs")]
    paths = ["/data/", "/data/faces", "/dat", "/srv", "/srv/set", "/a"]

    assert [path for path in paths if later_mounts.warning_of(path, "", mounts)] == ["/data/", "/srv"]


_MOUNT_TWICE_WITHOUT_ROOT = """
import os, pathlib, tempfile
from mesos_actor.isolation.confinement import mounts, namespaces
from mesos_actor.runtime.system import syscalls
from mesos_actor.isolation.inside import remove_all
os.setgid(65534)
os.setuid(65534)
syscalls.prctl(syscalls.PR_SET_DUMPABLE, 1)
top = pathlib.Path(tempfile.mkdtemp(dir="/tmp"))
options = {name: name for name in ("lowerdir", "upperdir", "workdir")}
for name in options:
    (top / name).mkdir()
for _ in range(2):
    if os.fork() == 0:
        namespaces.enter(["user", "mount"], {}, {"uid": [[0, 65534, 1]], "gid": [[0, 65534, 1]]})
        mounts.mount_all({"root": "image", "overlay": [str(top), options | {"userxattr": ""}]})
        os._exit(0)
    assert os.wait()[1] == 0
remove_all(top)
assert not top.exists()
"""


def test_an_agent_without_root_can_mount_a_root_again_and_remove_it() -> None:
    subprocess.run([sys.executable, "-c", _MOUNT_TWICE_WITHOUT_ROOT], check=True)
