"""Repeats two experiments of the Mesos paper in the simulator, and draws docs/mesos-paper.svg.

    python -m benchmarks.simulated.mesos_paper

The paper is Hindman et al., NSDI 2011, sections 6.1 and 6.3. The master, the agents and the drivers are the real ones.
The work is a model, so compare the shapes with the paper, and not the seconds. The assumptions:

- Locality: 16 scans share 32 hosts of 4 cpus, about a third of the paper's cluster. Each scan reads 64 blocks, which
  have 3 replicas on random hosts. A block takes about 10 s, or twice that from another host.
- Sharing: the four frameworks of WORKLOADS share 16 hosts of 4 cpus, or have 4 hosts each. They stand for the paper's
  two mixes of Hadoop jobs, Spark, and MPI under Torque, with sizes that we have chosen. Only the gangs are declared.
- Tasks do not slow each other down, and start in no time.
"""

import random
from collections.abc import Sequence
from dataclasses import dataclass
from statistics import mean
from typing import NamedTuple

from mesos_actor import Demand, Framework, Offer, Resources, Status, Task, command_task, is_terminal
from mesos_actor.protocol.ids import Role
from mesos_actor.testing import SimCluster, cluster

from .mesos_paper_plot import PLOT, Locality, Sharing, plot

HOST_CPUS = 4
HOST = f"cpus:{HOST_CPUS};mem:8192"
SEEDS = (0, 1, 2)
STEP_S = 5
MAX_S = 3_600

SCANS = 16
SCAN_HOSTS = 32
BLOCKS = 64
REPLICAS = 3
REMOTE_COST = 2
SCAN_TASK = Resources.of(cpus=1, mem=2_048)


class Scan(Framework):
    """Reads each block once, on one of `allowed`. It waits up to `delay_s` for a host with a replica."""

    def __init__(self, blocks: list[set[str]], allowed: Sequence[str], delay_s: float) -> None:
        self.blocks = blocks
        self.allowed = allowed
        self.delay_s = delay_s
        self.skipping_since_s: float | None = None
        self.local_count = 0

    def on_offers(self, offers: Sequence[Offer]) -> None:
        for offer in offers:
            if offer.hostname not in self.allowed:
                self.decline(offer, refuse_s=MAX_S)
                continue

            # One task for each offer, so that all scans get a part of the empty cluster.
            task = self._task_for(offer)
            self.accept(offer, [task] if task else [], refuse_s=0 if task else 1)
        if not self.blocks:
            self.suppress()

    def _task_for(self, offer: Offer) -> Task | None:
        if not (self.blocks and offer.resources.contains(SCAN_TASK)):
            return None

        block = next((block for block in self.blocks if offer.hostname in block), None)
        duration_s = self.rng.uniform(7, 13)
        if block is None:
            self.skipping_since_s = self.skipping_since_s or self.now_s
            if self.now_s - self.skipping_since_s < self.delay_s:
                return None
            block = self.blocks[0]
            duration_s *= REMOTE_COST
        else:
            self.skipping_since_s = None
            self.local_count += 1

        self.blocks.remove(block)
        return command_task(f"t{len(self.blocks)}", ["sleep", f"{duration_s:.2f}"], SCAN_TASK)


def measure_locality(delay_s: float, seed: int, *, is_static: bool) -> Locality:
    rng = random.Random(seed)
    sim = cluster(agents=SCAN_HOSTS, seed=seed, resources=HOST, invariants=False)
    hostnames = [agent.settings.hostname for agent in sim.agents]
    scans = []
    for number in range(SCANS):
        blocks = [set(rng.sample(hostnames, REPLICAS)) for _ in range(BLOCKS)]
        scans.append(Scan(blocks, hostnames[number::SCANS] if is_static else hostnames, delay_s))
        sim.spawn(scans[-1], principal=f"user{number}")

    busy_s = 0
    while unfinished := sum(bool(scan.blocks or scan.tasks) for scan in scans):
        advance(sim, 1)
        busy_s += unfinished
    return Locality(mean(scan.local_count for scan in scans) / BLOCKS, busy_s / SCANS)


class Workload(NamedTuple):
    """The jobs of one framework. A job has stages, each of which begins when all tasks of the last have ended."""

    name: str
    jobs: int
    gap_s: float
    """The mean time between two arrivals."""
    stages: int
    task_counts: tuple[int, ...]
    """A job draws the number of its tasks in each stage from these."""
    task_cpus: int
    task_s: float
    is_gang: bool = False


WORKLOADS = (
    Workload(
        "mostly small jobs", jobs=40, gap_s=20, stages=1, task_counts=(1, 1, 2, 2, 4, 8, 40), task_cpus=1, task_s=20
    ),
    Workload("large batches", jobs=5, gap_s=160, stages=1, task_counts=(160,), task_cpus=1, task_s=25),
    Workload("iterative jobs", jobs=5, gap_s=160, stages=5, task_counts=(12,), task_cpus=2, task_s=12),
    Workload("MPI gangs", jobs=6, gap_s=130, stages=1, task_counts=(2, 4), task_cpus=4, task_s=80, is_gang=True),
)
HOSTS_EACH = 4


@dataclass
class Job:
    arrival_s: float
    stages: list[list[float]]
    """The durations of the tasks that have not started, by stage."""
    running: int = 0


class JobRunner(Framework):
    """Runs the jobs of a workload, the oldest first."""

    def __init__(self, load: Workload, seed: int) -> None:
        self.load = load
        self.size = Resources.of(cpus=load.task_cpus, mem=2_048 * load.task_cpus)
        self.draws = random.Random(f"{load.name} {seed}")
        self.jobs: list[Job] = []
        self.job_of: dict[str, Job] = {}
        self.responses_s: list[float] = []

    def on_start(self) -> None:
        for number in range(self.load.jobs):
            self.set_timer(f"arrival {number}", (number + self.draws.random()) * self.load.gap_s)

    def on_timer(self, name: str) -> None:
        load = self.load
        count = self.draws.choice(load.task_counts)
        spread = 0 if load.is_gang else 0.3
        durations_s = [load.task_s * self.draws.uniform(1 - spread, 1 + spread) for _ in range(count)]
        self.jobs.append(Job(self.now_s, [list(durations_s) for _ in range(load.stages)]))
        self._ask()

    def _next_job(self) -> Job | None:
        return next((job for job in self.jobs if job.stages[0]), None)

    def _ask(self) -> None:
        job = self._next_job()
        if job is not None:
            if self.load.is_gang:
                self.request_demand([Demand(Role("*"), self.size, len(job.stages[0]), gang=True)])
            self.revive()

    def on_offers(self, offers: Sequence[Offer]) -> None:
        for offer in offers:
            free = offer.resources
            tasks = []
            while (job := self._next_job()) and free.contains(self.size):
                free -= self.size
                task_id = f"t{len(self.job_of)}"
                self.job_of[task_id] = job
                job.running += 1
                tasks.append(command_task(task_id, ["sleep", f"{job.stages[0].pop():.2f}"], self.size))
            self.accept(offer, tasks)

        if self._next_job() is None:
            self.suppress()
        elif self.load.is_gang:
            self._ask()

    def on_update(self, status: Status) -> None:
        if not is_terminal(status.state):
            return
        job = self.job_of[status.task_id]
        job.running -= 1
        if job.running or job.stages[0]:
            return

        del job.stages[0]
        if job.stages:
            self._ask()
        else:
            self.jobs.remove(job)
            self.responses_s.append(self.now_s - job.arrival_s)


def measure_sharing(loads: Sequence[Workload], seed: int) -> list[Sharing]:
    """Run these workloads together, on HOSTS_EACH hosts for each of them."""
    sim = cluster(agents=HOSTS_EACH * len(loads), seed=seed, resources=HOST, invariants=False)
    runners = [JobRunner(load, seed) for load in loads]
    for number, runner in enumerate(runners):
        sim.spawn(runner, principal=f"user{number}")

    cpus: dict[JobRunner, list[int]] = {runner: [] for runner in runners}
    while any(len(runner.responses_s) < runner.load.jobs for runner in runners):
        advance(sim, STEP_S)
        for runner in runners:
            cpus[runner].append(len(runner.tasks) * runner.load.task_cpus)
    return [Sharing(runner.load.name, mean(runner.responses_s), cpus[runner]) for runner in runners]


def advance(sim: SimCluster, for_s: float) -> None:
    if sim.now_s > MAX_S:
        raise SystemExit(f"the work has not ended within {MAX_S} simulated seconds")
    sim.run(for_s)


def averaged(runs: Sequence[Sequence[Sharing]]) -> list[Sharing]:
    """The mean response times of all seeds, with the cpus of the first."""
    of_loads = zip(*runs, strict=True)
    return [results[0]._replace(job_s=mean(result.job_s for result in results)) for results in of_loads]


def main() -> None:
    localities = {}
    for label, delay_s in {"partitions": 0, "no delay": 0, "1 s delay": 1, "5 s delay": 5}.items():
        runs = [measure_locality(delay_s, seed, is_static=label == "partitions") for seed in SEEDS]
        result = localities[label] = Locality(mean(run.local for run in runs), mean(run.job_s for run in runs))
        print(f"{label:18} {result.local:4.0%} local, a scan takes {result.job_s:.0f} s", flush=True)

    static = averaged([[measure_sharing([load], seed)[0] for load in WORKLOADS] for seed in SEEDS])
    shared = averaged([measure_sharing(WORKLOADS, seed) for seed in SEEDS])
    for alone, together in zip(static, shared, strict=True):
        print(
            f"{alone.name:18} a job takes {alone.job_s:.0f} s in a partition, and {together.job_s:.0f} s when sharing"
        )

    PLOT.write_text(plot(localities, static, shared, HOST_CPUS * HOSTS_EACH * len(WORKLOADS), STEP_S))
    print(f"drew {PLOT}")


if __name__ == "__main__":
    main()
