"""The fixed names in a task's sandbox. Standard library only: the launcher imports this."""

from typing import Any

TEMPORARY = {"/tmp": ".tmp", "/var/tmp": ".var-tmp"}
"""Directory -> its name in the sandbox, where the task's disk limit counts it."""
WORK = "mesos-workdir"
"""The subfolder of the sandbox in which a task with a workdir runs, or a link to the subfolder with the workdir's own
name (pipeline/working_directory.py)."""
FIXED_PATH = "/run/mesos-sandbox"
"""The path of the sandbox that is the same in every attempt, without an image. On the host it is an empty directory."""


def has_fixed_path(confine: dict[str, Any]) -> bool:
    """Whether a confinement without an image mounts the sandbox at FIXED_PATH."""
    return any(volume["target"] == FIXED_PATH for volume in confine.get("volumes", ()))
