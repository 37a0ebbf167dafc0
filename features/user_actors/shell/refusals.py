"""Decides whether a worker's Python can start an actor's stored code, by the rules in stored_code.py."""

import sys
import zlib
lazy import pickletools

from mesos_actor.features.user_actors.stored_code import BYTE_CODE, REFUSAL, Code, Python

THIS_PYTHON: Python = (sys.version_info[0], sys.version_info[1])
"""The version of the running interpreter."""
MAX_ERROR_CHARS = 200
"""Limit on the error in a refusal, which must fit into a task's status. The worker's log has the traceback."""
_PROGRAM = b"mesos_actor.features.workers.shell.program"


def has_byte_code(pickled: bytes) -> bool:
    """Whether a pickle, or one of the uncompressed pickles inside it, has byte code."""
    return BYTE_CODE in pickled


def needs_its_python(code: Code) -> bool:
    """Whether `code.pickles` have byte code, in the class or in the program's compressed state."""
    if has_byte_code(code.pickles):
        return True
    if _PROGRAM not in code.pickles:
        return False
    program = next(value for _, value, _ in pickletools.genops(code.pickles) if isinstance(value, bytes))
    return has_byte_code(zlib.decompress(program))


def refusal_of(code: Code, python: Python, hostname: str) -> str:
    """Return why a worker with this Python cannot start the actor; empty if it can."""
    if python == code.python:
        return ""
    if python > code.python and (code.portable or not needs_its_python(code)):
        return ""

    why = ", since its code was stored without a source," if python > code.python else ","
    return _refusal(code, why, python, hostname)


def refusal_after(error: BaseException, code: Code, python: Python, hostname: str) -> str:
    """Return the refusal of a worker with another Python, in which loading the code has raised `error`."""
    text = " ".join(f"{type(error).__name__}: {error}".split())[:MAX_ERROR_CHARS]
    return _refusal(code, f", since its code does not load on a later one ({text}),", python, hostname)


def _refusal(code: Code, why: str, python: Python, hostname: str) -> str:
    return (
        f"{REFUSAL}{version_text(code.python)}{why} and its worker on {hostname} has {version_text(python)}. "
        f"Its state is kept: spawn it again under the same name with Python {version_text(python)}"
    )


def version_text(python: Python) -> str:
    """Return a version as in `3.15`."""
    return f"{python[0]}.{python[1]}"
