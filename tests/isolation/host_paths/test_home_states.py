"""A home that is not mounted is told from a user who has none."""

import os
from pathlib import Path

import pytest

from mesos_actor.isolation.host_paths.home_states import HomeState, find_home_state

SYSTEM = 870
PERSON = 1_500_001


@pytest.mark.parametrize(
    ("home", "user_id", "seen_on", "expected"),
    [
        ("/nonexistent", PERSON, "/not/mounted", HomeState.NONE),
        ("/", SYSTEM, "", HomeState.NONE),
        ("/home/no-such-user", SYSTEM, "", HomeState.NONE),
        ("{top}/full/ads", SYSTEM, "", HomeState.NONE),
        ("{top}/full", os.geteuid(), "", HomeState.PRESENT),
        ("{top}/empty", os.geteuid(), "", HomeState.PRESENT),
        ("{top}/empty/ads", SYSTEM, "", HomeState.MISSING),
        ("{top}/full/alice", PERSON, "", HomeState.NONE),
        ("/home/no-such-user", PERSON, "", HomeState.NONE),
        ("{top}/empty/alice", PERSON, "", HomeState.MISSING),
        ("/proc/alice", PERSON, "", HomeState.MISSING),
        ("{top}/full/ads", SYSTEM, "/", HomeState.MISSING),
        ("/proc/ads", SYSTEM, "/proc", HomeState.MISSING),
        ("{top}/full/ads", SYSTEM, "/not/mounted", HomeState.UNMOUNTED),
        ("{top}/full", SYSTEM, "/not/mounted", HomeState.UNMOUNTED),
        ("{top}/in fstab/ads", SYSTEM, "", HomeState.UNMOUNTED),
        ("{top}/in fstab", os.geteuid(), "", HomeState.UNMOUNTED),
    ],
)
def test_the_state_of_a_home(tmp_path: Path, home: str, user_id: int, seen_on: str, expected: HomeState) -> None:
    for name in ("empty", "full/other", "in fstab"):
        (tmp_path / name).mkdir(parents=True)
    fstab = tmp_path / "fstab"
    fstab.write_text(f"nas:/a {tmp_path}/in\\040fstab nfs defaults 0 0\nnas:/b {tmp_path}/full nfs noauto 0 0\n")

    assert find_home_state(home.format(top=tmp_path), user_id, seen_on, str(fstab)) is expected
