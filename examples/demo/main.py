"""The demo: a tour of a cluster of real processes on this host. It types each command that it shows.

Three masters and three agents are started with `mesos-actor start`, as on six hosts (here they share a file system).
A sweep, a service, a batch, a scheduler written for Apache Mesos, a Slurm script and a Python program use them. Part of
the sweep fails and is rerun, a preempted training goes on from its checkpoint, an update fails, and the leading master
is killed. The README's scheduler gets its share beside another user's sweep, and then the simulator finds that
scheduler's mistake.
The exit status is 0 only if all results are right.
"""

import argparse
import asyncio
import contextlib
import json
import math
import os
import re
import shutil
import subprocess
import sys
import sysconfig
import tempfile
import textwrap
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

lazy from count import count  # type: ignore[import-not-found]

from mesos_actor.apps.terminal.style import Style
from mesos_actor.isolation.selection import possible_here
from mesos_actor.protocol.errors import Unavailable
from mesos_actor.runtime.client import Client
from mesos_actor.runtime.credentials import credentials
from mesos_actor.testing import LocalCluster

HERE = Path(__file__).resolve().parent
RATES = ("0.01", "0.03", "0.1", "0.3", "3", "10")
CHUNKS = 60
AGENTS = 3
AGENT_CPUS = 4
USERS_CPUS = AGENTS * AGENT_CPUS - 3
"""What the service's three instances leave."""
FAIR_CPUS = 4
"""Half of that, in whole tasks of two cpus."""
MASTERS = 3
COMMAND_LIMIT_S = 300
SAMPLE_S = 0.2
COLUMNS = min(100, shutil.get_terminal_size((100, 0)).columns)
CHART_COLUMNS = 60
BOLD = "1"


def say(text: str) -> None:
    for line in text.split("\n"):
        print(textwrap.fill(line, COLUMNS, subsequent_indent="         "), flush=True)


def check(is_true: bool, claim: str) -> None:
    if not is_true:
        sys.exit(f"WRONG: it is not true that {claim}")
    say(f"checked: {claim}")


def make_cluster(directory: Path) -> LocalCluster:
    """Describe a cluster whose commands and tasks find this Python, `mesos-actor`, and Slurm's commands."""
    isolation = possible_here()
    if isolation.warning:
        say(f"agents   with --isolation process: {isolation.warning}")

    path = (Path(sys.executable).parent, directory / "cluster/home/bin", os.environ.get("PATH", os.defpath))
    return LocalCluster(
        directory,
        agents=0,
        master_count=MASTERS,
        master_options=("--http", "on"),
        isolation=isolation.name,
        env={"PATH": os.pathsep.join(map(str, path))},
    )


def start_agents(cluster: LocalCluster) -> None:
    for number in range(1, AGENTS + 1):
        first_port = 31_000 + 100 * number
        resources = f"cpus:{AGENT_CPUS};mem:2GiB;disk:4GiB;ports:[{first_port}-{first_port + 9}]"
        agent = cluster.start_agent(f"host-{number}", "--attributes", f"rack:r{number}", resources=resources)
        say(f"agent    {agent.name} at {agent.address()}: {resources}")


def stop_cleanly(cluster: LocalCluster) -> None:
    """Send SIGTERM to the agents, then to the masters. Exits unless each ends with status 0."""
    for member in reversed(cluster.members.values()):
        status = member.stop()
        if status != 0:
            sys.exit(f"WRONG: {member.name} ended with status {status}:\n{member.tail()}")
    say("Every process ended cleanly.")


class Tour:
    """The chapters of the demo. They work in the cluster's home directory, which gets a copy of this folder."""

    def __init__(self, cluster: LocalCluster, clients: str) -> None:
        self.cluster = cluster
        self.clients = clients
        self.home = cluster.all_processes.home
        self.env = cluster.environment() | {"COLUMNS": str(COLUMNS)}
        self.style = Style.of(sys.stdout)
        shutil.copytree(HERE, self.home, dirs_exist_ok=True)
        shutil.copy(HERE.parent / "mesos" / "pymesos_scheduler.py", self.home)
        write_readme_programs(self.home)

    def chapter(self, title: str) -> None:
        print(f"\n\n{self.style.paint(f'== {title}', BOLD)}", flush=True)

    def type(self, line: str, status: int = 0) -> None:
        """Show a line, and let a shell run it. Exits unless it ends with `status`."""
        parts = textwrap.wrap(f"$ {line}", COLUMNS - 2, subsequent_indent="    ", break_on_hyphens=False)
        print("", self.style.paint(" \\\n".join(parts), BOLD), sep="\n", flush=True)

        command = ["timeout", "--foreground", str(COMMAND_LIMIT_S), "sh", "-c", line]
        with subprocess.Popen(command, cwd=self.home, env=self.env, stderr=subprocess.PIPE, text=True) as shell:
            assert shell.stderr is not None
            for message in shell.stderr:  # tables follow COLUMNS, but each message is one line
                say(message.rstrip())

        if shell.returncode != status:
            sys.exit(f"WRONG: that ended with status {shell.returncode}, not {status}")

    def output(self, *command: str, **variables: str) -> str:
        """Run a command without showing it."""
        env = self.env | variables
        return subprocess.check_output(command, cwd=self.home, env=env, text=True, timeout=COMMAND_LIMIT_S).strip()

    def leader(self) -> str:
        address: str = json.loads(self.output("mesos-actor", "status", "--json"))["leader"]
        return address.removeprefix("tcp://").partition("/")[0]

    def run_a_command(self) -> None:
        self.chapter("Six processes are one computer")
        self.type("mesos-actor hosts")
        self.type("echo hello | mesos-actor run --constraint rack==r2 -- tr a-z A-Z")

    def rerun_a_sweep(self) -> None:
        self.chapter("Part of a sweep fails, a report says why, and only that part runs again")
        say("Each training fits a line to points of y = 3x + 1, with another learning rate.")
        files = "--uri train.py --output-file model.json=models/{}.json"
        sweep = f"--name sweep {files} --each -- python3 train.py ::: {' '.join(RATES)}"
        self.type(f"mesos-actor submit {sweep}")
        self.type("mesos-actor wait sweep", status=1)

        self.type("sed -i 's/BACKTRACKS = False/BACKTRACKS = True/' train.py")
        self.type(f"mesos-actor submit --again sweep {sweep}")
        self.type("mesos-actor wait sweep && grep slope models/*")

        models = [json.loads((self.home / "models" / f"{rate}.json").read_text()) for rate in RATES]
        check(all(model == {"slope": 3, "offset": 1} for model in models), "each training has delivered the right line")

    def preempt_a_training(self) -> None:
        self.chapter("An urgent job takes a training's host, and the training goes on from its checkpoint")
        whole_host = f"--cpus {AGENT_CPUS}"
        options = f"--name train {whole_host} --uri long_train.py --preemptible --checkpoint out"
        self.type(f"mesos-actor submit {options} -- python3 long_train.py 0.2")
        self.cluster.until(lambda: bool(self.list_hosts("train", "RUNNING")))
        self.cluster.until(lambda: "has saved step 3" in self.output("mesos-actor", "logs", "train"))

        (old_host,) = self.list_hosts("train", "RUNNING")
        options = f"--name urgent {whole_host} --priority 10 --constraint hostname=={old_host}"
        self.type(f"mesos-actor submit {options} -- sleep infinity")
        self.type("mesos-actor wait train && mesos-actor logs train.0.1 | tee train.log")
        self.type("mesos-actor cancel urgent")

        start, end = (self.home / "train.log").read_text().splitlines()
        step = int(start.split()[-1])
        (new_host,) = self.list_hosts("train", "FINISHED")
        has_gone_on = step >= 3 and new_host != old_host
        check(
            has_gone_on,
            f"the training has stopped on {old_host} after step {step}, and gone on from there on {new_host}",
        )

        (self.home / "out").mkdir()
        undisturbed = self.output("python3", "long_train.py")
        check(end == undisturbed.splitlines()[-1], "an undisturbed run ends with the same slope")

    def list_hosts(self, job: str, state: str) -> list[str]:
        """Return the hosts of the job's tasks in this state."""
        tasks = json.loads(self.output("mesos-actor", "tasks", "--all", "--json", job))
        return [task["hostname"] for task in tasks if task["state"] == state]

    def update_a_service(self) -> None:
        self.chapter("A service takes back a bad update by itself")
        self.type("mesos-actor apply web.toml --wait")
        self.type("sed -i s/GREETING/GRETING/ web.toml && mesos-actor apply web.toml --wait", status=1)
        self.type("mesos-actor service history web")

    def share_and_fail_over(self) -> None:
        self.chapter("A batch shares the cluster with a scheduler written for Apache Mesos, and the leader dies")
        files = write_chunks(self.home)
        say(f"The batch counts the identifiers in {len(files)} files of Python's standard library.")
        leader = self.leader()
        self.type("mesos-actor quota set batch --limit cpus:4")
        with ThreadPoolExecutor(1) as beside:
            mesos_ends = beside.submit(self.run_pymesos, leader)
            here = '--role batch --cwd "$PWD"'
            self.type(f"mesos-actor submit --name count {here} --each -- python3 count.py {{}} {{.}}.json ::: chunk-*")
            self.type(f"mesos-actor submit --name merge {here} --after count -- python3 merge.py . total.json")
            say(f"\nThe leading master, at {leader}, gets a kill -9.")
            self.cluster.master_at(leader).crash()
            self.type("mesos-actor wait merge && mesos-actor logs merge")
            ends = mesos_ends.result()
        same = json.loads((self.home / "total.json").read_text()) == count_here(files)
        check(same, "a single process counts the same")
        check(ends["TASK_FINISHED"] == 20, f"the unmodified pymesos has run its tasks: {dict(ends)}")
        self.type("mesos-actor status")
        self.cluster.master_at(leader).start()
        say(f"\nThe master at {leader} is back.")

    def run_pymesos(self, leader: str) -> Counter[str]:
        """Returns how its tasks have ended. It talks to a follower, whose gateway outlives the leader."""
        master = next(address for address in self.cluster.masters.split(",") if address != leader)
        secret = self.output("mesos-actor", "init", "--http", "pymesos")
        variables = {"PYTHONPATH": self.clients, "MESOS_PRINCIPAL": "pymesos", "MESOS_SECRET": secret}
        told = self.output(
            "python3", "-Wignore::SyntaxWarning", "pymesos_scheduler.py", master, "20", "sleep 3", **variables
        )
        return Counter(states[-1] for states in json.loads(told))

    def share_between_users(self) -> None:
        self.chapter("Alice's sweep fills the cluster, and Bob's own scheduler still gets its share")
        for name in ("alice", "bob"):
            self.type(f"$(mesos-actor invite user {name} --users :agent) --key-dir {name}")

        self.type("mesos-actor submit --key-dir alice --name alices --time-limit 1m --instances 1000 -- sleep 1")
        self.cluster.until(lambda: self.count_cpus("alice") >= 2 * AGENT_CPUS)
        say("\nAlice's cpus come free one at a time. Each of Bob's tasks needs two, and he has told nobody so.")
        self.type("sed -n '/^class/,/decline/p' frames.py")
        with ThreadPoolExecutor(1) as beside:
            frames = beside.submit(self.type, "MESOS_ACTOR_KEY_DIR=bob python3 frames.py")
            most_cpus = 0.0
            while most_cpus < FAIR_CPUS and not frames.done():
                most_cpus = max(most_cpus, self.count_cpus("bob"))
                time.sleep(SAMPLE_S)
            self.type("mesos-actor shares")
            frames.result()

        check(most_cpus >= FAIR_CPUS, f"Bob has held {most_cpus:g} of the {USERS_CPUS} cpus that the service leaves")
        check(self.count_cpus("alice") > 0, "Bob's tasks have finished while Alice's sweep, which came first, goes on")
        self.type("mesos-actor cancel --key-dir alice alices")

    def find_a_mistake(self) -> None:
        self.chapter("Bob's scheduler has a mistake, and the simulator finds it")
        self.type("sed -n '/^@settings/,$p' test_frames.py")
        self.type("pytest --hypothesis-seed 1 test_frames.py >test.log", status=1)
        self.type("sed -n '/^not reached/,/^again/p' test.log")

        report = (self.home / "test.log").read_text()
        check("UNREACHABLE" in report, "the report names the tasks that the scheduler never replaces")

    def count_cpus(self, user: str) -> float:
        shares = json.loads(self.output("mesos-actor", "shares", "--json"))
        return sum(float(row["held"].get("cpus", 0)) for row in shares if row["principal"] == user)

    def run_a_slurm_script(self) -> None:
        self.chapter("Slurm's scripts run as they are")
        self.type("cat squares.sbatch")
        self.type("mesos-actor slurm install bin && sbatch --wait squares.sbatch && cat square-*.txt")

    def run_python(self) -> None:
        self.chapter("Python calls functions, and keeps state in actors")
        self.type("python3 calls_and_actor.py")

    def look_back(self) -> None:
        self.chapter("All of it was jobs of one cluster")
        self.type("mesos-actor cancel web && mesos-actor jobs")


def write_readme_programs(directory: Path) -> None:
    """Save each of the README's programs under the name in its first line."""
    readme = (HERE.parents[1] / "README.md").read_text()
    for name, text in re.findall(r"```python\n# (\S+)\n(.*?)```", readme, re.DOTALL):
        (directory / name).write_text(text)


def write_chunks(directory: Path) -> list[str]:
    """Divide the .py files of the standard library among the lists `chunk-N.list`. Returns all of them."""
    root = Path(sysconfig.get_path("stdlib"))
    files = sorted(str(path) for path in root.rglob("*.py") if "site-packages" not in path.parts and path.is_file())
    for number in range(CHUNKS):
        (directory / f"chunk-{number}.list").write_text("\n".join(files[number::CHUNKS]))
    return files


def count_here(files: list[str]) -> Counter[str]:
    """Count the identifiers in this process, to check the cluster's result."""
    counted: Counter[str] = count(files)
    return counted


async def sample_shares(cluster: LocalCluster, is_over: threading.Event) -> list[dict[str, float]]:
    """Return the cpus that each job has used, at intervals until `is_over`."""
    samples = []
    async with Client(*credentials(cluster.masters, str(cluster.key_dir), False)) as client:
        while not is_over.is_set():
            rows = await client.query("frameworks")
            samples.append({row["name"]: float(cpus) for row in rows if (cpus := row.get("used", {}).get("cpus"))})
            await asyncio.sleep(SAMPLE_S)
    return samples


def chart(samples: list[dict[str, float]]) -> None:
    """Draw each job's cpus over time."""
    bars, width = " ▁▂▃▄▅▆▇█", min(CHART_COLUMNS, len(samples))
    parts = [samples[i * len(samples) // width : (i + 1) * len(samples) // width] for i in range(width)]
    most = max(cpus for used in samples for cpus in used.values())
    say(f"\nthe cpus of each job over time; a full bar is {most:g} of the cluster's {AGENTS * AGENT_CPUS}")
    for name in dict.fromkeys(name for used in samples for name in used):
        heights = (max(used.get(name, 0) for used in part) for part in parts)
        say(f"{name[:16]:>16} |{''.join(bars[math.ceil(8 * cpus / most)] for cpus in heights)}|")


def show(cluster: LocalCluster, clients: str, page: bool) -> None:
    tour = Tour(cluster, clients)
    is_over = threading.Event()
    began_s = time.monotonic()
    with ThreadPoolExecutor(1) as beside:
        samples = beside.submit(asyncio.run, sample_shares(cluster, is_over))
        try:
            tour.run_a_command()
            tour.rerun_a_sweep()
            tour.preempt_a_training()
            tour.update_a_service()
            tour.share_and_fail_over()
            tour.run_a_slurm_script()
            tour.run_python()
            tour.share_between_users()  # from here on, a task's /tmp is its own, and lacks the tour's files
            tour.find_a_mistake()
            tour.look_back()
        finally:
            is_over.set()
    chart(samples.result())
    say(f"\nThe tour took {time.monotonic() - began_s:.0f} s.")
    if page:
        say("Open this address to see the cluster in a browser. Ctrl-C ends the demo.")
        with contextlib.suppress(KeyboardInterrupt):
            subprocess.run(["mesos-actor", "page"], env=tour.env, check=True)
    else:
        say("With --page, the cluster would now stay, and serve its web page.")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--keep", action="store_true", help="keep the work directory with logs and sandboxes")
    parser.add_argument("--page", action="store_true", help="at the end, serve the cluster's web page until Ctrl-C")
    parser.add_argument("--clients", required=True, help="pymesos' directory, as printed by scripts/lib/clients")
    options = parser.parse_args()
    directory = Path(tempfile.mkdtemp(prefix="mesos-actor-demo-"))
    keep = True  # after a failure, the logs are needed
    try:
        with make_cluster(directory) as cluster:
            say(f"masters  at {cluster.masters}")
            start_agents(cluster)
            show(cluster, options.clients, options.page)
            stop_cleanly(cluster)
        keep = options.keep
    except Unavailable as error:
        sys.exit(str(error))
    finally:
        if keep:
            say(f"Logs and sandboxes are in {directory}")
        else:
            shutil.rmtree(directory)


if __name__ == "__main__":
    main()
