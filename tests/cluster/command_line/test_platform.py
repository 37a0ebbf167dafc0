"""A member of a team runs examples/platform with its real programs, as two environments."""

import json
import shutil
import subprocess
import sys
from urllib.request import urlopen

import pytest

from mesos_actor.runtime.local_processes import free_ports
from tests.cluster.members import UNIX_USER, can_have_members, invite
from tests.cluster.real_cluster import LIMIT_S, ROOT, Cluster, until

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not can_have_members(), reason="needs root, and a Python that other users can run"),
    pytest.mark.skipif(
        not all(map(shutil.which, ("pg_ctlcluster", "redis-server"))), reason="needs PostgreSQL and Redis"
    ),
]
DAYS = ("2026-11-01", "2026-11-02", "2026-11-03")


def query(cluster, role, statement):
    return cluster.ok("exec", f"db.{role}", "--", "psql", "--csv", "--tuples-only", "--command", statement).split()


def request(cluster, role, sale=None):
    endpoint, *_ = cluster.json("endpoints", f"api.{role}")
    with urlopen(f"http://{endpoint['address']}", sale and json.dumps(sale).encode(), LIMIT_S) as answer:
        return json.load(answer)


def test_two_environments_get_their_own_totals_through_a_failed_step_and_the_removal_of_a_host(bare: Cluster) -> None:
    shutil.copytree(ROOT / "examples/platform", bare.directory, dirs_exist_ok=True)
    ports = ",".join(f"{port}-{port}" for port in sorted(free_ports(10)))
    bare.start_master()
    bare.start_agent("stores", resources=f"cpus:4;mem:4096;disk:2048;ports:[{ports}]")
    operator = bare.environment()
    bare.ok("access", "set", "@data", "--members", "alice", "--roles", "staging,prod", "--users", UNIX_USER)
    bare.user_env = invite(bare, "alice")

    for role, servers in (("staging", 1), ("prod", 2)):
        set_secret = [sys.executable, "-m", "mesos_actor", "secret", "set", "password", "--role", role]
        subprocess.run(set_secret, input=f"password-of-{role}", text=True, env=bare.environment(), check=True)
        deployed = bare.cli(
            "apply", "jobs", "--role", role, "--var", f"servers={servers}", "--prune", limit_s=3 * LIMIT_S
        )
        assert deployed.status == 0, deployed
        assert len(bare.json("endpoints", f"api.{role}")) == servers

    request(bare, "staging", {"day": DAYS[0], "product": "cocoa", "cents": 1})
    sales = [(day, "tea", cents) for day in DAYS for cents in (1, 20, 300, 4_000)] + [(DAYS[2], "juice", 7)]
    for day, product, cents in sales:
        request(bare, "prod", {"day": day, "product": product, "cents": cents})
    for role, count in (("staging", 1), ("prod", len(sales))):
        until(
            lambda role=role, count=count: query(bare, role, "SELECT count(*) FROM sales") == [str(count)], "the sales"
        )

    # Only the host `steps` runs the backfill. The unknown product makes the last step of the last night fail.
    bare.start_agent("steps", resources="cpus:2;mem:2048", env=operator)
    assert bare.cli("cordon", "stores", env=operator).status == 0
    backfill = ("cron", "backfill", "nightly.prod", "--since", "2026-11-02", "--until", "2026-11-04")
    assert bare.cli(*backfill, "--max-running", "2", "--wait", limit_s=3 * LIMIT_S).status == 1
    assert "juice" in bare.cli("logs", "nightly.prod", "--failed", "--since", "1d").err
    assert request(bare, "prod") == [[day, "tea", 4_321] for day in DAYS[:2]]

    assert bare.cli("uncordon", "stores", env=operator).status == 0
    assert bare.cli("drain", "steps", "--mark-gone", "--watch", env=operator).status == 0
    query(bare, "prod", "INSERT INTO products VALUES ('juice')")
    query(bare, "prod", "DELETE FROM sales")  # so the totals can come only from the files of the first attempt
    bare.ok("wait", bare.submit("--again", "nightly.prod"))
    bare.ok("cron", "backfill", "nightly.staging", "2026-11-02", "--wait")

    totals = "SELECT * FROM totals ORDER BY day, product"
    assert query(bare, "prod", totals) == [
        f"{DAYS[0]},tea,4321",
        f"{DAYS[1]},tea,4321",
        f"{DAYS[2]},juice,7",
        f"{DAYS[2]},tea,4321",
    ]
    assert query(bare, "staging", totals) == [f"{DAYS[0]},cocoa,1"]
