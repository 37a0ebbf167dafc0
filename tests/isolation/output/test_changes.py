"""Readers' watches notice a replaced file, and leave the kernel's watches to the containers."""

import asyncio
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest

from mesos_actor.isolation.output import changes
from mesos_actor.isolation.output.changes import FileChanges
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.containers import FileChanged

PATIENCE_S = 20


def watch(watcher: FileChanges, path: Path) -> bool:
    with path.open("rb") as file:
        return watcher.watch(file.fileno(), FileChanged(ContainerId("c"), path.name))


def test_silent_files_take_a_part_of_the_watches_for_a_while(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(changes, "max_user_watches", lambda: 8)
    monkeypatch.setattr(changes, "SWEEP_S", 0.01)
    paths = [tmp_path / name for name in "abc"]
    for path in paths:
        path.touch()

    async def play() -> None:
        reports = asyncio.Queue[FileChanged]()
        with closing(FileChanges(reports.put_nowait)) as watcher:
            assert [watch(watcher, path) for path in paths] == [True, True, False]
            assert {(await reports.get()).path for _ in range(2)} == {"a", "b"}
            assert watch(watcher, paths[2])

    asyncio.run(asyncio.wait_for(play(), PATIENCE_S))


@pytest.mark.parametrize(
    "change",
    [Path.unlink, lambda log: log.rename(log.with_name("old")), lambda log: log.with_name("new").rename(log)],
    ids=["removed", "renamed", "replaced"],
)
def test_an_open_file_that_loses_its_path_is_reported(tmp_path: Path, change: Callable[[Path], object]) -> None:
    log = tmp_path / "log"
    log.with_name("new").touch()

    async def play() -> None:
        reports = asyncio.Queue[FileChanged]()
        with log.open("wb"), closing(FileChanges(reports.put_nowait)) as watcher:
            assert watch(watcher, log)
            change(log)
            assert (await reports.get()).path == "log"

    asyncio.run(asyncio.wait_for(play(), PATIENCE_S))
