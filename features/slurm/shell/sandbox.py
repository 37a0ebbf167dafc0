"""The files that the processes of a Slurm job share on one node: a folder in the sandbox, and FIFOs there that carry
signals.

Each byte in a FIFO is a signal's number. STEPS or SHELL is added to say whom it is for; without either, the reader has
received that signal itself. A FIFO without a reader belongs to a step that has ended, however it did.
"""

import binascii
import contextlib
import json
import os
import signal
import zlib
from collections.abc import Iterable
from typing import Any

from mesos_actor.protocol.environment import SANDBOX

FOLDER = ".slurm"
"""The name of the shared folder in the sandbox."""
SCRIPT = "slurm_script"
"""The name of the file in the sandbox that holds the job's script."""
PLAIN_WRAPPER = "plain-wrapper"
"""The name of a file that only a plain job (plain.py) has in its folder."""
STEPS = 64
"""The flag in a FIFO's byte that addresses the signal to the job's steps."""
SHELL = 128
"""The flag in a FIFO's byte that addresses the signal to the script's shell."""
STOPPING = SHELL + signal.SIGTERM
"""The byte that tells a step that the script and all its descendants are about to get SIGTERM."""
REQUEST_STEPS = f'for step in "${SANDBOX}/{FOLDER}"/step-*; do [ ! -p "$step" ] || printf "$0" 1<>"$step"; done'
"""Shell code that writes the byte `$0` to all steps. It opens their FIFOs for reading too, so that it never waits."""
_WRITE_SCRIPT = f"""fifo="${SANDBOX}/{FOLDER}/control"
for _ in $(seq 100); do [ -p "$fifo" ] && exec printf "$0" >"$fifo"; sleep 0.1; done; exit 1"""
"""The shell script that writes a byte to the job's FIFO. It waits for the FIFO, which a job that has just started
lacks.
"""
FORWARDED = (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGUSR1, signal.SIGUSR2, signal.SIGTERM)
"""The signals that the processes of a job pass on to its tasks."""
ABORT = signal.SIGALRM
"""The signal that tells `srun`, or a step's part, to kill its tasks."""
EXITS_DESCRIPTOR = "MESOS_ACTOR_SLURM_EXITS"
"""Set by a keeper: the descriptor to which its command reports the exits of tasks."""
STEP_LOG = "steps.log"
"""The name of the file that logs the job's steps; see step_log.py."""
STOP_MARK = "stopping"
"""The name of the file that is created before the job's processes on this node are told to end."""
INTERRUPTED = 128 + signal.SIGTERM
"""The status of a step whose tasks were told to end, and have exited with 0."""
PIDS = "pids-"
"""With a step's number, the file in which `usage` finds its processes."""


def path_of(name: str) -> str:
    """Return the path of a file in the folder, which is created if needed."""
    folder = f"{os.environ[SANDBOX]}/{FOLDER}"
    os.makedirs(folder, exist_ok=True)
    return f"{folder}/{name}"


def is_job_stopping() -> bool:
    """Whether the job is being ended on this node."""
    return os.path.exists(path_of(STOP_MARK))


def fifo(name: str) -> str:
    """Like `path_of`, for a FIFO, which whoever comes first creates."""
    with contextlib.suppress(FileExistsError):
        os.mkfifo(path_of(name), 0o600)
    return path_of(name)


def listen(name: str, signals: Iterable[int]) -> int:
    """Return a descriptor that reads the FIFO, into which these signals to this process are written from now on."""
    path = fifo(name)
    reader = os.open(path, os.O_RDWR)  # with O_RDONLY this would wait for a writer
    writer = os.open(path, os.O_WRONLY | os.O_NONBLOCK)

    # Python writes a signal's number to the wakeup descriptor only if the signal has a handler.
    signal.set_wakeup_fd(writer, warn_on_full_buffer=False)
    for number in signals:
        signal.signal(number, lambda *_: None)
    return reader


def signal_steps(number: int, only_pid: int = 0) -> int:
    """Send a signal to the tasks of all steps on this node, or with 0 none. Returns how many steps there are.
    `only_pid` limits that to the step which this process runs."""
    steps = 0
    for name in os.listdir(path_of("")):
        if not name.startswith("step-") or (only_pid and not name.endswith(f"-{only_pid}")):
            continue
        try:
            descriptor = os.open(path_of(name), os.O_WRONLY | os.O_NONBLOCK)
            with open(descriptor, "wb", buffering=0) as step:
                if number:
                    step.write(bytes([STEPS + number]))
            steps += 1
        except OSError:
            continue  # it has ended
    return steps


def with_commands(path: str, sandbox: str) -> str:
    """Return a value of PATH that begins with this node's commands, in place of another job's or node's."""
    others = [directory for directory in path.split(":") if not directory.endswith(f"/{FOLDER}/bin")]
    return ":".join([f"{sandbox}/{FOLDER}/bin", *others])


def open_output(path: str, appends: bool) -> int:
    """Open a file for output, and create its directory. Raises OSError."""
    directory = os.path.dirname(path) or "."
    if not os.path.isdir(directory):
        os.makedirs(directory, exist_ok=True)

    flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND  # several writers may share the file
    if not appends:
        flags |= os.O_TRUNC
    return os.open(path, flags, 0o666)


def escape_request(request: int) -> str:
    """Return a byte for a FIFO as the shell's printf takes it."""
    return f"\\{request:o}"


def request_command(request: int) -> tuple[str, ...]:
    """Return the command by which `scancel` sends a job a request. Agents recognise the command by its text."""
    return ("/bin/sh", "-c", _WRITE_SCRIPT, escape_request(request))


def pack(value: Any) -> str:
    """Return a JSON value as a short text for a variable. Its texts need not be UTF-8."""
    return binascii.b2a_base64(zlib.compress(json.dumps(value).encode()), newline=False).decode()


def unpack(text: str) -> Any:
    """The reverse of `pack`."""
    return json.loads(zlib.decompress(binascii.a2b_base64(text)))
