"""The room that a disk has for teams' images, and the warning of `access show`."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from msgspec.structs import asdict

from mesos_actor.apps.cli.access import _lacks_of
from mesos_actor.isolation.disk import room
from mesos_actor.protocol.container_settings import ContainerSettings
from mesos_actor.protocol.messages.values import DiskRoom
from mesos_actor.protocol.resources.bundle import Resources

GIB = 1 << 30


@pytest.mark.parametrize(
    ("inode_bytes", "reserved_gib", "is_xfs", "missing_mib"),
    [(4_096, 0, False, 4_358), (16_384, 0, False, 25_110), (4_096, 7, False, 11_526), (16_384, 0, True, 106_758)],
)
def test_the_warning_says_how_much_less_to_offer(
    monkeypatch: pytest.MonkeyPatch, inode_bytes: int, reserved_gib: int, is_xfs: bool, missing_mib: int
) -> None:
    """700 GiB, of which 695 are offered. Each of three teams may have 1 GiB of images."""
    size, inodes = 700 * GIB, 700 * GIB // inode_bytes
    found = os.statvfs_result((1, 1, size, size, size - reserved_gib * GIB, inodes, inodes, inodes, 0, 255))
    monkeypatch.setattr(os, "statvfs", lambda _: found)
    monkeypatch.setattr(room, "is_xfs", lambda _: is_xfs)

    def warnings(disk_mib: int) -> list[str]:
        offered, settings = Resources.of(mem=136 << 10, disk=disk_mib), ContainerSettings(team_images_max_bytes=GIB)
        left = room.disk_room(Path(), offered, settings, GIB)
        return list(_lacks_of({"resources": {"disk": disk_mib}, "disk_room": asdict(left)}, 3))

    (warning,) = warnings(695 << 10)
    assert f"lower by {missing_mib} MiB" in warning
    assert not warnings((695 << 10) - missing_mib)


@pytest.mark.parametrize(("teams", "advice"), [(3, "lower by 73728 MiB"), (4, "needs a lower team_images_max_bytes")])
def test_the_warning_does_not_ask_to_give_up_more_than_is_offered(teams: int, advice: str) -> None:
    """By default, the images of four teams can take the whole disk."""
    resources = {"cpus": 1, "disk": 50 << 10, "disk(ads)": 45 << 10, "ports": "[1-2]"}
    (warning,) = _lacks_of({"resources": resources, "disk_room": asdict(DiskRoom(3 * GIB, 25 * GIB))}, teams)
    assert advice in warning
