"""A guard for Windows, which is not supported. Importing the package and its pytest plugin is harmless there, and every
use says where to go instead.
"""

import sys
from pathlib import Path

_ADVICE = "Windows cannot run mesos-actor; use it in WSL: https://learn.microsoft.com/windows/wsl/install"
_HARMLESS = ("_version", "simulation", "simulation.pytest_plugin", "simulation.pytest_plugin.plugin")


class _RefusingFinder:
    @staticmethod
    def find_spec(name: str, path: object = None, target: object = None) -> None:
        package, _, module = name.partition(".")
        if package == "mesos_actor" and module and module not in _HARMLESS:
            raise ImportError(_ADVICE)


def refuse_use() -> None:
    """End the command `mesos-actor`. In other programs, let the import of our other modules raise ImportError."""
    if any(Path(program).stem == "mesos-actor" for program in sys.argv[:1]):
        sys.exit(_ADVICE)
    sys.meta_path.insert(0, _RefusingFinder)
