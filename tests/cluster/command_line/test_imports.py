"""A command's time is that of its imports, so everyday commands load only what they need."""

import json
import subprocess
import sys

import pytest

from tests.cluster.real_cluster import Cluster

pytestmark = pytest.mark.parametrize("shared", ["direct"], indirect=True)
PROGRAM = (
    "import atexit, sys; atexit.register(lambda: print('\\n', *sys.modules, file=sys.stderr));"
    "from mesos_actor.apps.cli import main; main()"
)
NEVER = {"pydantic", "rich", "psutil", "tarfile", "tomllib", "mesos_actor.protocol.messages.registry"}
NEVER |= {"mesos_actor.apps.cli.guidance", "mesos_actor.apps.cli.submission.apply"}
ONLY_FOR_RUN = {"asyncio", "logging", "sqlite3", "hashlib", "mesos_actor.runtime.loop", "mesos_actor.actors.actor"}
MOST_OF_OURS = {"status": 61, "jobs": 74, "tasks": 71, "wait": 86, "submit": 136, "run": 216}
FRONT = {f"mesos_actor.apps.resident{module}" for module in ("", ".front", ".address", ".peers", ".request")}
"""What every command loads to look for a resident process."""


def run(cluster: Cluster, *words: str) -> tuple[str, set[str]]:
    """Return a command's output, and the modules that it has loaded."""
    command = [sys.executable, "-c", PROGRAM, *words]
    env = {name: value for name, value in cluster.environment().items() if name != "MESOS_ACTOR_ISOLATION"}
    done = subprocess.run(command, env=env, input="", capture_output=True, text=True, check=True)
    return done.stdout, set(done.stderr.splitlines()[-1].split())


def test_everyday_commands_load_few_modules(shared: Cluster) -> None:
    job, of_submit = run(shared, "submit", "--", "true")
    lines = (["wait", job.strip()], ["status"], ["jobs"], ["tasks"], ["run", "--", "true"])

    for name, loaded in ({"submit": of_submit} | {line[0]: run(shared, *line)[1] for line in lines}).items():
        assert loaded & (NEVER if name == "run" else NEVER | ONLY_FOR_RUN) == set(), name
        assert sum(one.startswith("mesos_actor") for one in loaded - FRONT) <= MOST_OF_OURS[name], name


def test_a_name_needs_no_full_transport_and_a_dead_master_does(shared: Cluster) -> None:
    named = shared.masters.replace("127.0.0.1", "localhost")
    for masters, is_handed_over in ((named, False), (f"127.0.0.1:1,{shared.masters}", True)):
        out, loaded = run(shared, "status", "--json", "--masters", masters)

        assert json.loads(out)["agents"]["active"]
        assert ("mesos_actor.transport.zmq" in loaded) == is_handed_over
