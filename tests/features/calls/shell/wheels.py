"""A folder of wheels as the tests' index."""

import zipfile
from pathlib import Path


def write_wheel(folder: Path, requires: str = "") -> Path:
    """Write the package `solver`, whose ANSWER is 42, and return its file."""
    path = folder / "solver-1-py3-none-any.whl"
    metadata = "Metadata-Version: 2.1\nName: solver\nVersion: 1\n" + (requires and f"Requires-Dist: {requires}\n")
    with zipfile.ZipFile(path, "w") as wheel:
        wheel.writestr("solver.py", "ANSWER = 42")
        wheel.writestr("solver-1.dist-info/METADATA", metadata)
        wheel.writestr("solver-1.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\n")
        wheel.writestr("solver-1.dist-info/RECORD", "")
    return path
