"""Local files of any size reach their tasks."""

import hashlib
import os
import shutil
from pathlib import Path

from tests.cluster.real_cluster import Cluster


def write_random(path: Path, size_bytes: int) -> str:
    path.parent.mkdir(exist_ok=True)
    path.write_bytes(os.urandom(size_bytes))
    return hashlib.sha256(path.read_bytes()).hexdigest()


def test_large_files_directories_and_archives_arrive_also_for_a_rerun(cluster: Cluster) -> None:
    digests = [write_random(cluster.file(name), 5 << 20) for name in ("model", "data/part", "packed/inner")]
    shutil.make_archive(str(cluster.file("archive")), "zip", cluster.file("packed"))
    options = ("--uri", "model", "--uri", "data", "--uri", "archive.zip#extract", "--shell", "--")
    script = "sha256sum model data/part inner"

    assert cluster.ok("run", *options, script).split()[::2] == digests

    cluster.ok("submit", "--name", "train", *options, f"test -e {cluster.file('mended')} && {script}")
    assert cluster.cli("wait", "train").status == 1
    cluster.file("mended").touch()
    cluster.file("model").unlink()
    cluster.ok("submit", "--again", "train")
    cluster.ok("wait", "train")
    assert cluster.ok("logs", "train").split()[::2] == digests


def test_each_item_gets_its_file_also_if_the_masters_store_only_some(cluster: Cluster) -> None:
    digests = {f"part{index}": write_random(cluster.file(f"part{index}"), 300_000) for index in range(18)}

    printed = cluster.ok("run", "--each", "--uri", "{}", "--", "sha256sum", ":::", *digests)

    assert all(f"{digest}  {name}" in printed for name, digest in digests.items())


def test_a_service_with_a_large_file_is_unchanged_until_the_file_is(cluster: Cluster) -> None:
    file = cluster.write_file("web.toml", 'name = "web"\nuris = ["model"]\nshell = "test -s model && sleep 1000"')
    write_random(cluster.file("model"), 2 << 20)
    cluster.ok("apply", "--wait", file)
    assert "unchanged" in cluster.ok("apply", "--json", file)

    write_random(cluster.file("model"), 2 << 20)
    assert "unchanged" not in cluster.ok("apply", "--json", file)
