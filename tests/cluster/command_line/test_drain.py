"""Drains and removals of hosts by the command line."""

import json

from tests.cluster.members import become_member
from tests.cluster.real_cluster import Cluster, until


def test_an_instance_stays_until_another_host_has_replaced_it(bare: Cluster) -> None:
    bare.start_master()
    bare.start_agent("h1")
    spec = {"name": "web", "command": ["sleep", "86400"], "cpus": 0.1, "update": {"healthy_after": "200ms"}}
    patient = ("--timeout", "60")
    bare.ok("service", "apply", bare.write_file("web.json", json.dumps(spec)), "--wait", *patient)

    bare.ok("drain", "h1", "--reason", "new disk", *patient)
    assert "draining (new disk) and has 1 task\n" in bare.ok("why", "h1", *patient)
    assert "job web (" in bare.ok("why", "web", *patient)
    bare.start_agent("h2")

    assert bare.ok("drain", "h1", "--watch", *patient).endswith(": drained\n")
    event = json.loads(bare.ok("events", "--kind", "task-killed", "--host", "h1", "--json", *patient))
    assert event["cause"].startswith("its job asked for it during a drain")


def test_the_watch_of_a_drain_outlasts_an_outage_that_is_longer_than_its_timeout(bare: Cluster) -> None:
    bare.start_master()
    bare.start_agent("h1")
    end = bare.write_file("end", "")
    bare.batch("work", shell=f"until [ -s {end} ]; do sleep 0.1; done")
    bare.until_task("t.0", "RUNNING")
    watch = bare.spawn_cli("drain", "h1", "--deadline", "1h", "--watch", "--timeout", "5")
    until(lambda: "1 task left" in watch.out(), "the watch has begun")

    bare.master.kill()
    until(lambda: "still trying" in watch.err(), "a query has timed out")
    bare.master.start()
    bare.write_file("end", "now")

    ended = watch.ended()
    assert ended.status == 0, ended
    assert ended.out.endswith("h1: drained\n")


def as_operator(cluster: Cluster, *arguments: str) -> str:
    """Return what the command has printed on both streams."""
    members_env = cluster.user_env
    cluster.user_env = {}
    ended = cluster.cli(*arguments, "--timeout", "60")
    cluster.user_env = members_env
    return ended.out + ended.err


def test_a_members_results_are_saved_by_a_drain_and_made_again_after_a_loss(bare: Cluster) -> None:
    bare.start_master()
    bare.start_agent("h1")
    hosts_env = bare.environment()
    become_member(bare)
    out = bare.directory / "out"

    def finish(name: str) -> None:
        script = "mkdir -p r/deep r/empty; seq 100000 >r/deep/numbers; seq 50000; touch scratch"
        options = ("--name", name, "--instances", "2", "--output-file", f"r={out}/{name}%a")
        job = bare.submit(*options, "--shell", "--", script)
        until(lambda: bare.framework(job).get("outcome") == "finished", "the batch's end")

    finish("saved")
    assert "and marked gone" in as_operator(bare, "drain", "h1", "--mark-gone", "--watch")
    assert bare.json("hosts") == []
    assert bare.ok("logs", "saved.1", "--tail", "2") == "49999\n50000\n"
    assert [row["name"] for row in bare.json("files", "ls", "saved.0")] == ["r", "scratch", "stderr", "stdout"]
    assert "every instance has finished" in bare.cli("submit", "--again", "saved").err
    bare.ok("wait", "saved")

    bare.start_agent("h2", env=hosts_env)
    finish("lost")
    assert "--lose results" in as_operator(bare, "gone", "h2")
    assert "is gone" in as_operator(bare, "gone", "h2", "--lose", "results")
    waited = bare.cli("wait", "lost")
    assert waited.status == 74 and "the masters have no copy" in waited.err and "--again" in waited.err
    assert "those of 2 instances" in bare.ok("show", "lost")

    bare.start_agent("h3", env=hosts_env)
    bare.ok("wait", bare.ok("submit", "--again", "lost").strip())
    for name in ("saved0", "saved1", "lost0", "lost1"):
        assert (out / name / "deep/numbers").read_text().split() == [str(n + 1) for n in range(100_000)]
        assert (out / name / "empty").is_dir()


def test_a_drain_saves_what_a_sweep_has_made_and_names_the_job_that_is_in_the_way(bare: Cluster) -> None:
    bare.start_master()
    bare.start_agent("h1")
    code = bare.directory / "code"
    (code / "data").mkdir(parents=True)
    (code / "data/input").write_text("sent")
    script = "echo {} >data/loss; seq 100000"
    bare.ok(
        "wait", bare.submit("--name", "sweep", "--workdir", str(code), "--each", "--shell", "--", script, ":::", "7")
    )
    bare.ok("wait", bare.submit("--name", "huge", "--", "truncate", "-s", "20G", "scratch"))

    assert "20.0 GiB are needed" in as_operator(bare, "drain", "h1", "--mark-gone", "--watch")
    bare.ok("files", "delete", "huge")
    until(lambda: bare.json("hosts") == [], "the host's removal")

    assert bare.ok("files", "cat", "sweep.0", "data/loss") == "7\n"
    assert [row["name"] for row in bare.json("files", "ls", "sweep.0", "data")] == ["loss"]
    assert bare.ok("files", "cat", "sweep.0", "stdout").split() == [str(n + 1) for n in range(100_000)]
    assert "of 1 on the masters" in bare.ok("files", "delete", "sweep")
    assert bare.cli("files", "cat", "sweep.0", "data/loss").status


def test_a_task_that_exits_at_a_drains_warning_runs_again(bare: Cluster) -> None:
    bare.start_master()
    bare.start_agent("h1")
    script = "trap 'echo warned; exit 3' USR1; echo ready; while :; do sleep 0.1; done"
    bare.ok("submit", "--name", "sim", "--time-limit", "4h", "--warn-before", "1h", "--", "bash", "-c", script)
    until(lambda: "ready" in bare.cli("logs", "sim").out, "the trap")

    bare.ok("drain", "h1", "--deadline", "1h", "--watch")
    assert "warned" in bare.ok("logs", "sim")
    bare.ok("uncordon", "h1")
    until(lambda: bare.rows("tasks", state="RUNNING"), "the next attempt")
