"""What goes when a disk fills. Sandboxes are listed oldest first, and those named `result…` are unfetched."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.containers import MakeRoom
from mesos_actor.protocol.retention import Action, Decision, decide_what_goes

MISSING = 100
CAPACITY = 10_000


def decide(
    ended: dict[str, int], running: dict[str, int] | None, has_caches: bool = False, share: int = CAPACITY, **kind: bool
) -> Decision:
    """`running` has the sizes of tasks that request no disk, and each of which has this `share`."""
    names = list(map(ContainerId, ended))
    unfetched = tuple(name for name in names if name.startswith("result"))
    excesses = None if running is None else tuple((ContainerId(name), size) for name, size in running.items())
    overuses = tuple((name, size - share) for name, size in excesses or () if size > share)
    request = MakeRoom(MISSING, unfetched=unfetched, excesses=excesses, overuses=overuses, **kind)
    return decide_what_goes(request, MISSING, CAPACITY, has_caches, names, ended.__getitem__)


@pytest.mark.parametrize(("old_bytes", "action"), [(MISSING - 1, Action.NOTHING), (MISSING, Action.REMOVE_SANDBOXES)])
def test_nothing_goes_for_a_launch_that_would_not_fit_afterwards(old_bytes: int, action: Action) -> None:
    assert decide({"old": old_bytes}, {}, is_for_launch=True, is_exact=True).action is action


def test_no_sandbox_goes_before_the_running_tasks_are_measured() -> None:
    assert decide({"old": 500}, None) == Decision(Action.MEASURE_TASKS)


@pytest.mark.parametrize("kind", ["is_for_launch", "is_for_headroom"])
def test_only_a_full_disk_takes_a_result_or_a_task(kind: str) -> None:
    assert decide({"result": 500}, {"task": 5_000}, share=100, **{kind: True}) == Decision(Action.NOTHING)


@pytest.mark.parametrize(
    ("ended", "running", "victims"),
    [
        pytest.param({"sweep": 200}, {"modest": 100, "task": 400}, "task", id="it holds more than the ended tasks"),
        pytest.param({"sweep": 8_000}, {"task": 1_100}, "task", id="it has taken the headroom"),
        pytest.param({"sweep": 8_000}, {"a": 400, "b": 400, "task": 500}, "task", id="several have taken it"),
        pytest.param({"result": 8_000}, {"task": 1_100}, "task", id="before unfetched results too"),
        pytest.param({"sweep": 8_000}, {"task": 400}, "sweep", id="the ended tasks fill the disk"),
        pytest.param({"sweep": 200}, dict.fromkeys("abcdefghijklmnop", 100), "sweep", id="all within their shares"),
    ],
)
def test_a_task_above_its_share_goes_first(ended: dict[str, int], running: dict[str, int], victims: str) -> None:
    decision = decide(ended, running, share=100)

    assert " ".join(decision.containers) == victims
    assert (decision.action is Action.KILL_TASK) == (victims == "task")


def test_a_launch_takes_no_sandbox_in_place_of_a_task_above_its_share() -> None:
    assert decide({"sweep": 200}, {"task": 2_000}, share=100, is_for_launch=True) == Decision(Action.NOTHING)


def test_caches_go_before_anything_else() -> None:
    assert decide({"old": 500, "result": 500}, {"task": 500}, has_caches=True) == Decision(Action.SHRINK_CACHES)


@pytest.mark.parametrize(
    ("ended", "running", "victims"),
    [
        pytest.param({"a": 60, "b": 60, "c": 60}, {}, "a b", id="oldest first"),
        pytest.param({"result": 500, "a": 10}, {"task": 900}, "a", id="old sandboxes before results and shares"),
        pytest.param({"log": 1, "checkpoint": 500}, {}, "checkpoint", id="nothing needless"),
        pytest.param({"log": 9, "result": 90}, {"task": 9}, "", id="another program fills the disk"),
        pytest.param({"result1": 200, "result2": 200}, {"task": 300}, "result1", id="results fill the disk"),
        pytest.param({"result": 200}, {"small": 50, "task": 300}, "task", id="a task fills the disk"),
        pytest.param({"result": 50}, {"task": 10}, "task", id="results would not suffice"),
        pytest.param({}, {"task": -500}, "", id="a task within its request"),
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
