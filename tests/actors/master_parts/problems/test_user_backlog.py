"""A leader that is behind with users' commands says so, and names the user who asks most to those who may know."""

import pytest

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol.senders import UserBacklog
from mesos_actor.simulation.world.process import Process
from mesos_actor.testing import cluster
from tests.features.jobs.job_cluster import rows
from tests.features.page.page_scene import make_teams

LOOP = UserBacklog(8 * SECOND_US, 6 * SECOND_US, messages=120, heaviest="ann", heaviest_messages=119)
BEHIND = "The leading master is behind"
NAMED = "ann asks the leading master most"


@pytest.mark.parametrize(
    ("backlog", "viewer", "titles"),
    [
        (LOOP, "cluster", [BEHIND, NAMED]),
        (LOOP, "ann", [BEHIND, NAMED]),
        (LOOP, "bob", [BEHIND]),
        (LOOP._replace(heaviest_messages=2), "cluster", [BEHIND]),
        (LOOP._replace(lasting_us=2 * SECOND_US), "cluster", []),
        (LOOP._replace(longest_wait_us=SECOND_US // 10), "cluster", []),
    ],
)
def test_who_is_told_what(
    monkeypatch: pytest.MonkeyPatch, backlog: UserBacklog, viewer: str, titles: list[str]
) -> None:
    monkeypatch.setattr(Process, "_user_backlog", lambda _: backlog)
    sim = cluster(agents=1)
    make_teams(sim)

    problems = rows(sim, "problems", viewer)

    assert [problem["title"] for problem in problems] == titles
    if NAMED in titles:
        assert "wait for up to 6 s" in problems[0]["text"]
        assert "119 of the 120" in problems[1]["text"]
