"""Settings for the tests that send functions from pytest's own process."""

from pathlib import Path

import pytest

from mesos_actor.features.workers.shell import modules

HERE = Path(__file__).resolve().parent
TESTS = HERE.parents[2]


@pytest.fixture(autouse=True)
def _other_tests_stay_at_home(monkeypatch: pytest.MonkeyPatch) -> None:
    """A call takes along every module of its program. Here that would be a thousand files of unrelated tests, zipped
    anew for each executor, and more or fewer with the tests that were selected."""
    is_installed = modules.is_installed

    def is_left_out(file: str) -> bool:
        is_other_test = file.startswith(f"{TESTS}/") and not file.startswith(f"{HERE}/")
        return is_other_test or is_installed(file)

    monkeypatch.setattr(modules, "is_installed", is_left_out)
