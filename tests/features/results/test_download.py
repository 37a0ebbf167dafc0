"""An agent downloads a workdir from masters that go away."""

import asyncio
import hashlib
import itertools
from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest

from mesos_actor.features.results.shell import download
from mesos_actor.isolation.pipeline import fetch_context
from mesos_actor.isolation.pipeline.helper_process import FetchError
from mesos_actor.protocol.flow import PIECE_BYTES
from mesos_actor.protocol.ids import Address, FrameworkId
from mesos_actor.protocol.messages.results import ReadWorkdir, WorkdirPiece
from mesos_actor.protocol.messages.values.commands import WORKDIR_SCHEME, Uri
from mesos_actor.protocol.ownership import LOCAL
from mesos_actor.protocol.ports import Outlet
from mesos_actor.protocol.validation.workdirs import WorkdirName

ARCHIVE = b"a" * PIECE_BYTES + b"the rest"
NAME = WorkdirName(hashlib.sha256(ARCHIVE).hexdigest(), len(ARCHIVE))


class Masters:
    """Give the first piece, and then nothing. If they return, then only after the user has been shown the outage."""

    def __init__(self, stall_timeout_s: float, returns: bool, error: str = "") -> None:
        self._port = download.WorkdirsPort()
        self._context = fetch_context.FetchContext(stall_timeout_s)
        self._returns = returns
        self._error = error

    def send(self, agent: Address, request: ReadWorkdir) -> None:
        progress = self._context.progress
        is_shown = progress is not None and "the masters do not answer" in progress.report().text
        if request.offset_bytes == 0 or (self._returns and is_shown):
            data = ARCHIVE[request.offset_bytes :][:PIECE_BYTES]
            self._port.on_message(agent, "", LOCAL, WorkdirPiece(request.operation_id, data, self._error))

    async def serve(self, directory: Path) -> bytes:
        """Return what the agent has downloaded."""
        self._port.start(cast(Outlet, self))
        uri = Uri(f"{WORKDIR_SCHEME}{NAME}")
        with self._context.entered():
            file = await asyncio.to_thread(
                self._port.download, uri, FrameworkId("f"), directory, self._context.cancelled
            )
        with file:
            return file.read()


@pytest.fixture(autouse=True)
def fast_clock(monkeypatch: pytest.MonkeyPatch) -> None:
    clock = SimpleNamespace(monotonic=itertools.count(step=10).__next__)
    monkeypatch.setattr(download, "time", clock)
    monkeypatch.setattr(fetch_context, "time", clock)


def test_an_outage_is_shown_and_outlasted(tmp_path: Path) -> None:
    assert asyncio.run(Masters(10_000, returns=True).serve(tmp_path)) == ARCHIVE


def test_masters_that_stay_away_are_given_up(tmp_path: Path) -> None:
    with pytest.raises(FetchError, match=r"the masters do not answer .* gave up after 100 s"):
        asyncio.run(Masters(100, returns=False).serve(tmp_path))


def test_a_missing_workdir_fails_at_once(tmp_path: Path) -> None:
    with pytest.raises(FetchError, match=r"^it is gone$"):
        asyncio.run(Masters(10_000, returns=False, error="it is gone").serve(tmp_path))
