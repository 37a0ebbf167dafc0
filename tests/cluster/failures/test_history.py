"""What tasks wrote, and how they ended: bounded while they run, and known after everybody was killed."""

from collections.abc import Callable
from typing import Any

from tests.cluster.real_cluster import Cluster, until

LINES = 400_000
PART = LINES // 20
WRITES = f"i=0; while [ $i -lt {LINES} ]; do seq $((i + 1)) $((i + {PART})); i=$((i + {PART})); sleep 0.1; done"
"""2.7 MB in some seconds."""
SAME_US = 1_100_000
"""Agent and master note the same moment; a message lies between."""


def same(now: dict[str, Any], before: dict[str, Any]) -> bool:
    """Whether two rows tell the same of a task."""
    names = ("task_id", "framework_id", "name", "state", "message", "container_id")
    times = ("launched_us", "updated_us")
    equal = all(now[name] == before[name] for name in names)
    return equal and all(abs(now[name] - before[name]) <= SAME_US for name in times)


def test_output_is_followed_across_files_and_history_outlives_everybody(make_cluster: Callable[[], Cluster]) -> None:
    cluster = make_cluster()
    bounds = {"MESOS_ACTOR_AGENT_OUTPUT_FILE_BYTES": "512KiB", "MESOS_ACTOR_AGENT_OUTPUT_FILES": "3"}
    master, agent = cluster.start_master(), cluster.start_agent(env=bounds)

    run = cluster.cli("run", "--shell", "--", f"{WRITES}; exit 3")
    lines = [int(line) for line in run.out.split()]
    assert run.status == 3
    if "not kept any more" in run.err:  # this machine is busy, and so it says
        assert lines[-1] == LINES
    else:
        assert lines == list(range(1, LINES + 1))
    (sandbox,) = (cluster.directory / "h1").glob("agent/sandboxes/*/*")
    until(lambda: (sandbox / "stdout").stat().st_size < 1 << 20, "the output is within its bound")
    assert sorted(path.name for path in sandbox.glob("std*")) == ["stderr", "stdout", "stdout.1", "stdout.2"]
    (before,) = cluster.rows("tasks")

    for process in (agent, master):
        process.kill()
    cluster.start_master()
    cluster.start_agent(env=bounds)

    until(lambda: cluster.rows("tasks"), "the new leader was told")
    (now,) = cluster.rows("tasks")
    assert same(now, before), (now, before)
    logs = cluster.cli("logs", before["task_id"])
    assert "not kept any more" in logs.err
    lines = [int(line) for line in logs.out.split()]
    head_lines = next(count for count, line in enumerate(lines) if line != count + 1)
    assert head_lines > 1_000
    kept = lines[head_lines + 1 :]  # the first after the gap may be the rest of a line
    assert kept == list(range(kept[0], LINES + 1))
    why = cluster.ok("why", before["task_id"])
    assert "ago running" in why and "Command exited with status 3" in why
