from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from mesos_actor.isolation.pipeline import submitters_shell
from mesos_actor.isolation.pipeline.submitters_shell import STUBS, as_at_home, raised_limits, write_stubs
from mesos_actor.protocol.passed_variables import Shell


@pytest.mark.parametrize("name", ["xx_XX.UTF-8", "/etc/passwd", "../C.utf8"])
def test_a_locale_that_the_host_lacks_still_has_utf8(name):
    env = as_at_home({"LANG": name, "LC_TIME": "C", "LC_OTHER": name}, Shell(), "/s", "/s")

    assert env == {"LANG": "C.UTF-8", "LC_TIME": "C", "LC_OTHER": name}


def test_a_host_without_zone_files_still_has_the_users_time(monkeypatch):
    exists = Path.exists
    monkeypatch.setattr(Path, "exists", lambda path: not path.is_relative_to("/usr/share/zoneinfo") and exists(path))
    submitters_shell._zone_files.cache_clear()
    env = as_at_home({"TZ": "Asia/Tokyo"}, Shell(), "/s", "/s")
    submitters_shell._zone_files.cache_clear()

    assert "TZDIR" in env
    assert subprocess.check_output(["/bin/date", "-d", "@0", "+%H"], env=env) == b"09\n"


def test_only_whole_paths_lead_into_the_copy():
    shell = Shell(folders=["/home/a/p"], moved=["A"])
    env = as_at_home({"A": "/home/a/p:/home/a/p2:/x/home/a/p --in=/home/a/p/d", "B": "/home/a/p"}, shell, "/s", "/s/p")

    assert env == {"A": "/s/p:/home/a/p2:/x/home/a/p --in=/s/p/d", "B": "/home/a/p"}


def test_limits_only_rise_and_stay_below_the_hard_ones(monkeypatch):
    own = {"STACK": (8, -1), "NOFILE": (1024, 4096), "CORE": (5, 9)}
    monkeypatch.setattr(submitters_shell.own_process, "limit", own.get)
    shell = Shell({"STACK": -1, "NOFILE": 1 << 70, "CORE": 0, "NICE": 40})

    assert raised_limits(shell) == {"stack": (-1, -1), "nofile": (4096, 4096)}


def test_stubs_keep_names_as_text_and_inside_their_folder(tmp_path):
    (tmp_path / "sandbox").mkdir()
    directory = "/it's $(touch made) here"
    shell = Shell(first={directory: ["sort", "../up", "only-at-home"], "/second": ["sort", "cat"]}, word="../up")
    write_stubs(shell, str(tmp_path / "sandbox"), "/usr/bin:/bin")
    ended = subprocess.run([tmp_path / "sandbox" / STUBS / "sort"], cwd=tmp_path, capture_output=True, text=True)

    assert sorted(path.name for path in tmp_path.rglob("*")) == [STUBS, "cat", "sandbox", "sort"]
    assert ended.returncode == 127
    assert ended.stderr.startswith(f"sort is {directory}/sort in your shell")
