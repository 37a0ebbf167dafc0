"""A task's copy of a sent folder behaves like the folder, and an unchanged folder is not read again."""

import os
import subprocess
from pathlib import Path

import pytest

from mesos_actor.features.results.shell import stamps
from mesos_actor.features.results.shell.packing import Folder
from mesos_actor.features.results.shell.sending import send_folder
from mesos_actor.runtime.connection import Connection
from tests.cluster.members import become_member
from tests.cluster.real_cluster import Cluster

WAYS = {"--workdir": ".", "--uri": "code"}
"""Each option, and where its task finds the folder."""


def make_folder(cluster: Cluster, script: str) -> Path:
    folder = cluster.file("code")
    folder.mkdir(0o755)
    subprocess.run(["sh", "-ec", script], cwd=folder, check=True, umask=0o022)
    return folder


@pytest.mark.parametrize("option", WAYS)
def test_a_member_sees_in_the_copy_what_she_sees_at_home(cluster: Cluster, option: str) -> None:
    become_member(cluster)
    folder = make_folder(
        cluster,
        "mkdir results ../common; echo shared >../common/a; ln -s ../common common; ln -s /usr/bin programs;"
        "touch -d '2020-01-01 12:00:00.2' a; touch -d '2020-01-01 12:00:00.1' b; chmod 750 b; echo KEY=1 >.env",
    )
    script = "stat -c '%n %A %.9Y' a b results; cat common/a; readlink programs; ls programs/env"
    at_home = subprocess.check_output(script, shell=True, cwd=folder, text=True)  # noqa: S602 - as the task does

    ended = cluster.cli("run", option, "code", "--shell", "--", f"cd {WAYS[option]}; {script}; test ! -e .env")

    assert ended.out == at_home
    assert ended.status == 0
    assert "private and untracked: '.env'" in ended.err


@pytest.mark.parametrize("option", WAYS)
def test_a_link_that_leads_nowhere_on_the_host_fails_the_task(cluster: Cluster, option: str) -> None:
    make_folder(cluster, "ln -s /usr there; ln -s /srv/no/such/set data")

    ended = cluster.cli("run", option, "code", "--", "echo", "0 files")

    assert ended.status != 0
    assert ended.out == ""
    assert "data' leads to '/srv/no/such/set', which the task cannot reach on this host" in ended.err


def test_an_absolute_path_into_the_workdir_is_refused(cluster: Cluster) -> None:
    folder = make_folder(cluster, "mkdir data; touch data/a.csv")

    ended = cluster.cli("submit", "--workdir", "code", "--", "ls", f"{folder}/data")

    assert ended.status != 0
    assert "write 'data'" in ended.err


@pytest.mark.parametrize("key", ['workdir = "code"', 'uris = ["code"]'])
def test_a_service_is_changed_by_an_edit_but_not_by_a_touch(cluster: Cluster, key: str) -> None:
    folder = make_folder(cluster, "head -c 300000 /dev/urandom >app")
    file = cluster.write_file("web.toml", f'name = "web"\n{key}\nshell = "sleep 1000"')
    cluster.ok("apply", "--wait", file)

    os.utime(folder / "app", (5, 5))
    assert "unchanged" in cluster.ok("apply", "--json", file)

    (folder / "app").write_text("edited")
    assert "unchanged" not in cluster.ok("apply", "--json", file)


def test_a_folder_is_packed_only_if_the_masters_lack_it(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    folder = make_folder(cluster, "echo old >word")
    environment = cluster.environment()
    connection = Connection(environment["MESOS_ACTOR_MASTERS"], environment["MESOS_ACTOR_KEY_DIR"], timeout_s=60)
    monkeypatch.setenv("XDG_CACHE_HOME", str(cluster.file("cache")))
    monkeypatch.setattr(stamps, "SETTLED_NS", 0)
    packed = []

    class CountedFolder(Folder):
        def pack(self, file, level=1):
            packed.append(self)
            super().pack(file, level)

    def send(*, dry_run: bool = False) -> str:
        return send_folder(connection, "*", CountedFolder(str(folder)), dry_run=dry_run)

    name = send(dry_run=True)
    assert send() == name
    assert len(packed) == 2  # the dry run has stored nothing

    assert send() == name
    assert len(packed) == 2

    (folder / "word").write_text("new\n")
    assert cluster.ok("run", "--workdir", send(), "--", "cat", "word") == "new\n"
