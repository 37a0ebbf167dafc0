"""A member's real trainings go through every kind of stop, with the command of docs/work/training.md.

The trainings use no directory that the hosts share. Only submitit does, which cannot work without one.
"""

import re
import shutil
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

from tests.cluster.separate_hosts import wait_until
from tests.isolation.images.image_files import archive, link, member, write_layout
from tests.rig.checks import Claim
from tests.rig.faults import processes
from tests.rig.nodes import PROGRAMS
from tests.rig.premises import HOST_CPUS, Layout, Person, Premises, Team
from tests.structure.sources import ROOT

ENVIRONMENT = Path("/var/cache/mesos-actor-trainers")
"""scripts/release/try-trainers installs the trainers here."""
LAYOUT = Layout(
    masters=1,
    teams=(Team("lab", "nobody", ("alice",)),),
    loop_disk_bytes=32 << 30,
    variables={"MESOS_ACTOR_VOLUME_ROOTS": f"/usr,{ENVIRONMENT}"},
)
PAGE = ROOT / "docs/work/training.md"
WARN_BEFORE_S = 300
"""As in the page's command."""
PATIENCE_S = 400


def missing_program() -> str:
    """Return why the scenario cannot run here; empty if it can."""
    return "" if ENVIRONMENT.exists() else "needs PyTorch and the trainers: scripts/release/try-trainers"


def quote_page(pattern: str) -> str:
    """Return the page's only text that matches the group of `pattern`."""
    (text,) = re.findall(pattern, PAGE.read_text(), re.MULTILINE | re.DOTALL)
    return str(text)


def write_image(path: Path) -> str:
    """Return the options for an image that takes Python and PyTorch from the host, which spares copying a gigabyte."""
    links = (link(name, f"usr/{name}") for name in ("bin", "lib", "lib64"))
    write_layout(path, [archive(*links, member("etc/passwd", b"root:x:0:0::/tmp:/bin/sh\n"))], packed=False)
    return f"--image oci:{path} --volume /usr:/usr:ro --volume {ENVIRONMENT}:{ENVIRONMENT}:ro"


def list_running_tasks(alice: Person, job: str) -> list[Any]:
    return [task for task in alice.rows(f"tasks --job {job}") if task["state"] == "RUNNING"]


class Training:
    """One job of the member's. It is submitted at once."""

    def __init__(self, alice: Person, name: str, example: str, ranks: int, options: str = "") -> None:
        self.name = name
        self.example = example
        self.ranks = ranks
        self.tasks: list[Any] = []
        """The rows of the attempt that was last seen to be under way."""
        self.first_steps: list[int] = []
        """The step at which each such attempt began."""
        self._alice = alice
        self._directory = alice.directory / name
        self._directory.mkdir()
        shutil.copy(PROGRAMS / "paced.py", self._directory / "train.py")
        shutil.copy(ROOT / f"examples/training/with_{example}.py", self._directory / "example.py")

        options += f" --name {name} --env PATH={ENVIRONMENT}/bin:/usr/bin"
        if ranks > 1:
            options += " " + quote_page(r"`(--gang [^`]+)`")
        command = quote_page(r"^\$ (mesos-actor submit --name train .*?train\.py)$")
        alice.run(f"cd {name}; {command.replace('--name train', options)}")

    @property
    def hosts(self) -> set[str]:
        return {task["hostname"] for task in self.tasks}

    def await_next_attempt(self) -> None:
        """Raises ChildProcessError if the job fails instead."""

        def is_under_way() -> bool:
            tasks = list_running_tasks(self._alice, self.name)
            if not tasks and self._alice.rows(f"show {self.name}")["job"]["job_state"] == "failed":
                raise ChildProcessError(self._alice.attempt(f"mesos-actor show {self.name}").stdout)
            if len({task["task_id"] for task in tasks} - {task["task_id"] for task in self.tasks}) < self.ranks:
                return False

            output = self._alice.attempt(f"mesos-actor logs {tasks[0]['task_id']}").stdout
            if "is under way" not in output:
                return False
            self.tasks = tasks
            self.first_steps += map(int, re.findall(r"starts at step (\d+)", output))
            return True

        wait_until(is_under_way, f"the next attempt of {self.name} is under way", PATIENCE_S, pause_s=3)

    def hurry(self) -> None:
        for task in self.tasks:
            self._alice.run(f"mesos-actor exec {task['task_id']} -- touch hurry")

    def fetch_models(self) -> tuple[list[bytes], str]:
        """Wait for the job's end. Return each rank's model, and what `wait` has said."""
        said = self._alice.run(f"cd {self.name}; mesos-actor wait {self.name} 2>&1")
        return [path.read_bytes() for path in sorted(self._directory.glob("model-*.pt"))], said


class Stops:
    """The ways in which the cluster stops a training."""

    def __init__(self, premises: Premises) -> None:
        self._premises = premises
        self._alice = premises.members["alice"]

    def preempt(self) -> None:
        hosts = self._premises.layout.agents
        self._alice.run(f"mesos-actor run --priority 10 --gang --instances {hosts} --cpus {HOST_CPUS} -- true")

    def drain(self, host: str) -> None:
        self._premises.operator.run(f"mesos-actor drain {host} --watch; mesos-actor uncordon {host}")

    def cut_power(self, host: str) -> None:
        (agent,) = (node for node in self._premises.nodes if node.name == host)
        with processes.cut_power(self._premises, agent):
            pass

    def reach_time_limit(self, training: Training) -> None:
        """Shorten the limit until its warning is due, and restore the limit for the next attempt."""
        ran_s = int(time.time() - max(task["started_us"] for task in training.tasks) / 1e6)
        self._alice.run(f"mesos-actor update {training.name} --time-limit {WARN_BEFORE_S + ran_s}s")

        def has_stopped() -> bool:
            live = {task["task_id"] for task in list_running_tasks(self._alice, training.name)}
            return live.isdisjoint(task["task_id"] for task in training.tasks)

        wait_until(has_stopped, f"{training.name} obeys the warning", WARN_BEFORE_S / 2, pause_s=1)
        self._alice.run(f"mesos-actor update {training.name} --time-limit 4h")


def check_resumption(trainings: Sequence[Training], cause: str) -> Iterator[Claim]:
    for training in trainings:
        training.await_next_attempt()
        before, after = training.first_steps[-2:]
        hosts = " and ".join(sorted(training.hosts))
        yield Claim(after > before, f"after {cause}, {training.name} went on at step {after}, on {hosts}")


def hit_hosts(trainings: Sequence[Training], stop: Callable[[str], None], cause: str) -> Iterator[Claim]:
    """Stop the work of one host after the other, until each training has been hit."""
    spared = list(trainings)
    while spared:
        ((host, _),) = Counter(host for training in spared for host in sorted(training.hosts)).most_common(1)
        hit = [training for training in trainings if host in training.hosts]
        stop(host)
        yield from check_resumption(hit, cause)
        spared = [training for training in spared if training not in hit]


def check_result(alice: Person, training: Training) -> Iterator[Claim]:
    models, said = training.fetch_models()
    for cause in ("a preemption", "a drain", "the time limit", "a lost host"):
        yield Claim(f"by {cause}" in said, f"`wait {training.name}` tells of {cause}")
    counted = re.search(r"the \d+ next attempts got the checkpoint folder", said)
    yield Claim(counted is not None, f"`wait {training.name}` says: {said.splitlines()[-1]}")

    undisturbed = Training(alice, f"calm-{training.name}", training.example, training.ranks)
    undisturbed.await_next_attempt()
    undisturbed.hurry()
    expected, _ = undisturbed.fetch_models()
    is_equal = len(models) == training.ranks and models == expected
    yield Claim(is_equal, f"{training.name} has the weights of an undisturbed run")


def play_trainers(premises: Premises) -> Iterator[Claim]:
    alice = premises.members["alice"]
    stops = Stops(premises)
    trainings = [
        Training(alice, "trainer", "trainer", 1),
        Training(alice, "lightning", "lightning", 1, write_image(premises.shared / "image")),
        Training(alice, "trainer-gang", "trainer", 2),
        Training(alice, "lightning-gang", "lightning", 2),
    ]
    for training in trainings:
        training.await_next_attempt()

    premises.say("a preemption")
    stops.preempt()
    yield from check_resumption(trainings, "a preemption")
    premises.say("drains")
    yield from hit_hosts(trainings, stops.drain, "a drain")
    premises.say("time limits")
    list(premises.threads.map(stops.reach_time_limit, trainings))
    yield from check_resumption(trainings, "the time limit")
    premises.say("power cuts")
    yield from hit_hosts(trainings, stops.cut_power, "a power cut")

    for training in trainings:
        training.hurry()
    for claims in premises.threads.map(lambda training: list(check_result(alice, training)), trainings):
        yield from claims


def play_submitit(premises: Premises) -> Iterator[Claim]:
    alice = premises.members["alice"]
    stops = Stops(premises)
    directory = premises.shared / "submitit"
    (directory / "logs").mkdir(parents=True)
    for path in (directory, directory / "logs"):
        shutil.chown(path, "nobody")
    alice.run("mesos-actor slurm install bin")
    line = f"cd {directory}; {ENVIRONMENT}/bin/python {PROGRAMS / 'submitit_count.py'}"
    client = premises.threads.submit(alice.run, line)

    def await_attempt(number: int) -> None:
        began = directory / f"began-at-{number}"
        wait_until(lambda: began.exists() or (client.done() and client.result()), began.name, PATIENCE_S)

    premises.say("submitit")
    await_attempt(0)
    stops.preempt()
    await_attempt(1)
    (task,) = list_running_tasks(alice, "count")
    stops.drain(task["hostname"])
    await_attempt(2)
    (directory / "enough").touch()
    yield Claim(client.result(PATIENCE_S) == "2", "submitit has returned its result after a preemption and a drain")


def play_trainings(premises: Premises) -> Iterator[Claim]:
    premises.set_up()
    yield from play_trainers(premises)
    yield from play_submitit(premises)
