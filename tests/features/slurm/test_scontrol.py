"""What tests/cluster/slurm cannot arrange with real processes."""

from __future__ import annotations

import signal
from types import SimpleNamespace

import pytest

from mesos_actor.features.slurm.shell import cluster, scontrol


@pytest.mark.parametrize(("verb", "ends"), [("requeue", False), ("requeuehold", False), ("hold", True)])
def test_a_job_that_requeues_itself_sees_scontrol_succeed(
    verb: str, ends: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    terminated_first = SimpleNamespace(ask=lambda _: signal.raise_signal(signal.SIGTERM))
    monkeypatch.setattr(cluster, "connection", lambda: terminated_first)
    monkeypatch.setattr(scontrol, "_entries", lambda _: [])
    monkeypatch.setenv("SLURM_JOB_ID", "7")
    received: list[int] = []
    before = signal.signal(signal.SIGTERM, lambda number, _: received.append(number))
    try:
        scontrol.main({}, [verb, "7"])
    finally:
        signal.signal(signal.SIGTERM, before)

    assert bool(received) == ends
