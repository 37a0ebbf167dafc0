"""The functions of the tests' apps. Workers import them from here."""

import os
import time
from pathlib import Path


def meet(number: int) -> tuple[str, int]:
    """Wait until four apps run. Returns the agent, and the number of workers in the block."""
    Path(f"{number}.here").touch()
    while len(list(Path().glob("*.here"))) < 4:
        time.sleep(0.1)
    return os.environ["MESOS_AGENT_ID"], int(os.environ["PARSL_WORKER_COUNT"])


def hang_once() -> str:
    """Returns the block's task id, from the second call on."""
    if not Path("started").exists():
        Path("started").touch()
        time.sleep(600)
    return os.environ["MESOS_TASK_ID"]
