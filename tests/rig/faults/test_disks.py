"""Which bits are flipped, and what a daemon may do about them."""

import random
from pathlib import Path
from unittest.mock import MagicMock, Mock

import pytest

from tests.rig.faults.disks import flip_bit, pick_bit


def test_bits_are_flipped_only_in_files_that_are_read_after_a_restart(tmp_path: Path) -> None:
    for name in ("agent/state.sqlite3", "agent/launcher/exits.log", "agent/sandboxes/f/t/stdout", "agent/lock"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_bytes(b"x")
    drawn = {pick_bit(tmp_path, random.Random(seed)) for seed in range(20)}

    assert {one.path.name for one in drawn} == {"state.sqlite3"}


def refuse_once(work_dir: Path, last_words: str) -> None:
    (work_dir / "state.sqlite3").write_bytes(b"kept")
    premises = MagicMock(rng=random.Random(0))
    premises.start.side_effect = [ChildProcessError(last_words), None]
    with flip_bit(premises, Mock(work_dir=work_dir)):
        pass


def test_a_daemon_that_names_the_damaged_file_gets_it_back(tmp_path: Path) -> None:
    refuse_once(tmp_path, "state.sqlite3 is damaged")

    assert (tmp_path / "state.sqlite3").read_bytes() == b"kept"


def test_a_daemon_that_does_not_name_the_damaged_file_ends_the_run(tmp_path: Path) -> None:
    with pytest.raises(ChildProcessError, match="does not name the file"):
        refuse_once(tmp_path, "KeyError")
