from __future__ import annotations

import pytest

from mesos_actor.features.job_client.shell.own_shell import describe_shell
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
