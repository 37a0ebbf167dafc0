"""Data that is too old or too new is refused unchanged, a later release opens ours, and a migration survives faults."""

import itertools
import json
import shutil
import signal
import sqlite3
import subprocess
import sys
from contextlib import closing

import pytest

from mesos_actor import _version
from mesos_actor.apps.daemon.release_file import check_directory, open_directory
from mesos_actor.protocol.releases import THIS, Release
from mesos_actor.protocol.task_state import HELD_BY_RESTORE
from mesos_actor.raft.offline import export_directory
from mesos_actor.runtime.work_directory import HISTORY_FILE, REGISTRY_DIRECTORY, RESULTS_FILE, STORE_FILE
from tests.cluster.real_cluster import until
from tests.release.samples import answers
from tests.release.samples.archives import OLDEST, unpack
from tests.release.samples.machine import AGENTS, booted

pytestmark = [pytest.mark.slow, pytest.mark.cluster, pytest.mark.usefixtures("possible_machine")]

MASTER_DIRECTORY = "work/master/master"
AGENT_DIRECTORY = "work/north/agent"
IMPORT = "registry import /srv/{} --work-dir /srv/work/master --config /srv/etc/master.toml"
OPEN = """
import pathlib, sys
from mesos_actor.apps.daemon.release_file import open_directory
open_directory(pathlib.Path(sys.argv[1]))
"""


def read_tree(*directories):
    paths = (path for directory in directories for path in directory.rglob("*"))
    return {path: path.read_bytes() if path.is_file() else None for path in paths}


def refusal(machine, daemon, options=""):
    """What a daemon says that does not start, and changes nothing."""
    stored = (machine.directory / "work", machine.directory / "keys")
    before = read_tree(*stored)

    start = f"mesos-actor start --config /srv/etc/{daemon}.toml --moved --ready-file ready {options}"
    ended = machine.attempt(start, user=daemon if (machine.directory / "keys" / daemon).exists() else "operator")

    assert ended.status != 0
    assert not (machine.home / "ready").exists()
    assert read_tree(*stored) == before
    return ended.out + ended.err


def become(machine, release):
    """Give the machine's installation the number of another release."""
    version = f"/srv/tmp/version-{release}.py"
    machine.shell(
        f"cat > {version}; mount --bind {version} {_version.__file__}", stdin=f'__version__ = "{release}.0"\n'
    )
    assert machine.cli("--version").split()[-1] == f"{release}.0"


def test_data_before_the_oldest_release_is_refused(tmp_path):
    with booted(unpack("0.3", tmp_path)) as machine:
        for daemon, options in itertools.product(("master", "north"), ("", "--check")):
            assert f"a release before {OLDEST}" in refusal(machine, daemon, options)

        machine.shell("rm -r /srv/work/master")
        assert f"a release before {OLDEST}" in machine.attempt(f"mesos-actor {IMPORT.format('backup.json')}").err
        assert not (tmp_path / "work/master").exists()


@pytest.mark.parametrize(
    ("daemon", "store"),
    [
        ("master", f"{MASTER_DIRECTORY}/release"),
        ("master", f"{MASTER_DIRECTORY}/{HISTORY_FILE}"),
        ("master", f"{MASTER_DIRECTORY}/{RESULTS_FILE}"),
        ("master", "keys/operator/format"),
        ("north", f"{AGENT_DIRECTORY}/release"),
        ("north", f"{AGENT_DIRECTORY}/{STORE_FILE}"),
        ("north", "keys/north/format"),
    ],
)
@pytest.mark.parametrize("release", [OLDEST, THIS.previous], ids=str)
def test_a_store_of_a_newer_format_is_refused(tmp_path, release, daemon, store):
    path = unpack(release, tmp_path) / store
    if path.name in ("release", "format"):
        path.write_text("99.0" if path.name == "release" else "99")
    else:
        path.parent.mkdir(exist_ok=True)
        with closing(sqlite3.connect(path)) as database:
            database.execute("PRAGMA user_version = 99")

    with booted(tmp_path) as machine:
        said = refusal(machine, daemon)

    assert "99" in said
    assert "install" in said


@pytest.mark.thorough
def test_a_directory_and_a_backup_open_three_releases_later_but_not_the_other_way(tmp_path):
    def held_job():
        machine.cli("release held", user="ann")
        return machine.shell("mesos-actor wait held >&2; mesos-actor logs held", user="ann").splitlines()

    later = Release(THIS.major, THIS.minor + 3)
    with booted(unpack(THIS.previous, tmp_path)) as machine:
        machine.start("master", *AGENTS, options=["--moved"])
        machine.cli("finish-upgrade")
        machine.cli("registry export /srv/ours.json")
        machine.stop(*AGENTS, "master")

        become(machine, later)
        machine.start("master", *AGENTS)
        machine.cli("finish-upgrade")
        machine.cli("registry export /srv/later.json")
        assert held_job() == ["from the sent file", "green along", "swordfish"]
        machine.stop(*AGENTS, "master")

        machine.shell("mv /srv/work/master /srv/work/later")
        machine.cli(IMPORT.format("ours.json"))
        machine.start("master")
        assert {"held", "store", "leap-day"} <= {job["name"] for job in machine.json("jobs")}
        machine.stop("master")

        become(machine, THIS)
        assert f"install mesos-actor {later}" in refusal(machine, "north")
        machine.shell("rm -r /srv/work/master")
        assert str(later) in machine.attempt(f"mesos-actor {IMPORT.format('later.json')}").err
        machine.shell("rm -rf /srv/work/master; mv /srv/work/later /srv/work/master")
        assert f"install mesos-actor {later}" in refusal(machine, "master")


def test_an_old_directory_is_exported_as_it_is_and_migrated_by_the_import(tmp_path):
    with booted(unpack(OLDEST, tmp_path)) as machine:
        machine.cli("registry export /srv/exported.json --work-dir /srv/work/master")
        machine.shell("rm -r /srv/work/master")
        machine.cli(IMPORT.format("exported.json"))
        machine.start("master")
        machine.start(*AGENTS, options=["--moved"])
        machine.cli("release --restored")
        until(lambda: all(job.get("paused") != HELD_BY_RESTORE for job in machine.json("jobs")), "the schedulers know")

        machine.cli("release defaults", user="ann")
        machine.attempt("mesos-actor wait defaults", user="ann")
        assert [task["resources"]["mem"] for task in machine.json("tasks defaults")] == [128]


@pytest.mark.parametrize("free_kib", [0, 40, pytest.param(160, marks=pytest.mark.thorough)])
def test_a_migration_that_meets_a_full_disk_waits_for_space(tmp_path, free_kib):
    with booted(unpack(OLDEST, tmp_path)) as machine:
        machine.shell("mv /srv/work /srv/tmp; mkdir /srv/work; mount -t tmpfs -o size=1g tmpfs /srv/work")
        machine.shell("rm -r /srv/tmp/work/*/*/reserve; cp -a /srv/tmp/work /srv")
        machine.shell(f"mount -o remount,size=$(($(df --output=used /srv/work | tail -1) + {free_kib}))k /srv/work")

        # With any space an agent may get through, and then rightly removes old sandboxes from its full disk.
        late = AGENTS if free_kib else ()
        daemons = [machine.launch(name, "--moved") for name in ("master", *AGENTS) if name not in late]
        until(lambda: all("start_waits_for_disk" in daemon.err() for daemon in daemons), "each daemon's complaint")
        machine.shell("mount -o remount,size=100g /srv/work")
        daemons += [machine.launch(name, "--moved") for name in late]
        for daemon in daemons:
            daemon.wait_ready()

        answers.await_equal(machine, json.loads((tmp_path / "answers.json").read_text()), OLDEST, is_restored=False)


def contents_of(directory):
    """All that a daemon would find in its directory, whatever the layout of the log and of the databases is."""
    found = {}
    if (directory / REGISTRY_DIRECTORY).exists():
        found["registry"] = export_directory(directory / REGISTRY_DIRECTORY, 0)
    for name in (HISTORY_FILE, RESULTS_FILE):
        if (directory / name).exists():
            with closing(sqlite3.connect(directory / name)) as database:
                found[name] = rows_of(database)

    stores = {REGISTRY_DIRECTORY, HISTORY_FILE.partition("/")[0], RESULTS_FILE.partition("/")[0]}
    files = {path.relative_to(directory): data for path, data in read_tree(directory).items()}
    return found | {
        path: data for path, data in files.items() if path.parts[0] not in stores and path.suffix != ".lock"
    }


def rows_of(database):
    """Without the times at which the migration has stored a workdir."""
    rows = {}
    for (table,) in database.execute("SELECT name FROM sqlite_master WHERE type = 'table'").fetchall():
        columns = [row[1] for row in database.execute(f"PRAGMA table_info({table})") if not row[1].endswith("_us")]
        rows[table] = database.execute(f"SELECT {', '.join(columns)} FROM {table}").fetchall()
    return rows


@pytest.mark.thorough
@pytest.mark.parametrize("directory", [MASTER_DIRECTORY, AGENT_DIRECTORY])
@pytest.mark.parametrize("release", [OLDEST, Release(0, 5)], ids=str)
def test_a_migration_that_is_killed_at_any_step_is_repeated(tmp_path, release, directory):
    if not shutil.which("strace"):
        pytest.skip("needs strace")
    sample = unpack(release, tmp_path / "sample") / directory
    whole = shutil.copytree(sample, tmp_path / "whole", symlinks=True)
    open_directory(whole)
    expected = contents_of(whole)

    kills = 0
    for calls in ("fsync", "fdatasync", "/^rename", "/^unlink"):
        for number in itertools.count(1):
            killed = shutil.copytree(sample, tmp_path / "killed", symlinks=True)
            strace = ["strace", "-o", "/dev/null", "-e", f"inject={calls}:signal=KILL:when={number}"]
            status = subprocess.run([*strace, sys.executable, "-B", "-c", OPEN, killed], check=False).returncode

            check_directory(killed)
            open_directory(killed)
            assert contents_of(killed) == expected, f"killed at {calls} number {number}"

            shutil.rmtree(killed)
            if status == 0:
                break
            assert status == -signal.SIGKILL
            kills += 1
    assert kills >= 5
