"""What docs/reference/parity.md claims can be looked up."""

from __future__ import annotations

from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PAGE = (ROOT / "docs/reference/parity.md").read_text()
ROWS = [
    [cell.strip() for cell in line.strip("|\n").split(" |")]
    for line in PAGE.splitlines()
    if line.startswith("| ") and not line.startswith("| Mesos")
]


def test_every_claim_names_a_test_that_exists() -> None:
    assert len(ROWS) > 50
    for name, mark, notes, test in ROWS:
        assert mark in ("have", "partly", "not"), name
        assert notes or mark != "partly", name
        assert test == "" if mark == "not" else (ROOT / "tests" / test.strip("`")).is_file(), name
