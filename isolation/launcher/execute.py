"""Executes a program as execvp does. It is apart from spawn.py, because each rank of a gang imports it anew."""

import errno
import os
lazy from typing import NoReturn


def execute(file: str, argv: list[str], env: dict[str, str]) -> NoReturn:
    """Replace this process with `file`. As with execvp, /bin/sh runs a script without a shebang. Raises OSError."""
    try:
        os.execve(file, argv, env)
    except OSError as error:
        if error.errno == errno.ENOEXEC and is_for_the_shell(file):
            os.execve("/bin/sh", ["/bin/sh", file, *argv[1:]], env)
        raise


def is_for_the_shell(file: str) -> bool:
    """Whether a file that the kernel cannot execute is a script without a shebang. Otherwise the file or its
    interpreter is for another architecture, and a shell would report a syntax error."""
    with open(file, "rb") as start:
        return not start.read(4).startswith((b"\x7fELF", b"#!"))
