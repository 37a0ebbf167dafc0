"""Printed lines leave their process at once."""

import subprocess
import sys

PROGRAM = """
import os, subprocess, sys
from mesos_actor.features.calls.shell.output import print_by_line
os.environ.pop("PYTHONUNBUFFERED", None)
print_by_line()
subprocess.run([sys.executable, "-c", "import os; print('child'); os._exit(0)"])
"""


def test_a_child_that_ends_abruptly_loses_no_line() -> None:
    assert subprocess.check_output([sys.executable, "-c", PROGRAM]) == b"child\n"
