import os
from itertools import count

import pytest

from mesos_actor.features.job_client.shell.admitting.own_shell import OwnShell, describe_shell, recall, remember
from mesos_actor.features.job_client.shell_variables import looks_like_credential
from mesos_actor.protocol.passed_variables import SHELL


@pytest.mark.parametrize(
    ("name", "value", "expected"),
    [
        ("GITHUB_PAT", "0123456789abcdef", True),
        ("REMOTE", "https://0123456789abcdef@example.com/a.git", True),
        ("REMOTE", "ssh://git@example.com/a.git", False),
        ("DATA_PATH", "/srv/data/images", False),
        ("PATIENCE", "0123456789", False),
    ],
)
def test_credentials_are_known_by_name_or_form(name, value, expected):
    assert looks_like_credential(name, value) is expected


@pytest.mark.parametrize("own", ["/mnt/c/p/.venv/bin", "/usr/src/app/.venv/bin", "/usr/local/anaconda3/bin"])
def test_only_the_systems_own_directories_are_left_to_the_host(own, monkeypatch):
    monkeypatch.setenv("PATH", f"{own}:/usr/local/bin:/usr/bin:/snap/bin")
    described = describe_shell("python3", "", (), has_own_programs=False).variables[SHELL]

    assert f'"first":{{"{own}":[]}},"word"' in described


def test_the_copy_of_a_shell_goes_only_when_it_is_long_unused(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    unused, used = (remember(OwnShell({"SEED": seed})) for seed in "ab")
    for path in (tmp_path / "mesos-actor-shells").iterdir():
        os.utime(path, (1, 1))
    remember(OwnShell({"SEED": "b"}))
    next(seed for seed in count() if remember(OwnShell({"SEED": str(seed)})).startswith("00"))

    assert recall(unused) is None
    assert recall(used) == OwnShell({"SEED": "b"})
    assert remember(OwnShell({"SEED": "b"})) == used
