"""A member at home runs sweeps of real trainings in a large image, and reruns what has failed.

Each sweep begins as a repository with two mistakes. Her results stay in the cluster through all incidents. In the
evening she fetches them, and each file must equal that of a plain run on this machine.
"""

import filecmp
import json
import shutil
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from benchmarks.containers import training_image
from mesos_actor.simulation.judge.files import BatchFile
from mesos_actor.simulation.judge.record import NEVER, JobTrace, Span, Version
from tests.cluster.separate_hosts import wait_until
from tests.rig.checks import Claim, claim_none
from tests.rig.lab.accounts import Accounts
from tests.rig.lab.home_link import HomeLink
from tests.rig.lab.layout import REGISTRY, REGISTRY_NUMBER, REMOTE_MEMBER, VANISHING_HOST
from tests.rig.premises import LONGEST_JOB_S, RESULTS_LOST, Person, Premises

REPOSITORY = Path(__file__).resolve().with_name("repository")
CORPUS = REPOSITORY.parents[3] / "docs"
GROUP = "train"
IMAGE = f"{REGISTRY}/{training_image.NAME}:{training_image.TAG}"
PLAIN = "plain"
"""The folder of `run_plainly`, in the shared directory."""
ITEMS = [f"{activation},{rate}" for activation in ("relu", "tanh", "gelu", "silu") for rate in (0.1, 0.2, 0.4, 0.8)]
MISTAKES = {
    "AttributeError: module 'torch.nn' has no attribute 'Gelu'": {8, 9, 10},
    "FileNotFoundError: [Errno 2] No such file or directory: 'warmup.cfg'": {3, 7, 11, 15},
}
"""The last line of errors -> the instances of a first draft that fail with that line."""
IGNORED = "results/\n__pycache__/\n"
POLL_S = 5
SCAN_STATUS = 3


@dataclass
class Sweep:
    name: str
    attempts: list[JobTrace]

    @property
    def newest_id(self) -> str:
        return self.attempts[-1].ids[0]


def copy_repository(directory: Path, corpus: Path) -> None:
    """Write the corrected code, with the texts to learn from."""
    shutil.copytree(REPOSITORY, directory, dirs_exist_ok=True)
    shutil.copytree(corpus, directory / "corpus", ignore=shutil.ignore_patterns("*.png"), dirs_exist_ok=True)
    (directory / ".gitignore").write_text(IGNORED)


def _add_mistakes(directory: Path) -> None:
    model = directory / "model.py"
    model.write_text(model.read_text().replace('"GELU"', '"Gelu"'))
    (directory / ".gitignore").write_text(f"{IGNORED}*.cfg\n")


def _make_file(name: str, shared: Path) -> dict[str, Any]:
    group = {
        "name": GROUP,
        # All hosts share this machine's cores, and the daemons must go first.
        "command": ["nice", "python3", "train.py"],
        "each": ITEMS,
        "workdir": ".",
        "mem": "1GiB",
        "time_limit": "4m",
        "max_running": 3,
        "output_files": ["out=results/%a"],
        "container": {
            "image": IMAGE,
            "volumes": [f"{shared}:{shared}"],  # for the witness and the ledger
        },
    }
    return {"name": name, "task": [group]}


def run_plainly(directory: Path) -> None:
    """Run every training without a cluster or a container. The results of instance N go to `results/N`."""
    copy_repository(directory, CORPUS)
    variables = {"PYTHONPATH": str(training_image.PACKAGES)}
    for index, item in enumerate(ITEMS):
        command = [str(training_image.PYTHON), "-S", "train.py", item]
        subprocess.run(command, cwd=directory, env=variables, stdout=subprocess.DEVNULL, check=True)
        (directory / "results").mkdir(exist_ok=True)
        (directory / "out").rename(directory / "results" / str(index))


class Sweeps:
    def __init__(self, premises: Premises) -> None:
        self._premises = premises
        self._member = premises.members[REMOTE_MEMBER]
        self._sweeps: list[Sweep] = []
        self._arrays: list[int] = []
        """The numbers of her ended Slurm jobs."""
        self._remade = 0
        self._plain = premises.shared / PLAIN
        run_plainly(self._plain)

        registry = premises.network.add("registry", REGISTRY_NUMBER, "4")
        registry.spawn(*training_image.make_registry_command(REGISTRY))
        wait_until(lambda: registry.attempt("curl", "--fail", REGISTRY).returncode == 0, "the registry answers")
        self._link = HomeLink(premises, self._member.host)
        self._accounts = Accounts(self._member)

    def run_sweep(self, member: Person, name: str) -> None:
        """Submit a first draft, read why some trainings have failed, and rerun those with corrected code."""
        directory = member.host.disk / name
        corpus = self._plain / "corpus"  # the checkout's documents may be edited during the day
        copy_repository(directory, corpus)
        _add_mistakes(directory)
        author = f"-c user.name={member.user} -c user.email={member.user}@example.org"
        member.run(f"cd ~/{name}; git init --quiet; git add .; git {author} commit --quiet --message 'First draft'")

        sweep = Sweep(name, [member.apply(_make_file(name, member.directory), f"~/{name}")])
        self._await_end(sweep)
        self._accounts.check_failures(sweep.attempts[0], MISTAKES)

        copy_repository(directory, corpus)
        unfinished = {index for indexes in MISTAKES.values() for index in indexes}
        if any(request.is_removal and request.done_s < NEVER for request in self._premises.record.cordons):
            unfinished |= self._accounts.find_successes_on(VANISHING_HOST, sweep.attempts)  # their files are gone
        self._rerun(sweep, unfinished, "--workdir .")
        self._await_end(sweep)
        self._sweeps.append(sweep)
        assert sweep.attempts[-1].outcome == "finished", sweep.attempts[-1].outcome

    def run_scan(self, member: Person, name: str) -> None:
        """An array for `sacct`, which lists only the jobs of Slurm's commands. One of its tasks fails."""
        line = f"sbatch --wait --parsable -J {name} scan.sbatch"
        start_s = self._premises.now_s()
        ended = member.attempt(line)
        if "Unable to contact" in ended.stderr and self._link.was_dead_since(start_s):  # as Slurm's, it gives up soon
            self._link.wait_until_up()
            ended = member.attempt(line)
        assert ended.returncode == SCAN_STATUS, f"status {ended.returncode}: {ended.stderr}"
        self._arrays.append(int(ended.stdout))

    def _await_end(self, sweep: Sweep) -> None:
        """Not by `wait`, which would fetch the results."""
        job = sweep.attempts[-1]

        def has_ended() -> bool:
            return self._member.rows(f"show {job.ids[0]}")["report"]["state"] in ("finished", "failed", "cancelled")

        wait_until(has_ended, f"{sweep.name} ends", LONGEST_JOB_S, POLL_S)
        self._member.record_outcome(job)

    def _rerun(self, sweep: Sweep, indexes: set[int], options: str = "") -> None:
        """The command chooses the instances itself. The judge is told that exactly `indexes` must run."""
        first = sweep.attempts[0].file
        assert isinstance(first, BatchFile)
        group = replace(first.task[0], indexes=tuple(sorted(indexes)))
        version = Version(sent_s=self._premises.now_s(), file=replace(first, task=(group,)))

        line = f"cd ~/{sweep.name}; mesos-actor submit --again {sweep.newest_id} {options} --json --timeout 3m"
        applied = json.loads(self._member.run(line))
        version.done_s = self._premises.now_s()
        job = JobTrace(ids=[applied["framework_id"]], user=self._member.user, versions=[version])
        self._premises.record.jobs.append(job)
        sweep.attempts.append(job)

    def _fetch(self, sweep: Sweep) -> Iterator[str]:
        """Yield what has gone wrong. Only the results on the host that has vanished may have to be made again."""
        ended = self._member.wait(sweep.attempts[-1], f"~/{sweep.name}")
        if ended.returncode == RESULTS_LOST:
            lost = self._accounts.find_successes_on(VANISHING_HOST, sweep.attempts)
            results = self._member.host.disk / sweep.name / "results"
            missing = {index for index in range(len(ITEMS)) if not (results / str(index)).exists()}
            if not missing or missing != lost:
                yield f"{sweep.name} lacks {missing}, while {VANISHING_HOST} had {lost}: {ended.stderr}"
                return

            self._rerun(sweep, lost)
            self._remade += len(lost)
            ended = self._member.wait(sweep.attempts[-1], f"~/{sweep.name}")

        if ended.returncode:
            yield f"{sweep.name}: status {ended.returncode}: {ended.stderr}"

    def _find_differences(self, sweep: Sweep, expected: list[Path]) -> Iterator[str]:
        for plain in expected:
            name = plain.relative_to(self._plain)
            fetched = self._member.host.disk / sweep.name / name
            if not fetched.exists():
                yield f"{sweep.name}/{name} is missing"
            elif not filecmp.cmp(plain, fetched, shallow=False):
                yield f"{sweep.name}/{name} differs"

    def finish(self) -> Iterator[Claim]:
        """Fetch and compare all results. Call this when the last sweep has ended."""
        start_s = self._premises.now_s()
        errors = [error for sweep in self._sweeps for error in self._fetch(sweep)]
        yield self._link.finish(Span(start_s, self._premises.now_s()))
        yield claim_none(
            f"sweeps could not be fetched; {self._remade} results of the lost host were made again", errors
        )

        expected = sorted(self._plain.glob("results/*/*"))
        differences = [text for sweep in self._sweeps for text in self._find_differences(sweep, expected)]
        total_mib = len(self._sweeps) * sum(path.stat().st_size for path in expected) >> 20
        count = len(self._sweeps) * len(expected)
        yield claim_none(f"of {count} fetched files ({total_mib} MiB) differ from those of a plain run", differences)

        disagreements = [text for sweep in self._sweeps for text in self._accounts.compare_sweep(sweep.attempts)]
        disagreements += (text for number in self._arrays for text in self._accounts.compare_array(number))
        yield claim_none("points in which the report, sacct or the page differ from the ledger", disagreements)
