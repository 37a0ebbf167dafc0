"""What the page hides of the problems that its gateway has read with all rights."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from mesos_actor.actors.master_parts.problems.masters import HEAVY_USER
from mesos_actor.features.page.scene import Scene


@pytest.mark.parametrize("sees_all", [True, False])
def test_only_those_who_see_all_learn_who_asks_most(sees_all: bool) -> None:
    scene = Mock(scanned=0, visibility=Mock(key="" if sees_all else "bob"))

    shown = [row["kind"] for row in Scene.visible(scene, [{"kind": "master-behind"}, {"kind": HEAVY_USER}])]

    assert shown == (["master-behind", HEAVY_USER] if sees_all else ["master-behind"])
