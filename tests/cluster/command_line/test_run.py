"""`mesos-actor run`: a command on the cluster behaves at the terminal as it would here."""

import resource
import signal
import subprocess
import sys

import pytest

from tests.cluster.real_cluster import H2_PORTS, LIMIT_S, Cluster, is_alive, until


def test_the_output_and_the_status_of_the_command_are_those_of_run(shared: Cluster) -> None:
    ended = shared.spawn_cli(
        "run", "--cpus", "0.1", "--", "sh", "-c", "echo to out; printf 'to err\\n\\377\\000' >&2; exit 7"
    ).ended()

    assert ended.status == 7, ended
    assert ended.out == "to out\n", ended
    assert "to err\n" in ended.err


def test_a_command_that_ends_well_gets_its_surroundings_and_says_only_where_it_ran(shared: Cluster) -> None:
    path = shared.write_file("greeting.txt", "hello")
    line = "cat greeting.txt; echo; ulimit -S -n; echo $PORT0; seq 1 200000; printf 'no newline'"
    ended = shared.cli("run", "--constraint", "rack==r2", "--ports", "1", "--uri", path, "--shell", "--", line)

    assert ended.status == 0, ended.err
    greeting, open_files, port, rest = ended.out.split("\n", 3)
    assert greeting == "hello"
    assert int(open_files) == resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    assert int(port) in H2_PORTS
    assert rest == "".join(f"{n}\n" for n in range(1, 200_001)) + "no newline"
    assert len(ended.err.splitlines()) == 1
    assert ended.err.endswith(" on h2\n")


def test_a_command_that_dies_of_a_signal_gives_128_and_the_signal(shared: Cluster) -> None:
    ended = shared.cli("run", "--cpus", "0.1", "--shell", "--", "kill -SEGV $$")

    assert ended.status == 128 + signal.SIGSEGV, ended
    assert "SIGSEGV" in ended.err.splitlines()[-1]


def test_a_program_that_is_not_there_is_told_in_one_line(shared: Cluster) -> None:
    ended = shared.cli("run", "--", "/no/such/program")

    assert ended.status == 125, ended
    assert [line for line in ended.err.splitlines() if "no such program: '/no/such/program'" in line] != []
    assert "Traceback" not in ended.err


def test_instances_are_told_apart_by_their_index(shared: Cluster) -> None:
    line = "echo $GREETING $MESOS_ACTOR_INDEX"
    ended = shared.cli("run", "--cpus", "0.1", "--instances", "3", "--env", "GREETING=a b", "--shell", "--", line)

    assert ended.status == 0, ended
    lines = sorted(line.partition("] ")[2] for line in ended.out.splitlines())
    assert lines == ["a b 0", "a b 1", "a b 2"]


def test_several_instances_end_with_the_status_of_the_one_that_failed_first(shared: Cluster) -> None:
    """The other one is killed by `run` itself, and ends by SIGTERM."""
    line = "test $MESOS_ACTOR_INDEX = 0 && exit 3; exec sleep 86406"
    options = ("--cpus", "0.1", "--instances", "2", "--max-failures", "0", "--name", "pair")
    ended = shared.cli("run", *options, "--shell", "--", line)

    assert ended.status == 3, ended
    assert ended.err.splitlines()[-2].endswith(".0 failed: Command exited with status 3")
    assert ended.err.endswith("the rest was stopped by --max-failures 0\n")


def test_a_lost_output_changes_no_exit_status(shared: Cluster) -> None:
    command = [sys.executable, "-m", "mesos_actor", "run", "--cpus", "0.1", "--", "sh", "-c", "echo x; exit 4"]
    with open("/dev/full", "w") as full:
        ended = subprocess.run(command, stdout=full, stderr=subprocess.PIPE, text=True, env=shared.environment())

    assert ended.returncode == 4, ended
    assert ended.stderr.endswith("mesos-actor: standard output: No space left on device; it was to say: x\n")


def test_many_instances_deliver_output_and_errors_among_silent_ones(shared: Cluster) -> None:
    line = "i=$MESOS_ACTOR_INDEX; case $((i % 3)) in 0) echo $i;; 1) echo $i >&2;; esac"
    ended = shared.cli("run", "--cpus", "0.1", "--mem", "16", "--instances", "90", "--shell", "--", line)

    assert ended.status == 0, ended
    for first, text in enumerate((ended.out, ended.err)):
        numbers = [int(line.split()[1]) for line in text.splitlines() if line.startswith("[")]
        assert sorted(numbers) == list(range(first, 90, 3))


def test_a_time_limit_ends_the_task(shared: Cluster) -> None:
    ended = shared.cli("run", "--time-limit", "300ms", "--", "sleep", "600")

    assert ended.status == 124, ended
    assert "time limit" in ended.err.splitlines()[-1], ended


def test_what_has_not_finished_is_named_and_runs_alone(shared: Cluster) -> None:
    words = ("run", "--cpus", "0.1", "--each", "--", "test", "b", "!=", ":::", "a", "b", "c")
    ended = shared.cli(*words)
    again = shared.cli(*words[:3], "--indexes", "1", *words[3:])

    assert ended.status == 1
    assert again.status == 1
    assert ended.err.endswith(".1 ('b') failed: Command exited with status 1\n")
    assert "1 of 3 instances have not finished; to run only these, add: --indexes 1\n" in ended.err
    assert "have not finished" not in again.err


@pytest.mark.thorough
def test_two_thousand_instances_run_as_one_batch(shared: Cluster) -> None:
    ended = shared.cli("run", "--cpus", "0.01", "--mem", "1", "--instances", "2000", "--", "true", limit_s=60)

    assert ended.status == 0, ended
    assert "2000 tasks in " in ended.err


def test_ctrl_c_ends_the_task(shared: Cluster) -> None:
    run = shared.spawn_cli("run", "--", "sh", "-c", "echo $$; exec sleep 86401")
    pid = int(until(run.out, "the task says its process id"))

    run.signal(signal.SIGINT)
    ended = run.ended()

    assert ended.status == 130, ended
    assert "interrupted" in ended.err
    assert not is_alive(pid)


@pytest.mark.parametrize("words", [("run", "--", "true"), ("submit", "--", "true"), ("status",)])
def test_no_cluster_is_told_long_before_the_timeout_and_not_blamed_on_a_key(
    shared: Cluster, words: tuple[str, ...]
) -> None:
    waiting = shared.spawn_cli(words[0], "--masters", "127.0.0.1:1", "--timeout", "600", *words[1:])
    until(lambda: waiting.err().endswith("\n"), "it says why it waits")
    waiting.signal(signal.SIGINT)

    told = "mesos-actor: no cluster runs at 127.0.0.1:1; start one with: mesos-actor start (trying for 600 s)\n"
    assert waiting.ended().status == 130
    assert waiting.err() == told


def test_run_without_a_cluster_gives_up_in_one_line(shared: Cluster) -> None:
    ended = shared.cli("run", "--masters", "127.0.0.1:1", "--timeout", "0.5", "--", "true")

    assert ended.status == 69, ended
    assert len(ended.err.splitlines()) == 1, ended
    assert "no leading master answered within 0.5 s" in ended.err and "key" not in ended.err


def test_a_script_that_was_not_sent_gets_a_hint_that_works(shared: Cluster) -> None:
    shared.write_file("hello.sh", "echo hello")
    without = shared.cli("run", "--cpus", "0.1", "--", "sh", "hello.sh")
    sent = shared.cli("run", "--cpus", "0.1", "--uri", "hello.sh", "--", "sh", "hello.sh")

    assert without.status != 0 and "send it along with --uri hello.sh" in without.err, without
    assert sent.status == 0, sent
    assert sent.out == "hello\n", sent
    assert "--uri" not in sent.err, sent


def test_every_way_to_start_work_tells_at_once_that_no_host_is_large_enough(shared: Cluster) -> None:
    task, cause = 'cpus = 1000\nshell = "true"\n', "no host has 1000 cpus: the largest has 4 cpus"
    cron = f'name = "huge-cron"\nschedule = "0 0 29 2 *"\n[[task]]\nname = "t"\n{task}'
    for words in (
        ("submit", "--cpus", "1000", "--", "true"),
        ("service", "apply", shared.write_file("huge.toml", f'name = "huge"\n{task}')),
        ("cron", "apply", shared.write_file("huge-cron.toml", cron)),
    ):
        ended = shared.cli(*words)
        shared.ok("cancel", ended.out.strip())
        assert cause in ended.err, ended
    run = shared.spawn_cli("run", "--cpus", "1000", "--", "true")
    (problem,) = until(lambda: shared.rows("problems", kind="job-unfit"), "it is a problem")
    rows = shared.json("why", problem["framework_id"])
    run.signal(signal.SIGINT)

    assert [row["reason"] for row in rows if row["kind"] == "agent"] == ["too-small", "too-small"]
    assert run.ended().status == 130
    assert run.err().count(cause) == 1


def test_a_run_that_is_killed_takes_its_task_with_it(shared: Cluster) -> None:
    run = shared.spawn_cli("run", "--", "sh", "-c", "echo $$; exec sleep 86402")
    pid = int(until(run.out, "the task says its process id"))

    run.kill()

    until(lambda: not is_alive(pid), "the task has ended")


def test_run_ends_when_nobody_reads_its_output(shared: Cluster) -> None:
    line = f"{sys.executable} -m mesos_actor run -- yes | head -1; echo ${{PIPESTATUS[0]}}"
    done = subprocess.run(
        ["bash", "-c", line], env=shared.environment(), capture_output=True, text=True, timeout=LIMIT_S, check=True
    )

    assert done.stdout == f"y\n{128 + signal.SIGPIPE}\n"
    assert "Traceback" not in done.stderr
    assert len(done.stderr.splitlines()) == 1, done.stderr
    task_id = done.stderr.split()[1]
    assert [row["state"] for row in shared.rows("tasks", task_id=task_id)] == ["KILLED"]
