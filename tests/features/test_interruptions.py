"""Interrupted work is never finished: each kind of work, under each interruption, with the master up or down.

All first attempts need longer than the test lasts. They exit with a chosen status at SIGTERM, and with 0 as soon as a
peer has ended, like a script that goes on after its `srun`. So only a later attempt may finish the work.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

import pytest

from mesos_actor.protocol.environment import GANG_RANK
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.testing import Run
from tests.features.commands.command_bench import Bench
from tests.features.jobs.job_cluster import instruct, submit
from tests.features.slurm.simulated import FOREVER, listed, sbatch
from tests.repetitions import thorough
from tests.simulation.cluster.drain_scene import drain, uncordon

IsFinished = Callable[[], bool]
TASK = {"name": "t", "command": ["work"], "cpus": 2, "time_limit": "1m"}


class Scene:
    def __init__(self, size: int, term_status: int | None) -> None:
        self.size = size
        self.launches = 0
        self._first_run = Run(duration_us=None, term_status=term_status)
        self.bench = Bench(size, resources="cpus:2;mem:1024;ports:[31000-31009]", runs=self._choose_run)
        self.sim = self.bench.sim

    def _choose_run(self, launch: LaunchContainer) -> Run:
        if "urgent" in launch.command.argv:
            return Run()

        self.launches += 1
        if self.launches <= self.size:
            return self._first_run
        holds_slurm_node = "work" not in launch.command.argv and launch.command.env.get(GANG_RANK, "0") != "0"
        return FOREVER if holds_slurm_node else Run(duration_us=1_000_000)

    def count_running(self) -> int:
        return sum(len(agent.running()) for agent in self.sim.agents)

    def let_first_rank_succeed(self) -> None:
        agent = self.sim.agents[0]
        assert agent._containerizer is not None
        for container_id, container in agent.survivors.containers.items():
            if not container.killed:
                agent._containerizer.process_ended(container_id, exit_status=0, signal=None)


def start_slurm_job(scene: Scene, options: str = "") -> IsFinished:
    sbatch(scene.sim, f"-N {scene.size} -c 2 -t 1 {options}")
    return lambda: "COMPLETED 0:0" in listed(scene.sim).values()


def _make_file(scene: Scene) -> dict[str, Any]:
    return {"name": "work", "task": [TASK | {"instances": scene.size, "gang": scene.size > 1}]}


def start_batch(scene: Scene) -> IsFinished:
    job = submit(scene.sim, "batch", _make_file(scene))
    return lambda: job in (ended := scene.sim.leader.cluster.removed) and ended[job].outcome == "finished"


def start_cron_run(scene: Scene) -> IsFinished:
    job = submit(scene.sim, "cron", _make_file(scene) | {"schedule": "0 0 29 2 *"})
    instruct(scene.sim, job, "trigger")
    return lambda: instruct(scene.sim, job)["runs"][0]["outcome"] == "finished"


def start_commands(scene: Scene) -> IsFinished:
    bench = scene.bench
    if scene.size == 1:
        runs = [bench.submit("work", cpus=2, time_limit="1m")]
    else:
        runs = list(bench.user.submit_gang(("work",), ("work",), cpus=2, time_limit="1m"))
    return lambda: all(bench.result(run).ok for run in runs)


WORK: dict[str, Callable[[Scene], IsFinished]] = {
    "slurm": start_slurm_job,
    "slurm-once": partial(start_slurm_job, options="--no-requeue"),
    "batch": start_batch,
    "cron": start_cron_run,
    "commands": start_commands,
}
RUNS_AGAIN = ("slurm", "batch", "cron")
URGENT = {"name": "urgent", "priority": 9, "task": [{"name": "u", "command": ["urgent"]}]}
CAUSES: dict[str, Callable[[Scene], object]] = {
    "reboot": lambda scene: scene.sim.agents[-1].reboot(10),
    "power-cut": lambda scene: scene.sim.agents[-1].crash(machine=True),
    "drain": lambda scene: drain(scene.sim, -1, deadline_ms=1_000),
    "preemption": lambda scene: submit(scene.sim, "batch", URGENT),
    "time-limit": lambda _: None,
}


@pytest.mark.slow
@pytest.mark.parametrize("term_status", [0, *thorough([1, None])])
@pytest.mark.parametrize("master", ["up", "down"])
@pytest.mark.parametrize("cause", CAUSES)
@pytest.mark.parametrize("size", [2, *thorough([1])])
@pytest.mark.parametrize("work", WORK)
def test_only_a_new_attempt_finishes_interrupted_work(
    work: str, size: int, cause: str, master: str, term_status: int | None
) -> None:
    scene = Scene(size, term_status)
    sim = scene.sim
    is_finished = WORK[work](scene)
    sim.until(lambda: scene.count_running() == size)
    sim.run(2)

    CAUSES[cause](scene)
    sim.until(lambda: scene.count_running() < size, 100)
    if master == "down":
        sim.master.crash()
    if size > 1:
        scene.let_first_rank_succeed()

    sim.run(3)
    sim.master.start()
    sim.run(12)
    sim.agents[-1].start()
    if cause == "drain":
        uncordon(sim, -1)
    sim.run(30)

    runs_again = work in RUNS_AGAIN and cause != "time-limit"
    assert (is_finished(), scene.launches) == ((True, 2 * size) if runs_again else (False, size))
