"""Slurm's commands print here what cases.txt has recorded from the real Slurm, but for the declared differences."""

import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster.real_cluster import Cluster
from tests.cluster.slurm.table import Case, cancel_all, read_table, run_case, start_ours

FUNCTIONS, CASES = read_table()


@pytest.fixture(scope="module")
def env(tmp_path_factory: pytest.TempPathFactory, cluster_keys: Path) -> Iterator[dict[str, str]]:
    cluster = Cluster(tmp_path_factory.mktemp("slurm") / "cluster", cluster_keys)
    try:
        yield start_ours(cluster)
    finally:
        cluster.close()


@pytest.mark.parametrize(
    "case", [pytest.param(case, id=case.title, marks=() if case.is_quick else pytest.mark.thorough) for case in CASES]
)
def test_a_script_prints_what_the_table_says(case: Case, env: dict[str, str], tmp_path: Path) -> None:
    output, errors = run_case(FUNCTIONS + case.script, tmp_path / "case", env)
    if output != case.expected:
        cancel_all(env)

    assert output == case.expected, errors


QUEUE = """
whole='-N 2 --exclusive -t 30'
full=$(submit $whole --wrap 'sleep 300')
eventually R squeue -h -j $full -o %t
a=$(submit $whole -J a --nice --wrap true)
b=$(submit $whole -J b --wrap true)
c=$(submit $whole -J c --wrap true)
order() { squeue -h --start -j $a,$b,$c -o %j:%r | xargs; }
eventually 'b:Resources c:Priority a:Priority' order
began=$(date -d $(squeue -h -j $full -o %S) +%s)
for start in $(squeue -h --start -j $a,$b,$c -o %S); do echo $((($(date -d $start +%s) - began) / 60)); done
squeue -h -j $a -o '%Y %y'
scontrol top $c,$a
eventually 'c:Resources a:Priority b:Priority' order
scontrol update JobId=$c Nice=7
eventually 'a:Resources b:Priority c:Priority' order
scontrol show job $c | grep -oE '(Nice|SchedNodeList)=[^ ]*'
squeue -h -j $full -o %t
"""


def test_the_queue_has_times_and_can_be_reordered(env: dict[str, str], tmp_path: Path) -> None:
    output, errors = run_case(FUNCTIONS + QUEUE, tmp_path / "case", env)
    cancel_all(env)

    assert output.split() == ["30", "60", "90", "n[1-2]", "100", "Nice=7", "SchedNodeList=n[1-2]", "R"], errors


COUNTDOWN = """
script <<'END'
left=$(squeue -h -j "$me" -o %k)
echo "$left" >>seen$SLURM_ARRAY_TASK_ID
[ "$left" -gt 1 ] && [ "${SLURM_RESTART_COUNT:-0}" -lt 4 ] || exit 0
scontrol update JobId="$me" Comment=$((left - 1))
scontrol requeue "$me"
sleep 100
END
sed -i '1a me=${SLURM_ARRAY_JOB_ID:+${SLURM_ARRAY_JOB_ID}_$SLURM_ARRAY_TASK_ID}; me=${me:-$SLURM_JOB_ID}' job
ended $(submit --comment=3 job),$(submit --comment=2 --array=0-1 job)
cat seen seen0 seen1
"""


def test_a_job_that_requeues_itself_counts_down_in_its_comment(env: dict[str, str], tmp_path: Path) -> None:
    output, errors = run_case(FUNCTIONS + COUNTDOWN, tmp_path / "case", env)

    assert output.split() == ["3", "2", "1", "2", "1", "2", "1"], errors


LEFT_OUT = """
over=$(submit --wrap true)
array=$(submit --array=0-1 -t 10 --wrap 'i=$SLURM_ARRAY_TASK_ID; echo ran >>seen$i; [ $i = 1 ] && sleep 99')
ended $over
eventually FAILED sacct -nXP -j ${array}_0 -o State
eventually ran cat seen1
scontrol requeue $over,$array 2>said; echo $?
sed "s/job $over /job OVER /" said
eventually 2 grep -c ran seen1
eventually 2 grep -c ran seen0
scontrol requeue Incomplete $over,$array; echo $?
eventually 3 grep -c ran seen1
scontrol update JobId=$array TimeLimit-=1 Name=renamed 2>/dev/null
scontrol update JobId=$array StartTime=now+60 2>&1 | grep -o 'no longer pending'
squeue -h -j $array -o '%j %l'
cat seen0
"""


def test_scontrol_changes_what_it_can_and_names_the_rest(env: dict[str, str], tmp_path: Path) -> None:
    output, errors = run_case(FUNCTIONS + LEFT_OUT, tmp_path / "case", env)
    cancel_all(env)

    left_out = (
        "scontrol: error: job OVER has completed, so the cluster has deleted its variables; submit it anew with sbatch"
    )
    assert output.splitlines() == ["1", left_out, "0", "no longer pending", "renamed 9:00", "ran", "ran"], errors


ENDED = """
cat >job <<'END'
#!/bin/sh
echo $SLURM_ARRAY_JOB_ID $SLURM_JOB_ID ${SLURM_RESTART_COUNT-0} $WORD >>seen$SLURM_ARRAY_TASK_ID
[ -e mended ] || [ "$SLURM_ARRAY_TASK_ID" = 0 ]
END
id=$(WORD=kept submit OPTIONS --comment=first job)
states() { sacct -nXP -j $id -o State,Comment | xargs; }
ended $id; states
scontrol requeuehold WHICH; squeue -h -j $id -o %r; scontrol release $id
ended $id; states
touch mended
for task in WHICH; do scontrol requeue $task; done
later=$(submit -d afterok:$id --wrap true)
ended $id,$later; states
sacct -nXP -j $later -o State
cat seen* | sed "s/\\b$id\\b/ID/g; s/\\b$((id + 1))\\b/ID+1/; s/\\b$((id + 2))\\b/ID+2/"
"""


@pytest.mark.parametrize("options", ["", "-N2"])
def test_a_failed_job_runs_again_with_its_id_and_variables(env: dict[str, str], tmp_path: Path, options: str) -> None:
    script = ENDED.replace("OPTIONS", options).replace("WHICH", "$id")
    output, errors = run_case(FUNCTIONS + script, tmp_path / "case", env)

    states = ["FAILED|first", "JobHeldUser", "FAILED|first", "COMPLETED|first", "COMPLETED"]
    assert output.splitlines() == [*states, "ID 0 kept", "ID 1 kept", "ID 2 kept"], errors


def test_only_the_named_tasks_of_an_ended_array_run_again(env: dict[str, str], tmp_path: Path) -> None:
    script = ENDED.replace("OPTIONS", "--array=0-2").replace("requeuehold WHICH", "requeuehold ${id}_1")
    output, errors = run_case(FUNCTIONS + script.replace("WHICH", "${id}_1 ${id}_2"), tmp_path / "case", env)

    failed = "COMPLETED|first FAILED|first FAILED|first"
    states = [failed, "JobHeldUser", failed, " ".join(["COMPLETED|first"] * 3), "COMPLETED"]
    seen = ["ID ID+1 0 kept", *(f"ID ID+2 {n} kept" for n in range(3)), "ID ID 0 kept", "ID ID 1 kept"]
    assert output.splitlines() == [*states, *seen], errors


OVERTAKEN = """
id=$(submit --array=0-1 --wrap 'until [ $SLURM_ARRAY_TASK_ID = 0 -o -e go ]; do sleep 0.1; done; [ -e mended ]')
eventually FAILED sacct -nXP -j ${id}_0 -o State
python3 -c "$LATE_REQUEUE" $id
ended $id; sacct -nXP -j $id -o State
"""
LATE_REQUEUE = """
import pathlib, sys
from mesos_actor.features.slurm.listing import parse_ids
from mesos_actor.features.slurm.shell import cluster
from mesos_actor.features.slurm.shell.job_changes import change_jobs

async def requeue(client):
    ids = parse_ids(f"{sys.argv[1]}_0")
    listed = cluster.entries_of(await cluster.read_jobs(client, ids, runs=True), ids)
    pathlib.Path("go").touch()
    await client.wait_for(listed[0].job.framework_id, "over", 60)
    pathlib.Path("mended").touch()
    print(await change_jobs(client, "requeue", listed, {}, only_incomplete=False))

cluster.connection().call(requeue)
"""


def test_a_task_is_requeued_although_its_array_ends_in_that_moment(env: dict[str, str], tmp_path: Path) -> None:
    output, errors = run_case(FUNCTIONS + OVERTAKEN, tmp_path / "case", env | {"LATE_REQUEUE": LATE_REQUEUE})

    assert output.split() == ["[]", "COMPLETED", "FAILED"], errors


INHERITED = """
held=$(submit --hold --wrap true)
waiting=$(submit -d afterok:$held --wrap true)
scancel $waiting; ended $waiting; scontrol requeue $waiting; squeue -h -j $waiting -o %r
scancel $waiting $held
id=$(submit --array=1-2 --wrap 'srun true; exit $((SLURM_ARRAY_TASK_ID - 1))')
ended $id; scontrol requeue ${id}_2; ended $id
steps() { sacct -nP -j $id -o JobID | grep -c '[.]0$'; }
eventually 2 steps; steps
"""


def test_a_requeued_job_keeps_its_dependency_and_its_other_tasks_steps(env: dict[str, str], tmp_path: Path) -> None:
    output, errors = run_case(FUNCTIONS + INHERITED, tmp_path / "case", env)

    assert output.split() == ["Dependency", "2"], errors


LONG_SCRIPT = """
{ echo '#!/bin/sh'; seq 2000 | sed 's/^/# /'; } >job
id=$(submit --hold -J first --comment=old -t 10 job)
scontrol update JobId=$id Name=second Comment=new TimeLimit=20 2>/dev/null
scontrol release $id
ended $id
dropped() { python3 -c "$DROPPED" $id; }
eventually True dropped
sacct -nXP -j $id -o JobName,Comment,Timelimit,State
squeue -h -t all -j $id -o '%j %k %l'
scontrol show job $id | grep -oE '(JobName|Comment)=[^ ]*'
"""
DROPPED = """
import sys
from mesos_actor.features.slurm.listing import QUERY, jobs_of
from mesos_actor.features.slurm.shell.cluster import connection
print(next(jobs_of(connection().query(QUERY, {"ids": sys.argv[1]}))).has_dropped_log)
"""


def test_a_completed_job_with_a_long_script_keeps_its_updates(env: dict[str, str], tmp_path: Path) -> None:
    script = LONG_SCRIPT.replace("python3", sys.executable)
    output, errors = run_case(FUNCTIONS + script, tmp_path / "case", env | {"DROPPED": DROPPED})

    assert output.splitlines() == [
        "second|new|00:20:00|COMPLETED",
        "second new 20:00",
        "JobName=second",
        "Comment=new",
    ], errors
