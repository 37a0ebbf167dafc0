"""Builds the packages that users get, from the files that git tracks."""

import os
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
UV = (sys.executable, "-m", "uv", "--quiet")


def output_of(*command: str | Path, cwd: Path = ROOT, env: Mapping[str, str] | None = None) -> str:
    """The standard output of a command that must end well. `env` adds to this process's environment."""
    variables = os.environ | dict(env or {})
    return subprocess.check_output(command, cwd=cwd, env=variables, stdin=subprocess.DEVNULL, text=True)


def build(directory: Path, revision: str = "") -> tuple[Path, Path]:
    """Build the sdist of `revision`, or else of the checkout as it is, and from that the wheel. Returns both."""
    source = directory / "source"
    source.mkdir(parents=True)
    files = 'git archive "$1"' if revision else "git ls-files -z | tar -c --null --verbatim-files-from -T -"
    output_of("bash", "-o", "pipefail", "-c", f'{files} | tar -x -C "$0"', source, revision)
    output_of(*UV, "build", "--python", sys.executable, "--out-dir", directory, source)
    (sdist,), (wheel,) = directory.glob("*.tar.gz"), directory.glob("*.whl")
    return sdist, wheel
