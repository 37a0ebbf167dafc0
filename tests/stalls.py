"""Runs a command while stalling its processes at random, as a busy host does. Finds tests that pass by luck.

    python -m tests.stalls pytest tests/transport

Each stall stops the command or one of its descendants with SIGSTOP. The exit status is the command's.
"""

import argparse
import contextlib
import random
import subprocess
import sys
import time

import psutil


def stall_a_process(root: psutil.Process, stall_s: float) -> None:
    """Stop `root` or one of its descendants for a while."""
    process = random.choice([root, *root.children(recursive=True)])
    if process.status() == psutil.STATUS_STOPPED:
        return  # a test has stopped it, and SIGCONT would undo that

    process.suspend()
    try:
        time.sleep(stall_s)
    finally:
        process.resume()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--stall", type=float, default=0.3, metavar="SECONDS", help="the length of a stall")
    parser.add_argument("--gap", type=float, default=0.2, metavar="SECONDS", help="the mean time between stalls")
    parser.add_argument("program")
    parser.add_argument("arguments", nargs=argparse.REMAINDER)
    options = parser.parse_args()

    with subprocess.Popen([options.program, *options.arguments]) as command:
        root = psutil.Process(command.pid)
        while command.poll() is None:
            time.sleep(random.expovariate(1 / options.gap))
            with contextlib.suppress(psutil.NoSuchProcess):
                stall_a_process(root, options.stall)
    return command.returncode


if __name__ == "__main__":
    sys.exit(main())
