"""The command `mesos-actor`. Each group of commands is a module, loaded only when one of them is called."""

import gc
import sys

from ..resident.front import hand_over

GC_AFTER = 100_000
"""New objects between two garbage collections. A start makes fewer, and nearly all of them stay in use."""


def main() -> None:
    """The entry point. Exits with a status of `Exit`."""
    hand_over("mesos-actor")
    run_here()


def run_here() -> None:
    """Run the command of `sys.argv` in this process, and exit. Lost output is reported in one line, and changes the
    status only for commands whose sole job is to print."""
    from ...runtime.standard_streams import OutputLost, prepare

    gc.set_threshold(GC_AFTER)
    prepare()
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
        from mesos_actor._version import __version__

        print(f"mesos-actor {__version__}")
        return
    from ...runtime import progress

    progress.enable()
    import_msgspec()
    from .app import run

    run(arguments)


def import_msgspec() -> None:
    """Keep msgspec from importing its optional `typing_extensions`, which takes 3 ms."""
    if "typing_extensions" not in sys.modules:
        sys.modules["typing_extensions"] = None  # type: ignore[assignment]
        try:
            import msgspec  # noqa: F401
        finally:
            del sys.modules["typing_extensions"]
