"""The command of a kernel's task: completes the connection file, runs the kernel, and passes signals to its children.

It is sent with the task, and needs only the standard library. Usage: run_kernel.py DIRECTORY KERNEL_COMMAND...
"""

from __future__ import annotations  # noqa: TID251 - Python 3.8

import json
import os
import signal
import subprocess
import sys
from pathlib import Path

CONNECTION_FILE = "connection.json"
"""The name in the sandbox. An argument that contains CONNECTION_PLACEHOLDER gets its absolute path."""
CONNECTION_PLACEHOLDER = "@CONNECTION_FILE@"
PORT_NAMES = ("shell_port", "iopub_port", "stdin_port", "hb_port", "control_port")
"""The kernel's ports, in the order of PORT0 to PORT4."""
RELAYED = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT, signal.SIGUSR1, signal.SIGUSR2)


def main(directory: str, command: list[str]) -> int:
    """Run the kernel in `directory`, or in the sandbox if this host has none. Returns its status as a shell would."""
    path = Path(os.environ["MESOS_SANDBOX"], CONNECTION_FILE)
    path.chmod(0o600)
    connection = json.loads(path.read_text())
    connection["ip"] = os.environ["MESOS_ACTOR_HOST_IP"]
    connection.update({name: int(os.environ[f"PORT{at}"]) for at, name in enumerate(PORT_NAMES)})
    path.write_text(json.dumps(connection))
    try:
        os.chdir(directory)
    except OSError as error:
        print(f"The kernel starts in its sandbox instead of {directory}: {error.strerror}", file=sys.stderr, flush=True)
    # With a parent's pid, ipykernel prints no instructions for connecting to it.
    environment = {**os.environ, "JPY_PARENT_PID": str(os.getpid())}
    arguments = [one.replace(CONNECTION_PLACEHOLDER, str(path)) for one in command]
    kernel = subprocess.Popen(arguments, env=environment, start_new_session=True)
    # The cluster signals only this process. Jupyter signals a kernel's process group, which interrupts `os.system` too.
    for number in RELAYED:
        signal.signal(number, lambda number, _frame: os.killpg(kernel.pid, number))
    # The kernel is not reaped, so its process group stays valid for a late signal.
    end = os.waitid(os.P_PID, kernel.pid, os.WEXITED | os.WNOWAIT)
    assert end is not None
    return end.si_status if end.si_code == os.CLD_EXITED else 128 + end.si_status


if __name__ == "__main__":
    sys.exit(main(sys.argv[1], sys.argv[2:]))
