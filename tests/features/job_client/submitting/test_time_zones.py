"""The zone of a cron job whose file names none."""

import json
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.features.history.old_cluster import team_cluster, type_command
from tests.features.jobs.cron_cluster import spec
from tests.features.jobs.job_cluster import submit

MoveTo = Callable[[str], None]


@pytest.fixture
def move_to() -> Iterator[MoveTo]:
    def move(zone: str) -> None:
        patch.setenv("TZ", zone)
        time.tzset()

    with pytest.MonkeyPatch.context() as patch:
        yield move
    time.tzset()


@pytest.fixture
def file(tmp_path: Path) -> Path:
    path = tmp_path / "c.json"
    path.write_text(json.dumps(spec(schedule="30 2 * * *")))
    return path


@pytest.mark.parametrize("is_stored", [False, True])
def test_a_new_job_gets_its_authors_zone_and_no_later_apply_moves_it(
    move_to: MoveTo, file: Path, is_stored: bool
) -> None:
    sim = team_cluster()
    if is_stored:
        submit(sim, "cron", json.loads(file.read_text()) | {"role": "ads"})

    for zone in ("America/Los_Angeles", "Asia/Tokyo"):
        move_to(zone)
        assert type_command(sim, f"apply {file}").status == 0
        (job,) = json.loads(type_command(sim, "cron list --json").text)
        assert job["time_zone"] == ("UTC" if is_stored else "America/Los_Angeles")
        assert job["time_zone"] in type_command(sim, "cron list").text
        assert "T02:30:00" in job["next"]


def test_a_zone_without_a_name_is_asked_for(move_to: MoveTo, file: Path) -> None:
    move_to("ODD-3:17")

    assert "time_zone: the zone of this computer has no IANA name" in type_command(team_cluster(), f"apply {file}").text
