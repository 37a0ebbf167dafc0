"""Runs a member's batch on a pool of Debian's Slurm, and on one of moto's EC2 whose instances run real agents."""

import argparse
import base64
import json
import shlex
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import boto3

from benchmarks.peers.real_slurm import PACKAGES, real_slurm, unpack
from mesos_actor.runtime.local_processes import LocalProcess, free_ports
from tests.cluster.members import become_member
from tests.cluster.real_cluster import ROOT, until
from tests.cluster.real_masters import Masters
from tests.cluster.spot_metadata import Metadata, serve_metadata

MOTO = "moto[server]==5.2.7"
REGION = "eu-west-1"
STRANGER = "stranger"
STEP_LIMIT_S = 300


class Slurm:
    """A real Slurm, with a job that is not the pool's."""

    refusal = "Invalid partition name"

    def __init__(self, cluster: Masters, stack: ExitStack, packages: Path) -> None:
        if not (packages / "usr/sbin/slurmctld-wlm").exists():
            unpack(packages, PACKAGES)
        self._env = stack.enter_context(real_slurm(cluster.directory.parent / "slurm", packages / "usr", nodes=2))
        self.variables = {name: self._env[name] for name in ("PATH", "SLURM_CONF", "LD_LIBRARY_PATH")}
        self.wrong: dict[str, Any] = {"options": ["--partition=none"]}
        self.right: dict[str, Any] = {"options": [f"--output={cluster.directory}/job-%j.err"]}
        self._run("sbatch", "--hold", f"--job-name={STRANGER}", "--wrap=true")

    def _run(self, *words: str) -> str:
        return subprocess.check_output(words, env=self._env, text=True)

    def instances(self) -> list[str]:
        return self._run("squeue", "--noheader", "--format=%j").split()

    def take_back(self, host: str) -> None:
        (name,) = (name for name in self.instances() if name.startswith(host))
        self._run("scancel", f"--name={name}")


class Moto:
    """moto's server, with an instance that is not the pool's."""

    refusal = "InvalidLaunchTemplateName"

    def __init__(self, cluster: Masters, stack: ExitStack, program: Path) -> None:
        self._cluster = cluster
        self._stack = stack
        self._machines: dict[str, LocalProcess] = {}
        self._metadata: dict[str, Metadata] = {}
        (port,) = free_ports(1)
        cluster.spawn_program("moto", [str(program), "-H", "127.0.0.1", "-p", str(port)], {})
        until(lambda: _is_listening(port), "moto listens", STEP_LIMIT_S)

        url = f"http://127.0.0.1:{port}"
        self.variables = {"AWS_ACCESS_KEY_ID": "testing", "AWS_SECRET_ACCESS_KEY": "testing"}
        self.right: dict[str, Any] = {"region": REGION, "endpoint_url": url, "launch_template": "spot"}
        self.wrong = self.right | {"launch_template": "none"}
        self._ec2: Any = boto3.Session("testing", "testing", region_name=REGION).client("ec2", endpoint_url=url)

        machine = {"ImageId": self._ec2.describe_images()["Images"][0]["ImageId"], "InstanceType": "m5.large"}
        self._ec2.create_launch_template(LaunchTemplateName="spot", LaunchTemplateData=machine)
        tags = [{"Key": "Name", "Value": STRANGER}, {"Key": "mesos-actor:pool", "Value": "spot"}]
        marks = [{"ResourceType": "instance", "Tags": tags}]
        self._ec2.run_instances(**machine, MinCount=1, MaxCount=1, TagSpecifications=marks)

    def instances(self) -> list[str]:
        """Also boots the new ones, and powers off those that were terminated."""
        names = []
        for instance in self._ec2.get_paginator("describe_instances").paginate().search("Reservations[].Instances[]"):
            name = next(tag["Value"] for tag in instance["Tags"] if tag["Key"] == "Name")
            if instance["State"]["Name"] != "terminated":
                names.append(name)
                if name not in (*self._machines, STRANGER):
                    self._boot(name, instance["InstanceId"])
            elif name in self._machines:
                self._machines.pop(name).kill()
        return names

    def _boot(self, name: str, instance_id: str) -> None:
        data = self._ec2.describe_instance_attribute(InstanceId=instance_id, Attribute="userData")["UserData"]["Value"]
        self._metadata[name] = self._stack.enter_context(serve_metadata())
        env = {"AWS_EC2_METADATA_SERVICE_ENDPOINT": self._metadata[name].url, "MESOS_ACTOR_KEY_DIR": ""}
        self._machines[name] = self._cluster.spawn_program(name, ["sh", "-c", base64.b64decode(data).decode()], env)

    def take_back(self, host: str) -> None:
        self._metadata[host].give_notice(time.time() + 30)


def _is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def install_moto() -> Path:
    venv = ROOT / ".venv/moto"
    if not (venv / "bin/moto_server").exists():
        uv = [sys.executable, "-m", "uv", "--quiet"]
        subprocess.run([*uv, "venv", "--allow-existing", "--python", sys.executable, venv], check=True)
        subprocess.run([*uv, "pip", "install", "--python", venv, MOTO], check=True)
    return venv / "bin/moto_server"


def apply_pool(cluster: Masters, provider: str, table: dict[str, Any]) -> None:
    directory = shlex.quote(str(cluster.directory))
    pool = {
        "name": "spot",
        "resources": "cpus:1;mem:256",
        "isolation": "process",
        "max": 3,
        "lifetime": "1h",
        "idle_time": "5s",
        "list_delay": "2s",
        "boot_timeout": "60s",
        "setup": f"export TMPDIR={directory}; if mkdir $TMPDIR/failed-boot; then exit 1; fi",
        "program": f"{shlex.quote(sys.executable)} -m mesos_actor",
        provider: table,
    }
    file = cluster.write_file("pool.json", json.dumps(pool))
    applied = cluster.cli("pool", "apply", file, env={"MESOS_ACTOR_KEY_DIR": str(cluster.key_dir)})
    assert applied.status == 0, applied


def run_batch(cluster: Masters, provider: str, site: Slurm | Moto) -> None:
    began_s = time.monotonic()

    def step(what: str, condition: Callable[[], object]) -> None:
        deadline_s = time.monotonic() + STEP_LIMIT_S
        while not condition():
            assert len(site.instances()) <= 4, "more than the pool's max and the stranger"
            assert time.monotonic() < deadline_s, f"not in time: {what}\n{cluster.logs()}"
            time.sleep(1)
        print(f"{provider} {time.monotonic() - began_s:4.0f} s: {what}", flush=True)

    def busy_hosts() -> set[str]:
        return {task["hostname"] for task in cluster.rows("tasks", state="RUNNING")}

    for number in cluster.numbers:
        cluster.spawn_one(number, "--initialize", env=site.variables)
    cluster.until_leader()
    apply_pool(cluster, provider, site.wrong)
    become_member(cluster)
    line = 'trap "echo $MESOS_ACTOR_INDEX > out; exit 0" USR1; echo ready; while :; do sleep 1 & wait; done'
    job = cluster.batch("b", shell=line, cpus=1, mem=64, instances=3, time_limit="30m", output_files=["out=out-%a"])
    step(f"status says: {site.refusal}", lambda: site.refusal in str(cluster.rows("problems")))

    apply_pool(cluster, provider, site.right)
    step("the failed boot is noticed", lambda: "did not join" in str(cluster.rows("problems")))
    step("three hosts work", lambda: len(busy_hosts()) == 3)

    lost = min(busy_hosts())
    site.take_back(lost)
    step("a host that is taken back has stopped its task", lambda: lost not in busy_hosts())
    cluster.kill(cluster.until_leader())
    step("a new leader has replaced it", lambda: len(busy_hosts() - {lost}) == 3)

    tasks = [task["task_id"] for task in cluster.rows("tasks", state="RUNNING")]
    step("the tasks are ready", lambda: all("ready" in cluster.ok("logs", task) for task in tasks))
    cluster.ok("signal", job, "USR1")
    step("only the stranger's instance is left", lambda: site.instances() == [STRANGER])
    step("no host has left a process", lambda: not cluster.pids_with("/ephemeral-"))

    cluster.ok("wait", job, "--output-dir", str(cluster.file("results")))
    assert [path.read_text() for path in sorted(cluster.file("results").glob("out-*"))] == ["0\n", "1\n", "2\n"]
    print(f"{provider}: 3 of 3 output files have reached the {'member' if cluster.user_env else 'operator'}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("providers", nargs="*", default=["slurm", "ec2"])
    parser.add_argument("--packages", type=Path, default=ROOT / ".venv/peers/debs", help="where Slurm is unpacked")
    parser.add_argument("--moto", type=Path, help="a moto_server that is installed already")
    options = parser.parse_args()
    if not set(options.providers) <= {"slurm", "ec2"}:
        parser.error("the providers are slurm and ec2")

    for provider in options.providers:
        with ExitStack() as stack:
            top = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="providers-")))
            top.chmod(0o755)
            cluster = stack.enter_context(closing(Masters(top / "cluster", top / "keys")))
            cluster.all_processes.make_keys()
            if provider == "slurm":
                run_batch(cluster, provider, Slurm(cluster, stack, options.packages.absolute()))
            else:
                run_batch(cluster, provider, Moto(cluster, stack, options.moto or install_moto()))


if __name__ == "__main__":
    main()
