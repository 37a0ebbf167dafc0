"""A suggested command that is pasted into the user's shell acts on the job, and the attempt, that was shown."""

import re
import shlex
import shutil
from pathlib import Path

import pytest

from mesos_actor import Jobs
from mesos_actor.protocol.suggestions import task_words
from tests.cluster.real_cluster import LIMIT_S, Cluster, Ended, until

ELSEWHERE = {"MESOS_ACTOR_MASTERS": "127.0.0.1:1"}
"""The shell's default cluster, at which a pasted command would fail."""


def paste(cluster: Cluster, text: str, verb: str) -> Ended:
    found = re.search(rf"mesos-actor ({verb} [^;\n\"]*)", text)
    assert found, text
    return cluster.cli(*shlex.split(found[1]), env=ELSEWHERE)


def test_a_suggestion_stays_on_its_cluster_and_means_its_job(cluster: Cluster) -> None:
    def typed(verb: str, *words: str) -> str:
        masters = cluster.environment()["MESOS_ACTOR_MASTERS"]
        ended = cluster.cli(verb, "--masters", masters, *words, env=ELSEWHERE)
        return ended.out + ended.err

    for name in ("old", "run", "old run"):
        cluster.ok("submit", "--hold", "--name", name, "--", "mesos-actor", "status")
    assert paste(cluster, typed("kill", "old run"), "cancel").status == 0
    assert [row["name"] for row in cluster.json("jobs", "--state", "cancelled")] == ["old run"]

    assert "mesos-actor submit --masters" in typed("show", "--json", "old run")
    assert paste(cluster, typed("show", "old run"), "submit").status == 0
    assert "--masters" not in typed("show", "run") + typed("show", "--definition", "run")


def test_a_suggestion_in_python_stays_on_its_cluster(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    variables = cluster.environment()
    monkeypatch.setenv("MESOS_ACTOR_KEY_DIR", variables["MESOS_ACTOR_KEY_DIR"])
    job = Jobs(variables["MESOS_ACTOR_MASTERS"]).submit(["false"], output_files=[f"x={tmp_path}/x"])

    assert paste(cluster, caplog.text, "wait").status == 1
    assert job.report().state == "failed"
    assert paste(cluster, job.report().rerun, "submit").status == 0


def test_a_named_attempt_is_neither_a_retry_nor_its_namesake_in_a_rerun(cluster: Cluster) -> None:
    line = "echo $MESOS_TASK_ID of $MESOS_FRAMEWORK_ID; exit 1"
    first = cluster.batch("t", shell=line, retries=1)
    cluster.cli("wait", first)
    cluster.cli("wait", cluster.ok("submit", "--again", first).strip())

    assert cluster.ok("logs", *task_words(first, "t.0")) == f"t.0 of {first}\n"
    assert cluster.ok("logs", *task_words(first, "t.0.1")) == f"t.0.1 of {first}\n"


def test_the_page_shows_commands_for_its_cluster_and_the_shown_attempt(cluster: Cluster) -> None:
    api = pytest.importorskip("playwright.sync_api", reason="the extra `dev` has it")
    chromium = shutil.which("chromium") or pytest.skip("needs chromium, which scripts/test --all installs")
    job_id = cluster.batch("t", shell="exit 1", retries=1)
    cluster.cli("wait", job_id)
    masters = cluster.environment()["MESOS_ACTOR_MASTERS"]
    served = cluster.spawn_cli("page", "--port", "0", "--masters", masters, env=ELSEWHERE)
    address = until(served.out, "the page's address").strip()

    with api.sync_playwright() as playwright, playwright.chromium.launch(executable_path=chromium) as browser:
        page = browser.new_page()
        page.goto(f"{address}#/tasks/{job_id}/t.0")
        shown = page.locator(".command code").first.inner_text(timeout=LIMIT_S * 1_000)

    assert shown.startswith(f"MESOS_ACTOR_MASTERS={masters} mesos-actor logs ") and shown.endswith(" t.0.0 --job 0")
