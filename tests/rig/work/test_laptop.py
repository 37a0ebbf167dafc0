"""The audit of a laptop's requests can fail."""

import pytest

from tests.rig.ledger import count_effects
from tests.rig.work.laptop import audit


@pytest.mark.parametrize(
    ("entry", "effects", "verdicts"),
    [
        ("run 1 ok", "run 1", {"acknowledged"}),
        ("write 1 ok", "", {"acknowledged", "lost"}),
        ("batch 1 ok", "batch 1.0\nbatch 1.2", {"acknowledged", "lost"}),
        ("call 1 ok", "call 1\ncall 1", {"acknowledged", "doubled"}),
        ("command 1 failed LOST", "command 1", {"lost"}),
        ("command 1 failed LOST", "", {"refused"}),
        ("run 1 wrong '1 3'", "run 1", {"wrong"}),
        ("call 1 asked", "", {"hanging"}),
    ],
)
def test_the_audit_of_the_ledger_finds_each_kind_of_loss(entry: str, effects: str, verdicts: set[str]) -> None:
    ledger = "".join(f"effect {name}\n" for name in effects.splitlines())

    assert set(audit(entry, count_effects(ledger))[0][entry.split()[0]]) == {"asked", *verdicts}
