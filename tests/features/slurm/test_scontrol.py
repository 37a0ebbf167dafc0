"""What tests/cluster/slurm cannot arrange with real processes."""

import signal
from types import SimpleNamespace

import pytest

from mesos_actor.features.slurm.known_options.queries import SCONTROL_KEYS, SCONTROL_REQUEUE_STATES
from mesos_actor.features.slurm.listing import OCCURRING_STATES
from mesos_actor.features.slurm.shell import cluster, scontrol, squeue
from mesos_actor.features.slurm.shell.job_changes import read_keys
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
        ("update JobId=7", "No changes specified"),
        ("update JobId=7 Nice=1 Colour=red", "not supported: colour; give one of ArrayTaskThrottle, Comment"),
        ("update JobId=7 Nice+=1", "write Nice="),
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


@pytest.mark.parametrize("name", SCONTROL_KEYS.by_name)
def test_a_key_of_update_is_treated_as_its_class_says(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    key = SCONTROL_KEYS.by_name[name]
    if key.row.support == "refused":
        with pytest.raises(InvalidInput, match=f"updating {key.name} is not supported, so nothing is updated"):
            scontrol.main({}, ["update", "JobId=7", "Comment=a", f"{name}=1"])
    else:
        assert read_keys({name.lower(): "1"}) == ({} if key.row.support == "harmless" else {key.name.lower(): "1"})

    assert bool(capsys.readouterr().err) == (key.row.support == "hint")


def test_every_state_has_a_class_for_requeue() -> None:
    assert SCONTROL_REQUEUE_STATES.by_name.keys() == OCCURRING_STATES.keys()
