"""A member sends her repository, gets memory for her cpus, hears of the end, and serves a model."""

import json
import os
import shutil
import subprocess
import sys
from http.client import HTTPConnection

from mesos_actor.protocol.ids import id_number
from mesos_actor.runtime.local_processes import free_ports
from tests.cluster.members import become_member
from tests.cluster.real_cluster import Cluster, until
from tests.patience import PATIENCE_S
from tests.structure.sources import ROOT

PROGRAM = """
import mesos_actor
with mesos_actor.Commands(name="python", workdir="repo", notify="ann") as commands:
    commands.start("grep new conf").done.result().check()
"""
KEYS = 'workdir = "repo"\ncpus = 0.1\n'


def test_every_kind_of_job_starts_in_its_folder_and_tells_of_its_end(bare: Cluster) -> None:
    inbox = bare.directory / "inbox"
    inbox.touch()
    mailer = bare.directory / "mailer"
    mailer.write_text(f'#!/bin/sh\necho "$MESOS_ACTOR_JOB_NAME $MESOS_ACTOR_JOB_STATE $3" >>{inbox}\n')
    mailer.chmod(0o755)
    bare.start_master(env={"MESOS_ACTOR_MAIL_PROGRAM": str(mailer)})
    bare.start_agent()
    become_member(bare)
    repo = bare.directory / "repo"
    repo.mkdir()
    (repo / "conf").write_text("old")
    (repo / "weights").write_bytes(os.urandom(5 << 20))
    options = ("--workdir", "repo", "--notify", "ann")

    assert bare.ok("run", "--name", "run", *options, "--", "wc", "-c", "weights").split() == ["5242880", "weights"]

    job = bare.submit("--name", "batch", "--hold", *options, "--", "grep", "new", "conf")
    (repo / "conf").write_text("new")
    bare.ok("release", job)
    assert bare.cli("wait", job).status == 1
    assert bare.cli("wait", bare.ok("submit", "--again", job).strip()).status == 1
    bare.ok("wait", bare.ok("submit", "--again", job, "--workdir", "repo").strip())

    bare.ok(
        "apply", "--wait", bare.write_file("web.toml", f'name = "web"\nnotify = "ann"\nshell = "sleep 999"\n{KEYS}')
    )
    assert bare.ok("exec", "web", "--", "cat", "conf") == "new"
    bare.ok("service", "remove", "web")

    cron = 'name = "cron"\nnotify = "ann"\nnotify_every_run = true\nschedule = "@yearly"\n'
    cron += f'[[task]]\nname = "t"\nshell = "grep new conf"\n{KEYS}'
    bare.ok("apply", bare.write_file("cron.toml", cron))
    bare.ok("cron", "trigger", "cron")
    assert bare.spawn_program("python", [sys.executable, "-c", PROGRAM], None).ended().status == 0

    ends = [
        "batch failed",
        "batch failed",
        "batch finished",
        "cron finished",
        "python finished",
        "run finished",
        "web cancelled",
    ]
    until(lambda: inbox.read_text().count("\n") >= len(ends), "all notices arrive")
    assert sorted(inbox.read_text().splitlines()) == [f"{end} ann" for end in ends]
    event = json.loads(bare.ok("events", "--json", "--kind", "job-removed", "--job", job))
    assert event["job_name"] == "batch"
    assert event["job_state"] == "failed"
    assert event["job_number"] == id_number(job)
    assert event["job_owner"] == bare.framework(job)["principal"]


def test_files_commands_and_calls_get_the_memory_that_submit_gives(bare: Cluster) -> None:
    bare.start_master()
    bare.start_agent(resources="cpus:8;mem:32GiB")
    group = '[[task]]\nname = "t"\nshell = "true"\n'
    cron = bare.write_file("c.toml", f'name = "c"\nschedule = "@yearly"\n{group}')
    program = (
        "from mesos_actor import ClusterExecutor, Commands\n"
        "with Commands() as commands: commands.start('true').done.result().check()\n"
        "with ClusterExecutor(lane=False) as pool: pool.submit(int).result()\n"
    )

    bare.ok("wait", bare.ok("apply", bare.write_file("b.toml", f'name = "b"\n{group}')).strip())
    bare.ok("apply", cron)
    bare.ok("cron", "trigger", "c")
    subprocess.run([sys.executable, "-c", program], env=bare.environment(), check=True, timeout=60)
    service = bare.write_file("s.toml", 'name = "s"\nshell = "exec sleep 1000"\n')
    assert "each instance gets 128 MiB" in bare.ok("apply", "--json", service)
    until(lambda: len(bare.rows("tasks")) == 5, "all have a task")

    assert sorted(task["resources"]["mem"] for task in bare.rows("tasks")) == [128, 4_096 - 64, 4_096, 4_096, 4_096]
    bare.start_agent("h2", resources="cpus:8;mem:8GiB")
    assert '"unchanged"' in bare.ok("apply", "--json", cron)


def test_memory_follows_the_cpus_and_what_cannot_work_is_refused(bare: Cluster) -> None:
    bare.start_master()
    bare.start_agent(resources="cpus:8;mem:32GiB")
    become_member(bare)

    for options in (["--mem", "200"], ["--cpus", "4"], ["--cpus", "0.01"]):
        bare.ok("run", *options, "--", "true")
    bare.ok("wait", bare.ok("submit", "--", "true").strip())

    assert sorted(task["resources"]["mem"] for task in bare.rows("tasks")) == [128, 200, 4_096, 16_384]
    assert "--mail-program" in bare.cli("submit", "--notify", "ann", "--", "true").err
    assert "addresses" in bare.cli("run", "--notify", "a b", "--", "true").err
    assert "starts in its workdir" in bare.cli("run", "--workdir", ".", "--cwd", "/srv", "--", "true").err


def test_a_run_that_waits_says_if_its_memory_is_only_the_default(bare: Cluster) -> None:
    bare.start_master()
    bare.start_agent(resources="cpus:8;mem:32GiB")
    become_member(bare)
    bare.ok("submit", "--name", "large", "--mem", "30GiB", "--", "sleep", "1000")
    until(lambda: bare.rows("tasks"), "the memory is taken")

    runs = [bare.spawn_cli("run", *options, "--", "true") for options in ([], ["--mem", "4GiB"])]
    until(lambda: all("place " in run.err() for run in runs), "both wait")
    bare.ok("cancel", "large")

    by_default, by_choice = (run.ended().err for run in runs)
    assert by_default.count("4,096 MiB of memory, the default for its cpus") == 1
    assert "--mem" not in by_choice


def test_the_example_serves_a_model_from_zero_instances(bare: Cluster) -> None:
    ports = sorted(free_ports(4))
    bare.start_master()
    bare.start_agent(resources=f"cpus:3;mem:8192;disk:4096;ports:[{','.join(f'{port}-{port}' for port in ports)}]")
    become_member(bare)
    shutil.copy(ROOT / "examples/serving/front.py", bare.directory)
    # A file server stands in for the model, which the release check runs.
    server = "import os, http.server as s; s.test(s.SimpleHTTPRequestHandler, port=int(os.environ['PORT0']), bind='0')"
    bare.write_file("model.py", server)
    text = (ROOT / "examples/serving/serving.toml").read_text().replace("31999", str(ports[-1])).replace("20s", "1s")
    text = text.replace('packages = ["requirements.txt"]', "")

    def instances() -> int:
        return int(bare.rows("frameworks", name="model")[0]["progress"]["wanted"])

    bare.ok("apply", "--wait", bare.write_file("serving.toml", text))
    assert instances() == 0

    connections = [HTTPConnection("127.0.0.1", ports[-1], timeout=PATIENCE_S) for _ in range(3)]
    for connection in connections:
        connection.connect()
    until(lambda: instances() == 2, "the model scales up")
    for connection in connections:
        connection.request("GET", "/model.py")
        assert connection.getresponse().read() == server.encode()
    until(lambda: instances() == 0, "the model scales to zero")
