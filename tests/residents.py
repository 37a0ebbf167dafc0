"""Finds and starts resident processes for tests. As a program, it is a command that only a resident may run:

python tests/residents.py mesos-actor|slurm WORD...
"""

import sys
import time
lazy from pathlib import Path

from mesos_actor.apps.resident import front

SERVED_ONLY = (sys.executable, "-P", __file__)
TRY_S = 60


def residents_at(home: Path) -> list[int]:
    """Return the pids of the residents, and of their workers, whose HOME is this directory or lies below it."""
    import os

    from mesos_actor.apps.resident.start import PROGRAM
    from mesos_actor.runtime.local_processes import read_process

    pids = [int(name) for name in os.listdir("/proc") if name.isdigit()]  # noqa: PTH208
    residents = [pid for pid in pids if PROGRAM.encode() in read_process(pid, "cmdline").split(b"\0")]
    found = []
    for pid in residents:
        variables = os.fsdecode(read_process(pid, "environ")).split("\0")
        if any(f"{variable}/".startswith(f"HOME={home}/") for variable in variables):
            found.append(pid)
    return found


def main() -> None:
    """Repeat the attempt, which starts a resident if there is none."""
    program = sys.argv.pop(1)
    sys.orig_argv.remove(program)
    deadline_s = time.monotonic() + TRY_S
    while time.monotonic() < deadline_s:
        front.hand_over(program)
        time.sleep(0.05)
    sys.exit("no resident has served the command")


if __name__ == "__main__":
    main()
