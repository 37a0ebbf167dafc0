"""Every way of reading gives a task's own output, also if the task has written that directly to a shared folder."""

import shutil

import pytest

from tests.cluster.real_cluster import Cluster, until

SCRIPT = "echo out; echo Error $((6 * 7)) >&2; exit 3"


@pytest.mark.parametrize("is_shared", [True, False])
@pytest.mark.parametrize("errors", ["out/log", "out/errors"])
def test_all_readers_agree(cluster: Cluster, errors: str, is_shared: bool) -> None:
    job = cluster.submit("--hold", "--stdout", "out/log", "--stderr", errors, "--shell", "--", SCRIPT)
    if not is_shared:
        shutil.rmtree(cluster.directory / "out")
    cluster.ok("release", job)

    for options in (["-f"], [], ["--tail", "2"]):
        printed = cluster.cli("logs", *options, job)
        assert printed.out + printed.err == "out\nError 42\n"
    assert "Error 42" in cluster.cli("wait", "--output-dir", "copy", job).err
    cluster.ok("files", "cp", job, "stdout", "copied")

    output = "out\nError 42\n" if errors == "out/log" else "out\n"
    assert [(cluster.directory / name).read_text() for name in ("copy/log", "copied")] == [output, output]


def test_output_that_was_replaced_is_not_vouched_for(cluster: Cluster) -> None:
    first = cluster.submit("--stdout", "log", "--", "echo", "first")
    second = cluster.submit("--after", first, "--stdout", "log", "--", "echo", "second")
    cluster.ok("wait", second)

    assert cluster.cli("wait", first).status == cluster.cli("wait", "--output-dir", "copy", first).status == 74
    assert "is another one" in cluster.cli("logs", first).err

    cluster.write_file("log", "mine")
    assert cluster.cli("wait", second).status == 74
    assert "will replace" in cluster.cli("submit", "--stdout", "log", "--", "true").err


def test_each_task_of_a_reused_container_has_its_own_note(cluster: Cluster) -> None:
    job = cluster.submit("--max-running", "1", "--stdout", "out/{}", "--each", "--", "echo", ":::", *"abcdef")
    cluster.ok("wait", job)

    assert cluster.ok("logs", job).split()[1::2] == list("abcdef")


def test_a_warning_is_told_once_and_is_in_no_file(cluster: Cluster) -> None:
    script = ["--shell", "--", "echo no home >.warnings; echo own >&2"]
    job = cluster.submit("--output-file", "stderr=fetched", *script)

    for words in (["wait", job], ["logs", job], ["run", "--stderr", "saved", *script]):
        assert cluster.cli(*words).err.count(": no home") == 1
    assert [(cluster.directory / name).read_text() for name in ("fetched", "saved")] == ["own\n", "own\n"]


def test_the_warning_of_a_silent_task_is_told(cluster: Cluster) -> None:
    script = "test {} != 0 || echo no home >.warnings"
    ended = cluster.cli("run", "--shell", "--each", "--", script, ":::", *map(str, range(65)))  # too many to follow

    assert ": no home" in ended.err


def test_a_stream_that_its_task_has_written_directly_waits_for_no_fetch(cluster: Cluster) -> None:
    direct = cluster.submit("--stdout", "direct.log", "--", "echo", "42")
    fetched = cluster.submit("--output-file", "stdout=fetched.log", "--", "echo", "42")
    until(lambda: all(cluster.framework(job).get("outcome") for job in (direct, fetched)), "the batches' ends")

    until(lambda: "not fetched" not in cluster.ok("show", direct), "the agent has seen the receipt")
    assert "not fetched" in cluster.ok("show", fetched)


def test_a_declared_log_stays_whole_while_the_other_is_rotated(cluster: Cluster) -> None:
    script = "seq 200000; seq 200000 >&2; until test -e .stderr.layout; do sleep 0.1; done"
    job = cluster.submit("--output-limit", "64KiB:2", "--output-file", "stdout=whole", "--shell", "--", script)
    cluster.ok("wait", job)

    assert (cluster.directory / "whole").read_text().split() == [str(n + 1) for n in range(200_000)]
    assert cluster.cli("files", "cp", job, "stderr", "cut").status == 1


@pytest.mark.parametrize("options", [("--array", "0-64"), ("--array", "0", "--stderr", "/dev/null")])
def test_run_loses_no_output_where_the_task_cannot_wait_for_it(cluster: Cluster, options: tuple[str, ...]) -> None:
    # The pause gives the agent the time to rotate, which would leave a quarter of the disk to the stream.
    script = 'test "$MESOS_ACTOR_INDEX" != 0 || { seq 200000; sleep 3; test ! -e .stdout.layout; }'
    cluster.ok("run", *options, "--disk", "2MiB", "--stdout", "out/%a", "--shell", "--", script)

    assert (cluster.directory / "out/0").read_text().split() == [str(n + 1) for n in range(200_000)]


def test_reruns_keep_the_output_of_the_failed_attempts(cluster: Cluster) -> None:
    options = ("--name", "fit", "--stdout", "log", "--shell", "--")
    job = cluster.submit(*options, "echo first; exit 3")
    for line in ("echo second; exit 3", "echo third"):
        assert cluster.cli("wait", job).status == 1
        cluster.submit("--again", job, *options, line)
    cluster.ok("wait", job)

    assert (cluster.directory / "log").read_text() == "third\n"
    assert [line.split()[-1] for line in cluster.ok("logs", "--failed", job).splitlines()] == ["first", "second"]
