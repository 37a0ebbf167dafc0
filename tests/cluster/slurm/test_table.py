"""Slurm's commands print here what cases.txt has recorded from the real Slurm, but for the declared differences."""

from __future__ import annotations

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
