"""Real agents hand a checkpoint folder from one attempt to the next."""

from pathlib import Path

from tests.cluster.real_cluster import Cluster, until

COUNT = 'echo "at $(cat out/step 2>/dev/null || echo 0)" >>{seen}; echo 90 >out/step; '


def lines_of(seen: Path) -> list[str]:
    return seen.read_text().splitlines() if seen.exists() else []


def test_a_preempted_task_goes_on_where_it_was_and_its_folder_is_fetched(cluster: Cluster, tmp_path: Path) -> None:
    seen = tmp_path / "seen"
    (host,) = cluster.rows("agents")
    whole_host = ("--cpus", str(host["resources"]["cpus"]))
    line = COUNT.format(seen=seen) + f'test "$MESOS_ACTOR_RESTART_COUNT" || {{ echo saved >>{seen}; sleep 600; }}'
    options = ("--checkpoint", "out", "--output-file", f"out={tmp_path}/fetched", "--preemptible", *whole_host)
    job = cluster.submit(*options, "--shell", "--", line)
    until(lambda: "saved" in lines_of(seen), "the first attempt has saved")

    cluster.ok("run", "--priority", "10", *whole_host, "--", "true")
    cluster.ok("wait", job)

    assert lines_of(seen) == ["at 0", "saved", "at 90"]
    assert (tmp_path / "fetched/step").read_text() == "90\n"


def test_after_a_drain_each_rank_finds_the_files_of_all_ranks(cluster: Cluster, tmp_path: Path) -> None:
    cluster.start_agent("h2")
    seen = tmp_path / "seen"
    line = (
        f'found=$(stat -c %n:%Y out/* 2>/dev/null); touch -d @1000 out/shard$RANK; echo "finds" $found >>{seen}; '
        'test "$found" || sleep 600'
    )
    options = ("--gang", "--instances", "2", "--constraint", "hostname:UNIQUE", "--checkpoint", "out")
    job = cluster.submit(*options, "--shell", "--", line)
    until(lambda: len(lines_of(seen)) == 2, "both ranks have saved")

    cluster.start_agent("h3")
    cluster.ok("drain", "h1")
    cluster.ok("wait", job)

    assert lines_of(seen)[2:] == ["finds out/shard0:1000 out/shard1:1000"] * 2


def test_what_one_rank_has_rotated_away_does_not_come_back_from_another_host(cluster: Cluster, tmp_path: Path) -> None:
    cluster.start_agent("h2")
    seen = tmp_path / "seen"
    line = (
        f"run=${{MESOS_ACTOR_RESTART_COUNT:-0}}; test $run = 2 && {{ echo out/*/* >>{seen}; exit 0; }}; "
        "test $RANK = 0 || exec sleep 600; rm -rf out/step*; mkdir out/step$run; echo >out/step$run/model; exit 75"
    )
    options = ("--gang", "--instances", "2", "--constraint", "hostname:UNIQUE", "--requeues", "2")

    cluster.ok("wait", cluster.submit(*options, "--checkpoint", "out", "--shell", "--", line))

    assert lines_of(seen) == ["out/step1/model"] * 2


def test_a_rerun_inherits_the_folder_unless_it_starts_from_scratch(cluster: Cluster, tmp_path: Path) -> None:
    seen = tmp_path / "seen"
    job = cluster.submit("--checkpoint", "out", "--shell", "--", COUNT.format(seen=seen) + "exit 1")

    for options in ((), ("--from-scratch",), ()):
        assert cluster.cli("wait", job).status == 1
        job = cluster.submit("--again", job, *options)
    cluster.cli("wait", job)

    assert lines_of(seen) == ["at 0", "at 90", "at 0", "at 90"]
