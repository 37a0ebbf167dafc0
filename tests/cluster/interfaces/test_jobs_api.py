"""`mesos_actor.Jobs` on a real cluster. The guide's programs are run with the rest of that guide."""

import asyncio
from datetime import date
from pathlib import Path
from typing import Any

import pytest

from mesos_actor import InvalidInput, Job, Jobs, MesosActorError
from mesos_actor.features.job_client.shell.submitting.batches import start_batch
from mesos_actor.features.job_client.shell.submitting.reruns import draft_of_rerun
from mesos_actor.runtime.connection import Connection
from tests.cluster.real_cluster import LIMIT_S, Cluster, until

SMALL: dict[str, Any] = {"cpus": 0.1, "mem": 16}


@pytest.fixture
def jobs(shared: Cluster) -> Jobs:
    return Jobs(shared.masters, key_dir=shared.key_dir, timeout_s=LIMIT_S)


def test_a_notebook_follows_a_job_and_nothing_is_printed(
    jobs: Jobs,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    caplog: pytest.LogCaptureFixture,
) -> None:
    async def cell() -> None:  # a notebook runs its cells inside an event loop
        monkeypatch.setenv("BAD", "b")
        line = 'echo {}; [ {} != "$BAD" ] || { echo "<bad>" >&2; exit 3; }; echo {} > r'
        job = jobs.submit(line, name="cells", each=["a", "b", "b"], pass_env=["BAD"], **SMALL)
        assert job.wait().state == "failed"
        assert "&lt;bad" in job._repr_html_()
        assert job.logs(0) == "a\n"
        assert job.logs("cells.1", stream="stderr") == "<bad>\n"
        with pytest.raises(MesosActorError, match="2 of the 3"):
            job.fetch("r", tmp_path)
        with pytest.raises(InvalidInput, match="--env BAD"):
            job.rerun()

        monkeypatch.setenv("BAD", "none")
        assert job.rerun([1], pass_env=["BAD"]).wait().state == "failed"
        job.rerun(pass_env=["BAD"])
        assert jobs.find(job.number).wait().state == "finished"
        assert sorted(job.logs().splitlines()) == ["[cells.0] a", "[cells.1] b", "[cells.2] b"]
        assert jobs.find("cells").fetch("r", tmp_path)["cells.2"].read_text() == "b\n"
        assert job.fetch("r", tmp_path, instance=0) == {"cells.0": tmp_path / "cells.0/r"}

    asyncio.run(cell())
    assert capsys.readouterr() == ("", "")
    assert "until these have been rerun too: cells.2" in caplog.text


def test_a_corrected_call_or_definition_runs_only_what_is_left(jobs: Jobs) -> None:
    line = "echo $GOOD; test {} = $GOOD"
    job = jobs.submit(line, name="mended", each=["a", "b", "c"], env={"GOOD": "a"}, **SMALL)
    job.wait()
    jobs.submit(line, name="mended", each=["a", "b", "c"], env={"GOOD": "b"}, again=job, **SMALL).wait()
    group = {"name": "mended", "shell": line, "each": ["a", "b", "c"], "env": {"GOOD": "c"}, **SMALL}
    jobs.apply({"name": "mended", "task": [group]}, again=job.number)

    assert job.wait().state == "finished"
    assert sorted(job.logs().splitlines()) == ["[mended.0] a", "[mended.1] b", "[mended.2] c"]


def test_each_kind_of_job_is_applied_and_cancelled(jobs: Jobs, shared: Cluster) -> None:
    task = {"name": "t", "shell": "sleep 600", **SMALL}
    file = shared.write_file("site.toml", 'name = "site"\nshell = "sleep 600"\ncpus = 0.1\n')
    (service,) = jobs.apply(file, wait=True)
    (cron_job,) = jobs.apply({"name": "leap", "schedule": "0 0 29 2 *", "task": [task]})
    (batch,) = jobs.apply({"name": "long", "task": [task]})
    assert [(row["number"], row["change"]) for row in shared.json("apply", file)] == [(service.number, "unchanged")]
    with pytest.raises(TimeoutError):
        batch.wait(0)

    for job in (service, cron_job, batch):
        job.cancel()
        assert job.report().state == "cancelled"


def test_a_backfill_runs_each_day_until_it_has_finished(jobs: Jobs, shared: Cluster) -> None:
    def apply(line: str) -> Job:
        task = {"name": "t", "shell": line, **SMALL}
        (job,) = jobs.apply({"name": "years", "schedule": "0 3 29 2 *", "time_zone": "Asia/Tokyo", "task": [task]})
        return job

    first, second = (f"{year}-02-29T03:00:00+09:00" for year in (2016, 2020))
    job = apply(f"test $MESOS_ACTOR_SCHEDULED_TIME = {first}")
    times = job.backfill(since=date(2016, 2, 29), until=date(2020, 2, 29), max_running=2, wait=True)
    assert times == {"added": [first, second], "active": [], "finished": [], "unfinished": [second]}
    assert job.give_up(since="2016-01-01") == [second]

    apply("true")
    said = shared.ok("cron", "backfill", "years", "--since", "2016-01-01", "--until", "2020-12-31", "--wait")
    assert f"queued 1 time, {second}; 1 finished earlier" in said
    assert job.backfill("2016-02-29", dry_run=True)["added"] == []

    apply("sleep 600")
    assert job.backfill("2016-02-29", again=True)["added"] == [first]
    job.cancel_backfill()
    until(lambda: shared.json("cron", "history", "years")[-1]["outcome"].startswith("cancelled"), "the run ends")
    job.cancel()


def test_all_live_attempts_are_reached_by_the_jobs_name(jobs: Jobs, shared: Cluster) -> None:
    job = jobs.submit(["sleep", "600"], name="thrice", instances=4, hold=True, **SMALL)
    job.cancel()
    attempts = [job.rerun(indexes) for indexes in ("0-1", "2", "3")]

    assert f"({attempts[0].number}): thrice.1 is" in shared.ok("cancel", "thrice.1")
    assert shared.ok("cancel", str(attempts[1].number)).count("is cancelled") == 1
    assert shared.ok("cancel", "thrice").count("is cancelled") == 2


def test_of_two_simultaneous_reruns_the_second_is_refused(jobs: Jobs, shared: Cluster) -> None:
    job = jobs.submit(["false"], instances=2, **SMALL)
    job.wait()
    cluster = Connection(shared.masters, shared.key_dir, timeout_s=LIMIT_S)
    (row,) = cluster.query("frameworks", {"framework_id": job.id})
    late = draft_of_rerun(cluster, row, "1", {}, [])
    job.rerun([0])

    with pytest.raises(MesosActorError, match="at the same moment"):
        start_batch(cluster, late)
    job.wait()


@pytest.mark.parametrize(
    ("keys", "said"),
    [
        ({"each": "abc"}, "give a list"),
        ({"each": []}, "nothing to run"),
        ({"pass_env": [""]}, "is empty"),
        ({"retrys": 1}, "did you mean 'retries'"),
        ({"env": {"A": object()}}, "env: use only"),
    ],
)
def test_what_would_mean_something_else_is_refused(keys: dict[str, Any], said: str) -> None:
    with pytest.raises(InvalidInput, match=said):
        Jobs().submit(["true"], **keys)
