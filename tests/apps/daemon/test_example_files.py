"""The example configuration files are valid, show the real defaults, and mark exactly what a reload applies."""

import re
from pathlib import Path

import pytest

from mesos_actor.apps.daemon.config import load_config
from mesos_actor.apps.daemon.reload import FIXED, RELOADED, changes
from mesos_actor.apps.daemon.start_config import role_of

ROOT = Path(__file__).resolve().parents[3]
ROLES = {"master.toml": "master", "agent.toml": "agent", "one-host.toml": "both"}


@pytest.mark.parametrize("name", ROLES)
def test_each_commented_setting_is_the_default_and_is_marked_rightly(tmp_path: Path, name: str) -> None:
    example, role = ROOT / "examples" / "config" / name, ROLES[name]
    plain, text = load_config({}, {}, example), example.read_text()
    assert role_of(plain, {"10.0.0.1"}).role == role
    lines = re.findall(r"^#\w.*$", text, re.MULTILINE)
    assert lines

    for line in lines:
        (tmp_path / name).write_text(text.replace(line, line[1:]))
        config = load_config({}, {}, tmp_path / name)
        (setting,) = set(config.sources) - set(plain.sources)
        assert config.values(role)[setting] == plain.values(role)[setting], line
        assert line.endswith("# reload") == (setting in RELOADED), line


def test_every_setting_of_the_tables_reloads_or_has_a_reason() -> None:
    in_tables = {name for name in load_config({}, {}).values("both") if "." in name}

    assert sorted([*RELOADED, *FIXED]) == sorted([*in_tables, "log_level"])


@pytest.mark.parametrize(
    ("old", "new", "result"), [(0, 800, "needs restart"), (800, 0, "needs restart"), (8, 9, "applied")]
)
def test_a_reload_turns_no_part_on_or_off(old: int, new: int, result: str) -> None:
    running, read = (load_config({"agent.oversubscription_permille": str(one)}, {}) for one in (old, new))

    assert [one.result for one in changes(running, read, "both")] == [result]
