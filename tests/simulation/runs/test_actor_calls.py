"""A report on actors names the actor, the method and the result."""

import pytest

from mesos_actor import Actor, ActorCrashed
from mesos_actor.simulation.runs.failure_report import concerning, tell
from mesos_actor.testing import cluster


class Account(Actor):
    def share(self, amount: int, people: int) -> int:
        return amount // people


def test_each_call_is_told_once_with_its_result_or_its_error() -> None:
    sim = cluster(agents=1)
    account = sim.actors().spawn(Account, name="savings")
    account.ask(Account.share, 10, people=2).result()
    assert "savings.share(10, people=2) returned 5" in tell(sim.world, "assert 5 == 4", ())

    with pytest.raises(ActorCrashed):
        account.ask(Account.share, 10, 0).result()

    texts = [entry.text for entry in concerning(sim.world, "it crashed")]
    assert texts.count("calls savings.share(10, 0)") == 1
    assert any("savings.share(10, 0) raised ActorCrashed" in text and "ZeroDivisionError" in text for text in texts)
    assert not any("LaneFrame" in text for text in texts)
