"""What tests/cluster/slurm cannot arrange with real processes."""

from __future__ import annotations

import signal
from types import SimpleNamespace

import pytest

from mesos_actor.features.slurm.shell import cluster, scontrol, squeue
from mesos_actor.features.slurm.shell.main import report_error
from mesos_actor.protocol.errors import InvalidInput, NotFound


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


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("suspend 7", "requeuehold"),
        ("re 7", "invalid keyword"),
        ("show", "invalid keyword"),
        ("show assoc", "sshare"),
        ("requeuehold State=SpecialExit 7", "state= is not supported"),
    ],
)
def test_what_would_have_no_effect_is_refused(line: str, words: str) -> None:
    with pytest.raises(InvalidInput, match=words):
        scontrol.main({}, line.split())


def test_keywords_may_be_shortened(capsys: pytest.CaptureFixture[str]) -> None:
    scontrol.main({}, ["sho", "Res"])

    assert capsys.readouterr().out == "No reservations in the system\n"


def test_a_job_that_is_gone_has_slurms_whole_line(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(cluster, "connection", lambda: SimpleNamespace(ask=lambda _: []))
    with pytest.raises(NotFound) as shown:
        scontrol.main({}, ["show", "job", "7"])
    with pytest.raises(NotFound) as listed:
        squeue.main({"jobs": "7"}, [])

    assert report_error("scontrol", shown.value) == report_error("squeue", listed.value) == 1
    assert capsys.readouterr().err == "slurm_load_jobs error: Invalid job id specified\n" * 2
