"""Which faults may overlap, and what ends a run."""

import contextlib
import random
from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.rig.nodes import Node
from tests.rig.schedules import Fault, Schedule, Strike, in_rounds, may_overlap, overlapping, spread_out

HARMLESS = Fault("harmless", contextlib.nullcontext)


def strike(names: str) -> Strike:
    nodes = []
    for name in names.split():
        host = Mock()
        host.name = name
        nodes.append(Node("master" if name.startswith("m") else "agent", name, host, ()))
    return Strike(HARMLESS, nodes)


@pytest.mark.parametrize(
    ("new", "under_way", "masters", "is_allowed"),
    [
        ("m1", "m2", 3, False),
        ("m1", "m2", 5, True),
        ("m1 m2 m3", "a1", 3, True),
        ("a1", "m1 m2 m3", 3, True),
        ("a1", "a1", 3, False),
    ],
)
def test_faults_do_not_add_up_to_a_majority_or_share_a_host(
    new: str, under_way: str, masters: int, is_allowed: bool
) -> None:
    assert may_overlap(strike(new), [strike(under_way)], masters) is is_allowed


@pytest.mark.parametrize("schedule", [overlapping, in_rounds, spread_out])
def test_a_program_that_ends_by_itself_ends_the_run(
    schedule: Schedule, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tests.rig.schedules.time", Mock())
    (tmp_path / "a1.status").write_text("1\n")
    (tmp_path / "log").write_text("No space left on device")
    agent = Node("agent", "a1", Mock(disk=tmp_path, log=tmp_path / "log"), ())
    premises = Mock(nodes=[agent], rng=random.Random(0), now_s=lambda: 0)

    with pytest.raises(ChildProcessError, match="a1 has ended by itself:\nNo space"):
        schedule(premises, [HARMLESS], 0)
