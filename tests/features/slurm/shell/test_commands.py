"""Slurm's commands start whatever a job has done to its library path."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

WRITE = """
import sys
from mesos_actor.features.slurm.shell.commands import write_commands
sys.executable, directory = sys.argv[1:]
write_commands(directory)
"""


def write_srun(directory: Path, python: str, libraries: Path) -> Path:
    env = os.environ | {"LD_LIBRARY_PATH": str(libraries)}
    subprocess.run([sys.executable, "-c", WRITE, python, directory], env=env, check=True)
    return directory / "srun"


@pytest.mark.parametrize(("change", "kept"), [("unset LD_LIBRARY_PATH", ""), ("export LD_LIBRARY_PATH=/job", "/job:")])
def test_a_python_from_a_module_gets_its_libraries_and_the_functions(tmp_path: Path, change: str, kept: str) -> None:
    libraries = tmp_path / "it's a module"
    libraries.mkdir()
    libc = next(Path(word) for word in Path("/proc/self/maps").read_text().split() if "/libc." in word)
    (libraries / libc.name).symlink_to(libc)
    python = tmp_path / "python"
    python.write_text('#!/bin/bash\nmodule "$LD_LIBRARY_PATH"')
    python.chmod(0o755)
    srun = write_srun(tmp_path, str(python), libraries)

    job = f'module() {{ echo "$1"; }}; export -f module; {change}; "$0"'

    assert subprocess.check_output(["bash", "-c", job, srun], text=True) == f"{kept}{libraries}\n"


def test_a_library_path_that_python_does_not_use_costs_no_shell(tmp_path: Path) -> None:
    assert write_srun(tmp_path, "/bin/python", tmp_path).read_text().startswith("#!/bin/python ")
