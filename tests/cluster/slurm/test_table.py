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
