"""Files that tasks' output is saved to: their names."""

import pytest

from mesos_actor.features.jobs.batch.output_names import file_name, output_files, pattern_error
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.values import OutputFile

VALUES = {"index": "3", "framework": "f-1", "task": "map.3.1", "group": "map"}


@pytest.mark.parametrize(
    ("pattern", "name"),
    [
        ("out", "out"),
        ("%x/%a.txt", "map/3.txt"),
        ("%j-%t", "f-1-map.3.1"),
        ("100%%-%a", "100%-3"),
        ("%%a", "%a"),
        ("%x_%A_%04a", "map_f-1_0003"),
    ],
)
def test_placeholders_expand_to_the_tasks_values(pattern: str, name: str) -> None:
    assert pattern_error(pattern, 1) is None
    assert file_name(pattern, VALUES) == name


@pytest.mark.parametrize(
    ("pattern", "text"),
    [
        ("%N", "there is no '%N'; write %a, %A, %j, %t, %x"),
        ("%a%4j", "there is no '%4j'"),
        ("50%", "there is no '%'"),
        ("%a/../x", "after a placeholder"),
        ("%a/", "names no file"),
        ("out", "2 instances would write to one file; put %a"),
        ("%%a", "2 instances would write to one file"),
    ],
)
def test_an_invalid_pattern_is_refused(pattern: str, text: str) -> None:
    with pytest.raises(InvalidInput, match=f"stdout: '{pattern}':? .*{text}"):
        batch_spec({"name": "b", "task": [{"name": "t", "command": ["x"], "instances": 2, "stdout": pattern}]})


def test_tasks_share_no_file_except_dev_null() -> None:
    def check(pattern: str) -> None:
        group = {"command": ["x"], "instances": 2, "stdout": pattern, "stderr": pattern}
        batch_spec({"name": "b", "task": [{"name": name, **group} for name in ("map", "sum")]}).check_names()

    for pattern in ("/dev/null", "%x.%a", "%t"):
        check(pattern)
    with pytest.raises(InvalidInput, match=r"\(sum\).stdout: '0' is also the file of map; put %x"):
        check("%a")


def test_the_files_of_a_task_are_below_the_fixed_part_of_their_patterns() -> None:
    assert output_files("/a/5%%/%x/%a", "/err", "m", VALUES) == (
        OutputFile(("stdout",), "/a/5%", "map/3", "m", "map.3.1.stdout"),
        OutputFile(("stderr",), "/", "err", "m", "map.3.1.stderr"),
    )
    assert [file.streams for file in output_files("/a/%a", "/a/%a", "m", VALUES)] == [("stdout", "stderr")]
    assert output_files("/dev/null", "", "m", VALUES) == ()


def test_a_repeated_attempt_keeps_the_earlier_file_under_a_name_that_fits() -> None:
    short, long = output_files("/a/%x/%a", "/" + "ä" * 127, "m", VALUES, is_repeated=True)

    assert short.earlier_name == ".3.before-map.3.1.stdout"
    assert len(long.earlier_name.encode()) <= 255
