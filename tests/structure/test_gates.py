"""A gate names the release that it means, and goes when no cluster can be older than that release.

A **gate** switches a behaviour on once the upgrade is finished, or only for hosts that are new enough:

    if registration.cluster_release >= Release(0, 9):

With `THIS` in place of the literal, the same line would switch the behaviour off again during every later upgrade.
"""

import ast
from collections.abc import Iterator

import pytest

from mesos_actor.protocol.releases import THIS, Release, parse_release
from tests.structure.sources import PRODUCT, ROOT, modules, tree

MACHINERY = (
    "actors/master_parts/launches.py:_addition_error:",
    "actors/master_parts/membership/upgrades.py:",
    "actors/master_parts/problems/upgrades.py:",
    "actors/master_parts/state/cluster_state.py:is_upgrade_finished:",
    "apps/daemon/release_file.py:",
    "features/jobs/hosting/submission.py:read_state:",
    "protocol/releases.py:",
    "raft/backup.py:",
    "raft/membership.py:",
    "raft/node.py:",
    "raft/state_machine.py:_check_release:",
    "transport/releases.py:",
)
"""The files and functions that carry out any upgrade, and so do mean the running release."""
READERS_OF_OLD_DATA = ("apps/daemon/release_file.py:", "apps/migrations/", "protocol/releases.py:", "raft/backup.py:")
"""These name old releases for good, because stored data opens in every later release."""
NO_RELEASE = Release(0, 0)


def _name_of(node: ast.AST) -> str:
    """The last part of a name such as `releases.THIS`; empty for any other node."""
    return node.id if isinstance(node, ast.Name) else node.attr if isinstance(node, ast.Attribute) else ""


def _compares(node: ast.AST, name: str) -> bool:
    return isinstance(node, ast.Compare) and name in map(_name_of, ast.walk(node))


def means_the_running_release(node: ast.AST) -> bool:
    return _compares(node, "THIS") or _name_of(node) == "is_upgrade_finished"


def names_a_past_release(node: ast.AST) -> bool:
    """Whether the node names a release that all daemons of a cluster have reached, once one of them runs this code."""
    match node:
        case ast.Call(function, [ast.Constant(int(major)), ast.Constant(int(minor))]):
            return _name_of(function) == "Release" and NO_RELEASE < Release(major, minor) <= THIS.previous
        case ast.Call(function, [ast.Constant(str(version))]):
            return _name_of(function) == "parse_release" and parse_release(version) <= THIS.previous
    return _compares(node, "FIRST_ROLLING")


def _walk(node: ast.AST, function: str = "") -> Iterator[tuple[str, ast.AST]]:
    """Yield each node with the name of the outermost function around it."""
    for child in ast.iter_child_nodes(node):
        yield function, child
        is_function = isinstance(child, ast.FunctionDef | ast.AsyncFunctionDef)
        yield from _walk(child, child.name if is_function and not function else function)


def _find_gates() -> Iterator[tuple[str, ast.AST]]:
    """Yield the nodes that may be gates, each with its place as `FILE:FUNCTION:LINE`."""
    for path in modules(*PRODUCT):
        text = path.read_text()
        if "protocol.releases" in text or "releases." in text or "is_upgrade_finished" in text:
            for function, node in _walk(tree(path)):
                if isinstance(node, ast.expr):
                    yield f"{path.relative_to(ROOT)}:{function}:{node.lineno}", node


def test_only_the_upgrade_itself_asks_for_the_running_release() -> None:
    places = [place for place, node in _find_gates() if means_the_running_release(node)]

    assert places
    advice = f"compare with the release that brings the behaviour: Release{tuple(THIS)}"
    assert [place for place in places if not place.startswith(MACHINERY)] == [], advice


def test_no_gate_is_open_in_every_cluster() -> None:
    places = [place for place, node in _find_gates() if names_a_past_release(node)]

    advice = f"no daemon older than {THIS.previous} runs beside this one; delete the gate and the older behaviour"
    assert [place for place in places if not place.startswith(READERS_OF_OLD_DATA)] == [], advice


@pytest.mark.parametrize(
    ("gate", "is_refused"),
    [
        ("registration.cluster_release >= THIS", True),
        ("agent.info.release > releases.THIS.previous", True),
        ("cluster.finished_release == str(THIS)", True),
        ("cluster.is_upgrade_finished", True),
        ("agent.info.release > FIRST_ROLLING", True),
        (f"FIRST = Release{tuple(THIS.previous)}", True),
        (f"release >= parse_release('{THIS.previous}')", True),
        (f"registration.cluster_release >= Release{tuple(THIS)}", False),
        ("print(f'install {THIS}')", False),
    ],
)
def test_a_wrong_gate_is_recognised(gate: str, is_refused: bool) -> None:
    nodes = ast.walk(ast.parse(gate))

    assert any(means_the_running_release(node) or names_a_past_release(node) for node in nodes) is is_refused
