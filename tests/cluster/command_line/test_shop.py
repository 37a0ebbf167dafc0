"""A member of a team runs examples/shop with its real programs, loses the database's host, and restores the backup."""

import os
import shutil
import ssl
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import urlopen

import pytest

from mesos_actor.runtime.local_processes import free_ports
from tests.cluster.members import UNIX_USER, become_member, can_have_members
from tests.cluster.real_cluster import LIMIT_S, ROOT, Cluster, until

HAS_PROGRAMS = all(map(shutil.which, ("/usr/sbin/nginx", "pg_ctlcluster", "restic", "openssl")))
pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not can_have_members(), reason="needs root, and a Python that other users can run"),
    pytest.mark.skipif(not HAS_PROGRAMS, reason="needs nginx, PostgreSQL, restic and OpenSSL"),
]


@pytest.fixture
def repository() -> Iterator[str]:
    """A directory that all hosts have. A member's tasks have a /tmp of their own."""
    with tempfile.TemporaryDirectory(dir="/var/lib") as directory:
        shutil.chown(directory, UNIX_USER)
        yield directory


def start_host(
    cluster: Cluster, name: str, resources: str, ports: list[int], env: dict[str, str] | None = None
) -> None:
    ranges = ",".join(f"{port}-{port}" for port in ports)
    cluster.start_agent(name, resources=f"{resources};ports:[{ranges}]", env=env)


@pytest.mark.thorough
def test_the_shop_keeps_its_orders_through_the_loss_of_a_host(bare: Cluster, repository: str) -> None:
    ports = sorted(free_ports(10))
    shop = Path(shutil.copytree(ROOT / "examples/shop", bare.directory / "shop"))
    definition = shop / "shop.toml"
    text = definition.read_text().replace("31999", str(ports[-1]))
    definition.write_text(text.replace("instances = 4", "instances = 2"))

    def request(path: str, data: bytes | None = None) -> str:
        trust = ssl.create_default_context(cafile=shop / "shop.crt")
        try:
            with urlopen(f"https://127.0.0.1:{ports[-1]}{path}", data, LIMIT_S, context=trust) as answer:
                return str(answer.read().decode().strip())
        except HTTPError as error:
            with error:
                return str(error)
        except OSError as error:
            return str(error)

    # Only h1 has the disk for the database, and that fills its cpus.
    bare.start_master()
    start_host(bare, "h1", "cpus:0.5;mem:1024;disk:1024", ports[:1])
    start_host(bare, "h2", "cpus:3;mem:1024;disk:256", ports[3:])
    operator = bare.environment()
    become_member(bare)
    env = bare.environment() | {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    env |= {"RESTIC_REPOSITORY": repository, "RESTIC_PASSWORD": "for a test"}
    subprocess.run([shop / "up.sh"], env=env, timeout=4 * LIMIT_S, check=True)

    assert request("/", b"") == "Thank you for order 1"
    until(lambda: request("/receipts/1") == "Order 1 has been shipped", "the receipt")
    assert {(job["principal"], *job["roles"]) for job in bare.rows("frameworks")} == {("alice", "ads")}
    assert bare.ok("logs", "migrate").count("CREATE TABLE") == 1

    start_host(bare, "h3", "cpus:2;mem:1024;disk:1024", ports[1:3], operator)
    bare.ok("cron", "trigger", "backup")
    until(lambda: "finished" in bare.ok("cron", "history", "backup"), "the backup")

    assert bare.cli("gone", "h1", "--lose", "db.data.0", env=operator).status == 0
    until(lambda: "db has lost its volume" in bare.cli("status").out, "the problem")
    bare.ok("volume", "create", "db.data.0", "--host", "h3", "--role", "ads", "--size", "512MiB")
    bare.ok("apply", str(shop / "restore.toml"))
    bare.ok("wait", "restore")
    bare.ok("service", "retry", "db", "--wait")

    def has_followed() -> bool:
        return all(not row["task_id"].endswith(".1") for row in bare.json("endpoints", "web"))

    until(has_followed, "new web servers")
    until(lambda: request("/") == "shipped|1", "the restored order")
