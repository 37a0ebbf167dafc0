"""`scripts/test --fast` finds the tests of a changed file."""

from pathlib import Path

import pytest

from tests.nearby import MAX_IMPORTERS, ROOT, guard_tests, nearby_tests

TESTS = {
    "structure/test_rules.py": "",
    "raft/test_log.py": "from tests.raft.group import Group",
    "raft/test_files.py": "",
    "cluster/test_masters.py": "from mesos_actor.raft.log import Journal\nfrom mesos_actor.runtime import client, logs",
    **{f"many/test_{n}.py": "from mesos_actor.raft.files import Files" for n in range(MAX_IMPORTERS + 1)},
}


@pytest.mark.parametrize(
    ("changed", "expected"),
    [
        ("raft/log.py", ["cluster/test_masters.py", "raft/test_files.py", "raft/test_log.py"]),
        ("raft/files.py", ["raft/test_files.py", "raft/test_log.py"]),
        ("raft/without_tests/new.py", ["raft/test_files.py", "raft/test_log.py"]),
        ("runtime/logs.py", ["cluster/test_masters.py"]),
        ("tests/raft/group.py", ["raft/test_files.py", "raft/test_log.py"]),
        ("tests/raft/test_log.py", ["raft/test_log.py"]),
        ("README.md", []),
    ],
)
def test_the_mirror_and_the_importers_are_near(tmp_path: Path, changed: str, expected: list[str]) -> None:
    for name, text in TESTS.items():
        (tmp_path / "tests" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "tests" / name).write_text(text)

    assert nearby_tests([changed], tmp_path) == [f"tests/{name}" for name in (*expected, "structure/test_rules.py")]


def test_a_new_key_meets_the_guards_of_the_formats() -> None:
    guards = guard_tests(["README.md", "features/jobs/specs/task_shape.py"])

    assert "tests/simulation/drawing/test_keys.py" in guards
    assert all((ROOT / name).is_file() for name in guards)
    assert guard_tests(["raft/log.py"]) == []
