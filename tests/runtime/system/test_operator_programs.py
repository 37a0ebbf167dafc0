"""Whichever operator's program hangs, its children end with it."""

import errno
import os
import signal
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from mesos_actor.features.jobs.hosting.outbox import Letter
from mesos_actor.features.jobs.shell import mail
from mesos_actor.features.pools.shell.provider import ProviderError, run_program
from mesos_actor.runtime.system import operator_programs
from mesos_actor.runtime.system.operator_programs import run_operator_program
from tests.patience import PATIENCE_S


def run_mailer(path: str) -> None:
    failure = mail.run_mail_program(path, Letter("ann", 1, "ann@example.org", "subject", "", {}))
    raise subprocess.SubprocessError(failure)


RUNNERS: dict[str, Callable[[str], object]] = {
    "mail": run_mailer,
    "pool": lambda path: run_program([path], PATIENCE_S),
}


@pytest.mark.parametrize("runner", RUNNERS)
@pytest.mark.parametrize("is_interrupted", [False, True])
def test_a_hung_program_is_ended_with_its_children(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, runner: str, is_interrupted: bool
) -> None:
    os.mkfifo(fifo := tmp_path / "fifo")
    program = tmp_path / "hangs"
    program.write_text(f"#!/bin/sh\nsleep 9999 >'{fifo}' & wait\n")
    program.chmod(0o755)
    await_exit = operator_programs._await_exit
    children = []

    def give_up_once_the_child_runs(process: subprocess.Popen[bytes], _deadline_s: float) -> tuple[bool, bytes]:
        children.append(fifo.open())
        if is_interrupted:
            raise InterruptedError(errno.EINTR, "killed after an alarm")
        return await_exit(process, 0)

    monkeypatch.setattr(operator_programs, "_await_exit", give_up_once_the_child_runs)
    with pytest.raises((subprocess.SubprocessError, ProviderError, InterruptedError), match="killed after"):
        RUNNERS[runner](str(program))

    with children[0] as child:
        assert child.read() == ""


def test_a_program_may_leave_a_process_that_goes_on(tmp_path: Path) -> None:
    os.mkfifo(fifo := tmp_path / "fifo")
    line = f"cat; (echo alive >'{fifo}') &"
    end = run_operator_program(["sh", "-c", line], stdin=b"told", stdout=subprocess.PIPE, may_leave_processes=True)

    assert end == (0, "", b"told")
    assert fifo.read_text() == "alive\n"


def test_a_switch_that_was_pulled_early_still_kills() -> None:
    switch = operator_programs.KillSwitch()
    switch.pull()

    assert run_operator_program(["sleep", "9999"], switch=switch).status == -signal.SIGKILL
