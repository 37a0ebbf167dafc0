"""The plugin with the real Snakemake: its conformance workflows, its scatter-gather example, and failures."""

import os
import re
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
import snakemake.common.tests
from cluster_view import command_lines, live_tasks, rows, time_limit_ms

from mesos_actor import InvalidInput
from mesos_actor.testing import LocalCluster
from snakemake_executor_plugin_mesos_actor import ExecutorSettings
from snakemake_executor_plugin_mesos_actor.resources import request_of

pytestmark = pytest.mark.usefixtures("two_agents")

PAGE = (Path(__file__).parents[3] / "docs/python/integrations/snakemake.md").read_text()
SCATTER_GATHER = """
scattergather:
    split=4

rule all:
    input: "gathered/all.txt"

rule split:
    output: scatter.split("splitted/{scatteritem}.txt")
    shell: "touch {output}"

rule intermediate:
    input: "splitted/{scatteritem}.txt"
    output: "splitted/{scatteritem}.post.txt"
    threads: 2
    shell: "cp {input} {output}; echo $MESOS_AGENT_ID >> {output}"

rule gather:
    input: gather.split("splitted/{scatteritem}.post.txt")
    output: "gathered/all.txt"
    shell: "cat {input} > {output}"
"""
"""From "Defining scatter-gather processes" in Snakemake's manual; `intermediate` also notes its agent."""


class TestConformance(snakemake.common.tests.TestWorkflowsLocalStorageBase):
    """The workflows that Snakemake provides for the authors of executor plugins."""

    __test__ = True

    def get_executor(self) -> str:
        return "mesos-actor"

    def get_executor_settings(self) -> ExecutorSettings:
        return ExecutorSettings()


def start(directory: Path, snakefile: str, *options: str, **env: str) -> subprocess.Popen[str]:
    (directory / "Snakefile").write_text(snakefile)
    command = [sys.executable, "-m", "snakemake", "--executor", "mesos-actor", "--jobs", "9", *options]
    streams: dict[str, Any] = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    return subprocess.Popen(
        command,
        cwd=directory,
        env=os.environ | env,
        preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),
        **streams,
    )


def said(process: subprocess.Popen[str], status: int) -> str:
    text = process.communicate()[0]
    assert process.returncode == status, text
    assert not live_tasks()
    return text


def tasks_in(text: str) -> list[dict[str, Any]]:
    return [rows("tasks", task_id=task_id)[0] for task_id in re.findall(r"submitted as mesos-actor task (\S+)\.", text)]


def test_scatter_gather_uses_both_agents_and_waits_for_no_status_check(tmp_path: Path) -> None:
    said(start(tmp_path, SCATTER_GATHER, "--seconds-between-status-checks", "3600"), 0)

    agents = (tmp_path / "gathered/all.txt").read_text().split()
    assert len(agents) == 4 and len(set(agents)) == 2


def test_the_pages_rule_gets_more_memory_at_its_second_attempt(tmp_path: Path) -> None:
    (tmp_path / "words.txt").write_text("pear\napple\n")
    rule = re.findall(r"```python\n(.*?)```", PAGE, re.DOTALL)[0]
    fails_once = rule.replace('shell: "', 'shell: "mkdir tried && exit 3; ')

    text = said(start(tmp_path, fails_once, "--retries", "1", "--mesos-actor-role", "lab"), 0)

    assert (tmp_path / "sorted.txt").read_text() == "apple\npear\n"
    assert [(task["state"], task["hostname"], task["role"], task["resources"]) for task in tasks_in(text)] == [
        ("FAILED", "agent1", "lab", {"cpus": 2, "mem": 477}),
        ("FINISHED", "agent1", "lab", {"cpus": 2, "mem": 954}),
    ]


def test_failures_are_explained_and_spare_the_other_jobs(tmp_path: Path) -> None:
    snakefile = """
envvars: "TOKEN"
rule all:
    input: "fails", "invalid", "works", "grouped"
rule fails:
    output: "fails"
    shell: "echo the last $((2 + 3)) words >&2; exit 3"
rule grouped:
    output: "grouped"
    group: "g"
    shell: "false"
rule invalid:
    output: "invalid"
    resources: mesos_actor_constraints="rack"
    shell: "touch {output}"
rule works:
    output: "works"
    shell: 'printf %s "$TOKEN" > {output}'
"""
    token = "it's $HOME \\ `x`"

    text = said(start(tmp_path, snakefile, "--keep-going", "--show-failed-logs", TOKEN=token), 1)

    assert re.search(r"task snakejob\.fails\S+ on agent\d is failed: Command exited with status 1", text)
    assert re.search(r"task snakejob\.g\S+ on agent\d is failed", text)
    assert "the last 5 words" in text and "'rack' is not a constraint" in text
    assert (tmp_path / "works").read_text() == token


SLEEPS = """
envvars: "TOKEN"
rule all:
    input: expand("{n}.out", n=range(COUNT))
rule sleeps:
    output: "{n}.out"
    threads: 4
    shell: "mkdir {wildcards.n}.started && sleep 987; touch {output}"
"""


def test_ctrl_c_ends_running_and_pending_jobs(tmp_path: Path, two_agents: LocalCluster) -> None:
    process = start(tmp_path, SLEEPS.replace("COUNT", "3"), TOKEN="hunter2-" * 2)
    two_agents.until(lambda: len(list(tmp_path.glob("*.started"))) == 2, 300)
    assert not command_lines("hunter2-" * 2)
    process.send_signal(signal.SIGINT)

    text = said(process, 1)

    assert text.count("submitted as") == 3 and "Error in rule" not in text
    assert len(list(tmp_path.glob("*.started"))) == 2 and not command_lines("sleep 987")


def test_a_job_that_an_operator_kills_is_retried_by_snakemake(tmp_path: Path, two_agents: LocalCluster) -> None:
    process = start(tmp_path, SLEEPS.replace("COUNT", "1"), "--retries", "1", TOKEN="")
    two_agents.until((tmp_path / "0.started").exists, 300)
    subprocess.run([sys.executable, "-m", "mesos_actor", "kill", live_tasks()[0]["task_id"]], check=True)

    assert [task["state"] for task in tasks_in(said(process, 0))] == ["KILLED", "FINISHED"]


def test_a_job_that_is_out_of_memory_succeeds_with_more(tmp_path: Path, limiting_agent: str) -> None:
    snakefile = f"""
rule grows:
    output: "grown"
    resources: mem_mb=lambda wildcards, attempt: 300 * attempt, mesos_actor_constraints="{limiting_agent}"
    shell: "python -c 'bytes([1]) * (350 << 20)'; touch grown"
"""
    text = said(start(tmp_path, snakefile, "--retries", "1"), 0)

    assert "Raise the rule's mem_mb" in text
    assert [task["state"] for task in tasks_in(text)] == ["FAILED", "FINISHED"]


@pytest.mark.parametrize(
    ("option", "text"),
    [
        ("--immediate-submit", "end with Snakemake"),
        ("--mesos-actor-role=a b", "mesos-actor: role:"),
        ('--mesos-actor-job-options={"time_limit_s": 1}', "time_limit_s: unknown key"),
    ],
)
def test_impossible_options_are_refused(tmp_path: Path, option: str, text: str) -> None:
    assert text in said(start(tmp_path, SCATTER_GATHER, option, "--notemp"), 1)


def test_resources() -> None:
    resources = {"mem_mib": 5, "disk_mib": 47_684, "runtime": 2, "nvidia_gpu": 1, "mesos_actor_resources": "a=1; b=.5"}

    assert request_of(3, resources, {}) == {
        "cpus": 3,
        "mem": 256,
        "gpus": 1,
        "time_limit": 120,
        "custom_resources": {"a": 1, "b": 0.5},
    }
    for wrong in ({"gpu": "a100"}, {"mesos_actor_resources": "a"}):
        with pytest.raises(InvalidInput, match=next(iter(wrong))):
            request_of(1, wrong, {})
    with pytest.raises(InvalidInput, match="both set it"):
        request_of(1, resources, {"time_limit": "1h"})


def test_options_arrive(tmp_path: Path) -> None:
    snakefile = 'rule one:\n    output: "out"\n    shell: "echo $WORD > out"\n'
    options = '--mesos-actor-job-options={"time_limit": "1h", "env": {"WORD": "hello"}}'

    text = said(start(tmp_path, snakefile, options, "--mesos-actor-failover-timeout=90"), 0)

    assert (tmp_path / "out").read_text() == "hello\n"
    assert [time_limit_ms(task) for task in tasks_in(text)] == [3_600_000]
