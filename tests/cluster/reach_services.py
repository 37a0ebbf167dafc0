"""A team's member reaches real services on separate hosts (network namespaces). Needs root; not part of CI.

    python3 -m venv /opt/jupyter && /opt/jupyter/bin/pip install jupyter-server ipykernel websocket-client
    micromamba create -y -p /opt/traefik -c conda-forge traefik
    python -m tests.cluster.reach_services /opt/jupyter /opt/traefik

Her laptop is behind NAT, and reaches only the master. She runs a cell of Jupyter through `forward`, and again after its
host was drained. Then examples/ingress.toml serves her web service through a rolling restart. The team's Unix user is
`nobody`, who must be able to run that Jupyter.
"""

import argparse
import json
import re
import shutil
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from mesos_actor.transport.security import create_cluster_key
from tests.cluster.separate_hosts import MESOS_ACTOR, Host, Network, wait_until, why_impossible

INGRESS = Path(__file__).parents[2] / "examples" / "ingress.toml"
NOTEBOOK = """
name = "notebook"
mem = 512
ports = 1
shell = "exec {jupyter}/bin/jupyter-server --port $PORT0 --IdentityProvider.token=secret"
"""
WEB = """
name = "web"
instances = 2
cpus = 0.1
ports = 1
shell = "exec /usr/bin/python3 -m http.server $PORT0"
readiness_check = { http = "/" }
"""
CELL = """
import json, urllib.request, websocket
kernels = "127.0.0.1:8888/api/kernels"
kernel = json.load(urllib.request.urlopen(f"http://{kernels}?token=secret", b"{}"))["id"]
channel = websocket.create_connection(f"ws://{kernels}/{kernel}/channels?token=secret")
header = {"msg_id": "1", "msg_type": "execute_request", "session": "s", "username": "", "version": "5.3"}
code = "import os, pwd; print(f'{6 * 7} {pwd.getpwuid(os.getuid())[0]} {os.uname().nodename}')"
content = {"code": code, "silent": False}
channel.send(json.dumps({"header": header, "parent_header": {}, "metadata": {}, "content": content}))
while (message := json.loads(channel.recv()))["msg_type"] != "stream":
    pass
print(message["content"]["text"].strip())
"""


def start_cluster(network: Network) -> None:
    master = network.add("master", 1)
    create_cluster_key(master.disk / "keys")
    network.variables = {"MESOS_ACTOR_KEY_DIR": f"{master.home}/keys", "MESOS_ACTOR_MASTERS": f"{master.ip}:5050"}
    master.spawn(*MESOS_ACTOR, "start", "--as", "master", "--work-dir", "work", "--initialize")

    agents = [network.add(f"h{number}", 10 + number) for number in (1, 2)]
    for agent in agents:
        shutil.copytree(master.disk / "keys", agent.disk / "keys")
        agent.spawn(*MESOS_ACTOR, "start", "--as", "agent", "--work-dir", "work", "--isolation", "process")
    wait_until(lambda: master.log.read_text().count("agent_registered") >= len(agents), "the agents have joined")

    for number, (user, team) in enumerate((("alice", "ads"), ("bob", "labs")), 100):
        laptop = network.add(user, number, behind_nat=True)
        laptop.cut_from(*agents)
        token = re.findall(r"mesos-actor join (\S+)", master.cli("invite", "user", user))[0]
        laptop.cli("join", token, "--key-dir", "keys")
        unix_user = "nobody" if team == "ads" else "daemon"
        master.cli("access", "set", f"@{team}", "--members", user, "--roles", team, "--users", unix_user)


def http_status(host: Host, *arguments: str) -> str:
    return host.attempt("curl", "-so", "/dev/null", "-m", "10", "-w", "%{http_code}", *arguments).stdout


def run_cell(laptop: Host, jupyter: Path) -> str:
    """Return the name of the kernel's host."""
    wait_until(lambda: http_status(laptop, "127.0.0.1:8888/api") == "200", "Jupyter answers", limit_s=120)
    result, user, hostname = laptop.run(f"{jupyter}/bin/python", "-c", CELL, limit_s=120).split()
    print(f"the cell printed {result}, as {user} on {hostname}", flush=True)
    assert result == "42"
    assert user == "nobody"
    return hostname


def try_notebook(hosts: dict[str, Host], jupyter: Path) -> None:
    alice = hosts["alice"]
    alice.write("notebook.toml", NOTEBOOK.format(jupyter=jupyter))
    alice.cli("service", "apply", "notebook.toml")
    alice.spawn(*MESOS_ACTOR, "forward", "notebook", "--local-port", "8888")
    first_host = run_cell(alice, jupyter)

    assert "there is no job" in hosts["bob"].attempt(*MESOS_ACTOR, "forward", "notebook").stderr
    assert "has no port 5052" in alice.attempt(*MESOS_ACTOR, "forward", "notebook", "5052").stderr
    wait_until(lambda: "service-loopback" in alice.attempt(*MESOS_ACTOR, "status", "--json").stdout, "the warning")

    hosts["master"].cli("drain", first_host)
    wait_until(lambda: alice.log.read_text().count("forwarding to") > 1, "the forward has followed")
    assert run_cell(alice, jupyter) != first_host
    hosts["master"].cli("uncordon", first_host)


def try_ingress(hosts: dict[str, Host], traefik: Path) -> None:
    hosts["alice"].write("web.toml", WEB)
    hosts["alice"].cli("service", "apply", "web.toml", "--wait")

    operator = hosts["master"]
    operator.write("ingress.toml", INGRESS.read_text().replace("/opt/traefik", str(traefik)))
    operator.cli("service", "apply", "ingress.toml", "--wait")
    addresses = [row["address"] for row in json.loads(operator.cli("endpoints", "ingress", "--json"))]
    assert len(addresses) == 2

    def statuses(name: str) -> list[str]:
        return [http_status(operator, "-H", f"Host: {name}", address) for address in addresses]

    wait_until(lambda: set(statuses("web.example.com")) == {"200"}, "the ingress has the route")
    assert set(statuses("other.example.com")) == {"404"}

    answers = []
    with ThreadPoolExecutor(1) as pool:
        restart = pool.submit(hosts["alice"].cli, "service", "restart", "web", "--wait", limit_s=120)
        while not restart.done():
            answers += statuses("web.example.com")
        restart.result()
    print(f"the ingress answered {answers.count('200')} of {len(answers)} requests during a rolling restart")
    assert set(answers) == {"200"}

    hosts["alice"].cli("service", "scale", "web", "0")
    wait_until(lambda: set(statuses("web.example.com")) == {"503"}, "a service without instances is unavailable")
    assert set(statuses("ingress.invalid")) == {"200"}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("jupyter", type=Path)
    parser.add_argument("traefik", type=Path)
    options = parser.parse_args()
    if why := why_impossible():
        raise SystemExit(why)

    with Network() as network:
        start_cluster(network)
        try:
            try_notebook(network.hosts, options.jupyter)
            try_ingress(network.hosts, options.traefik)
        finally:
            print(
                network.hosts["alice"].log.read_text(), network.hosts["master"].attempt(*MESOS_ACTOR, "status").stdout
            )


if __name__ == "__main__":
    main()
