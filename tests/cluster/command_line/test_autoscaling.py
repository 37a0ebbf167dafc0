"""A member's services follow numbers that a real agent reads."""

import sys

from mesos_actor.runtime.local_processes import free_ports
from tests.cluster.members import become_member
from tests.cluster.real_cluster import Cluster, until

SERVICES = f"""
[[service]]
name = "queue"
cpus = 0.1
ports = ["admin"]
shell = "echo '[25]' >length; exec {sys.executable} -m http.server $PORT0"

[[service]]
name = "by-http"
cpus = 0.1
command = ["sleep", "999"]
scale = {{ min = 0, max = 4, job = "queue", http = "/length", json = "0", per_copy = 10, interval = 1, down_after = 0 }}

[[service]]
name = "by-command"
cpus = 0.1
command = ["sleep", "999"]
env = {{ WANTED = "2" }}
scale = {{ min = 0, max = 4, shell = "echo noise >&2; echo $WANTED", interval = 1 }}
"""


def test_services_rise_from_zero_stay_without_a_number_and_fall(bare: Cluster) -> None:
    (port,) = free_ports(1)
    bare.start_master()
    bare.start_agent(resources=f"cpus:2;mem:2048;ports:[{port}-{port}]")
    become_member(bare)
    bare.ok("service", "apply", "--wait", bare.write_file("services.toml", SERVICES))

    def await_instances(name: str, count: int) -> None:
        until(lambda: bare.rows("frameworks", name=name)[0].get("progress", {}).get("ready") == count, f"{name} scales")

    await_instances("by-http", 3)
    await_instances("by-command", 2)
    bare.ok("service", "remove", "by-command")

    bare.ok("exec", "queue", "--", "sh", "-c", "echo '[-1]' >length")
    until(lambda: "'-1' is not a number" in bare.ok("show", "by-http"), "show gives the cause")
    shown = bare.ok("show", "by-http")
    assert "25, read" in shown and "from 0 to 3," in shown
    definition = bare.ok("show", "--definition", "by-http")
    assert "[scale]" in definition and "instances =" not in definition
    assert "2 wanted" in bare.ok("service", "retire", "by-http.1")

    bare.ok("exec", "queue", "--", "sh", "-c", "echo '[0]' >length")
    await_instances("by-http", 0)
