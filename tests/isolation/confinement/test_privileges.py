"""The last steps of the launcher's child, in a process of their own."""

import subprocess
import sys

WATCHED = """
import resource
from mesos_actor.isolation.confinement import privileges
from mesos_actor.runtime.system import syscalls
PR_GET_DUMPABLE = 3
resource.setrlimit = lambda *_: print(syscalls.prctl(PR_GET_DUMPABLE, 0))
become = privileges._become
def with_suid_dumpable(user, keep):
    become(user, keep=keep)
    syscalls.prctl(syscalls.PR_SET_DUMPABLE, 1)
privileges._become = with_suid_dumpable
privileges.reduce({"rlimits": {"core": [-1, -1]}})
print(syscalls.prctl(PR_GET_DUMPABLE, 0))
"""


def test_the_launchers_memory_cannot_be_dumped_once_a_tasks_rlimits_apply() -> None:
    done = subprocess.run([sys.executable, "-c", WATCHED], capture_output=True, text=True, check=True)

    assert done.stdout.split() == ["0", "0"]
