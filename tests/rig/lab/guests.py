"""The day's guests: a MapReduce, a framework of Apache Mesos, a uv project and etcd, each run as its guide says."""

import json
import shlex
import shutil
import subprocess
import sys
import tomllib
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from tests.cluster.separate_hosts import wait_until
from tests.features.workers.shell.wheels import write_wheel
from tests.rig.checks import Claim
from tests.rig.lab.layout import STORE_HOSTS
from tests.rig.lab.routines import collect_numbers
from tests.rig.ledger import EFFECT, count_effects
from tests.rig.nodes import program
from tests.rig.premises import Person
from tests.rig.stores import MEMBERS, PATIENCE_S, judge_writes, write_until_evening
from tests.rig.work.job_files import make_batch
from tests.structure.sources import ROOT

PROJECT = Path(__file__).resolve().with_name("project")
TEXTS = 8
LIBRARY_PORT = 8000
MESOS_TASKS = 4
MESOS_TASK_S = 20
PROJECT_TASKS = 8
SOLVER_ANSWER = 42
WRITE_PAUSE_S = 1


class MapReduce:
    """examples/mapreduce, unchanged. Its maps read some of the guides from a slow server on its owner's laptop."""

    def __init__(self, owner: Person) -> None:
        laptop = owner.host
        folder = laptop.disk / "mapreduce"
        shutil.copytree(ROOT / "examples/mapreduce", folder)
        (laptop.disk / "texts").mkdir()

        guides = sorted(ROOT.glob("docs/work/*.md"))[:TEXTS]
        texts = [Path(shutil.copy(guide, laptop.disk / "texts")) for guide in guides]
        self._expected = Counter(word.decode() for text in texts for word in text.read_bytes().split())
        urls = [f"http://{laptop.ip}:{LIBRARY_PORT}/{text.name}" for text in texts]
        (folder / "inputs.txt").write_text("\n".join(urls))

        laptop.spawn(*program("library", "texts", str(LIBRARY_PORT)))
        wait_until(lambda: laptop.attempt("curl", "--head", urls[0]).returncode == 0, "the texts are served")

    def count_words(self, member: Person, _name: str) -> None:
        # Half a cpu is what the store's members leave on their hosts.
        output = member.run("cd ~/mapreduce; python3 word_count.py inputs.txt --cpus 0.5")

        lines = (line.partition(" ") for line in output.split("\n"))
        counts = Counter({word: int(count) for count, _, word in lines})
        assert counts == self._expected, f"too many: {counts - self._expected}; too few: {self._expected - counts}"


class MesosFramework:
    """A scheduler on pymesos from PyPI, which knows only the masters' HTTP addresses and its owner's secret."""

    def __init__(self, owner: Person) -> None:
        clients = subprocess.check_output([ROOT / "scripts/lib/clients", sys.executable], text=True).strip()
        secret = owner.premises.operator.run(f"mesos-actor init --http {owner.user}")
        self._variables = (f"PYTHONPATH={clients}", f"MESOS_PRINCIPAL={owner.user}", f"MESOS_SECRET={secret}")

    def run_tasks(self, member: Person, name: str) -> None:
        """Each task that the cluster calls finished must have written to the ledger."""
        premises = member.premises
        command = f"sleep {MESOS_TASK_S}; echo {EFFECT}$MESOS_TASK_ID >>{premises.ledger}"
        scheduler = program("mesos_framework", name, premises.addresses, str(MESOS_TASKS), command)
        ended = member.attempt(shlex.join(["env", *self._variables, *scheduler]))
        assert ended.returncode == 0, f"status {ended.returncode}: {ended.stderr}"

        effects = count_effects(premises.ledger.read_text())
        runs = {task_id: effects[task_id] for task_id in json.loads(ended.stdout)}
        assert list(runs.values()) == [1] * MESOS_TASKS, f"by the ledger, the finished tasks ran so often: {runs}"


class UvProject:
    """A locked project with a package of its own, and a dependency from a folder of wheels that all hosts see."""

    def __init__(self, owner: Person) -> None:
        wheels = owner.directory / "wheels"
        wheels.mkdir()
        write_wheel(wheels)

        self._folder = owner.host.disk / "project"
        shutil.copytree(PROJECT, self._folder)
        settings = self._folder / "pyproject.toml"
        settings.write_text(settings.read_text().replace("WHEELS", str(wheels)))
        owner.run("cd ~/project; uv lock")

    def run_batch(self, member: Person, name: str) -> None:
        shutil.copytree(self._folder, member.host.disk / name)
        numbers = range(1, PROJECT_TASKS + 1)
        items = [str(number) for number in numbers]
        project = {"workdir": ".", "packages": ["uv.lock"]}
        file = make_batch(name, "answer {}", each=items, output_files=["{}.txt"], time_limit="2m", **project)

        answers = collect_numbers(member, name, file)
        assert answers == {number: number * SOLVER_ANSWER for number in numbers}, answers


class Store:
    """examples/etcd, with a client on its owner's laptop that writes all day."""

    def __init__(self, owner: Person) -> None:
        self._owner = owner
        file = tomllib.loads((ROOT / "examples/etcd/etcd.toml").read_text())
        file["constraints"].append(f"hostname:LIKE:{'|'.join(STORE_HOSTS)}")
        (owner.directory / "etcd.json").write_text(json.dumps(file))
        owner.run("mesos-actor apply etcd.json --wait")

        addresses = [row["address"] for row in owner.rows("endpoints all.etcd")]
        self._writer = owner.premises.threads.submit(write_until_evening, owner, "etcd", addresses, WRITE_PAUSE_S)

    def _count_ready(self) -> int:
        return len(self._owner.rows("endpoints etcd"))

    def finish(self) -> Iterator[Claim]:
        """The writer ends with the first write that succeeds in the evening."""
        try:
            report = self._writer.result(PATIENCE_S)
            wait_until(lambda: self._count_ready() == MEMBERS, "all members are ready", PATIENCE_S, pause_s=2)
        except (TimeoutError, ChildProcessError) as error:
            yield Claim(holds=False, text=f"etcd does not work in the evening: {error!r}")
            return

        yield judge_writes("etcd", report)
        pause = f"the longest pause was {report['pause_s']:.0f} s"
        yield Claim(holds=True, text=f"etcd takes writes in the evening, and its {MEMBERS} members are ready; {pause}")
        # The judge learns from the history which capacity the members took, and that needs their ends.
        self._owner.run("mesos-actor cancel etcd --timeout 3m")
