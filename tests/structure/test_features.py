"""A feature can be deleted, and the kernel treats a job by the properties of its kind."""

from __future__ import annotations

import ast
import subprocess
import sys
from typing import get_args

import pytest

from mesos_actor.features.optional import OptionalFeature
from mesos_actor.protocol.messages.jobs import KINDS, JobKind
from tests.structure.sources import ROOT, modules, nodes

KERNEL = ("protocol", "actors", "transport", "runtime", "isolation", "raft")
SIMULATED_BY = {
    "user_actors": (
        "simulation.cluster.user_actors",
        "simulation.runs.actor_calls",
        "simulation.cluster.sample_actors",
        "simulation.checks.user_actors",
    ),
    "slurm": ("simulation.cluster.interfaces.slurm_user",),
}
"""The modules that go with a feature. They cannot be in its folder, since features do not import the simulator."""
PROGRAM = """
import importlib, sys

feature, *names = sys.argv[1:]
sys.modules[f"mesos_actor.features.{feature}"] = None  # as if it were deleted
for name in names:
    importlib.import_module(f"mesos_actor.{name}")

from mesos_actor.testing import Shape, Trial, play, workload

assert not play(Trial(shape=Shape(masters=1), work=(workload.RunJob(0, workload.sleepers(2, 3)),))).broken
"""


@pytest.mark.slow
@pytest.mark.parametrize("feature", get_args(OptionalFeature))
def test_all_the_rest_is_imported_and_runs_a_batch_without_a_feature(feature: str) -> None:
    paths = [path for path in modules(*KERNEL, "features", "simulation", "apps") if not path.stem.startswith("__")]
    names = [".".join(path.relative_to(ROOT).with_suffix("").parts) for path in paths]
    deleted = (f"features.{feature}.", *SIMULATED_BY.get(feature, ()))
    rest = [name for name in names if not name.startswith(deleted)]

    subprocess.run([sys.executable, "-c", PROGRAM, feature, *rest], cwd=ROOT, check=True)


def _compares_a_kind(node: ast.AST) -> bool:
    if not isinstance(node, ast.Compare | ast.MatchValue):
        return False
    return any(isinstance(part, ast.Constant) and part.value in KINDS for part in ast.walk(node))


def test_the_kernel_compares_no_name_of_a_kind() -> None:
    found = {str(path.relative_to(ROOT)) for path in modules(*KERNEL) if any(map(_compares_a_kind, nodes(path)))}

    # There, `service` is a kind of row and the prefix of a variable.
    assert found == {"actors/endpoint_list.py", "protocol/variables.py"}


def test_the_registry_treats_each_kind_as_earlier_releases_do() -> None:
    """Otherwise the replicas of two releases would apply one log differently."""
    rules = {
        name: (kind.registry_version, kind.name_unique_in, kind.runs_to_completion, kind.has_copies)
        for name, kind in KINDS.items()
    }

    assert {name: rules[name] for name in get_args(JobKind)} == {
        "batch": (1, None, True, False),
        "service": (1, "team", False, True),
        "cron": (1, "team", False, False),
        "actors": (4, "principal", False, False),
    }
