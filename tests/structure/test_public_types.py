"""A user can import every class that a public signature names."""

import inspect
import re
import sys
from types import ModuleType

import pytest

import mesos_actor
from mesos_actor import testing
from mesos_actor.protocol import errors
from tests.python_api import entry


def named_classes(package: ModuleType, name: str) -> set[str]:
    """Our classes in the signatures and fields of a public name, and the errors in its texts."""
    value = getattr(package, name)
    scope: dict[str, object] = {}
    for owner in reversed(getattr(value, "__mro__", [value])):
        scope |= vars(sys.modules[getattr(owner, "__module__", "builtins")])

    public = entry(package, name)
    parts = (public, *public.members)
    signatures = [part.declaration for part in parts] + [field.type for field in public.fields]
    found = [scope.get(word) for word in re.findall(r"\w+", " ".join(signatures))]
    found += [vars(errors).get(word) for part in parts for word in re.findall(r"\w+", part.text)]
    return {kind.__name__ for kind in found if inspect.isclass(kind) and kind.__module__.startswith("mesos_actor")}


@pytest.mark.slow
def test_every_class_in_a_public_signature_is_exported() -> None:
    # PathLike stands for `os.PathLike`. The others are in fields that only the library fills in and reads.
    exported = {*dir(mesos_actor), "PathLike", "Details", "OutputFile", "Checkpoint", "HandedFolder"}

    assert [(name, kind) for name in dir(mesos_actor) for kind in named_classes(mesos_actor, name) - exported] == []


@pytest.mark.slow
def test_every_class_in_a_signature_for_tests_is_exported() -> None:
    """Export it, or list the member under HIDDEN in docs/autodoc_lists.py."""
    exported = {*dir(mesos_actor), *testing.__all__, *dir(testing.faults), *dir(testing.workload)}
    exported |= {"Message", "Record"}  # only the bases of all messages and stored records, without members

    assert [(name, kind) for name in testing.__all__ for kind in named_classes(testing, name) - exported] == []
