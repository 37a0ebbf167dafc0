"""A member updates a database from a registry that lacks a tag, a layer, or a volume for the image's data."""

import threading
from collections.abc import Iterator
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from mesos_actor.features.job_client.shell.admitting.image_pins import ImagePins
from mesos_actor.features.jobs.hosting.submission import Submission
from mesos_actor.isolation.images.blob import digest_of
from tests.cluster.members import become_member
from tests.cluster.real_cluster import Cluster, until
from tests.isolation.confinement.needs import BUSYBOX, NEEDS_IMAGES
from tests.isolation.images.image_files import archive, blobs_of, member, write_layout

pytestmark = [NEEDS_IMAGES, pytest.mark.slow]
SERVICE = """
name = "db"
command = ["/bin/sleep", "999"]
volume = { name = "data", size = 8 }
update = { max_failures = 1, healthy_after = "100ms" }
container = { image = "IMAGE" }
"""


@pytest.fixture
def registry(tmp_path: Path) -> Iterator[str]:
    """The address of a registry of plain files."""
    handler = partial(SimpleHTTPRequestHandler, directory=str(tmp_path / "registry"))
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"127.0.0.1:{server.server_port}"
        server.shutdown()


def push(repository: Path, tag: str, **settings: object) -> Path:
    """Returns the file of the image's layer."""
    layer = archive(member("bin/sleep", BUSYBOX.read_bytes(), mode=0o755), member("version", tag.encode()))
    manifest, blobs = blobs_of([layer], packed=False, **settings)
    for folder, files in (("blobs", blobs), ("manifests", {tag: manifest, digest_of(manifest): manifest})):
        (repository / folder).mkdir(parents=True, exist_ok=True)
        for name, data in files.items():
            (repository / folder / name).write_bytes(data)
    return repository / "blobs" / digest_of(layer)


def test_the_database_stops_only_for_an_image_that_its_host_has(
    cluster: Cluster, registry: str, tmp_path: Path
) -> None:
    def apply(tag: str, status: int, running: str) -> str:
        cluster.write_file("db.toml", SERVICE.replace("IMAGE", f"{registry}/db:{tag}"))
        ended = cluster.cli("apply", "db.toml", "--wait")
        assert ended.status == status, ended
        assert [row["task_id"] for row in cluster.json("endpoints", "db")] == [running]
        return ended.err

    repository = tmp_path / "registry/v2/db"
    become_member(cluster)
    push(repository, "1")
    apply("1", status=0, running="db.0.1")

    assert "the registry denies" in apply("2", status=2, running="db.0.1")

    push(repository, "2").unlink()
    assert "the image cannot be pulled" in apply("2", status=1, running="db.0.1")

    push(repository, "2")
    apply("2", status=0, running="db.0.2")


WITHOUT_VOLUME = SERVICE.replace('volume = { name = "data", size = 8 }\n', "")
SIDECAR = '[[sidecar]]\nname = "cache"\ncommand = ["/bin/sleep", "999"]\ncontainer = { image = "IMAGE" }\n'
REMEDY = 'ephemeral = ["/data"]'


@pytest.mark.parametrize("place", ["registry", "disk"])
@pytest.mark.parametrize("part", ["main task", "sidecar"])
def test_no_new_service_runs_without_a_volume_for_its_images_data(
    cluster: Cluster, registry: str, tmp_path: Path, place: str, part: str
) -> None:
    push(tmp_path / "registry/v2/db", "1", Volumes={"/data": {}})
    layer = archive(member("bin/sleep", BUSYBOX.read_bytes(), mode=0o755))
    layout = write_layout(tmp_path / "layout", [layer], packed=False, Volumes={"/data": {}})
    image = f"{registry}/db:1" if place == "registry" else f"oci:{layout}"
    text = WITHOUT_VOLUME
    if part == "sidecar":
        text = text.replace('container = { image = "IMAGE" }\n', SIDECAR)

    refused = cluster.cli("apply", cluster.write_file("db.toml", text.replace("IMAGE", image)), "--wait")
    assert refused.status == (2 if place == "registry" else 1), refused
    assert REMEDY in (refused.err if part == "main task" else refused.err + cluster.cli("show", "db.0.1:cache").out)

    cluster.ok("apply", cluster.write_file("db.toml", text.replace('"IMAGE"', f'"{image}", {REMEDY}')), "--wait")
    assert "unchanged" in cluster.ok("apply", "db.toml", "--json")
    assert "requires_volumes" not in cluster.ok("show", "--definition", "db")


@pytest.mark.parametrize("place", ["registry", "disk"])
def test_no_worker_of_a_batch_runs_without_a_volume_for_its_images_data(
    cluster: Cluster, registry: str, tmp_path: Path, place: str
) -> None:
    push(tmp_path / "registry/v2/db", "1", Volumes={"/data": {}})
    layer = archive(member("bin/sleep", BUSYBOX.read_bytes(), mode=0o755))
    layout = write_layout(tmp_path / "layout", [layer], packed=False, Volumes={"/data": {}})
    image = f"{registry}/db:1" if place == "registry" else f"oci:{layout}"
    text = f'name = "b"\n[[task]]\nname = "t"\nshell = "sleep 999"\n[[service]]{WITHOUT_VOLUME.replace("IMAGE", image)}'

    submitted = cluster.cli("submit", cluster.write_file("b.toml", text))
    if place == "registry":
        assert submitted.status == 2, submitted
        assert REMEDY in submitted.err
    else:
        until(lambda: REMEDY in cluster.cli("show", "db-0.0.1").out, "the host's refusal")


def as_if_it_had_run(submission, operation_id, scheduler, kept, message=Submission.message):
    return message(submission, operation_id, scheduler, kept=dict(scheduler.state.take_changes()))


def test_a_stored_service_without_the_volume_runs_until_it_is_changed(
    cluster: Cluster, registry: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    push(tmp_path / "registry/v2/db", "1", Volumes={"/data": {}})
    text = WITHOUT_VOLUME.replace("IMAGE", f"{registry}/db:1")
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr(ImagePins, "find_missing_volumes", lambda *_: ())
        earlier_release.setattr(Submission, "message", as_if_it_had_run)
        cluster.ok("apply", cluster.write_file("db.toml", text), "--wait")

    scaled = cluster.cli("apply", cluster.write_file("db.toml", f"instances = 2\n{text}"), "--wait")
    assert scaled.status == 0, scaled
    assert "loses data at each restart" in scaled.err
    assert sorted(row["task_id"] for row in cluster.json("endpoints", "db")) == ["db.0.1", "db.1.1"]

    changed = cluster.cli("apply", cluster.write_file("db.toml", text.replace("999", "888")))
    assert changed.status == 2, changed
    assert REMEDY in changed.err
