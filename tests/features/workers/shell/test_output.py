"""Printed lines leave their process at once."""

import os
import subprocess
import sys

import pytest

PROGRAM = """
import os
from mesos_actor.features.workers.shell.output import print_by_line
print_by_line()
if os.fork() == 0:
    print("a whole", end=" ")
    os.write(1, b"another process\\n")
    print("line")
    os._exit(0)
"""


@pytest.mark.parametrize("unbuffered", ["1", ""])
def test_a_child_that_ends_abruptly_has_written_whole_lines(unbuffered: str) -> None:
    env = os.environ | {"PYTHONUNBUFFERED": unbuffered}

    assert subprocess.check_output([sys.executable, "-c", PROGRAM], env=env) == b"another process\na whole line\n"
