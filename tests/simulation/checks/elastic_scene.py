"""Jobs of several users in a simulated cluster, with a count of what runs and of what was launched."""

from collections import Counter
from typing import Any

from mesos_actor.protocol.ids import FrameworkId
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.testing import Run, cluster
from tests.features.jobs.job_cluster import submit

MIN_AGE_S = 5
GRACE_S = 3
BATCH_KEYS = ("role", "priority", "preemptible", "parent", "service")


def task(name: str, run_s: int = 9_999, status: int = 0, **keys: Any) -> dict[str, Any]:
    return {"name": name, "command": [name, str(run_s), str(status)], "mem": 32, "kill_grace": GRACE_S, **keys}


class Scene:
    """Hosts with these numbers of cpus. Every task needs all of its grace period."""

    def __init__(self, *cpus: int, masters: int = 1, **settings: Any) -> None:
        master = {"preemption_min_age_ms": MIN_AGE_S * 1_000, **settings}
        self.sim = cluster(agents=0, runs=self._run, masters=masters, master=master)
        self.launches: Counter[str] = Counter()
        #: The programs that fail at once, from now on.
        self.broken: set[str] = set()
        for count in cpus:
            self.sim.add_agent(f"cpus:{count};mem:4096;ports:[1000-1099]").gauge = 99
        self.sim.run(2)

    def _run(self, launch: LaunchContainer) -> Run:
        name, seconds, status = launch.command.argv
        self.launches[name] += 1
        if name in self.broken:
            return Run(exit_status=1)
        return Run(duration_us=int(seconds) * 1_000_000, exit_status=int(status), ignores_term=True)

    def job(self, name: str, instances: int = 1, by: str = "", **keys: Any) -> FrameworkId:
        """Submit a batch, by default as a user of the same name."""
        batch = {key: keys.pop(key) for key in BATCH_KEYS if key in keys}
        spec = {"name": name, "task": [task(name, instances=instances, **keys)], **batch}
        job = submit(self.sim, "batch", spec, by or name)
        self.sim.run(0.3)
        return job

    def running(self, after_s: float) -> dict[str, int]:
        """Run on, and count the running tasks by their job's name, without the number that an owned service has."""
        self.sim.run(after_s)
        return Counter(
            job.info.name.partition("-")[0]
            for job in self.sim.leader.cluster.frameworks.values()
            for entry in job.tasks.values()
            if entry.state is TaskState.RUNNING
        )

    def crash_leader(self) -> None:
        leader = self.sim.leading_host()
        assert leader is not None
        leader.host.crash()
