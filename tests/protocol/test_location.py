"""A directory that was copied is told from one that was moved, renamed or restored."""

import pytest

from mesos_actor.protocol.location import copied, known
from mesos_actor.protocol.messages.records import Location

HERE = Location("h", "i", ("a", "b"), "s", "/work", 7)


@pytest.mark.parametrize(
    ("now", "why"),
    [
        (HERE, ""),
        (Location(), ""),
        (Location("h", "i", ("c",), "reinstalled", "/work", 8), ""),
        (Location("h", "i", ("a",), "s", "/renamed", 7), ""),
        (Location("h", "i", ("a",), "s", "/copy", 8), "it was made as /work"),
        (Location("g", "i", ("a",), "s", "/work", 7), "the machine's hardware id has changed"),
        (Location("", "j", ("a",), "s", "/work", 7), "the cloud calls this machine by another id"),
        (Location("", "", ("b", "c"), "reinstalled", "/work", 7), ""),
        (Location("", "i", ("c",), "s", "/work", 7), "none of the machine's network cards is the same"),
        (Location("", "", (), "t", "/work", 7), "/etc/machine-id has changed"),
    ],
)
def test_the_most_reliable_common_identifier_decides(now: Location, why: str) -> None:
    assert copied(HERE, now) == why
    assert copied(Location(), now) == ""  # as an older release has left it


def test_marks_that_cannot_be_seen_now_are_remembered() -> None:
    assert known(HERE, Location(network=("c",), path="/else")) == Location("h", "i", ("c",), "s", "/else", 7)


@pytest.mark.parametrize(
    ("path", "file_system", "is_copy"),
    [("/else", "b", True), ("/else", "a", False), ("/work", "b", False), ("/else", "", False)],
)
def test_an_inode_identifies_a_directory_only_in_its_file_system(path: str, file_system: str, is_copy: bool) -> None:
    before = Location(path="/work", inode=2, file_system="a")

    assert bool(copied(before, Location(path=path, inode=2, file_system=file_system))) == is_copy
