"""The kernel treats a job by the properties of its kind."""

import ast
from typing import get_args

from mesos_actor.protocol.messages.jobs import KINDS, JobKind
from tests.structure.sources import ROOT, modules, nodes

KERNEL = ("protocol", "actors", "transport", "runtime", "isolation", "raft")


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
        name: (kind.name_unique_in, kind.runs_to_completion, kind.has_service_instances) for name, kind in KINDS.items()
    }

    assert {name: rules[name] for name in get_args(JobKind)} == {
        "batch": (None, True, False),
        "service": ("team", False, True),
        "cron": ("team", False, False),
        "actors": ("principal", False, False),
    }
