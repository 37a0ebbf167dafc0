"""How much of a task's output is kept."""

import pytest

from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.values import OutputLimit
from mesos_actor.protocol.validation.output_limit import output_error, output_limit, parse_output

KIB, MIB, GIB = 1 << 10, 1 << 20, 1 << 30
NONE = OutputLimit()


@pytest.mark.parametrize(
    ("task", "agent", "volume", "disk", "expected"),
    [
        (NONE, NONE, 10 * GIB, 0, (10 * GIB // 200, 5)),
        (NONE, NONE, 1000 * GIB, 0, (256 * MIB, 5)),
        (NONE, NONE, 48 * MIB, 0, (MIB, 5)),
        (NONE, OutputLimit(10 * MIB, 3), 10 * GIB, 0, (10 * MIB, 3)),
        (OutputLimit(GIB, 2), OutputLimit(10 * MIB, 3), 10 * GIB, 0, (GIB, 2)),
        (OutputLimit(GIB), NONE, 10 * GIB, 0, (GIB, 5)),
        (OutputLimit(0, 2), NONE, 1000 * GIB, 0, (256 * MIB, 2)),
        # A task is not ended for its disk because of what it says.
        (NONE, NONE, 1000 * GIB, 100 * MIB, (5 * MIB, 5)),
        (NONE, NONE, 1000 * GIB, KIB, (64 * KIB, 5)),
        (OutputLimit(GIB), NONE, 1000 * GIB, 100 * MIB, (GIB, 5)),
    ],
)
def test_the_task_decides_then_the_agent_then_the_disk(
    task: OutputLimit, agent: OutputLimit, volume: int, disk: int, expected: tuple[int, int]
) -> None:
    assert output_limit(task, agent, volume, disk) == OutputLimit(*expected)


@pytest.mark.parametrize(
    ("text", "expected"), [("", NONE), ("100MiB", OutputLimit(100 * MIB)), (" 64 KiB : 3", OutputLimit(64 * KIB, 3))]
)
def test_people_write_a_size_and_a_number_of_files(text: str, expected: OutputLimit) -> None:
    assert parse_output(text) == expected


@pytest.mark.parametrize("text", ["1KiB", "100MiB:0x3", "100MiB:101", "much", "100MiB:", "-5MiB", "99999999PiB"])
def test_what_cannot_be_kept_to_is_refused_with_its_field(text: str) -> None:
    with pytest.raises(InvalidInput, match=r"^task\.output: "):
        parse_output(text, "task.output")


@pytest.mark.parametrize("limit", [OutputLimit(-1), OutputLimit(1), OutputLimit(0, -1), OutputLimit(1 << 62)])
def test_invalid_output_limits_are_refused(limit: OutputLimit) -> None:
    assert output_error(limit) is not None
