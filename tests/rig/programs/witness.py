"""`witness.py LEDGER COMMAND...` runs a task's command, and appends to the ledger what happens to that command.

A power cut or SIGKILL leaves no line, so the witness also says every second that the command is alive.
"""

import os
import signal
import sys
import time

STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT)


def append(event: str, *details: object, ago_s: float = 0) -> None:
    fields = (time.time() - ago_s, os.environ["MESOS_CONTAINER_ID"], event, *details)
    with open(sys.argv[1], "a") as ledger:
        ledger.write(" ".join(map(str, fields)) + "\n")


def measure_age_s() -> float:
    """On a busy machine, Python's own start takes long enough to change the order of two tasks' events."""
    with open("/proc/self/stat") as stat:
        start_ticks = int(stat.read().rpartition(")")[2].split()[19]) + 1  # the kernel has rounded down
    return max(0, time.clock_gettime(time.CLOCK_BOOTTIME) - start_ticks / os.sysconf("SC_CLK_TCK"))


def main() -> int:
    signal.pthread_sigmask(signal.SIG_BLOCK, STOP_SIGNALS)
    names = ("MESOS_FRAMEWORK_ID", "MESOS_TASK_ID", "MESOS_ACTOR_INDEX")
    host = os.environ.get("RIG_HOST", os.uname().nodename)  # for agents that share a machine's name
    append("start", host, *(os.environ[name] for name in names), ago_s=measure_age_s())
    child = os.posix_spawnp(sys.argv[2], sys.argv[2:], os.environ, setsigmask=())

    def pass_on(number: int, _frame: object) -> None:
        append("signal")
        os.kill(child, number)

    for number in STOP_SIGNALS:
        signal.signal(number, pass_on)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, STOP_SIGNALS)
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGCHLD])
    while not os.waitid(os.P_PID, child, os.WEXITED | os.WNOHANG | os.WNOWAIT):
        if signal.sigtimedwait([signal.SIGCHLD], 1) is None:
            append("alive")

    signal.pthread_sigmask(signal.SIG_BLOCK, STOP_SIGNALS)
    status = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    append("end", status)
    return status if status >= 0 else 128 - status


if __name__ == "__main__":
    sys.exit(main())
