"""A simulated program that uses `Commands`: it submits jobs, kills and signals some, and records what it is told."""

from __future__ import annotations

from collections import defaultdict
from typing import Any

from ...features.commands.reads import STREAMS
from ...features.commands.results import JobLocation, JobResult, JobState
from ...features.commands.runs import Attempt, Chunk, JobRun
from ...features.commands.scheduler import Close, CommandScheduler, Kill, Signal
from ...features.jobs.batch.order import Group
from ...features.jobs.specs.jobs import TaskSpec

JOB = "JOB"
"""The environment variable with the job's id, by which invariants recognize its commands."""
NEXT = "next"
COMMANDS = (("sleep", "0.2"), ("sleep", "3"), ("sleep", "8"), ("false",), ("echo", "words"), ("no-such-program",))
SIGCONT = 18
GANG_SHARE = 0.15


class JobRecord:
    """All that the listener of one job was told."""

    def __init__(self) -> None:
        self.states: list[JobState] = []
        self.output: defaultdict[str, bytes] = defaultdict(bytes)
        self.output_lost: list[str] = []
        self.results: list[JobResult] = []

    def on_state(self, state: JobState, location: JobLocation | None) -> None:
        self.states.append(state)

    def on_output(self, attempt: Attempt, stream: str, chunk: Chunk) -> None:
        self.output[stream] += chunk.data
        if chunk.error or chunk.skipped_bytes:
            self.output_lost.append(chunk.error or "rotated")

    def on_done(self, result: JobResult) -> None:
        self.states.append(result.state)
        self.results.append(result)


class CommandUser(CommandScheduler):
    """Submits `count` random jobs, about one a second, and then closes without killing them. With `count` None it does
    only what a test asks for."""

    failover_timeout_s = 600.0

    def __init__(self, count: int | None = None) -> None:
        self.warnings: list[str] = []
        super().__init__(self.warnings.append)
        self.records: dict[JobRun, JobRecord] = {}
        self._count = count
        self._token = ""

    def on_start(self) -> None:
        self._token = f"{self.rng.getrandbits(24):06x}"  # a restarted program must not reuse ids
        if self._count is not None:
            self.set_timer(NEXT, 0)

    def submit(self, *command: str, streams_output: bool = False, **fields: Any) -> JobRun:
        """Post a job with these fields of TaskSpec."""
        run = self._job(command, streams_output, fields)
        self.post(run)
        return run

    def submit_gang(self, *commands: tuple[str, ...], **fields: Any) -> tuple[JobRun, ...]:
        """Post a gang whose jobs have these fields of TaskSpec."""
        gang = tuple(self._job(command, False, fields) for command in commands)
        for run in gang:
            run.gang = gang
        self.post(gang[0])
        return gang

    def _job(self, command: tuple[str, ...], streams_output: bool, fields: dict[str, Any]) -> JobRun:
        job_id, record = f"job-{self._token}.{len(self.records)}", JobRecord()
        spec = TaskSpec(name="job", command=command, env={JOB: job_id}, **{"mem": 32, **fields})
        run = JobRun(job_id, Group(spec), record, STREAMS if streams_output else ())
        self.records[run] = record
        return run

    def on_timer(self, name: str) -> None:
        rng = self.rng
        if name != NEXT:
            super().on_timer(name)
        elif self._count is None or len(self.records) >= self._count:
            self.post(Close(kill=False))
        elif rng.random() < GANG_SHARE:
            self.submit_gang(rng.choice(COMMANDS), rng.choice(COMMANDS), cpus=0.5)
            self.set_timer(NEXT, rng.uniform(0, 2))
        else:
            fields = {"cpus": rng.choice((0.5, 1)), "retries": rng.choice((0, 0, 0, 2))}
            self.submit(*rng.choice(COMMANDS), streams_output=rng.random() < 0.5, **fields)
            if rng.random() < 0.3:
                run = rng.choice(list(self.records))
                self.post(Kill(run) if rng.random() < 0.5 else Signal(run, SIGCONT, lambda _delivered: None))
            self.set_timer(NEXT, rng.uniform(0, 2))
