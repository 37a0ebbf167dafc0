"""The launcher's kill of a cgroup, on ordinary files. tests/cgroup has the kernel's side."""

from pathlib import Path

import pytest

from mesos_actor.isolation.launcher.cgroup_members import kill_all


@pytest.mark.parametrize(("before", "after"), [("1", "100"), ("800", "800")])
def test_killed_processes_get_processor_time_to_exit(tmp_path: Path, before: str, after: str) -> None:
    files = {"cgroup.kill": "", "cpu.max": "", "cpu.weight": before}
    for name, content in files.items():
        (tmp_path / name).write_text(content)

    assert kill_all(str(tmp_path)) == ""
    assert [(tmp_path / name).read_text() for name in files] == ["1", "max", after]
