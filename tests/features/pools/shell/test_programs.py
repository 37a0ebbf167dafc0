"""How a provider's programs are run."""

import pytest

from mesos_actor.features.pools.shell.provider import ProviderError, run_program
from tests.patience import PATIENCE_S


@pytest.mark.parametrize(
    ("line", "timeout_s", "words"),
    [
        ("echo noise; echo no such rack >&2; exit 3", PATIENCE_S, r"^no such rack \(exit status 3\)$"),
        ("echo denied; false", PATIENCE_S, "^denied"),
        ("head -c 5000000 /dev/zero", PATIENCE_S, "more than 4 MiB"),
        ("sleep 999", 0.05, "killed after"),
    ],
)
def test_a_failure_has_the_programs_words(line: str, timeout_s: float, words: str) -> None:
    with pytest.raises(ProviderError, match=words):
        run_program(["sh", "-c", line], timeout_s)


def test_a_program_gets_credentials_but_not_the_masters_settings(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MESOS_ACTOR_KEY_DIR", "keys")
    monkeypatch.setenv("CLOUD_TOKEN", "token")
    assert run_program(["sh", "-c", "echo $MESOS_ACTOR_KEY_DIR$CLOUD_TOKEN"], PATIENCE_S) == "token\n"
