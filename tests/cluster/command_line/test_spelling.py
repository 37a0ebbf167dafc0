"""What one command prints, the others take, and all of them use the same words for it."""

import re

import pytest

from tests.cluster.members import invite
from tests.cluster.real_cluster import Cluster, until

SMALL = ("--cpus", "0.1", "--mem", "16")
GROUP = '[[task]]\nname = "t"\nshell = "true"\n'
FILES = {
    "service": 'name = "web"\ncpus = 0.1\nshell = "exec sleep 555"\n',
    "cron job": f'name = "night"\nschedule = "0 0 29 2 *"\n{GROUP}mem = 555\n',
    "pool": 'name = "p"\nresources = "cpus:1;mem:9"\nmax = 0\n[commands]\nlaunch = ": 555"\nterminate = ":"\n',
}
INTERNAL = re.compile(
    r"subscribed|output_marker|term \d|\w\[\d+\]|\b(mem|disk):[\d.]+(?![\d.MGT])|RUNNING|FINISHED|FAILED|is active"
)


@pytest.fixture
def cluster(bare: Cluster) -> Cluster:
    bare.start_master()
    bare.start_agent()
    return bare


@pytest.mark.parametrize("kind", FILES)
def test_apply_tells_a_person_what_it_did_and_a_pipe_the_number(cluster: Cluster, kind: str) -> None:
    file = cluster.write_file("file.toml", FILES[kind])
    assert cluster.in_terminal("apply", file).out.strip().startswith(f"created the {kind} ")
    assert re.fullmatch(f"the {kind} .* is unchanged[^;]*(;mem:9MiB)?", cluster.in_terminal("apply", file).out.strip())

    cluster.write_file("file.toml", FILES[kind].replace("555", "556"))
    assert cluster.in_terminal("apply", file).out.strip().startswith(f"changed the {kind} ")
    assert kind == "pool" or cluster.ok("apply", file) == "0\n"


def test_apply_says_that_an_unchanged_file_retries_failed_instances(cluster: Cluster) -> None:
    file = cluster.write_file("web.toml", 'name = "web"\nshell = "false"\nbackoff = "1h"\nbackoff_max = "1h"\n')
    cluster.ok("apply", file)
    until(lambda: cluster.json("service", "list")[0]["copies"][0]["failures"] == 2, "the instance waits")

    assert (
        cluster.in_terminal("apply", file)
        .out.strip()
        .endswith("is unchanged; its failed instances are tried again now")
    )


def test_printed_names_and_numbers_can_be_typed_and_no_view_has_internal_words(cluster: Cluster) -> None:
    number = cluster.ok("submit", "--name", "fit", *SMALL, "--stdout", "out", "--", "false").strip()
    assert cluster.cli("wait", number).out == "0 failed: fit.0: Command exited with status 1\n"
    until(lambda: cluster.json("history", "--job", number, "--state", "failed"), "the history has the task")

    of_job = ("show", "why", "tasks", "events --job", "history --job", "history --framework")
    lines = [f"{command} {number}" for command in of_job]
    lines += [f"{command} {name}" for command in ("show", "why", "trace") for name in ("fit.0", "0.0")]
    for line in (*lines, "history --task fit.0", "events --task fit.0", "history --job other,0", "jobs", "events"):
        printed = cluster.ok(*line.split())
        assert "fit.0" in printed and not INTERNAL.search(printed), (line, printed)

    for line in ("status", "hosts -o wide", "logs fit.0", "history jobs --job 0 --json", "files ls 0.0"):
        assert not INTERNAL.search(cluster.ok(*line.split())), line


def test_files_name_other_jobs_by_their_numbers(cluster: Cluster) -> None:
    first = cluster.ok("submit", "--hold", "--", "true").strip()
    texts = {
        "later": f'name = "later"\nafter = ["{first}:ended"]\n{GROUP}',
        "child": f'name = "child"\nparent = "{first}"\nhold = true\n{GROUP}',
        "web": f'parent = "{first}"\n{FILES["service"]}',
    }
    numbers = [cluster.ok("apply", cluster.write_file(f"{name}.toml", text)).strip() for name, text in texts.items()]
    until(lambda: cluster.json("service", "list")[0]["state"] == "running", "the service runs")
    assert "web.0 retires" in cluster.ok("service", "retire", f"{numbers[2]}.0")
    cluster.ok("cancel", first)

    ends = sorted(line.partition(":")[0] for line in cluster.cli("wait", *numbers).out.splitlines())
    assert ends == ["1 finished", "2 cancelled", "3 cancelled"]


def test_an_instance_is_never_taken_for_that_of_a_job_with_the_same_name(cluster: Cluster) -> None:
    words = ("submit", "--name", "sweep", *SMALL, "--instances", "2")
    cluster.ok("access", "set", "bob", "--users", ":agent", "--rights", "all")
    assert cluster.cli(*words, "--", "sleep", "600", env=invite(cluster, "bob")).out == "0\n"
    cluster.until_task("sweep.1", "RUNNING")

    cluster.ok(*words, "--hold", "--", "true")
    assert cluster.ok("cancel", "sweep.1") == "sweep (1): sweep.1 is not run any more\n"
    assert "sweep (1) has started no task 'sweep.0'" in cluster.cli("show", "sweep.0").err

    cluster.ok(*words, "--hold", "--", "true")
    assert "say which: 1.0, 2.0" in cluster.cli("cancel", "sweep.0").err
    assert cluster.ok("cancel", "2.0") == "sweep (2): sweep.0 is not run any more\n"


def test_a_number_that_is_also_another_jobs_name_is_refused_with_and_without_an_index(cluster: Cluster) -> None:
    for name in ("sweep", "0"):
        cluster.ok("submit", "--name", name, *SMALL, "--instances", "2", "--hold", "--", "true")
    sweep = cluster.json("show", "sweep")["job"]["framework_id"]

    assert f"{sweep} for sweep (0)" in cluster.cli("show", "0").err
    assert f"{sweep}.1 for sweep (0)" in cluster.cli("cancel", "0.1").err
    assert cluster.ok("cancel", f"{sweep}.1") == "sweep (0): sweep.1 is not run any more\n"
    assert cluster.ok("cancel", "1.1") == "0 (1): 0.1 is not run any more\n"


def test_an_instance_that_a_rerun_has_left_out_is_found_in_the_batch_before(cluster: Cluster) -> None:
    options = ("--name", "sweep", *SMALL, "--max-running", "1", "--each", "--shell")
    cluster.cli("wait", cluster.ok("submit", *options, "--", "exit {}", ":::", "0", "1").strip())
    cluster.cli("wait", cluster.ok("submit", "--again", "sweep").strip())

    assert [cluster.json("show", name)["job"]["number"] for name in ("sweep.0", "sweep.1")] == [0, 1]
