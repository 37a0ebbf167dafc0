"""The front: the process that a user starts. It hands its command to the resident process, and stands in for the
command until that ends. `request` has the protocol.
"""

import posix
import sys
lazy from _socket import socket
lazy from typing import NoReturn

from mesos_actor.apps.resident import address, peers
from mesos_actor.apps.resident.request import GO, READY, CommandRequest, send_request
lazy from mesos_actor.apps.resident.start import start_if_repeated

TYPE_CHECKING = False  # importing `typing`, or `signal` with its enums, would take a tenth of the front's time
if TYPE_CHECKING:
    import signal
else:
    import _signal as signal

OFF_VARIABLE = "MESOS_ACTOR_NO_RESIDENT"
"""The environment variable that turns the resident off."""
SERVED = {
    "mesos-actor": (
        *("run", "submit", "wait", "cancel", "kill", "hold", "release", "update", "requeue", "exec"),
        *("status", "jobs", "tasks", "show", "logs", "why", "history", "hosts", "agents", "endpoints"),
    ),
    "slurm": ("sbatch", "srun", "squeue", "sacct", "scancel", "scontrol", "sinfo", "seff", "sprio", "sshare", "sstat"),
}
"""Program -> the commands that scripts repeat. No worker starts a program of the user's on this host."""
FORWARDED = (
    *(signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT),
    *(signal.SIGUSR1, signal.SIGUSR2, signal.SIGALRM, signal.SIGWINCH),
)
"""The signals that a command may handle. Any other that ends the front ends the worker too, through the lifeline."""
_MAX_STATUS_BYTES = 16
_COMPLETING = b"_MESOS_ACTOR_COMPLETE"
"""The variable in which the shell asks for completions. It gives the program no words then."""
_IN_SLURM_JOB = b"MESOS_ACTOR_SLURM_REQUEST"
"""The variable by which `srun` knows that it is in a job, where the step's tasks are its own children."""


def hand_over(program: str) -> None:
    """Run the command of `sys.argv` in the resident, and end this process as that command ends.

    Returns if the caller has to run the command, which has then had no effect and read no input. If commands follow
    each other, a resident has been started for the next ones.
    """
    _forget_coerced_locale()
    words = sys.argv[1:]
    is_served = words[0] in SERVED[program] if words else program == "mesos-actor" and _COMPLETING in posix.environ
    if not is_served or posix.environ.get(OFF_VARIABLE.encode()):
        return
    if (words[:1] == ["srun"] and _IN_SLURM_JOB in posix.environ) or not address.can_be_reproduced():
        return

    try:
        inherited = _open_descriptors()
        with peers.own_process() as own:
            if inherited[:3] != [0, 1, 2] or _needs_own_process(words, own):
                return
            circumstances = own.circumstances()
        found = _find_worker(circumstances, inherited)
        if found is None:
            return
        link, worker = found
        _prepare_worker(link, worker, _describe(program, inherited))
    except OSError, ImportError:
        return  # a resident only saves time, so no trouble with it is the user's

    _stand_in(link, worker)


def _forget_coerced_locale() -> None:
    """Without a locale, Python sets LC_CTYPE for itself (PEP 538). A job that gets the user's variables must not."""
    if posix.environ.get(b"LC_CTYPE") != b"C.UTF-8":
        return
    try:
        with open("/proc/self/environ", "rb") as started_with:
            if b"\0LC_CTYPE=C.UTF-8" not in b"\0" + started_with.read():
                del posix.environ[b"LC_CTYPE"]
    except OSError:
        return  # another system than Linux


def _open_descriptors() -> list[int]:
    found = []
    for number in sorted(map(int, posix.listdir("/proc/self/fd"))):
        try:
            posix.fstat(number)
        except OSError:
            continue  # the listing's own
        found.append(number)
    return found


def _needs_own_process(words: list[str], own: peers.Process) -> bool:
    """Whether a debugger watches, or the command may need a controlling terminal, which a worker lacks."""
    if b"\nTracerPid:\t0\n" not in own.read("status") or any("/dev/tty" in word for word in words):
        return True

    short_options = "".join(word for word in words if word.startswith("-") and not word.startswith("--"))
    is_watching = "--watch" in words or "w" in short_options
    if is_watching and posix.isatty(1):
        return True
    if not (words and posix.isatty(0)):
        return False
    has_input = "--interactive" in words or "i" in short_options
    is_typed = words[0] in ("run", "srun") or (words[0] == "exec" and has_input) or words in (["sbatch"], ["scontrol"])
    return is_typed or not own.is_in_foreground()  # the terminal could not stop a worker that reads in the background


def _describe(program: str, inherited: list[int]) -> CommandRequest:
    request = CommandRequest()
    request.program = program
    request.argv = sys.argv
    request.environment = posix.environ
    request.umask = posix.umask(0o077)  # no call only reads it
    posix.umask(request.umask)
    request.inherited = inherited
    request.ignored_signals = [number for number in FORWARDED if signal.getsignal(number) == signal.SIG_IGN]
    request.encoding = sys.stdout.encoding
    request.encoding_errors = sys.stdout.errors or "strict"
    request.is_unbuffered = getattr(sys.stdout, "write_through", False)
    request.may_write_bytecode = not sys.dont_write_bytecode
    request.has_default_hooks = sys.excepthook is sys.__excepthook__
    return request


def _find_worker(circumstances: list[object], inherited: list[int]) -> tuple[socket, peers.Process] | None:
    """Return a connection and its authenticated worker; None if no resident listens. Raises OSError."""
    name = address.socket_name(circumstances)
    link = peers.new_socket()
    try:
        link.settimeout(peers.ANSWER_S)
        link.connect(name)
        if not peers.seems_equal(link, circumstances):
            raise PermissionError("another program has taken the resident's name")
        return link, peers.authenticate(link, circumstances)
    except ConnectionRefusedError:
        link.close()
    except OSError:
        link.close()
        raise

    start_if_repeated(name, inherited)
    return None


def _prepare_worker(link: socket, worker: peers.Process, request: CommandRequest) -> None:
    """Return when the worker waits for GO. Raises OSError, and has then closed `link` and `worker`."""
    opened: list[int] = []
    try:
        opened.append(posix.open("/proc/self/cwd", posix.O_PATH))
        opened += posix.pipe()
        directory, lifeline, _ = opened  # the kernel kills the worker when the lifeline's writing end closes
        send_request(link, request, [directory, lifeline, *request.inherited])
        if link.recv(len(READY)) != READY:
            raise ConnectionError("the worker has ended")
    except OSError:
        link.close()
        worker.close()
        for descriptor in opened:
            posix.close(descriptor)
        raise


def _stand_in(link: socket, worker: peers.Process) -> NoReturn:
    """Let the command run, pass our signals on, and end as it has."""
    received: list[int] = []

    def forward(number: int, _frame: object) -> None:
        received.append(number)
        _send_signal(worker, number)

    def suspend(number: int, _frame: object) -> None:
        _send_signal(worker, signal.SIGSTOP)  # the kernel discards SIGTSTP for a process that no shell controls
        signal.signal(number, signal.SIG_DFL)
        signal.raise_signal(number)
        signal.signal(number, suspend)
        _send_signal(worker, signal.SIGCONT)

    for number in FORWARDED:
        signal.signal(number, forward)
    if signal.getsignal(signal.SIGTSTP) == signal.SIG_DFL:
        signal.signal(signal.SIGTSTP, suspend)

    try:
        link.settimeout(None)
        link.send(GO)
        status = link.recv(_MAX_STATUS_BYTES)
    except OSError:
        status = b""

    if status:
        _exit_with(int(status))
    # A signal has ended the worker and the resident. If it went to all processes, as at a task's end, we got it too.
    fatal = [number for number in received if number != signal.SIGWINCH]
    _exit_with(-(fatal[-1] if fatal else signal.SIGKILL))


def _send_signal(worker: peers.Process, number: int) -> None:
    try:
        worker.read("stat")  # fails if the pid is no longer the worker's
        posix.kill(worker.pid, number)
    except OSError:
        return  # the worker has ended, and its status is on its way


def _exit_with(status: int) -> NoReturn:
    """End with an exit status or, if that is negative, by that signal."""
    if status >= 0:
        posix._exit(status)

    number = -status
    if number != signal.SIGKILL:
        signal.signal(number, signal.SIG_DFL)
    posix.kill(posix.getpid(), number)
    posix._exit(128 + number)  # process 1 of a namespace cannot signal itself
