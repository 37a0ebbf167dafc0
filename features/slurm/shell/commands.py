"""Writes the executable wrapper scripts, such as `sbatch`, by which Slurm's commands are called."""

import contextlib
import os
import sys
lazy import shlex

from mesos_actor.protocol.errors import NotFound
lazy from mesos_actor.runtime.own_python import needed_library_path

COMMANDS = (
    "sbatch",
    "srun",
    "squeue",
    "sacct",
    "scancel",
    "scontrol",
    "sinfo",
    "sacctmgr",
    "salloc",
    "seff",
    "sprio",
    "sshare",
    "sstat",
)
"""The names of the Slurm commands that get a wrapper script."""
SLURM_VERSION = "22.05.8"
"""The release that the commands follow. Open MPI and others choose their options by it."""
_MARK = b"# One of Slurm's commands, for mesos-actor.\n"
_MAX_LINE_BYTES = 127
"""The longest `#!` line, before Linux 5.1."""
_PROGRAM = b"""import sys
%(name)b
sys.path.append(%(packages)a)
try:
    from mesos_actor.slurm import hand_over
except ImportError:
    pass
else:
    hand_over()
sys.path.pop()
for module in [module for module in sys.modules if module.startswith("mesos_actor")]:
    del sys.modules[module]
import site
site.main()
from mesos_actor.slurm import main
main()
"""
"""The Python code of a wrapper script. A command first tries the resident, without `site`, which would take a third of
that time. The installation may have moved since the file was written, so the command forgets what it has imported
before it runs by itself.
"""


class UnknownJob(NotFound):
    """The error for a job id that is unknown. Tools recognize a job that is gone by the whole line with which Slurm
    reports this.
    """


def is_ours(path: str) -> bool:
    """Whether `write_commands` has written this file."""
    try:
        with open(path, "rb") as file:
            head = file.read(2 * _MAX_LINE_BYTES)
    except OSError:
        return False

    _, _, after_shebang = head.partition(b"\n")
    return after_shebang.startswith(_MARK)


def shared_wrapper_script() -> bytes:
    """Return the content of a file that is each command whose name a hard link gives it."""
    in_python = b"import os\nsys.argv.insert(1, os.path.basename(os.path.realpath(sys.argv[0])))"
    return _wrapper_script(in_python, b'"${0##*/}"')


def _wrapper_script(name_in_python: bytes, name_in_shell: bytes) -> bytes:
    """Return the content of a command's file, given the code that makes its name the first argument."""
    libraries = needed_library_path()
    python = os.fsencode(sys.executable)
    shebang = b"#!%b -EPS\n" % python  # -E: a job's PYTHONPATH and PYTHONHOME are meant for its own Python
    has_spaces = len(python.split()) != 1
    if len(shebang) <= _MAX_LINE_BYTES and not has_spaces and not libraries:
        packages = __file__.rsplit("/", __name__.count(".") + 1)[0]  # the directory that holds `mesos_actor`
        return shebang + _MARK + _PROGRAM % {b"name": name_in_python, b"packages": packages}

    # A shell is the last resort, because it is slower. dash drops exported functions, such as `module`, from the
    # environment. With -p, bash passes them on, and does not run the job's BASH_ENV.
    shell = b"/bin/bash -p" if os.access("/bin/bash", os.X_OK) else b"/bin/sh"
    code = f"exec {shlex.quote(sys.executable)} -EP -m mesos_actor.slurm"
    if libraries:  # many jobs begin with `module purge`
        code = f'export LD_LIBRARY_PATH="${{LD_LIBRARY_PATH:+$LD_LIBRARY_PATH:}}"{shlex.quote(libraries)}\n{code}'
    return b'#!%b\n%b%b %b "$@"\n' % (shell, _MARK, os.fsencode(code), name_in_shell)


def write_commands(directory: str) -> None:
    """Write all commands, for this interpreter. Raises OSError."""
    os.makedirs(directory, exist_ok=True)
    for name in COMMANDS:
        path = f"{directory}/{name}"
        with contextlib.suppress(FileNotFoundError):
            os.unlink(path)  # it may be a link to the shared wrapper

        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o777)
        with open(descriptor, "wb") as file:
            file.write(_wrapper_script(b"sys.argv.insert(1, %a)" % name, name.encode()))
