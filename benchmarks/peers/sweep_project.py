"""The project of the sweep in against_peers.py: a folder of code, and a package that it imports."""

import zipfile
from pathlib import Path

PROJECT = "project"
STEP = "step.py"
PACKAGE = "measured"
PROJECT_FILES = 200
PACKAGE_FILES = 1_000


def _module(number: int) -> str:
    return f"def add(x):\n    return x + {number}\n" * 50


def write_project(directory: Path) -> None:
    """Write the folder PROJECT, and the wheel of PACKAGE into the folder `wheels`."""
    project = directory / PROJECT
    (project / "own").mkdir(parents=True)
    for number in range(PROJECT_FILES - 1):
        (project / f"own/m{number}.py").write_text(_module(number))
    (project / STEP).write_text(f"import own.m1, {PACKAGE}.m2\nprint(own.m1.add({PACKAGE}.m2.add(0)))\n")

    (directory / "wheels").mkdir()
    with zipfile.ZipFile(directory / f"wheels/{PACKAGE}-1-py3-none-any.whl", "w") as wheel:
        for number in range(PACKAGE_FILES):
            wheel.writestr(f"{PACKAGE}/m{number}.py", _module(number))
        about = f"{PACKAGE}-1.dist-info"
        wheel.writestr(f"{about}/METADATA", f"Metadata-Version: 2.1\nName: {PACKAGE}\nVersion: 1\n")
        wheel.writestr(f"{about}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        wheel.writestr(f"{about}/RECORD", "")
