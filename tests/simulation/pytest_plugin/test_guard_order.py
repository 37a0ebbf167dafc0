"""The guard against real clusters holds from a test's first fixture to the test's end."""

import shutil

import pytest

from mesos_actor.protocol.errors import ConfigError
from mesos_actor.runtime.credentials import credentials
from mesos_actor.testing import SimCluster


@pytest.fixture
def _own_home() -> None:
    """Replaces our suite's fixture, which removes every variable of mesos-actor, and so the early guard."""


def refusal() -> str:
    with pytest.raises(ConfigError) as refused:
        credentials("production:5050")
    return str(refused.value)


@pytest.fixture
def early_refusal() -> str:
    return refusal()


def test_a_fixture_before_sim_is_guarded(early_refusal: str, sim: SimCluster) -> None:
    assert "the fixture `cluster`" in early_refusal


@pytest.fixture
def early_sbatch() -> str | None:
    return shutil.which("sbatch")


def test_a_fixture_before_sim_finds_our_slurm_commands(early_sbatch: str | None, sim: SimCluster) -> None:
    assert early_sbatch == shutil.which("sbatch")


def test_an_undo_lifts_no_guard(sim: SimCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.undo()

    assert "the fixture `cluster`" in refusal()
