"""Slurm's commands do not empty their input."""

from pathlib import Path

import pytest

from mesos_actor.features.slurm.known_options.jobs import SBATCH
from mesos_actor.features.slurm.options import BadOption, parse
from mesos_actor.features.slurm.shell.inherited import refuse_overwritten_input


def check(line: str) -> None:
    refuse_overwritten_input(parse(SBATCH, line.split(), True)[0])


@pytest.mark.parametrize("line", ["-i a -o a", "-i %a.txt -e ./%a.txt", "-i a -o link", "-i a -o HERE/a"])
def test_an_output_with_the_name_of_the_input_is_refused(line: str, tmp_path: Path) -> None:
    (tmp_path / "link").symlink_to("a")

    with pytest.raises(BadOption, match="would overwrite the input"):
        check(f"-D HERE {line}".replace("HERE", str(tmp_path)))


@pytest.mark.parametrize("line", ["-i a -o b -e b", "-i /dev/null -o /dev/null", "-i none -o none"])
def test_other_outputs_are_accepted(line: str) -> None:
    check(line)
