"""`start --check` finds what would stop a start, and changes nothing."""

import os
import sys
from pathlib import Path

import pytest

from mesos_actor.apps.daemon.check import check
from mesos_actor.apps.daemon.config import _READERS, _TABLES, load_config
from mesos_actor.apps.daemon.start_config import own_hosts, role_of
from mesos_actor.protocol.errors import ConfigError
from mesos_actor.transport.security import create_cluster_key

AGENT: dict[str, object] = {"as": "agent", "initialize": None, "isolation": "process"}


@pytest.mark.parametrize(
    ("options", "subject", "words"),
    [
        ({}, "", ""),
        ({"initialize": None}, "registry", "there is no registry in this work directory"),
        ({"key_dir": "/nowhere"}, "keys", "there is no key in /nowhere"),
        ({"bind": "192.0.2.1"}, "port", "cannot listen on 192.0.2.1"),
        (AGENT | {"http": True, "port": 5051}, "agent_http_port", "is also the agent's HTTP port"),
        ({"work_dir": "/dev/null/x"}, "work_dir", "cannot write in /dev/null"),
        (AGENT | {"confine_all": True}, "isolation", "confine"),
        (AGENT | {"containerizers": "nope"}, "isolation", "nope"),
    ],
)
def test_what_would_stop_a_start_is_an_error(
    tmp_path: Path, options: dict[str, object], subject: str, words: str
) -> None:
    create_cluster_key(tmp_path / "keys")
    given = {"as": "master", "masters": "127.0.0.1:1", "port": 0, "initialize": True}
    config = load_config({**given, "key_dir": tmp_path / "keys", "work_dir": tmp_path / "work", **options}, {})
    errors = [one for one in check(config, role_of(config, own_hosts(config.masters))) if one.result == "error"]

    assert [(one.subject, words in one.text) for one in errors] == ([(subject, True)] if subject else []), errors
    assert [path.name for path in tmp_path.iterdir()] == ["keys"]


@pytest.mark.parametrize(
    ("text", "advice"),
    [
        ("wrok_dir = '/x'", "did you mean 'work_dir'?"),
        ("[agent]\ngc_dealy = '1s'", "did you mean 'gc_delay'?"),
        ("[agent]\nwork_dir = '/x'", "move it above the first [table]"),
        ("offer_timeout = '1s'", "move it below [master]"),
        ("[master]\ngc_delay = '1s'", "move it below [agent]"),
    ],
)
def test_an_unknown_key_is_refused_with_its_name_or_place(tmp_path: Path, text: str, advice: str) -> None:
    (tmp_path / "c.toml").write_text(text)
    with pytest.raises(ConfigError) as refused:
        load_config({}, {}, tmp_path / "c.toml")

    assert str(refused.value).endswith(advice)


def test_a_check_and_a_reload_see_every_setting() -> None:
    tables = {f"{table}.{name}" for table, names in _TABLES.items() for name in names}

    assert set(load_config({}, {}).values("both")) >= {*_READERS, *tables}


def test_a_python_that_teams_cannot_run_is_a_warning(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    tmp_path.chmod(0o700)
    (tmp_path / "python").symlink_to(sys.executable)
    monkeypatch.setattr(sys, "executable", str(tmp_path / "python"))
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    config = load_config({**AGENT, "masters": "127.0.0.1:1", "port": 0, "work_dir": tmp_path / "work"}, {})

    found = check(config, role_of(config, own_hosts(config.masters)), without=["isolation", "gpus", "health"])

    warning = next(finding for finding in found if finding.subject == "python")
    named = Path(warning.text.partition("other users cannot enter ")[2].partition(";")[0])
    assert warning.result == "warning"
    assert not named.stat().st_mode & 0o001
