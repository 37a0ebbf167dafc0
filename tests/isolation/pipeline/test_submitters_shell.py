import os
import subprocess
from pathlib import Path

import pytest

from mesos_actor.isolation.pipeline import submitters_shell
from mesos_actor.isolation.pipeline.stubs import Stubs
from mesos_actor.isolation.pipeline.submitters_shell import as_at_home, raised_limits
from mesos_actor.protocol.passed_variables import Shell


@pytest.mark.parametrize("name", ["xx_XX.UTF-8", "/etc/passwd", "../C.utf8"])
def test_a_locale_that_the_host_lacks_still_has_utf8(name):
    env = as_at_home({"LANG": name, "LC_TIME": "C", "LC_OTHER": name}, Shell(), "/s")

    assert env == {"LANG": "C.UTF-8", "LC_TIME": "C", "LC_OTHER": name}


def test_a_host_without_zone_files_still_has_the_users_time(monkeypatch):
    exists = Path.exists
    monkeypatch.setattr(Path, "exists", lambda path: not path.is_relative_to("/usr/share/zoneinfo") and exists(path))
    submitters_shell.zone_files.cache_clear()
    env = as_at_home({"TZ": "Asia/Tokyo"}, Shell(), "/s")
    submitters_shell.zone_files.cache_clear()

    assert "TZDIR" in env
    assert subprocess.check_output(["/bin/date", "-d", "@0", "+%H"], env=env) == b"09\n"


def test_only_whole_paths_lead_into_the_copy():
    shell = Shell(folders=["/home/a/p"], moved=["A"])
    env = as_at_home({"A": "/home/a/p:/home/a/p2:/x/home/a/p --in=/home/a/p/d", "B": "/home/a/p"}, shell, "/s/p")

    assert env == {"A": "/s/p:/home/a/p2:/x/home/a/p --in=/s/p/d", "B": "/home/a/p"}


def test_limits_only_rise_and_stay_below_the_hard_ones(monkeypatch):
    own = {"STACK": (8, -1), "NOFILE": (1024, 4096), "CORE": (5, 9)}
    monkeypatch.setattr(submitters_shell.own_process, "limit", own.get)
    shell = Shell({"STACK": -1, "NOFILE": 1 << 70, "CORE": 0, "NICE": 40})

    assert raised_limits(shell) == {"stack": (-1, -1), "nofile": (4096, 4096)}


def test_stubs_keep_names_as_text_and_inside_their_folder(tmp_path):
    directory = "/it's $(touch made) here"
    shell = Shell(first={directory: ["sort", "../up", "only-at-home"], "/second": ["sort", "cat"]}, word="../up")
    folder = Path(Stubs(tmp_path / "stubs").provide("ann", shell, "/usr/bin:/bin"))
    ended = subprocess.run([folder / "sort"], cwd=tmp_path, capture_output=True, text=True)

    assert {path.name for path in tmp_path.rglob("*")} == {"stubs", folder.name, "cat", "sort"}
    assert ended.returncode == 127
    assert ended.stderr.startswith(f"sort is {directory}/sort in your shell")


def test_only_one_users_tasks_share_stubs_and_the_unused_ones_go(tmp_path, monkeypatch):
    monkeypatch.setattr("mesos_actor.isolation.pipeline.stubs.MAX_DIRECTORIES", 2)
    shell = Shell(first={"/own": ["sort"]})
    stubs = Stubs(tmp_path)
    ann, bob, again = (stubs.provide(user, shell, "/usr/bin") for user in ("ann", "bob", "ann"))
    os.utime(bob, (1, 1))
    eve = stubs.provide("eve", shell, "/usr/bin")

    assert ann == again != bob
    assert set(map(str, tmp_path.iterdir())) == {ann, eve}
