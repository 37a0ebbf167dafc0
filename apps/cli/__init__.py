"""The command `mesos-actor`. Each group of commands is a module, loaded only when one of them is called."""

import gc
import sys
lazy import atexit
lazy import os
lazy import threading

lazy import msgspec

from mesos_actor.apps.resident.front import SERVED, hand_over
lazy from mesos_actor._version import __version__
lazy from mesos_actor.apps.cli.app import run
lazy from mesos_actor.runtime import progress
lazy from mesos_actor.runtime.standard_streams import OutputLost, guard_terminals, prepare

GC_AFTER = 100_000
"""The number of new objects between two garbage collections. A start makes fewer, and nearly all of them stay
in use.
"""


def main() -> None:
    """The entry point. Exits with a status of `Exit`."""
    hand_over("mesos-actor")
    if len(sys.argv) <= 3 and sys.argv[-1] in ("--help", "-h"):  # in a longer line, the word may be a task's
        sys.set_lazy_imports("all")  # help needs a command's signature, and little of what its module imports
    if sys.argv[1:] and sys.argv[1] in SERVED["mesos-actor"]:
        os._exit(run_to_the_end())
    run_here()


def run_to_the_end() -> int:
    """Run a command of `SERVED`, do what the interpreter does at its exit, and return the status for `os._exit`.

    The objects are not taken apart: that takes a twentieth of a command's time, and copies the resident's shared pages.
    """
    try:
        run_here()
        status = 0
    except SystemExit as ended:
        if not isinstance(ended.code, int):
            raise
        status = int(ended.code)

    threading._shutdown()  # type: ignore[attr-defined]
    atexit._run_exitfuncs()
    sys.stdout.flush()
    sys.stderr.flush()
    return status


def run_here() -> None:
    """Run the command of `sys.argv` in this process, and exit. Lost output is reported in one line, and changes the
    status only for commands whose sole job is to print."""
    gc.set_threshold(GC_AFTER)
    prepare()
    guard_terminals()
    try:
        _run(sys.argv[1:])
        sys.stdout.flush()
    except OutputLost as lost:
        sys.exit(lost.tell())
    except SystemExit:
        try:
            sys.stdout.flush()
        except OutputLost as lost:
            lost.tell()
        raise
    finally:
        gc.freeze()  # or the interpreter spends a tenth of a short command's time on collections at its exit


def _run(arguments: list[str]) -> None:
    if arguments in (["--version"], ["-V"]):
        print(f"mesos-actor {__version__}")
        return
    progress.enable()
    if sys.get_lazy_imports() != "all":
        _import_msgspec()
    run(arguments)


def _import_msgspec() -> None:
    """Keep msgspec from importing its optional `typing_extensions`, which takes 3 ms."""
    if "typing_extensions" not in sys.modules:
        sys.modules["typing_extensions"] = None  # type: ignore[assignment]
        try:
            _ = msgspec
        finally:
            del sys.modules["typing_extensions"]
