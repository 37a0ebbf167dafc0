"""`PythonExecutor` and the MapReduce of docs/python/schedulers.md on real processes, for a team's member."""

import shutil
import subprocess
import sys
import threading
from collections import Counter
from collections.abc import Iterator
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from tests.cluster.members import become_member
from tests.cluster.real_cluster import LIMIT_S, ROOT, Cluster, until
from tests.features.workers.shell.wheels import write_wheel

EXAMPLE = ROOT / "examples/mapreduce"
ONE_TASK = """
import sys
from mesos_actor import Executor, Framework, PythonExecutor, Resources, is_terminal, run

class Worker(Executor):
    def on_start(self):
        import solver
        self.found = solver.__name__
    def run_task(self, task):
        return self.found.encode() + self.data

class One(Framework):
    worker = PythonExecutor(Worker, data=b"!", packages=sys.argv[1:] or None)
    def on_offers(self, offers):
        share = self.worker.room_in(offers[0]).take(Resources.of(cpus=1, mem=256))
        self.accept(offers, [] if self.tasks else [self.worker.task("t", share)])
    def on_message(self, agent_id, executor_id, data):
        print(data)
    def on_update(self, status):
        if is_terminal(status.state):
            print(status.state, status.message or status.data.decode())
            self.stop()

run(One())
"""


@pytest.fixture
def team(bare: Cluster) -> Cluster:
    bare.start_master()
    bare.start_agent("h1", "--resources", "cpus:3;mem:2048;disk:1000")
    become_member(bare)
    return bare


@pytest.fixture
def url(tmp_path: Path) -> Iterator[str]:
    """Serves `tmp_path`, which a member's tasks cannot see."""
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=tmp_path)) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def python(cluster: Cluster, folder: Path, *arguments: str) -> str:
    command = [sys.executable, *arguments]
    return subprocess.check_output(command, cwd=folder, env=cluster.environment(), text=True, timeout=LIMIT_S)


def counts_in(output: str) -> dict[str, int]:
    return {word: int(count) for count, word in map(str.split, output.splitlines())}


@pytest.mark.readme
def test_the_counts_equal_those_of_one_process(shared: Cluster, tmp_path: Path) -> None:
    files = [ROOT / "LICENSE", ROOT / "setup.cfg"]
    (tmp_path / "inputs.txt").write_text("\n".join(map(str, files)))

    output = python(shared, EXAMPLE, "word_count.py", str(tmp_path / "inputs.txt"))

    assert counts_in(output) == Counter(word for file in files for word in file.read_text().split())
    until(lambda: not shared.pids_with("executor_worker"), "the executor has gone with its framework")


@pytest.mark.thorough
def test_the_real_test_of_the_example_passes(bare: Cluster) -> None:
    assert "1 passed" in bare.pytest(str(EXAMPLE), "-k", "real")


def test_the_update_names_a_missing_module_and_packages_bring_it(team: Cluster, url: str, tmp_path: Path) -> None:
    script = team.write_file("one.py", ONE_TASK)
    write_wheel(tmp_path)

    failure = python(team, team.directory, script)
    assert failure.startswith("FAILED") and "No module named 'solver'" in failure and "packages=" in failure
    assert "in on_start" in team.ok("logs", "--stderr", "t")

    packages = ("--no-index", f"--find-links {url}", "solver")
    assert python(team, team.directory, script, *packages) == "FINISHED solver!\n"


@pytest.mark.thorough
def test_a_member_keeps_the_scheduler_as_a_service_and_updates_it(team: Cluster, url: str, tmp_path: Path) -> None:
    folder = Path(shutil.copytree(EXAMPLE, tmp_path / "mapreduce"))
    (tmp_path / "text").write_text("Go go go")
    (folder / "inputs.txt").write_text(f"{url}/text")

    def apply_until_printed(line: str) -> None:
        python(team, folder, "-m", "mesos_actor", "apply", "service.toml")
        until(lambda: line in team.cli("logs", "word-count-scheduler").out, f"it has printed {line}")

    apply_until_printed("2 go")
    old = set(team.pids_with("executor_worker"))
    worker = folder / "word_worker.py"
    worker.write_text(worker.read_text().replace("line.split", "line.lower().split").replace("ION = 1", "ION = 2"))
    apply_until_printed("3 go")

    until(lambda: old.isdisjoint(team.pids_with("executor_worker")), "the old executor has ended")
    assert old and team.pids_with("executor_worker")
    assert len(team.rows("frameworks", name="word-count")) == 1

    team.ok("cancel", "word-count-scheduler")
    team.ok("cancel", "word-count")
    until(lambda: not team.pids_with("executor_worker"), "nothing is left")
