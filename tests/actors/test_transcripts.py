"""What the master says in the transcripts is what it says. `REWRITE=1 pytest tests/actors/test_transcripts.py` writes
them anew, for a person to read the difference."""

import os
from pathlib import Path

import pytest

from tests.actors.transcript import Transcript

FILES = sorted((Path(__file__).parent / "transcripts").glob("*.txt"))


@pytest.mark.parametrize("path", FILES, ids=lambda path: path.stem)
def test_the_master_answers_as_written(path: Path) -> None:
    text = path.read_text()

    played = Transcript().played(text.rstrip("\n"))

    if os.environ.get("REWRITE"):
        path.write_text(played)
    assert played == text
