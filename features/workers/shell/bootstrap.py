"""Moves a starting worker into the Python environment that its program asks for.

This runs as the task, so with its user and limits. It imports little, because every worker's start waits for it.
"""

import json
import os
import sys
from pathlib import Path
lazy import filecmp
lazy import shutil

from mesos_actor.features.workers.shell.caches import (
    VERSION,
    activate,
    directory_of,
    fingerprint,
    hold,
    split_description,
)
lazy from mesos_actor.features.workers.shell.building import build_as_executor

IMAGE_WORKDIR = "MESOS_ACTOR_IMAGE_WORKDIR"
"""The variable that holds the working directory of a worker's image, which is put on Python's path."""
problems: list[str] = []
"""Why this process is not in the environment that was asked for. A worker refuses all work with this text."""


def enter(module: str, sends_progress: bool = True) -> None:
    """Replace this process by `module` in the environment that its argument describes (see `describe_environment`).
    Returns if this interpreter is the one to use, or after adding to `problems`. The progress of a build goes to the
    scheduler if `sends_progress`, and otherwise to stderr."""
    sandbox = os.environ.get("MESOS_SANDBOX", ".")
    if not Path.cwd().samefile(sandbox):  # an image starts in its own directory, which often has the user's code
        os.environ[IMAGE_WORKDIR] = str(Path.cwd())
        os.chdir(sandbox)
    if len(sys.argv) < 2:
        return
    description, own_packages = split_description(sys.argv.pop())
    wanted = json.loads(description)
    is_visible = all(fingerprint(path) == seen for path, seen in wanted.get("files", {}).items())
    if not is_visible and wanted.get("version", VERSION) != VERSION:  # the agent's Python cannot read the pickles
        wanted = {"python": wanted["version"], "digest": ""}
        description = json.dumps(wanted)
    python = wanted["python"]
    try:
        _add_package_folders(wanted.get("records", {}))
        if "digest" in wanted:
            directory = directory_of(description)
            if hold(directory) and not own_packages:
                python = activate(directory)
            else:
                python = build_as_executor(directory, description, own_packages, sends_progress)
        elif is_this_interpreter(python):
            return
        elif "files" not in wanted:
            if os.spawnvp(os.P_WAIT, python, [python, "-P", "-c", "import mesos_actor"]):
                raise OSError("it is missing, or lacks mesos-actor")
        elif not is_visible:
            return
        if python != sys.executable:
            os.execvp(python, [python, "-P", "-m", module])
    except OSError as error:
        problems.append(
            f"no environment of Python {python} on {os.uname().nodename}: {error}; check python= and packages="
        )


def add_user_folders(sandbox: Path) -> None:
    """Let a sent module win over an image's and an installed one, but not over the standard library, which we need."""
    place = sys.path.index(str(Path(json.__file__).parents[1])) + 1
    sys.path[place:place] = filter(None, (str(sandbox), os.environ.get(IMAGE_WORKDIR)))


def _add_package_folders(records: dict[str, str]) -> None:
    """Put the program's folders of installed packages on the path, if this host has the very same. `records` maps a
    RECORD file of each folder to its fingerprint."""
    folders = [str(Path(path).parents[1]) for path, seen in records.items() if seen and fingerprint(path) == seen]
    if folders:
        sys.path[:0] = folders
        os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, [*folders, os.environ.get("PYTHONPATH")]))


def is_this_interpreter(python: str) -> bool:
    """Whether the command `python` would start the running interpreter, in the same virtual environment if any."""
    if python == sys.executable:
        return True

    path = shutil.which(python)
    environment = _virtual_environment(sys.executable)
    if path is None or _virtual_environment(path) != environment:
        return False
    if Path(path).samefile(sys.executable):
        return True
    return environment is not None and filecmp.cmp(path, sys.executable)  # `venv --copies`


def _virtual_environment(python: str) -> Path | None:
    """Python looks for pyvenv.cfg beside the name by which it was started, and one level up (PEP 405)."""
    for directory in Path(python).absolute().parents[:2]:
        if os.access(directory / "pyvenv.cfg", os.F_OK):
            return directory.resolve()
    return None


def missing_module_hint() -> str:
    """Return the note for a ModuleNotFoundError in a worker."""
    place = f"{sys.executable} on {os.uname().nodename}"
    return f"{place} lacks this module; name its package in packages=[...], or choose another python= or image"
