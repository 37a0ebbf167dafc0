"""Runs each adapter's example on separate hosts, also behind NAT. Needs root and Java; installs the rest.

    python -m tests.cluster.adapters [NAME...]

The hosts share the Python environment and one working directory, as the adapters' pages ask.
"""

import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.cluster.separate_hosts import PATH, Host, Network, wait_until

ROOT = Path(__file__).parents[2]
SNAKEFILE = 'rule where:\n    output: "host.txt"\n    shell: "hostname > {output}"\n'
KERNEL = """
from jupyter_client.manager import run_kernel
with run_kernel(kernel_name="cluster") as client:
    client.execute_interactive("import socket; print('on', socket.gethostname())")
"""
DAG = """
from airflow.sdk import dag, task
@dag(schedule="@once", is_paused_upon_creation=False)
def where():
    task(lambda: print("hello"), task_id="hello")()
where()
"""
AIRFLOW = """
export AIRFLOW_HOME=$PWD AIRFLOW__CORE__EXECUTOR=mesos_actor_airflow.MesosActorExecutor
export AIRFLOW__CORE__LOAD_EXAMPLES=False AIRFLOW__API__BASE_URL=http://$(hostname):8080
mkdir dags; mv example.py dags; airflow db migrate; airflow dags reserialize
airflow api-server & until curl -s localhost:8080/execution/health; do sleep 1; done
airflow dags trigger where; airflow scheduler --skip-serve-logs &
until airflow dags list-runs where --state success -o plain | grep manual__; do sleep 5; done
"""


def page(name: str, number: int = 0) -> str:
    """The Python example with this number on an adapter's page."""
    text = (ROOT / f"docs/python/integrations/{name}.md").read_text()
    return str(re.findall(r"```python\n(.*?)```", text, re.DOTALL)[number])


EXAMPLES = {
    "airflow": (DAG, AIRFLOW, "manual__"),
    "dask": (page("dask", 1), "python example.py", "285"),
    "ipyparallel": (page("ipyparallel"), "python example.py", "823543"),
    "joblib": (page("joblib"), "python example.py", "'kernel': 'rbf'"),
    "jupyter": (
        KERNEL,
        f"jupyter kernelspec install --user {ROOT}/integrations/jupyter/cluster; python example.py",
        "on a",
    ),
    "parsl": (page("parsl"), "python example.py", "Hello World (Bash)"),
    "snakemake": (
        SNAKEFILE,
        "snakemake -s example.py --executor mesos-actor --jobs 2; echo on $(cat host.txt)",
        "on a",
    ),
    "spark": (page("spark"), "python example.py", "499500"),
}
"""Each adapter's example.py, its command, and a part of its output."""
RELAYED = ("joblib", "snakemake")
"""These make no connections of their own, so they work behind NAT. The others must name it."""


def start(network: Network, behind_nat: bool) -> Host:
    """Start a master and two agents, and return the user's host."""
    master, laptop = network.add("m1", 1, "4"), network.add("laptop", 100, "4", behind_nat)
    agents = [network.add(f"a{number}", 10 + number, "4", behind_nat) for number in (1, 2)]
    master.run("mesos-actor", "init")
    master.spawn("mesos-actor", "start", "--as", "master", "--work-dir", "work", "--initialize")
    for host in (laptop, *agents):
        shutil.copytree(master.disk / "keys", host.disk / "keys")
        host.know(*(other for other in network.hosts.values() if other is not host))
    for agent in agents:
        options = ("--work-dir", "work", "--isolation", "process", "--resources", "cpus:2;mem:8GiB")
        agent.spawn("mesos-actor", "start", "--as", "agent", *options)
    wait_until(lambda: master.log.read_text().count("agent_registered") >= 2, "the agents register")
    return laptop


def check(name: str, behind_nat: bool) -> bool:
    """Run one example, and print and return whether it went as it should."""
    environment = subprocess.check_output(
        [ROOT / "scripts/release/try-integrations", "--environment", name], text=True
    ).strip()
    source, command, result = EXAMPLES[name]
    expected = ["behind NAT"] if behind_nat and name not in RELAYED else [result, "exit status: 0"]
    with tempfile.TemporaryDirectory() as shared, Network() as network:
        network.variables |= {"PATH": f"{environment}/bin:{PATH}", "MESOS_ACTOR_MASTERS": "10.77.0.1:5050"}
        network.variables["MESOS_ACTOR_KEY_DIR"] = str(network.directory / "keys")
        laptop = start(network, behind_nat)
        Path(shared, "example.py").write_text(source)
        laptop.spawn("sh", "-c", 'cd "$0"; timeout -k 5 300 sh -ec "$1"; echo "exit status: $?"', shared, command)
        wait_until(lambda: re.search(f"exit status: |{expected[-1]}", laptop.log.read_text()), name, 320)
        output = laptop.log.read_text()
    is_well = all(text in output for text in expected) and (behind_nat or "behind NAT" not in output)
    print(
        f"{name}{' behind NAT' * behind_nat}:", f"printed {expected[0]!r}" if is_well else f"FAILED\n{output[-3_000:]}"
    )
    return is_well


if __name__ == "__main__":
    sys.exit(sum(not check(name, behind_nat) for name in sys.argv[1:] or EXAMPLES for behind_nat in (False, True)))
