"""What the guides of computing centres teach, as a member of a team on two nodes."""

import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.cluster.members import UNIX_USER, can_have_members, invite
from tests.cluster.real_cluster import Cluster
from tests.cluster.slurm.table import read_table, run_case

FUNCTIONS, _ = read_table()
Run = Callable[[str], list[str]]
KEYS = "MESOS_ACTOR_KEY_DIR"


@pytest.fixture(scope="module")
def run(tmp_path_factory: pytest.TempPathFactory, cluster_keys: Path) -> Iterator[Run]:
    """Scripts are alice's. `$BOB` and `$OPERATOR` run a command with those keys, and `$INBOX` has the mails."""
    directory = tmp_path_factory.mktemp("everyday")
    cluster = Cluster(directory / "cluster", cluster_keys)
    mailer = directory / "mailer"
    mailer.write_text(f'#!/bin/sh\necho "$3: $2" >>{directory}/inbox\n')
    mailer.chmod(0o755)

    def run_script(script: str) -> list[str]:
        # A member's task has its own /tmp.
        with tempfile.TemporaryDirectory(dir="/run" if can_have_members() else sys.prefix) as shared:
            Path(shared).chmod(0o755)
            output, errors = run_case(f"{FUNCTIONS}chmod 777 .\n{script}", Path(shared, "case"), env, limit_s=90)
        assert not errors, output + errors
        return output.splitlines()

    try:
        cluster.start_master(env={"MESOS_ACTOR_MAIL_PROGRAM": str(mailer)})
        for name in ("n1", "n2"):
            cluster.start_agent(name, resources="cpus:2;mem:1024;disk:1024")
        cluster.ok("slurm", "install", str(directory / "bin"))

        env = cluster.environment()
        env["PATH"] = f"{directory}/bin:{Path(sys.executable).parent}:{env['PATH']}"
        env["INBOX"] = str(directory / "inbox")
        env["OPERATOR"] = f"env {KEYS}={env[KEYS]}"
        unix_user = UNIX_USER if can_have_members() else ":agent"
        cluster.ok("access", "set", "@ads", "--members", "alice,bob", "--roles", "ads", "--users", unix_user)
        env["BOB"] = f"env {KEYS}={invite(cluster, 'bob')[KEYS]}"
        env |= invite(cluster, "alice")
        yield run_script
    finally:
        cluster.close()


ME = """
export USER=ubuntu LOGNAME=ubuntu
$BOB sbatch -Q -H -J other --wrap true
run -J parent --wrap 'sbatch -Q -H -J child --wrap true; squeue -h -S j -u $(whoami) -o %j:%u'
scancel -u $USER
squeue -h -o %j:%u
$BOB scancel --me
"""


def test_me_is_the_key_inside_a_job_and_under_a_shared_login(run: Run) -> None:
    assert run(ME) == ["child:alice", "parent:alice", "other:bob"]


def test_a_request_has_the_login_name_and_its_job_the_name_of_the_key(run: Run) -> None:
    command = "echo $SLURM_JOB_USER:$SLURM_JOB_ACCOUNT; printenv MESOS_ACTOR_SLURM_REQUEST"
    names, request = run(f"LOGNAME=ubuntu run --wrap '{command}'")

    assert '"user":"ubuntu"' in request
    assert names == "alice:ads"


PRIVATE_OUTPUT = """
for options in '-o /tmp/results/out' '-o out -e /var/tmp/err' '-D /tmp' '-N2 -o /tmp/out'; do
    id=$(sbatch --parsable --wait $options --wrap "touch $PWD/ran")
    echo $? $(mesos-actor logs $id 2>&1 | grep -c 'is private to this job')
done
text=$(srun -o /tmp/out-%t touch $PWD/ran 2>&1)
echo $? $(echo "$text" | grep -c 'is private to this job')
[ ! -e ran ] && run --wrap 'srun -o /tmp/step echo scratch; cat /tmp/step'
"""


def test_a_job_whose_output_would_end_in_its_private_tmp_fails_before_its_script(run: Run) -> None:
    if not can_have_members():
        pytest.skip("needs root, to give a task its own /tmp")

    assert run(PRIVATE_OUTPUT) == ["1 1"] * 5 + ["scratch"]


SALLOC = """
salloc -Q -N2 --mail-type=FAIL sh -c 'echo $SLURM_JOB_ID >id; srun printenv SLURMD_NODENAME | sort; exit 3'
echo $?
sacct -nXP -j $(cat id) -o JobName,State,ExitCode
squeue -h -t all -j $(cat id) -O BatchFlag | xargs
until [ -s $INBOX ]; do sleep 0.1; done
sed -E 's/=[0-9]+|time [0-9:]+//g' $INBOX
"""


def test_salloc_runs_steps_ends_as_its_command_and_sends_mail(run: Run) -> None:
    mail = "alice: Slurm Job_id Name=interactive Failed, Run , FAILED, ExitCode 3"
    assert run(SALLOC) == ["n1", "n2", "3", "interactive|FAILED|3:0", "0", mail]


SALLOC_ENDS = """
state() { sacct -nXP --name $1 -o State; }
echo 'echo shell on $SLURM_NNODES' | SHELL=/bin/sh salloc -Q -J shell; state shell
(salloc -Q -J killed sh -c 'kill -9 $PPID'; :) 2>/dev/null; eventually CANCELLED state killed
salloc -Q -J missing ./missing 2>&1; state missing
salloc -Q -K sh -c 'scancel $SLURM_JOB_ID; exec sleep 80'; echo $?
salloc -Q -J full -N2 --exclusive --no-shell; state full
salloc -J late -I true 2>&1; state late
scancel --me
"""


@pytest.mark.thorough
def test_salloc_leaves_no_job_behind_unasked(run: Run) -> None:
    assert run(SALLOC_ENDS) == [
        *("shell on 1", "COMPLETED", "salloc: error: ./missing: No such file or directory", "CANCELLED", "143"),
        *("RUNNING", "salloc: error: Unable to allocate resources: Requested nodes are busy", "CANCELLED"),
    ]


REPORTS = """
sbatch --test-only -N2 --wrap true 2>&1
id=$(submit -W --mem=100 --wrap 'dd if=/dev/zero of=/dev/null bs=50M count=20')
seff $id | grep -cE '^State: COMPLETED|Efficiency: ([1-9]|0.[1-9])'
$OPERATOR mesos-actor cordon n2 --reason 'bad fan' >/dev/null
sinfo -hR
for nice in 5 0; do sbatch -Q -w n2 --nice=$nice --wrap true; done
order() { sprio -h -S -Y -o %u:%N | xargs; }
eventually 'alice:0 alice:5' order
sshare -nPU -o user,rawshares
scancel --me
$OPERATOR mesos-actor uncordon n2 >/dev/null
"""


@pytest.mark.thorough
def test_the_reports_tell_of_starts_use_nodes_and_the_queue(run: Run) -> None:
    assert run(REPORTS) == [
        "sbatch: Job 0 to start at <DATE> using 2 processors on nodes n[1-2] in partition main",
        "3",
        "bad fan              Unknown   <DATE> n2",
        "alice|1",
    ]


TASKS = """
first=$(submit -a 1-2 --wrap '[ $SLURM_ARRAY_TASK_ID = 1 ] || sleep 80')
run -d afterok:${first}_1,afterany:$((first + 1)) --wrap 'echo after one task'
second=$(submit -a 1-2 -d aftercorr:$first --wrap 'touch ran$SLURM_ARRAY_TASK_ID')
await ran1
squeue -h -j ${second}_2 -o %r:%E | sed s/$first/FIRST/
status sbatch -d afterok:${first}_3 --wrap true 2>/dev/null
scancel --me
"""


@pytest.mark.thorough
def test_a_task_of_an_array_is_awaited_by_either_id(run: Run) -> None:
    assert run(TASKS) == ["after one task", "Dependency:aftercorr:FIRST", "status 1"]


HETEROGENEOUS = """
script <<'END'
#SBATCH -J a -n2
#SBATCH hetjob
#SBATCH -J b -n1 -c2
show HET_SIZE JOB_NODELIST JOB_NODELIST_HET_GROUP_1
say='echo $0$WHO $SLURMD_NODENAME $SLURM_PROCID/$SLURM_NTASKS'
srun sh -c "$say" plain | sort
srun -o a.out sh -c "$say" a : -o b.out --export=ALL,WHO=ee sh -c "$say" b
END
id=$(submit -W -o out job)
cat out; sort a.out; cat b.out
sacct -nXP -j $id -o JobID,JobName,NodeList,State | sed s/^$id//
"""


def test_a_heterogeneous_step_is_one_world_with_a_command_for_each_component(run: Run) -> None:
    assert run(HETEROGENEOUS) == [
        *("HET_SIZE=2 JOB_NODELIST=n1 JOB_NODELIST_HET_GROUP_1=n2", "plain n1 0/2", "plain n1 1/2"),
        *("a n1 0/3", "a n1 1/3", "bee n2 2/3", "+0|a|n1|COMPLETED", "+1|b|n2|COMPLETED"),
    ]


COLONS = """
srun -Q -l -n1 : -n1 printenv SLURMD_NODENAME | sort
salloc -Q -n1 : -n1 srun --het-group=1 printenv SLURMD_NODENAME
run -n1 : -n1 --wrap 'srun --het-group=0-1 printenv SLURM_PROCID | sort'
run --wrap 'srun true : true' | grep -o 'not heterogeneous'
"""


@pytest.mark.thorough
def test_all_three_commands_take_components_between_colons(run: Run) -> None:
    assert run(COLONS) == ["0: n1", "1: n2", "n2", "0", "1", "not heterogeneous"]


def test_scancel_takes_the_components_that_squeue_prints_but_only_all(run: Run) -> None:
    script = """id=$(submit -H -n1 : -n1 --wrap true)
    status scancel $id+0 2>/dev/null; scancel $(squeue -h -j $id -o %i); sacct -nXP -j $id -o State"""

    assert run(script) == ["status 1", "CANCELLED", "CANCELLED"]
