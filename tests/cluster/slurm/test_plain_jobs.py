"""A member's plain job has no Python beside its script, and lacks nothing for that, in a new or a reused container."""

import re
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.cluster.members import become_member, can_have_members
from tests.cluster.real_cluster import Cluster
from tests.cluster.slurm.table import read_table, run_case

FUNCTIONS, _ = read_table()
Run = Callable[[str], list[str]]


@pytest.fixture(scope="module")
def run(tmp_path_factory: pytest.TempPathFactory, cluster_keys: Path) -> Iterator[Run]:
    cluster = Cluster(tmp_path_factory.mktemp("plain") / "cluster", cluster_keys)

    def run_script(script: str) -> list[str]:
        env = cluster.environment()
        env["PATH"] = f"{cluster.directory}/bin:{env['PATH']}"
        # A member's task has its own /tmp.
        with tempfile.TemporaryDirectory(dir="/run" if can_have_members() else None) as shared:
            Path(shared).chmod(0o755)
            output, errors = run_case(f"{FUNCTIONS}chmod 777 .\n{script}", Path(shared, "case"), env)
        assert not errors, output
        return output.splitlines()

    try:
        cluster.start_master()
        cluster.start_agent("n1.invalid", resources="cpus:2;mem:1024;disk:1024")
        cluster.ok("slurm", "install", str(cluster.directory / "bin"))
        become_member(cluster)
        yield run_script
    finally:
        cluster.close()


ARRAY = """
script <<'END'
echo "$(greet) $1 $(cat) $(umask) $TMPDIR $PWD"
echo $PPID >&2
exit $((SLURM_ARRAY_TASK_ID == 12 ? 7 : 0))
END
greet() { echo hello; }; export -f greet
echo input >in
umask 027
TMPDIR=/missing status sbatch -W -c2 --array=1-12 -i in -o 'new $(x)/%3a' -e parents --open-mode=append job '$(y)'
cat new*/0{01..12} | uniq -c | xargs
sort -u parents | wc -l
"""


def test_the_tasks_of_an_array_inherit_everything_and_share_their_parents(run: Run) -> None:
    status, outputs, parents = run(ARRAY)

    assert status == "status 7"
    assert outputs == "12 hello $(y) input 0027 /tmp <DIR>"
    assert 1 + can_have_members() <= int(parents) <= 4  # the launcher, and then runners


@pytest.mark.parametrize("options", ["", "-e errors", "--signal=USR1@5 -t 5"])
def test_logs_prints_the_jobs_files(run: Run, options: str) -> None:
    submit = f"sbatch -W --parsable {options} --wrap 'echo out; echo err >&2'"

    assert run(f"{sys.executable} -m mesos_actor logs $({submit}) 2>&1") == ["out", "err"]


def test_logs_prints_a_shared_file_once_with_a_remark(run: Run) -> None:
    submit = "sbatch -W --parsable -a 1-2 -o shared --open-mode=append --wrap 'echo out'"
    logs = f"{sys.executable} -m mesos_actor logs $job >printed 2>said"
    counts = "grep -c out printed; grep -c 'written after' said"

    assert run(f"job=$({submit}); touch -d '1 hour' shared; {logs}; echo $?; {counts}") == ["0", "2", "1"]


SIGNALS = """
script listen <<'END'
for signal in USR1 USR2 HUP; do trap "echo $1 $signal >>signals" $signal; done
trap "echo $1 TERM >&2; ending=1" TERM
touch $1.begun
until [ "$ending" ]; do sleep 1 & wait $!; done
END
script called <<<'exec srun ./listen step'
script <<'END'
[ $SLURM_ARRAY_TASK_ID = $SLURM_ARRAY_TASK_MAX ] || exit 0
./called &
./listen child &
. ./listen script
END
heard() { eventually $1 sh -c 'sort -u signals | wc -l'; sort signals | xargs; : >signals; }
install -m 666 /dev/null signals
id=$(submit -c2 --array=1-$TASKS -o 'out "%a' job)
await {step,child,script}.begun
eventually R squeue -h -j ${id}_$TASKS -o %t
scancel -s USR1 ${id}_$TASKS; heard 1
scancel -b -s USR2 ${id}_$TASKS; heard 1
scancel -f -s HUP ${id}_$TASKS; heard 3
scancel $id
eventually CA squeue -h -t all -j ${id}_$TASKS -o %t
grep -E 'CANCELLED|TERM' out*$TASKS
"""


@pytest.mark.parametrize("tasks", [pytest.param(1, marks=pytest.mark.thorough), 9])
def test_each_signal_reaches_whom_it_is_for(run: Run, tasks: int) -> None:
    for_steps, for_batch, for_all, line, *terminated = run(f"TASKS={tasks}{SIGNALS}")

    assert for_steps == "step USR1"
    assert for_batch == "script USR2"
    assert for_all == "child HUP script HUP step HUP"
    assert re.fullmatch(r"slurmstepd: error: \*\*\* JOB \S+ ON n1.invalid CANCELLED AT <DATE> \*\*\*", line)
    assert sorted(terminated) == ["child TERM", "script TERM", "step TERM"]


def test_script_and_steps_get_the_address_of_a_node_whose_name_does_not_resolve(run: Run) -> None:
    assert run("run -n2 --wrap 'printenv MASTER_ADDR; srun printenv MASTER_ADDR'") == ["127.0.0.1"] * 3


UNUSUAL = """
printf '#!/missing\\n' | run
mkfifo -m 666 pipe
submit -o pipe --wrap 'echo through a pipe' >/dev/null; cat pipe
run -i /proc/self/cmdline --wrap 'grep -ao slurm_node'
"""


def test_what_the_launcher_cannot_or_must_not_do_is_left_to_the_node(run: Run) -> None:
    assert run(UNUSUAL) == [
        "slurmstepd: error: execve(): the interpreter in the script's first line: No such file or directory",
        "through a pipe",
        "slurm_node",
    ]


def test_a_signal_without_a_time_limit_is_not_ignored_in_silence(run: Run) -> None:
    (line,) = run("sbatch -Q -W --signal=USR1@60 --wrap true 2>&1")

    assert line.startswith("sbatch: warning: ignoring --signal, also before a preemption")


def test_a_request_for_mail_warns_that_there_is_no_program(run: Run) -> None:
    (line,) = run("sbatch -Q -W --mail-type=END --wrap true 2>&1")

    assert line.startswith("sbatch: warning: no mail will be sent: the cluster has no mail program")
