"""A member's sweeps, whose results stay on the agents' disks through all faults, and are compared byte by byte."""

import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from mesos_actor.simulation.judge.record import JobTrace
from tests.rig.checks import Claim, claim_none
from tests.rig.nodes import PROGRAMS
from tests.rig.premises import Premises
from tests.rig.programs.trial import KINDS, make_files, make_output

INSTANCES = sum(kind.instances for kind in KINDS.values())


def _make_group(kind: str, program: Path) -> dict[str, Any]:
    group = {
        "name": kind,
        "command": ["python3", "-S", str(program), kind],
        "instances": KINDS[kind].instances,
        "cpus": 1,
        "stdout": f"{kind}/%a.txt",
        "output": "64KiB:20",  # long output is rotated, and none is deleted
        "max_agent_losses": 0,
    }
    if KINDS[kind].max_file_bytes:
        group["output_files"] = [f"model={kind}/%a"]
    return group


def _find_damage(directory: Path, kind: str, index: int) -> Iterator[str]:
    """Describe each fetched file of an instance that differs from what the instance has written."""
    files = {f"{kind}/{index}/{path}": content for path, content in make_files(kind, index).items()}
    log_path = f"{kind}/{index}.txt"
    files[log_path] = make_output(kind, index).encode()

    for path, expected in files.items():
        if not (directory / path).exists():
            yield f"{path} is missing"
            continue

        found = (directory / path).read_bytes()
        # A log may begin with the output of the attempts that were lost.
        is_whole = found.endswith(expected) if path == log_path else found == expected
        if not is_whole:
            yield f"{path} has {len(found):,} bytes that are not the {len(expected):,} written"


class Results:
    def __init__(self, premises: Premises) -> None:
        self._premises = premises
        (self._member,) = premises.members.values()
        self._program = Path(shutil.copy(PROGRAMS / "trial.py", premises.shared))
        self._sweeps: dict[str, JobTrace] = {}
        self._submit()
        self._feeding = premises.threads.submit(self._keep_busy)

    def _submit(self) -> None:
        """No task sees the member's home, so none can write its results there directly."""
        name = f"sweep-{len(self._sweeps)}"
        file = {"name": name, "task": [_make_group(kind, self._program) for kind in KINDS]}
        self._sweeps[name] = self._member.apply(file, f"~/{name}")

    def _keep_busy(self) -> None:
        while not self._premises.is_evening.wait(1):
            left = INSTANCES * len(self._sweeps) - self._premises.ledger.read_text().count(" end 0")
            if left < INSTANCES / 4:
                self._submit()

    def finish(self) -> Iterator[Claim]:
        self._feeding.result()
        failures = []
        damaged: list[str] = []
        finished = 0
        for name, job in self._sweeps.items():
            ended = self._member.wait(job, f"~/{name}")
            if ended.returncode:
                failures.append(f"{name}: status {ended.returncode}: {ended.stderr[-1_000:]}")
            if job.outcome == "finished":
                finished += INSTANCES
                damaged += self._list_damaged(name)

        yield claim_none("sweeps for which `wait` has failed", failures)
        yield claim_none(f"of {finished} instances reported as finished have short or missing files", damaged)

    def _list_damaged(self, name: str) -> Iterator[str]:
        for kind, shape in KINDS.items():
            for index in range(shape.instances):
                if damage := list(_find_damage(self._member.host.disk / name, kind, index)):
                    yield f"{name}: {'; '.join(damage)}"
