"""The commands that look at a cluster and steer it, each used once for real."""

import json
import signal
import urllib.error
import urllib.request
from pathlib import Path

import pytest

from tests.cluster.real_cluster import RESOURCES, Cluster, gate, is_alive, until


def test_status_of_a_cluster(shared: Cluster) -> None:
    row = shared.json("status")
    words = shared.spawn_cli("status").ended().out

    assert row["leader"] == f"tcp://{shared.masters}/master"
    assert row["agents"]["active"] == 2
    assert row["resources"]["cpus"] == 8
    assert f"leader {shared.masters} cluster" in " ".join(words.split())
    assert "2 active" in words


def test_agents_as_a_table_and_as_json(shared: Cluster) -> None:
    by_host = {row["hostname"]: row for row in shared.json("agents", "--state", "active")}
    table = shared.ok("agents").splitlines()

    assert sorted(by_host) == ["h1", "h2"]
    assert by_host["h1"]["attributes"] == {"rack": "r1"}
    assert table[0].split()[:3] == ["AGENT", "HOST", "STATE"]
    assert [line for line in table if by_host["h1"]["agent_id"] in line and RESOURCES.split(";")[0] in line] != []


def test_tasks_frameworks_and_logs_of_a_running_batch(shared: Cluster, tmp_path: Path) -> None:
    line = f"echo one; echo wrong >&2; echo kept > note; {gate(tmp_path / 'go')}; echo two; echo no >stderr"
    framework_id = shared.batch("looked-at", shell=line, group="look")
    shared.until_task("look.0", "RUNNING")
    (task,) = shared.json("tasks", "--job", framework_id, "--state", "running")
    (framework,) = [row for row in shared.json("frameworks") if row["framework_id"] == framework_id]
    following = shared.spawn_cli("logs", "-f", "look.0")
    errors = shared.spawn_cli("logs", "-f", "--stderr", "look.0")

    assert task["task_id"] == "look.0"
    assert task["resources"] == {"cpus": 0.1, "mem": 16}
    assert framework["name"] == "looked-at"
    assert framework["state"] == "active"
    assert framework["tasks"] == 1
    assert "look.0" in shared.ok("tasks", "--agent", task["agent_id"])
    until(lambda: following.out() == "one\n", "what is there is shown at once")
    assert following.is_alive()
    until(lambda: errors.out() == "wrong\n", "standard error is shown")
    assert shared.ok("logs", "--file", "note", "look.0") == "kept\n"
    (tmp_path / "go").touch()
    assert following.ended().out == "one\ntwo\n"
    truncated = errors.ended()
    assert truncated.out == "wrong\nno\n"
    assert "has truncated its stderr" in truncated.err
    shared.until_task("look.0", "FINISHED")
    assert shared.ok("logs", "--tail", "1", "look.0") == "two\n"
    steps = shared.json("why", "look.0")[0]["history"]
    assert [step["state"] for step in steps] == ["STAGING", "RUNNING", "FINISHED"]
    assert "is finished on h" in shared.ok("why", "look.0")


def test_filters_that_match_nothing_say_why(shared: Cluster) -> None:
    agent = shared.json("agents", "--state", "Active")[0]["agent_id"]
    for line, words in {
        "agents --state GONE": "no agents match --state gone\n",
        f"tasks --agent {agent} --state killing": f"no tasks match --agent {agent} --state killing\n",
    }.items():
        ended = shared.cli(*line.split())
        assert ended.status == 0
        assert ended.out == ""
        assert ended.err == words


def test_kill_ends_a_task_and_its_batch_runs_it_again_without_a_retry(shared: Cluster, tmp_path: Path) -> None:
    line = f"echo $$; test -e {tmp_path}/again && exit 0; touch {tmp_path}/again; exec sleep 86403"
    framework_id = shared.batch("killed", shell=line, group="victim")
    shared.until_task("victim.0", "RUNNING")
    pid = int(until(lambda: shared.ok("logs", "victim.0"), "its process id"))
    shared.ok("kill", "--grace", "0.5", "victim.0")
    ended = shared.cli("wait", framework_id)

    assert ended.status == 0, ended
    assert ended.out == f"{framework_id} finished\n", ended
    assert not is_alive(pid)
    assert "killed at the request of 'cluster'" in shared.ok("why", "victim.0")


def test_an_unknown_name_gives_status_1_and_one_line_in_every_command(shared: Cluster) -> None:
    for line, words in {
        **dict.fromkeys(
            ("kill nosuch", "why nosuch", "cancel nosuch", "gone nosuch", "wait nosuch", "submit --again nosuch"), ""
        ),
        "logs nosuch": "there is no job or task 'nosuch'",
        "tasks --agent nosuch": "mesos-actor: there is no agent 'nosuch'; see: mesos-actor hosts\n",
        "tasks --job nosuch": "mesos-actor: there is no job 'nosuch'; see: mesos-actor jobs --all\n",
        "offers --job nosuch": "mesos-actor: there is no job 'nosuch'; see: mesos-actor jobs --all\n",
        "service remove nosuch": "there is no service 'nosuch'",
        "service scale nosuch 3": "there is no service 'nosuch'",
    }.items():
        ended = shared.cli(*line.split())
        assert ended.status == 1, (
            line,
            ended,
        )
        assert ended.out == "", (
            line,
            ended,
        )
        assert len(ended.err.splitlines()) == 1, (
            line,
            ended,
        )
        assert words in ended.err, (
            line,
            ended,
        )


def test_teardown_ends_a_framework_and_its_tasks(shared: Cluster) -> None:
    task = {"name": "torn", "shell": "echo $$; exec sleep 86404"}
    scheduler, framework_id = shared.own_batch({"name": "torn", "task": [task]})
    pid = int(until(lambda: shared.ok("logs", "torn.0"), "its process id"))
    assert shared.ok("cancel", framework_id).endswith(" is cancelled\n")

    until(lambda: not is_alive(pid), "the task has ended")
    scheduler.ended()
    assert shared.framework(framework_id)["outcome"] == "cancelled"
    assert shared.cli("wait", framework_id).status == 1


def test_why_a_framework_does_not_run(shared: Cluster) -> None:
    spec = {
        "name": "nowhere",
        "task": [
            {"name": "big", "command": ["true"], "mem": "64GiB"},
            {"name": "picky", "command": ["true"], "constraints": ["rack==r9"]},
        ],
    }
    framework_id = shared.submit(shared.write_file("nowhere.json", json.dumps(spec)))

    def told() -> bool:
        rows = shared.rows("why", framework_id=framework_id)
        return [row["reason"] for row in rows if row["kind"] == "agent"] == ["constraint", "constraint"]

    until(told, "both agents are refused")
    words = shared.ok("why", framework_id)
    rows = shared.json("why", framework_id)
    shared.ok("cancel", framework_id)

    assert f"job nowhere ({shared.framework(framework_id)['number']}): " in words and "rack==r9" in words
    assert {row["hostname"] for row in rows if row["kind"] == "agent"} == {"h1", "h2"}


def test_weights_and_roles(shared: Cluster, tmp_path: Path) -> None:
    spec = {
        "name": "weighty",
        "role": "science",
        "task": [{"name": "w", "shell": gate(tmp_path / "go"), "cpus": 0.8, "mem": 16}],
    }
    assert shared.ok("weight", "science", "2.5") == "science: weight 2.5\n"
    assert [row["weight_milli"] for row in shared.json("shares") if row["role"] == "science"] == [2500]
    framework_id = shared.submit(shared.write_file("weighty.json", json.dumps(spec)))
    shared.until_task("w.0", "RUNNING")
    row, of_user = [row for row in shared.json("shares") if row["role"] == "science"]
    (tmp_path / "go").touch()

    assert row["weight_milli"] == 2500
    assert row["share"] == of_user["share"] == 0.1
    assert "science" in shared.ok("shares")
    assert shared.cli("wait", framework_id).status == 0


def test_offers_show_who_holds_what(shared: Cluster) -> None:
    rows = shared.json("offers")

    assert rows == [] or {"offer_id", "framework_id", "resources"} <= rows[0].keys()


def test_endpoints_usage_and_files_of_a_task(shared: Cluster, tmp_path: Path) -> None:
    framework_id = shared.batch("site", shell=f"mkdir out; seq 3 > out/n; {gate(tmp_path / 'go')}", group="page")
    shared.until_task("page.0", "RUNNING")
    listed = shared.json("endpoints", "page.site")
    picture = shared.ok("top", "--once")
    (tmp_path / "go").touch()
    shared.ok("wait", framework_id)
    shared.ok("files", "cp", "page.0", "out", str(tmp_path))

    assert [row["task_id"] for row in listed] == ["page.0"]
    assert [word for word in ("page.0", " MEM ", "iB ") if word not in picture] == []
    assert (tmp_path / "out/n").read_text() == "1\n2\n3\n"
    for file, words, expected in (
        ("no-such-file", "No such file", 1),
        ("../../../../state.sqlite3", "state.sqlite3", 2),
    ):
        ended = shared.cli("logs", "--file", file, "page.0")
        assert ended.status == expected, ended
        assert ended.out == "", ended
        assert len(ended.err.splitlines()) == 1, ended
        assert words in ended.err, ended


def test_an_agent_that_is_gone_may_not_come_back(cluster: Cluster) -> None:
    framework_id = cluster.batch("lost", shell="exec sleep 86405", group="lost")
    row = cluster.until_task("lost.0", "RUNNING")
    assert cluster.ok("gone", row["agent_id"]) == f"{row['agent_id']} is gone\n"
    ended = cluster.agent.ended()

    assert ended.status == 1, ended
    assert "gone" in ended.err
    assert cluster.task("lost.0")["state"] == "GONE_BY_OPERATOR"
    until(lambda: not cluster.pids_with("sleep 86405"), "what it ran has been ended")
    assert [a for a in cluster.rows("agents") if a["state"] == "active"] == []
    again = cluster.start("h1", "--as", "agent", "--work-dir", str(cluster.directory / "h1"), wait=False)
    assert again.ended().status == 1
    assert cluster.framework(framework_id)["state"] == "active"


def test_a_one_host_cluster_is_one_command(bare: Cluster) -> None:
    env = {"MESOS_ACTOR_PORT": "0", "MESOS_ACTOR_WORK_DIR": str(bare.directory / "work")}
    both = bare.start("both", "--resources", "cpus:2;mem:512", env=env, through=("env",))  # all of `start`
    ready = bare.ready("both")
    bare.masters = ready["address"]
    until(lambda: bare.rows("agents", state="active"), "its own agent takes part")
    ended = bare.cli("run", "--", "echo", "hello")
    with pytest.raises(urllib.error.HTTPError) as answer:
        urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://{bare.masters}/", timeout=30)
    with answer.value:
        assert answer.value.status == 501
        assert b"mesos-actor start --http on" in answer.value.read()
    both.signal(signal.SIGINT)

    assert ready["as"] == "both"
    assert ended.status == 0, ended
    assert ended.out == "hello\n", ended
    assert both.out().splitlines()[:3] == [
        f"ready: a one-host cluster at {bare.masters}",
        f"next, in another terminal: mesos-actor run --masters {bare.masters} --key-dir {bare.key_dir} -- echo hello",
        f"to end it with its tasks: mesos-actor stop --work-dir {bare.directory / 'work'}",
    ]
    assert "name=port from=MESOS_ACTOR_PORT" in both.err()
    assert both.ended().status == 0


def test_a_program_can_read_every_log_line(bare: Cluster) -> None:
    master = bare.start(
        "json", "--as", "master", "--initialize", "--port", "0", "--log-json", "--work-dir", str(bare.directory / "m")
    )
    until(lambda: '"leading"' in master.err(), "it leads, which can be after it is ready")
    master.signal(signal.SIGTERM)
    ended = master.ended()

    assert ended.status == 0, ended
    lines = [json.loads(line) for line in ended.err.splitlines()]
    assert {"registry", "master"} <= {line.get("actor") for line in lines}
