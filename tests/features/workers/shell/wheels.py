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


BACKEND = '[build-system]\nrequires = ["uv_build"]\nbuild-backend = "uv_build"\n'
"""uv has this backend built in, so no index is asked."""
WORKSPACE = """
[project]
name = "lab"
version = "1"
requires-python = ">=3.11"
dependencies = ["words"]
optional-dependencies.fast = ["solver"]
scripts.train = "lab:main"
[dependency-groups]
tuning = ["solver"]
[tool.uv]
no-index = true
find-links = ["."]
workspace.members = ["words"]
sources.words.workspace = true
"""
TRAIN = """
import importlib.util, words
def main():
    print(words.DONE, "with solver" if importlib.util.find_spec("solver") else "alone")
"""


def write_project(folder: Path) -> None:
    """Write a workspace of two packages, without a lock. Its program `train` tells whether `solver` is installed."""
    files = {
        "pyproject.toml": BACKEND + WORKSPACE,
        "src/lab/__init__.py": TRAIN,
        "words/pyproject.toml": BACKEND + '[project]\nname = "words"\nversion = "1"',
        "words/src/words/__init__.py": "DONE = 'trained'",
    }
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    write_wheel(folder)
