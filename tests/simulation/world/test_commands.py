"""The simulator takes any shell line, and agrees with a real shell on those that it models."""

import subprocess

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesos_actor.protocol.ids import ContainerId, FrameworkId
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.values import Command
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.testing import Run, run_of

PIECES = ["sleep ", "exit ", "echo ", "sim-task ", "1", "-1", "nan", "1e999", "$X", "&&", "||", *" ;\n'\"\\#(|&"]


def run_line(line: str) -> Run:
    command = Command((line,), shell=True)
    return run_of(
        LaunchContainer(
            container_id=ContainerId("c"), framework_id=FrameworkId("f"), command=command, resources=Resources()
        )
    )


@pytest.mark.parametrize(
    "line",
    [
        "sleep 0 && exit 3",
        "false && echo no || echo yes",
        "true||exit 1;echo 'a; b' \"&&\" for",
        "echo one # it's (only); a comment\nexit 259; echo two",
        "false &&\n echo no;",
        "if false; then\n exit 1\nfi",
        "(true; exit 1 ); true",
        "false | true",
    ],
)
def test_a_line_ends_as_in_a_real_shell(line: str) -> None:
    real = subprocess.run(["sh", "-c", line], capture_output=True, check=False)

    assert run_line(line) == Run(exit_status=real.returncode, stdout=real.stdout)


@pytest.mark.parametrize(
    ("line", "duration_us"),
    [
        ("sleep 1; ./train", 1_000_000),
        ("sleep 1m && sleep .5", 60_500_000),
        ("sleep infinity; true", None),
        ("sleep $X", 0),
    ],
)
def test_sleeps_add_up(line: str, duration_us: int | None) -> None:
    assert run_line(line).duration_us == duration_us


@given(st.lists(st.sampled_from(PIECES)).map("".join))
def test_no_line_is_refused(line: str) -> None:
    assert (run_line(line).duration_us or 0) >= 0
