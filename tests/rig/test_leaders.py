"""Who led, from the masters' logs."""

import json
from pathlib import Path

from tests.rig.leaders import Lead, read_leads, terms_with_two_leaders


def line(second: int, term: int) -> str:
    return json.dumps({"event": "registry_leads", "time": f"2026-01-01T00:00:{second:02}+00:00", "term": term}) + "\n"


def test_two_leaders_of_one_term_are_found_and_one_that_says_so_twice_is_not() -> None:
    assert terms_with_two_leaders([Lead(1, 1, "one"), Lead(2, 1, "one"), Lead(3, 2, "two")]) == []
    assert terms_with_two_leaders([Lead(1, 1, "one"), Lead(2, 2, "two"), Lead(3, 1, "two")]) == ["term 1: one, two"]


def test_only_whole_lines_are_read(tmp_path: Path) -> None:
    log = tmp_path / "log"
    log.write_text(line(1, 1) + '{"event": "other"}\n' + line(5, 2)[:-10])

    assert [(lead.name, lead.term) for lead in read_leads({"m1": log})] == [("m1", 1)]
