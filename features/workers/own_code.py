"""Tells the user's own code from the code that a worker has anyway: Python's, ours, and that of installed libraries."""

import inspect
from collections.abc import Callable

OURS = "mesos_actor"
"""The name of our own package."""
INSTALLED = ("site-packages", "dist-packages")
"""The names of the folders that hold an environment's libraries."""
_STANDARD = inspect.__file__.removesuffix("inspect.py")
"""The standard library's folder, as `import` spells it."""


def is_in_environment(file: str) -> bool:
    """Whether a file lies among the libraries of a Python environment."""
    return any(f"/{name}/" in file for name in INSTALLED)


def is_users(module: str, origin: str, is_installed: Callable[[str], bool] = is_in_environment) -> bool:
    """Whether the code of `module` is the user's own. `origin` is its file, "built-in" or "frozen"; it is empty for
    code without a file, such as a notebook's.

    Only the disk shows where links lead, and what `pip install --target` has put elsewhere. A caller that may read
    files passes an `is_installed` that knows both.
    """
    is_standard = origin in ("built-in", "frozen") or origin.startswith(_STANDARD)
    return module.partition(".")[0] != OURS and not is_standard and not is_installed(origin)
