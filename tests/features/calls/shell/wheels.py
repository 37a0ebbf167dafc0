"""A folder of wheels as the tests' index."""

import zipfile
from pathlib import Path


def write_wheel(folder: Path, requires: str = "", version: int = 1, data_bytes: int = 0) -> Path:
    """Write the package `solver`, whose ANSWER is 42, and return its file."""
    path = folder / f"solver-{version}-py3-none-any.whl"
    metadata = f"Metadata-Version: 2.1\nName: solver\nVersion: {version}\n" + (
        requires and f"Requires-Dist: {requires}\n"
    )
    with zipfile.ZipFile(path, "w") as wheel:
        wheel.writestr("solver.py", "ANSWER = 42")
        wheel.writestr("solver.dat", bytes(data_bytes))
        wheel.writestr(f"solver-{version}.dist-info/METADATA", metadata)
        wheel.writestr(f"solver-{version}.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\n")
        wheel.writestr(f"solver-{version}.dist-info/RECORD", "")
    return path
