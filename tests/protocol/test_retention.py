"""What goes when a disk fills. Sandboxes are listed oldest first, and those named `result…` are unfetched."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.containers import MakeRoom
from mesos_actor.protocol.retention import Action, Decision, decide_what_goes

MISSING = 100


def decide(ended: dict[str, int], running: dict[str, int] | None, has_caches: bool = False) -> Decision:
    names = list(map(ContainerId, ended))
    unfetched = tuple(name for name in names if name.startswith("result"))
    excesses = None if running is None else tuple((ContainerId(name), size) for name, size in running.items())
    request = MakeRoom(MISSING, unfetched=unfetched, excesses=excesses)
    return decide_what_goes(request, MISSING, has_caches, names, ended.__getitem__)


@pytest.mark.parametrize(("old_bytes", "action"), [(MISSING - 1, Action.NOTHING), (MISSING, Action.REMOVE_SANDBOXES)])
def test_nothing_goes_for_a_launch_that_would_not_fit_afterwards(old_bytes: int, action: Action) -> None:
    request = MakeRoom(MISSING, is_for_launch=True, is_exact=True)

    assert decide_what_goes(request, MISSING, False, [ContainerId("old")], lambda _: old_bytes).action is action


def test_caches_go_before_anything_else() -> None:
    assert decide({"old": 500, "result": 500}, {"task": 500}, has_caches=True) == Decision(Action.SHRINK_CACHES)


@pytest.mark.parametrize(
    ("ended", "running", "victims"),
    [
        pytest.param({"a": 60, "b": 60, "c": 60}, {}, "a b", id="oldest first"),
        pytest.param({"result": 500, "a": 10}, {"task": 900}, "a", id="old sandboxes before results and tasks"),
        pytest.param({"log": 1, "checkpoint": 500}, {}, "checkpoint", id="nothing needless"),
        pytest.param({"log": 9, "result": 90}, {"task": 9}, "", id="another program fills the disk"),
        pytest.param({"result1": 200, "result2": 200}, {"task": 300}, "result1", id="results fill the disk"),
        pytest.param({"result": 200}, {"small": 50, "task": 300}, "task", id="a task fills the disk"),
        pytest.param({"result": 50}, {"task": 10}, "task", id="results would not suffice"),
        pytest.param({}, {"task": -500}, "", id="a task within its request"),
        pytest.param({"result": 500}, None, "", id="a launch takes no result"),
    ],
)
def test_what_goes(ended: dict[str, int], running: dict[str, int] | None, victims: str) -> None:
    decision = decide(ended, running)

    assert " ".join(decision.containers) == victims
    assert (decision.action is Action.KILL_TASK) == (victims == "task")


@given(st.dictionaries(st.sampled_from(["a", "b", "result1", "result2", "result3"]), st.integers(0, 150)))
def test_a_result_goes_only_if_that_is_needed_and_ends_the_shortage(ended: dict[str, int]) -> None:
    victims = decide(ended, {}).containers
    freed = sum(ended[name] for name in victims)

    assert all(freed - ended[name] < MISSING <= freed for name in victims if name.startswith("result"))
    assert victims or sum(ended.values()) < MISSING
