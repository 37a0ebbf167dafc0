"""What commands print with `--json` is what protocol/rows/ declares, and so what the reference says."""

from typing import Any, get_args, get_type_hints

import msgspec

from mesos_actor.protocol.rows.explanations import Explanation
from scripts.generate.pages.json_rows import PRINTED
from tests.cluster.real_cluster import Cluster, until

EXPLANATIONS = {get_args(get_type_hints(row)["kind"])[0]: row for row in get_args(Explanation)}

POOL = """
name = "small"
resources = "cpus:1;mem:1GiB"
max = 1
commands = { launch = "true", terminate = "true" }
"""
CRON = """
name = "daily"
schedule = "@daily"
task = [{ name = "nothing", shell = "true" }]
"""


def assert_conforms(printed: Any, declared: Any) -> None:
    """The conversion refuses a missing key and a wrong type, and drops a key that is not declared."""
    assert printed
    assert msgspec.convert(printed, declared) == printed


def test_real_answers_have_the_declared_keys_and_types(bare: Cluster) -> None:
    bare.start_master()
    bare.start_agent()
    bare.ok("wait", bare.batch("ended", shell="true", group="brief"))
    bare.batch("live", shell="sleep 600")
    host = bare.until_task("t.0", "RUNNING")["agent_id"]
    bare.ok("quota", "set", "eng", "--limit", "cpus:1.5")
    bare.ok("time-limit", "set", "--role", "eng", "--max", "1h")
    bare.ok("hold", "live")
    bare.ok("drain", host, "--deadline", "1h", "--reason", "a new disk")
    pool = bare.directory / "pool.toml"
    pool.write_text(POOL)
    bare.ok("pool", "apply", str(pool))
    bare.batch("waiting", shell="true", group="later")
    until(lambda: bare.json("pool", "demand"), "the waiting job's demand is known")
    until(lambda: any(job["finished"] for job in bare.json("history", "jobs")), "the history has the task")

    # No offer lasts here. mypy checks the one place that makes their rows.
    for command in PRINTED.keys() - {"why JOB", "offers", "submit FILE", "apply FILE", "wait JOB", "cron backfill"}:
        assert_conforms(bare.json(*command.replace("JOB", "live").split()), PRINTED[command])
    assert_conforms(bare.json("show", "ended"), PRINTED["show JOB"])
    assert_conforms(bare.json("wait", "ended"), PRINTED["wait JOB"])
    assert_conforms(msgspec.json.decode(bare.ok("submit", "--json", "--hold", "--", "true")), PRINTED["submit FILE"])
    assert_conforms(bare.json("apply", str(pool)), PRINTED["apply FILE"])
    assert_conforms(bare.json("tasks", "ended"), PRINTED["tasks"])
    cron = bare.directory / "cron.toml"
    cron.write_text(CRON)
    bare.ok("apply", str(cron))
    assert_conforms(bare.json("cron", "backfill", "daily", "--since", "3d", "--dry-run"), PRINTED["cron backfill"])

    explanations = [row for subject in ("live", "ended", "t.0", host) for row in bare.json("why", subject)]
    assert {row["kind"] for row in explanations} == {"framework", "agent", "task", "host", "holder"}
    for row in explanations:
        assert_conforms(row, EXPLANATIONS[row["kind"]])
