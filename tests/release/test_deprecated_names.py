"""The names of 0.2.0 that have changed."""

import pytest

import mesos_actor


@pytest.mark.parametrize(("old", "new"), mesos_actor._RENAMED.items())
def test_an_old_name_is_the_new_class_and_warns_its_user(old: str, new: str) -> None:
    with pytest.warns(DeprecationWarning, match=f"use mesos_actor.{new}") as caught:
        assert getattr(mesos_actor, old) is getattr(mesos_actor, new)

    assert [warning.filename for warning in caught] == [__file__]


def test_importing_all_names_brings_the_old_ones_too() -> None:
    names: dict[str, object] = {}
    with pytest.warns(DeprecationWarning, match="is deprecated"):
        exec("from mesos_actor import *", names)  # noqa: S102 - a function cannot import *

    assert names.keys() >= mesos_actor._RENAMED.keys()
