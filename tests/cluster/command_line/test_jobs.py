"""Every command finds a job or a task by each of its names, whether it runs, has ended, or is only in the history."""

import signal
import tomllib
from pathlib import Path

import pytest

from mesos_actor.apps.cli import work
from mesos_actor.features.job_client.shell import cancelling
from mesos_actor.protocol.rows.jobs import JobRow
from mesos_actor.runtime.connection import Connection
from tests.cluster.real_cluster import Cluster, gate, until

BOTH = "echo out $MESOS_ACTOR_INDEX; echo err $MESOS_ACTOR_INDEX >&2"


def job(cluster: Cluster, framework_id: str) -> dict[str, object]:
    (row,) = [row for row in cluster.json("jobs") if row["framework_id"] == framework_id]
    return dict(row)


@pytest.mark.thorough
def test_each_name_works_with_each_command_also_when_the_leader_has_forgotten_the_tasks(
    bare: Cluster, tmp_path: Path
) -> None:
    limits = ("MESOS_ACTOR_MASTER_MAX_COMPLETED_FRAMEWORKS", "MESOS_ACTOR_MASTER_MAX_COMPLETED_TASKS_PER_FRAMEWORK")
    bare.start_master(env=dict.fromkeys(limits, "1"))
    bare.start_agent()
    framework_id = bare.batch("counted", shell=f"{BOTH}; echo $MESOS_ACTOR_INDEX > n", instances=2, max_running=1)
    bare.ok("wait", "counted")
    bare.ok("wait", bare.batch("later", shell="true", group="other"))
    until(lambda: job(bare, framework_id).get("finished") == 2, "the history has the tasks")
    assert bare.rows("tasks", framework_id=framework_id) == []

    for word in (framework_id, str(job(bare, framework_id)["number"]), "counted"):
        logs = bare.cli("logs", word)
        assert logs.out == "[t.0] out 0\n[t.1] out 1\n", word
        assert logs.err == "[t.0] err 0\n[t.1] err 1\n", word
        assert bare.ok("logs", "-f", word).count("out") == 2
        assert bare.ok("wait", word) == f"{word} finished\n"
        assert "counted" in bare.ok("why", word)
        assert [task["task_id"] for task in bare.json("tasks", word)] == ["t.0", "t.1"]
        assert tomllib.loads(bare.ok("show", "--definition", word))["task"][0]["instances"] == 2
        assert "has ended already: finished" in bare.ok("cancel", word)
    assert (
        bare.ok("logs", "t.1") == bare.ok("logs", "counted.1") == "out 1\n"
        and bare.ok("files", "cat", "t.0", "n") == "0\n"
    )
    assert (
        BOTH in bare.ok("show", "t.1") and "finished for" in bare.ok("why", "t.1") and "t.1" in bare.ok("trace", "t.1")
    )
    bare.ok("files", "cp", "counted", "n", str(tmp_path / "copies"))
    assert {path.parent.name: path.read_text() for path in tmp_path.glob("copies/*/n")} == {"t.0": "0\n", "t.1": "1\n"}
    for words, status, text in (
        (("logs", "countde"), 1, "did you mean 'counted'?"),
        *(((*verb.split(), "cou"), 1, "if you mean 'counted'") for verb in ("cancel", "wait", "submit --again")),
        (("wait", "999"), 1, "there is no job '999'"),
        (("cancel", ""), 1, "there is no job or task ''"),
        (("files", "cat", "counted", "n"), 2, "say which: t.0, t.1"),
        (("kill", "counted"), 2, "mesos-actor cancel 0"),
        (("signal", "counted", "HUP"), 1, "is finished and has no running task"),
    ):
        ended = bare.cli(*words)
        assert ended.status == status, ended
        assert text in ended.err, ended


def test_logs_follows_tasks_that_start_later_and_finds_the_failed_attempts(shared: Cluster, tmp_path: Path) -> None:
    once = f"mkdir {tmp_path}/$MESOS_ACTOR_INDEX 2>/dev/null && [ $MESOS_ACTOR_INDEX = 1 ] && printf 'a\\nb' && exit 3"
    shell = f"{gate(tmp_path / 'go')}; {once}; echo well"
    shared.batch("retried", shell=shell, group="try", instances=2, max_running=1, retries=1)
    following = shared.spawn_cli("logs", "-f", "retried")
    (tmp_path / "go").touch()

    assert {"[try.0] well", "[try.1.1] well"} <= set(following.ended().out.splitlines())
    assert shared.ok("logs", "retried") == "[try.0] well\n[try.1.1] well\n"
    assert [shared.ok("logs", word) for word in ("try.1", "retried.1", "try.1.0")] == ["well\n", "well\n", "a\nb"]
    assert shared.ok("logs", "--failed", "retried") == "[try.1] a\n[try.1] b\n"
    assert shared.ok("logs", "--failed", "--tail", "1", "retried") == "[try.1] b\n"


def test_logs_follows_a_task_while_its_agent_is_away_for_longer_than_a_few_timeouts(cluster: Cluster) -> None:
    cluster.batch("talks", shell=f"echo before; {gate(cluster.file('go'))}; echo after")
    following = cluster.spawn_cli("logs", "-f", "--timeout", "1s", "talks.0")
    until(lambda: "before" in following.output.read_text(), "the first line")

    cluster.agent.kill()
    until(lambda: "no contact with the host of t.0" in following.log.read_text(), "the follower waits")
    cluster.agent.start()
    cluster.file("go").touch()

    ended = following.ended()
    assert ended.status == 0
    assert ended.out == "before\nafter\n"


def test_logs_follow_catches_up_on_an_attempt_that_has_ended_with_its_host(cluster: Cluster) -> None:
    first = "trap 'echo stopped; exit 1' TERM; echo first; while :; do sleep 0.1; done"
    cluster.batch("talks", shell=f"if [ -e {cluster.file('go')} ]; then echo second; else {first}; fi")
    following = cluster.spawn_cli("logs", "-f", "--stdout", "--timeout", "1s", "talks")
    until(lambda: "first" in following.output.read_text(), "the first line")

    following.signal(signal.SIGSTOP)  # so that it misses the last line
    cluster.ok("stop", "--work-dir", str(cluster.directory / cluster.agent.name))
    following.signal(signal.SIGCONT)
    until(lambda: "the agent at" in following.log.read_text(), "the follower gives the first attempt up")
    cluster.file("go").touch()
    cluster.agent.start()

    ended = following.ended()
    assert ended.status == 0, ended
    assert [line.split()[-1] for line in ended.out.splitlines()] == ["first", "second", "stopped"]
    assert ended.out.endswith("[t.0] stopped\n")


def test_jobs_have_true_states_and_a_name_that_means_several_ends_none(shared: Cluster) -> None:
    waits = shared.batch("twin", shell="true", constraints=["rack==none"])
    runs = shared.batch("twin", shell="trap 'echo heard' HUP; echo up; while :; do sleep 0.1; done", group="hears")
    fails = shared.batch("twine", shell="exit 3")
    shared.cli("wait", fails)
    until(lambda: shared.cli("logs", runs).out, "the trap is set")
    number = str(job(shared, runs)["number"])
    for name in (number, "hears"):  # the first is named as `runs` is numbered, the second as its group is named
        shared.ok("wait", shared.batch(name, shell="true"))
    lines = (["twin"], ["twi"], ["hears.0"], [waits, "no-such-job"], [number])

    assert [shared.cli("cancel", *words).status for words in lines] == [2, 1, 2, 1, 2]
    assert [job(shared, one)["job_state"] for one in (waits, runs, fails)] == ["waiting", "running", "failed"]
    shared.ok("signal", runs, "HUP")
    until(lambda: "heard" in shared.ok("logs", runs), "the signal has arrived")
    assert shared.json("show", "--job", runs, "hears.0")["tasks"][0]["rss_bytes"] > 0
    shared.ok("cancel", waits, runs)
    assert {waits, runs} <= {row["framework_id"] for row in shared.json("jobs", "--state", "cancelled")}


def test_a_service_shows_its_addresses_and_a_cron_job_stands_for_its_latest_run(shared: Cluster) -> None:
    service = 'name = "shown"\nshell = "echo $PORT0; exec sleep 600"\nports = 1\ncpus = 0.1\nshutdown_delay = 0\n'
    cron = 'name = "nightly"\nschedule = "@yearly"\n[[task]]\nname = "n"\nshell = "echo ran; sleep 600"\ncpus = 0.1\n'
    shared.ok("service", "apply", "--wait", shared.write_file("shown.toml", service))
    shared.ok("cron", "apply", shared.write_file("nightly.toml", cron))
    port = until(lambda: shared.ok("logs", "shown.0"), "its port").strip()
    shown = shared.json("show", "shown")

    assert [address.rpartition(":")[2] for address in shown["addresses"]] == [port]
    assert tomllib.loads(shared.ok("show", "--definition", "shown")) == tomllib.loads(service)
    assert tomllib.loads(shared.ok("show", "--definition", "nightly")) == tomllib.loads(cron)
    assert "has not run yet" in shared.cli("logs", "nightly").err
    shared.ok("cron", "trigger", "nightly")
    until(lambda: shared.cli("logs", "nightly").out == "ran\n", "the run's output")
    assert shared.cli("service", "scale", "show", "0").status == 1
    shared.ok("service", "scale", "shown", "0")
    until(lambda: [row["name"] for row in shared.json("jobs", "--state", "idle")].count("shown"), "it is idle")
    shared.ok("cancel", "nightly", "shown")
    assert [shared.cli("wait", name).out.split()[1] for name in ("nightly", "shown")] == ["cancelled"] * 2
    assert {row["job_state"] for row in shared.json("jobs") if row["name"] in ("nightly", "shown")} == {"cancelled"}


@pytest.mark.parametrize(("first", "told"), [("cancel", "is cancelled"), ("wait", "has ended already: finished")])
@pytest.mark.parametrize("shared", ["direct"], indirect=True)  # it patches the command's own process
def test_cancel_succeeds_if_the_job_ends_just_before_its_request(
    shared: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, first: str, told: str
) -> None:
    framework_id = shared.batch("racing", shell=f"until [ -e {tmp_path}/go ]; do sleep 0.05; done")
    cancel_job = cancelling.cancel_job

    def end_it_first(cluster: Connection, row: JobRow) -> None:
        if first == "wait":
            (tmp_path / "go").touch()
        assert shared.spawn_cli(first, framework_id).ended().status == 0
        cancel_job(cluster, row)

    monkeypatch.setattr(work, "cancel_job", end_it_first)

    assert shared.ok("cancel", framework_id).endswith(f" {told}\n")


def test_a_waiting_job_shows_its_place_and_can_be_moved(bare: Cluster) -> None:
    bare.start_master()
    bare.start_agent()

    def submit(name: str, *options: str) -> None:
        bare.ok("submit", "--name", name, "--exclusive", "--time-limit", "90m", *options, "--", "sleep", "600")

    def places() -> dict[str, int]:
        return {row["name"]: row["queue"]["place"] for row in bare.json("jobs") if "queue" in row}

    submit("full")
    until(lambda: bare.rows("tasks", state="RUNNING"), "the host is full")
    submit("early")
    submit("late", "--nice", "-3")
    until(lambda: places() == {"late": 1, "early": 2}, "the lower nice value is first")
    assert "place 1 of 2: the job waits for running tasks to end; planned start in 1h" in bare.ok("show", "late")
    assert "place 2 of 2: jobs ahead in the queue go first; estimated start in 2h" in bare.ok("why", "early")
    assert "~2h" in bare.ok("jobs") and "100.0 %" in bare.ok("shares")

    bare.ok("update", "early", "--top")
    until(lambda: places() == {"early": 1, "late": 2}, "it is at the top")
    bare.ok("update", "early", "--nice", "0")
    until(lambda: places() == {"late": 1, "early": 2}, "it is back")
