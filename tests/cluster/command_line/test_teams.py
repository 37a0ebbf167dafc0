"""The commands of docs/operate/teams.md, and what a team's tasks can reach, on one real cluster with TLS."""

import http.client
import re
import secrets
import shutil
import ssl
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

import mesos_actor
from mesos_actor.protocol.ids import Role
from mesos_actor.protocol.messages.access import PutSecret, SecretValue
from mesos_actor.runtime.client import new_id
from mesos_actor.runtime.connection import Connection
from mesos_actor.transport.security import create_client_key, user_key
from tests.cluster.command_line.hiding import can_hide
from tests.cluster.in_process import run_command
from tests.cluster.real_cluster import LIMIT_S, RESOURCES, Cluster, until
from tests.features.gateway.shell.certificates import make_certificate

PAGE = (Path(__file__).resolve().parents[3] / "docs/operate/teams.md").read_text()
SECRET = f"s{secrets.token_hex(4)}"
"""Replaces the guide's secret, and is as long. A worker's sandbox has a copy of the sources, so none may name it."""
HAS_TLS = bool(shutil.which("openssl"))


pytestmark = pytest.mark.skipif(not can_hide(), reason="needs mount namespaces")


def shell(cluster: Cluster, line: str) -> subprocess.CompletedProcess[str]:
    """Run a line in the key directory, with its errors in its output. A plain command needs no new process."""
    if re.fullmatch(r"mesos-actor [-\w ,:./=]+", line):
        (output := cluster.directory / "shell.out").write_text("")
        status = run_command(line.split()[1:], cluster.environment(), cluster.key_dir, output, output, LIMIT_S)
        return subprocess.CompletedProcess(line, status, output.read_text())
    program = (
        f'mesos_actor() {{ {sys.executable} -m mesos_actor "$@"; }}; {line.replace("mesos-actor ", "mesos_actor ")}'
    )
    return subprocess.run(
        ["bash", "-c", f"exec 2>&1; {program}"],
        env=cluster.environment(),
        cwd=cluster.key_dir,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        text=True,
        timeout=LIMIT_S,
        check=False,
    )


@pytest.fixture
def teams(tmp_path: Path) -> Iterator[Cluster]:
    cluster = Cluster(tmp_path, tmp_path / "home" / ".config" / "mesos-actor" / "keys")
    user_key(cluster.key_dir)  # as `start` does for a newcomer
    options = ["--port", "0", "--work-dir", str(tmp_path / "work"), "--resources", RESOURCES, "--http", "on"]
    if HAS_TLS:
        make_certificate(cluster.key_dir)
        options += ["--http-tls", "on"]
    try:
        cluster.start("host", *options)
        cluster.masters = cluster.ready("host")["address"]
        yield cluster
    finally:
        cluster.close()
        shutil.rmtree((tmp_path / "work" / "secrets").resolve(), ignore_errors=True)


def follow_the_guide(cluster: Cluster) -> None:
    """Run each command. One whose output begins with `...` fails; in an expected line, `...` stands for any text."""
    guide = PAGE[PAGE.index("## Three teams") : PAGE.index("## Rules")]
    guide = guide.replace("swordfish", SECRET)
    steps = re.findall(r"^\$ (.*)\n((?:[^$`].*\n)*)", guide, re.MULTILINE)
    assert len(steps) > 12
    for line, expected in steps:
        done = shell(cluster, line)
        assert (done.returncode != 0) == (expected.startswith("...") and " audit " not in line), (line, done.stdout)
        for wanted in expected.splitlines():
            pattern = ".*".join(" +".join(map(re.escape, part.split())) for part in wanted.split("..."))
            assert re.search(f"^{pattern}", done.stdout, re.MULTILINE), (line, done.stdout)
        if " access set olga " in line:
            (agent,) = cluster.rows("agents")
            assert done.stdout.count(f"warning: {agent['hostname']}: ") == len(agent["unenforced"]), done.stdout


def check_what_a_task_reaches(cluster: Cluster) -> None:
    """A command in one team's task looks for the key, and for another team's sandbox and secret."""
    work, key = cluster.directory / "work", (cluster.key_dir / "cluster.key").read_text().strip()
    for name, role, named in (("alice", "ads", ["db"]), ("lars", "lab", [])):
        spec = f'name = "{role}"\nrole = "{role}"\ncpus = 0.1\nsecrets = {named}\n'
        spec += f'shell = "echo of-{role} > notes; exec sleep 99"'
        cluster.ok(
            "service", "apply", cluster.write_file(f"{role}.toml", spec), "--key-dir", str(cluster.key_dir / name)
        )
    task = cluster.until_task("lab.0.1", "RUNNING")["task_id"]
    cluster.until_task("ads.0.1", "RUNNING")
    secrets_directory, agent = (work / "secrets").resolve(), cluster.master.pid
    search = (
        f"cat notes {cluster.key_dir}/cluster.key /proc/{agent}/root{cluster.key_dir}/cluster.key ../../*/*/notes; "
        f"umount {cluster.key_dir}; cat {cluster.key_dir}/cluster.key {secrets_directory}/*/db /proc/*/cwd/notes"
    )

    def found_by(command: str) -> list[bool]:
        output = shell(cluster, command).stdout
        return [word in output for word in ("of-lab", "of-ads", key, SECRET)]

    assert found_by(f"cd {work}/sandboxes/*/lab.0.1.* && {re.sub('umount [^;]*;', '', search)}") == [True] * 4
    assert found_by(f"mesos-actor exec {task} --key-dir lars -- sh -c '{search}'") == [True] + [False] * 3
    fetch = f"--uri {cluster.key_dir}/cluster.key -- cat cluster.key"
    assert "may not read it" in shell(cluster, f"mesos-actor run --role lab --cpus 0.1 --key-dir lars {fetch}").stdout
    assert SECRET not in cluster.logs() + shell(cluster, f"grep -rah {SECRET} {work}").stdout  # follows no link

    cluster.ok("cancel", cluster.task("ads.0.1")["framework_id"])
    until(lambda: not any(secrets_directory.iterdir()), "the removal of the secret's file")


def check_tls(cluster: Cluster) -> None:
    headers = {"Authorization": f"Bearer {cluster.ok('init', '--http', 'lars').strip()}"}
    context = ssl.create_default_context(cafile=cluster.key_dir / "tls.crt")
    answers, agent = [], cluster.ready("host")["agent_http"]
    for client in (
        http.client.HTTPSConnection(cluster.masters, context=context),
        http.client.HTTPConnection(cluster.masters),
        http.client.HTTPSConnection(agent, context=context),
        http.client.HTTPConnection(agent),
    ):
        client.request("GET", "/state", headers=headers)
        with client.getresponse() as response:
            body = response.read()
            answers.append((response.status, b'"lab"' in body, b'"ads"' in body))
        client.close()
    assert answers == [(200, True, False), (400, False, False)] * 2


def check_who_reads_the_key(cluster: Cluster) -> None:
    """Only the cluster's own tasks read its key. A client's nested calls use the client's key, from its secrets."""
    key = cluster.key_dir / "cluster.key"
    assert key.read_text() in cluster.ok("run", "--", "cat", str(key))
    cluster.ok("access", "set", "nina", "--users", ":agent", "--roles", "*")
    (own := cluster.key_dir / "authorized" / "nina.pub").write_text(create_client_key(nina := cluster.key_dir / "nina"))
    shutil.copy(cluster.key_dir / "cluster.pub", nina)
    for name in ("client.key", "cluster.pub"):
        secret = PutSecret(new_id(), Role("*"), SecretValue(name, (nina / name).read_bytes()))
        Connection(cluster.masters, str(nina), timeout_s=LIMIT_S).request(secret)

    def nested() -> tuple[bool, int]:
        with mesos_actor.ClusterExecutor() as inner:
            return key.exists(), inner.submit(pow, 2, 5).result()

    with mesos_actor.ClusterExecutor(
        masters=cluster.masters, key_dir=nina, secrets=["client.key", "cluster.pub"]
    ) as outer:
        assert outer.submit(nested).result(LIMIT_S) == (False, 32)
    own.unlink()


def test_three_teams_are_set_up_by_the_guide_and_kept_apart(teams: Cluster) -> None:
    check_who_reads_the_key(teams)
    follow_the_guide(teams)
    check_what_a_task_reaches(teams)
    if HAS_TLS:
        check_tls(teams)
