"""Whatever is damaged of what a process keeps is refused with the file's name, or does not matter; and so is what the
disk does not take."""

import random
from pathlib import Path

import pytest

from tests.damage.specimens import SPECIMENS, Specimen, damaged, refused

each_specimen = pytest.mark.parametrize("specimen", SPECIMENS, ids=lambda one: one.name.replace(" ", "-"))


@pytest.mark.slow
@each_specimen
def test_no_damage_is_silent(specimen: Specimen, tmp_path: Path) -> None:
    found = list(damaged(specimen, 60, random.Random(1), tmp_path))

    assert [(done, verdict) for done, verdict in found if verdict not in ("harmless", "refused")] == []
    assert "refused" in {verdict for _, verdict in found}


@pytest.mark.slow
@each_specimen
def test_no_refused_write_is_silent_and_none_costs_what_was_safe(specimen: Specimen, tmp_path: Path) -> None:
    found = list(refused(specimen, 12, random.Random(1), tmp_path))

    assert [(done, verdict) for done, verdict in found if verdict not in ("harmless", "refused")] == []
    assert "refused" in {verdict for _, verdict in found}
