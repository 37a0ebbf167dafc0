"""How Slurm's commands fail."""

import subprocess
import sys

import pytest

from mesos_actor.features.slurm.shell.main import report_error
from mesos_actor.protocol.errors import NotFound, Unanswered, Unavailable


@pytest.mark.parametrize(
    ("command", "words"),
    [
        ("squeue", "slurm_load_jobs error: Unable to contact slurm controller"),
        ("scontrol", "slurm_load_jobs error: Unable to contact slurm controller"),
        ("sbatch", "sbatch: error: Batch job submission failed: Unable to contact slurm controller"),
        ("sinfo", "slurm_load_partitions: Unable to contact slurm controller"),
    ],
)
def test_only_an_outage_begins_with_slurms_words_for_one(
    command: str, words: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert report_error(command, Unanswered("no master")) == 1
    first, second = capsys.readouterr().err.splitlines()
    assert first.startswith(words) and second.endswith("no master")

    report_error(command, NotFound("Invalid job id specified"))
    assert "Unable to contact" not in capsys.readouterr().err


def test_a_busy_master_is_an_outage_to_those_who_poll(capsys: pytest.CaptureFixture[str]) -> None:
    report_error("squeue", Unavailable("busy"))

    assert capsys.readouterr().err.startswith("slurm_load_jobs error: Unable to contact")


@pytest.mark.slow
def test_squeue_loads_no_requests() -> None:
    program = "import sys, mesos_actor.features.slurm.shell.squeue; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", program], text=True).split()

    assert not {"mesos_actor.protocol.messages.clients", "mesos_actor.protocol.messages.scheduler"} & set(loaded)
