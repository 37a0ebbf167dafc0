"""Helpers that are forks of a zygote."""

import io
import os
import signal
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from mesos_actor.isolation.pipeline.forked_helper import Zygote
from mesos_actor.isolation.pipeline.helper_process import FetchError, run_in_helper, zygote_with

pytestmark = pytest.mark.slow  # each starts an interpreter
REPORT = """
import json, os, sys
before = getattr(json, "order", None)
json.order = os.environ["ORDER"]
facts = [before, json.order, sys.stdin.read(), os.getcwd(), sorted(os.listdir("/proc/self/fd"))]
print(json.dumps({"result": facts}))
"""


@pytest.fixture
def zygote() -> Iterator[Zygote]:
    zygote = zygote_with("json")
    yield zygote
    zygote.end()


def run(zygote: Zygote, program: str, request: int, cwd: Path, cancelled: threading.Event | None = None, **more):
    source = io.BytesIO(b"input")
    cancelled = cancelled or threading.Event()
    return run_in_helper(program, request, source, str(cwd), cancelled, is_file=False, zygote=zygote, **more)


def test_a_helper_gets_its_own_request_and_nothing_of_an_earlier_one(zygote: Zygote, tmp_path: Path) -> None:
    descriptors = ["0", "1", "2", "3"]  # the last is that of the listing

    assert run(zygote, REPORT, 1, tmp_path) == [None, "1", "input", str(tmp_path), descriptors]
    assert run(zygote, REPORT, 2, tmp_path.parent) == [None, "2", "input", str(tmp_path.parent), descriptors]


@pytest.mark.parametrize("is_killed", [True, False])
def test_a_zygote_that_has_ended_is_replaced(zygote: Zygote, tmp_path: Path, is_killed: bool) -> None:
    run(zygote, REPORT, 1, tmp_path)
    process, _ = zygote._running
    if is_killed:
        process.send_signal(signal.SIGKILL)
        process.wait()
    else:
        zygote.end()

    assert run(zygote, REPORT, 2, tmp_path)[1] == "2"


def test_a_cancelled_helper_is_gone_when_the_call_returns(zygote: Zygote, tmp_path: Path) -> None:
    cancelled = threading.Event()

    def cancel_once_it_runs() -> bool:
        if (tmp_path / "pid").is_symlink():
            cancelled.set()
        return False

    program = "import os, time; os.symlink(str(os.getpid()), 'pid'); time.sleep(600)"
    with pytest.raises(FetchError, match="cancelled"):
        run(zygote, program, 1, tmp_path, cancelled, has_advanced=cancel_once_it_runs)

    with pytest.raises(ProcessLookupError):
        os.kill(int((tmp_path / "pid").readlink().name), 0)
