"""Who is killed for memory, and whose death fails the task."""

import os
from pathlib import Path

import pytest

from mesos_actor.isolation.cgroups.events import Victim
from mesos_actor.isolation.cgroups.files import CgroupTotals
from mesos_actor.isolation.cgroups.out_of_memory import explain_kills
from mesos_actor.isolation.cgroups.session_scores import SESSION_SCORES, session_score


@pytest.mark.parametrize("training", [100, 500, 700, 900])
def test_the_process_that_fills_the_rest_of_the_limit_is_killed(training: int) -> None:
    """Sizes are thousandths of the limit, to which the kernel adds the score."""
    score = session_score(training, 1_000)
    assert (1_000 - training) + SESSION_SCORES[0] > training + score, "a greedy command goes before the training"
    assert training + score > 1 + SESSION_SCORES[0], "the training goes before a small shell"


@pytest.mark.parametrize(
    ("scores", "fails"),
    [([0], True), ([1_000], True), ([997], False), ([session_score(7, 10)], False), ([0, 997], False)],
)
def test_only_the_death_of_its_own_process_fails_a_task(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, scores: list[int], fails: bool
) -> None:
    """The cgroup counts one kill, so any earlier victim is that of another cgroup with the same name."""
    (tmp_path / "memory.max").write_text("1048576")
    (tmp_path / "memory.oom.group").write_text("0")
    monkeypatch.setattr(os, "listxattr", lambda _: ["user.mesos-actor.entered"])
    totals = CgroupTotals(**dict.fromkeys(CgroupTotals.__struct_fields__, 1))

    ending = explain_kills(str(tmp_path), totals, [Victim(1, "dd", 1, "", score) for score in scores])
    assert (ending.limitation is not None) == fails
    assert ("in a session" in ending.note) != fails
