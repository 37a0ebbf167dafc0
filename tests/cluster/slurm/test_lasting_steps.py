"""A member's steps on two nodes, while agents, the master and `srun` itself come and go."""

import tempfile
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

import pytest

from mesos_actor.features.slurm.link import WINDOW_BYTES
from tests.cluster.members import become_member, can_have_members
from tests.cluster.real_cluster import Cluster, until
from tests.cluster.slurm.table import read_table, run_case

FUNCTIONS, _ = read_table()
RESOURCES = "cpus:2;mem:1024;disk:1024"


class Scene:
    """Runs one script beside the test. The two wait for each other's files."""

    def __init__(self, cluster: Cluster, directory: Path, threads: ThreadPoolExecutor) -> None:
        self.cluster = cluster
        self.directory = directory
        self._threads = threads
        self._env = cluster.environment()
        self._env["PATH"] = f"{cluster.directory}/bin:{self._env['PATH']}"
        self._script: Future[tuple[str, str]] = Future()

    def begin(self, script: str) -> None:
        self._script = self._threads.submit(run_case, f"{FUNCTIONS}chmod 777 .\n{script}", self.directory, self._env)

    def await_files(self, *names: str) -> None:
        until(lambda: all((self.directory / name).exists() for name in names), f"there are {names}")

    def touch(self, name: str) -> None:
        (self.directory / name).touch()

    def finish(self) -> list[str]:
        output, errors = self._script.result()
        assert not errors, output
        return output.splitlines()


@pytest.fixture
def scene(make_cluster: Callable[[], Cluster]) -> Iterator[Scene]:
    cluster = make_cluster()
    cluster.start_master()
    for name in ("n1", "n2"):
        cluster.start_agent(name, resources=RESOURCES)
    cluster.ok("slurm", "install", str(cluster.directory / "bin"))
    become_member(cluster)

    # A member's task has its own /tmp.
    with (
        tempfile.TemporaryDirectory(dir="/run" if can_have_members() else None) as shared,
        ThreadPoolExecutor() as threads,
    ):
        Path(shared).chmod(0o755)
        scene = Scene(cluster, Path(shared, "case"), threads)
        cluster.user_env = {}  # the test itself is the operator
        yield scene


ENDS_UNSEEN = """
script task <<'END'
echo before $(ulimit -s); touch begun.$SLURM_PROCID; await away
echo meanwhile; touch ended.$SLURM_PROCID; exit $((3 * SLURM_PROCID))
END
script <<<'ulimit -S -s 4096; srun -l ./task; true'
id=$(submit -W -N2 -o out job)
sort out
sacct -nP -j $id -o JobID,State,ExitCode
"""


def test_a_step_ends_while_its_agent_is_down(scene: Scene) -> None:
    scene.begin(ENDS_UNSEEN)
    scene.await_files("begun.0", "begun.1")
    scene.cluster.agents[1].crash()
    scene.touch("away")
    scene.await_files("ended.1")
    scene.cluster.agents[1].start()

    assert scene.finish() == [
        *("0: before 4096", "0: meanwhile", "1: before 4096", "1: meanwhile"),
        "srun: error: n2: task 1: Exited with exit code 3",
        *("1|COMPLETED|0:0", "1.batch|COMPLETED|0:0", "1.0|FAILED|3:0"),
    ]


def test_the_log_of_a_completed_job_does_not_say_that_its_second_node_was_cancelled(scene: Scene) -> None:
    scene.begin("submit -W -N2 -o out --wrap 'srun true'")
    (number,) = scene.finish()

    assert scene.cluster.ok("logs", "--follow", "--stderr", number) == ""


BETWEEN_STEPS = """
script <<'END'
srun echo first; touch idle; await back
for step in 1 2 3 4; do echo $step | srun --overlap cat >>together & done; wait; sort together | xargs
yes | srun head -1
srun yes 2>/dev/null | head -1; echo ${PIPESTATUS[0]}
END
run -N2 job
"""


def test_steps_go_on_after_agents_have_restarted_between_them(scene: Scene) -> None:
    scene.begin(BETWEEN_STEPS)
    scene.await_files("idle")
    for agent in scene.cluster.agents:
        agent.crash()
        agent.start()
    scene.touch("back")

    assert scene.finish() == ["first", "first", "1 1 2 2 3 3 4 4", "y", "y", "y", "141"]


SERVER_KILLED = """
script task <<<'exec 9>lock.$SLURM_PROCID; flock 9; touch begun.$SLURM_PROCID; sleep 900'
script <<'END'
srun ./task 2>said & await begun.{0,1}
for child in $(grep -ls "^PPid:.$PPID$" /proc/[0-9]*/status | cut -d/ -f3); do
    grep -qz '^MESOS_ACTOR_SLURM_KEEPER=server$' /proc/$child/environ && kill -KILL $child
done
wait $!; echo $?; cat said
flock lock.0 flock lock.1 srun echo again
END
run -N2 job
"""


def test_a_killed_step_server_takes_its_steps_along_and_is_replaced(scene: Scene) -> None:
    scene.begin(SERVER_KILLED)

    said = "srun: error: the step was ended, because the job's step server on this node has failed or was killed"
    assert scene.finish() == ["1", said, "again", "again"]


STREAMS = """
script task <<<'touch begun.$SLURM_PROCID; await away; seq $COUNT; cat'
{ seq 50000; await back; seq 50000; } | srun -Q -N2 -l ./task >out
for rank in 0 1; do sed -n "s/^$rank: //p" out | cmp - <(seq $COUNT; seq 50000; seq 50000) && echo exact; done
"""


@pytest.mark.thorough
def test_input_and_output_are_exact_through_restarts_of_everything(scene: Scene) -> None:
    scene.begin(f"export COUNT={WINDOW_BYTES // 3}{STREAMS}")
    scene.await_files("begun.0", "begun.1")
    for member in (*reversed(scene.cluster.agents), scene.cluster.master, *scene.cluster.agents):
        member.crash()
        scene.touch("away")
        member.start()
    scene.touch("back")

    assert scene.finish() == ["exact", "exact"]


KILLED = """
script task <<<'exec 9>lock.$SLURM_PROCID; flock 9; touch begun.$SLURM_PROCID; sleep 900'
script <<'END'
srun "$@" ./task & disown; await begun.{0,1}; kill -KILL $!
flock lock.0 flock lock.1 echo ended
END
run -N2 job; rm begun.*
id=$(submit -N2 --wrap 'sleep 900'); eventually R squeue -h -j $id -o %t
./job --jobid=$id; rm begun.*; scancel $id
./job -Q -N2
eventually 0 sh -c 'squeue -h | wc -l'
"""


@pytest.mark.thorough
def test_the_tasks_end_with_a_killed_srun(scene: Scene) -> None:
    scene.begin(KILLED)

    assert scene.finish() == ["ended"] * 3


LOST = """
script task <<<'touch begun.$SLURM_PROCID; [ "$SLURM_RESTART_COUNT" ] || sleep 900'
script <<<'srun ./task; echo "$? in run ${SLURM_RESTART_COUNT:-0}" >>results'
status sbatch -W -N2 job
cat results
"""


@pytest.mark.thorough
def test_the_job_is_requeued_when_the_master_gives_a_node_up(scene: Scene) -> None:
    scene.begin(LOST)
    scene.await_files("begun.0", "begun.1")
    scene.cluster.agents[1].crash()
    scene.cluster.start_agent("n3", resources=RESOURCES)
    scene.cluster.ok("gone", "n2", "--lose", "results")

    assert scene.finish() == ["status 0", "0 in run 1"]


MEASURED = """
script task <<<'[ $SLURM_PROCID = 0 ] || big=$(seq 5000000); touch begun.$SLURM_PROCID; sleep 900; true'
script <<<'srun ./task'
id=$(submit -N2 job)
await begun.{0,1}
sstat -nP -j $id -o NTasks,MaxRSSNode,MaxRSSTask,MaxRSS
sstat -nP -j $id.batch -o MaxRSS
scancel $id.0; ended $id; touch ended; await drained
eventually '.*CANCELLED.*' sacct -nP -j $id.0 -o State
sacct -nP -j $id.0 -o NTasks,MaxRSSNode,MaxRSSTask,MaxRSS
"""


@pytest.mark.thorough
def test_a_step_is_measured_and_still_listed_when_its_host_has_left(scene: Scene) -> None:
    scene.begin(MEASURED)
    scene.await_files("ended")
    scene.cluster.ok("drain", "n1", "--mark-gone")
    until(lambda: any(host["state"] == "gone" for host in scene.cluster.rows("agents")), "n1 has left")
    scene.touch("drained")
    running, script, ended = scene.finish()

    assert int(script.removesuffix("K")) > 0
    for line in (running, ended):
        assert int(line.removeprefix("2|n2|1|").removesuffix("K")) > 35_000


SAVES_AND_EXITS = """
script task <<<'trap "touch saved" TERM; touch begun.$SLURM_PROCID; until [ -e saved ]; do sleep 0.1 & wait; done; true'
script <<<'trap : TERM; srun STEP ./task; echo $? >status.new; mv status.new status'
id=$(submit JOB --no-requeue -o out job)
await status; cat status
while [ -n "$(squeue -h)" ]; do sleep 0.2; done
sacct -nP -j $id -o JobID,State | grep -v batch
"""


@pytest.mark.parametrize(
    ("job", "step", "tasks", "drained"),
    [("-w n1", "", 1, "n1"), ("-N2", "", 2, "n2"), ("-N2", "-N1 -n1 -w n2", 1, "n1")],
)
def test_an_interrupted_step_has_not_completed(scene: Scene, job: str, step: str, tasks: int, drained: str) -> None:
    scene.begin(SAVES_AND_EXITS.replace("JOB", job).replace("STEP", step))
    scene.await_files(*(f"begun.{rank}" for rank in range(tasks)))
    scene.cluster.ok("drain", drained)

    assert scene.finish() == ["143", "1|PREEMPTED", "1.0|CANCELLED"]


BUFFERING = """
unset PYTHONUNBUFFERED
script <<<'echo ${PYTHONUNBUFFERED-unset} $(srun printenv PYTHONUNBUFFERED 2>/dev/null)'
run job; run -N2 job; PYTHONUNBUFFERED=x run -N2 job
"""


def test_python_buffers_its_output_as_under_slurm(scene: Scene) -> None:
    scene.begin(BUFFERING)

    assert scene.finish() == ["unset", "unset", "x x x"]
