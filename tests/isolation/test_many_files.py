"""Many files cost in proportion to their number."""

import os
from pathlib import Path
from unittest import mock

from mesos_actor.isolation.disk.usage import ENTRIES_PER_S, DiskUsage, WalkPacer
from mesos_actor.isolation.sandbox import list_directory
from mesos_actor.protocol.ids import ContainerId


def test_all_pages_of_a_listing_share_one_scan_and_a_new_listing_sees_new_files(tmp_path: Path) -> None:
    names = [f"{number:02}" for number in range(50)]
    for name in names[:-1]:
        (tmp_path / name).touch()
    list_directory(str(tmp_path), "", limit=5)  # which its client abandons
    (tmp_path / names[-1]).touch()

    with mock.patch("os.scandir", wraps=os.scandir) as scandir:
        entries, after = list_directory(str(tmp_path), "", limit=5)
        while after:
            page, after = list_directory(str(tmp_path), "", 5, after)
            entries += page

    assert [entry.name for entry in entries] == names
    assert scandir.call_count == 1


def test_large_sandboxes_share_a_budget_and_delay_no_small_one() -> None:
    sizes = {ContainerId(f"large{number}"): 300_000 for number in range(3)} | {ContainerId("small"): 100}
    walks = dict.fromkeys(sizes, 0)
    pacer = WalkPacer()
    for now_s in range(0, 3_600, 15):
        for name in pacer.select_due(sizes, now_s):
            walks[name] += 1
            pacer.note(name, DiskUsage(0, sizes[name]), now_s)

    assert walks.pop(ContainerId("small")) == 240
    assert set(walks.values()) == {3_600 * ENTRIES_PER_S // 900_000}
