"""The agent's own checks of a task, and its words for an end."""

import signal

import pytest

from mesos_actor.actors.agent_parts.launches import exit_text, task_error
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.containers import ContainerExited
from tests.actors.agent_bench import command


@pytest.mark.parametrize("name", ["..", "a/b", ""])
def test_an_id_that_would_leave_the_sandboxes_is_refused(name: str) -> None:
    assert task_error(command(name)) is not None


def test_a_fatal_signal_is_given_its_name() -> None:
    for number in (*range(1, 16), 24, 25, 31):
        assert signal.Signals(number).name in exit_text(ContainerExited(ContainerId("c"), signal=number))
