"""A `spawn` of a name that is taken returns that actor only if it has the same code and arguments."""

from typing import Any

import numpy as np
import pytest

from mesos_actor import Actor, InProcessCluster, InvalidInput

SOURCE = """
def helper(): return 1
class Base(Actor):
    @property
    def two(self): return 2
class Holder(Base):
    def __init__(self, value=None): self.value = value
    def read(self): return self.value, helper() + self.two + 3
"""


def holder_class(source: str = SOURCE) -> Any:
    scope = {"Actor": Actor, "__name__": "notebook"}
    exec(source, scope)  # noqa: S102 - as a notebook runs a cell
    return scope["Holder"]


@pytest.mark.parametrize(
    ("first", "same", "other"),
    [
        (1, 1, 2),
        ((1,), (1,), [1]),
        ({0, 8}, {8, 0}, {0}),
        ({"a": 1, "b": 2}, {"b": 2, "a": 1}, {"a": 2, "b": 1}),
        (np.zeros(200_000), np.zeros(200_000), np.ones(200_000)),
    ],
)
def test_other_arguments_are_refused(first: Any, same: Any, other: Any) -> None:
    with InProcessCluster() as actors:
        actors.spawn(holder_class(), first, name="one")
        actors.spawn(holder_class(), name="one", kwargs={"value": same})

        with pytest.raises(InvalidInput, match=r"'one' exists with other arguments; .*stop\('one'.*lookup\('one'\)"):
            actors.spawn(holder_class(), other, name="one")


@pytest.mark.parametrize(("old", "new"), [("return 1", "return 5"), ("return 2", "return 6"), ("+ 3", "+ 7")])
def test_other_code_is_refused_until_the_actor_is_stopped(old: str, new: str) -> None:
    changed = holder_class(SOURCE.replace(old, new))
    with InProcessCluster() as actors:
        actors.spawn(holder_class(), name="one")
        with pytest.raises(InvalidInput, match="exists with other code;"):
            actors.spawn(changed, name="one")
        assert actors.lookup("one").ask("read").result() == (None, 6)

        actors.stop("one", keep_state=True)
        assert actors.spawn(changed, name="one").ask("read").result() == (None, 10)


def test_an_actor_that_was_stored_without_a_fingerprint_is_returned(monkeypatch: pytest.MonkeyPatch) -> None:
    with InProcessCluster() as actors:
        with monkeypatch.context() as patched:
            patched.setattr("mesos_actor.features.user_actors.cluster.fingerprint_of", lambda *_: {})
            actors.spawn(holder_class(), 1, name="one")

        assert actors.spawn(holder_class(), 1, name="one").ask("read").result() == (1, 6)
