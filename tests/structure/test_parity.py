"""What docs/reference/parity.md claims can be looked up."""

from importlib import import_module
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
PAGE = (ROOT / "docs/reference/parity.md").read_text()
ROWS = [
    [cell.strip() for cell in line.strip("|\n").split(" |")]
    for line in PAGE.splitlines()
    if line.startswith("| ") and not line.startswith("| Mesos")
]


def test_every_row_has_a_mark_and_every_gap_a_note() -> None:
    assert len(ROWS) > 50
    for name, mark, notes, evidence in ROWS:
        assert mark in ("have", "partly", "not"), name
        assert notes or mark != "partly", name
        assert bool(evidence) == (mark != "not"), name


@pytest.mark.parametrize("evidence", sorted({row[-1] for row in ROWS if row[-1]}))
def test_every_claim_names_a_test_that_must_pass(evidence: str) -> None:
    file, title = evidence.split(": ")
    path = Path("tests", file.strip("`"))
    assert path.match("test_*.py"), "pytest does not collect that file"

    module = import_module(".".join(path.with_suffix("").parts))
    test = getattr(module, f"test_{title.replace(' ', '_')}")
    assert not {"skip", "xfail"} & {mark.name for mark in getattr(test, "pytestmark", [])}
