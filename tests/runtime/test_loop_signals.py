"""Children forked beside a loop that handles signals; in a process of their own, because signals hit all of it."""

import signal
import subprocess
import sys

import pytest

from mesos_actor.runtime.loop_signals import without_double_sigterms

PROGRAM = """
import asyncio, os, signal, sys, time
from mesos_actor.runtime.loop_signals import loop_signals

number = signal.Signals(int(sys.argv[1]))

def child_of(number):
    try:
        child = os.fork()
        if child == 0:
            signal.alarm(10)
            while True:  # pause() would miss a signal that Python has noted just before the call
                time.sleep(0.01)
    except KeyboardInterrupt:  # it came at any time after the fork was done: Python's own way to take it
        signal.signal(number, signal.SIG_DFL)
        os.kill(os.getpid(), number)
    os.kill(child, number)  # at once, before it has done anything
    return child

def ended(child):
    status = os.waitpid(child, 0)[1]
    return os.waitstatus_to_exitcode(status)

async def main():
    told = []
    with loop_signals((signal.SIGTERM, signal.SIGINT), told.append):
        child = child_of(number)
        print(await asyncio.to_thread(ended, child), told, flush=True)
        os.kill(os.getpid(), number)
        await asyncio.sleep(0.01)
        print(told == [number], signal.pthread_sigmask(signal.SIG_BLOCK, ()), flush=True)
    print(signal.getsignal(signal.SIGTERM) is signal.SIG_DFL, flush=True)

asyncio.run(main())
"""


@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_forked_child_has_signals_of_its_own(number: int) -> None:
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM, str(int(number))], capture_output=True, text=True, timeout=60, check=False
    )

    assert done.stdout.splitlines() == [f"{-number} []", "True set()", "True"]
    assert done.stderr == ""


def test_a_sigterm_that_arrives_twice_is_one_request_unlike_a_second_ctrl_c(monkeypatch: pytest.MonkeyPatch) -> None:
    told: list[int] = []
    pass_on = without_double_sigterms(told.append)
    monkeypatch.setattr("mesos_actor.runtime.loop_signals.SAME_SIGTERM_S", 1e6)
    for number in (signal.SIGTERM, signal.SIGTERM, signal.SIGINT, signal.SIGINT):
        pass_on(number)

    monkeypatch.setattr("mesos_actor.runtime.loop_signals.SAME_SIGTERM_S", 0)
    pass_on(signal.SIGTERM)

    assert told == [signal.SIGTERM, signal.SIGINT, signal.SIGINT, signal.SIGTERM]
