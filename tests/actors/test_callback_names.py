"""A callback that would never run is refused with its right name; helpers are not."""

from typing import Any

import pytest

from mesos_actor import Actor, Executor, Framework, LocalError
from mesos_actor.testing import cluster

CALLBACKS = [(base, name) for base in (Framework, Executor, Actor) for name in dir(base) if name.startswith("on_")]


def plain(self: Any, *args: Any) -> None: ...
async def awaited(self: Any, *args: Any) -> None: ...


def start(*bases: type, **methods: Any) -> None:
    kind = type("Mine", bases, methods)
    if issubclass(kind, Actor):
        cluster(agents=0).actors().spawn(kind)
    else:
        kind()


@pytest.mark.parametrize(("base", "name"), CALLBACKS)
def test_every_callback_is_refused_when_misspelt_or_never_awaited(base: type, name: str) -> None:
    for wrong in (name[:-1], f"{name}s", "on" + name[3:].title().replace("_", "")):
        with pytest.raises(LocalError, match=f"Mine.{wrong}: .* rename it to {name},"):
            start(base, **{wrong: plain})
    if base is not Actor:
        with pytest.raises(LocalError, match=f"Mine.{name}: .* remove `async`"):
            start(base, **{name: awaited})


def test_a_mistake_is_found_in_a_mixin_and_below_a_class_that_has_the_callback() -> None:
    with pytest.raises(LocalError, match=r"Mixin\.on_offer:"):
        start(type("Mixin", (), {"on_offer": plain}), Framework)
    with pytest.raises(LocalError, match=r"Mine\.on_offer:"):
        start(type("Base", (Framework,), {"on_offers": plain}), on_offer=plain)


def test_helpers_are_not_refused() -> None:
    start(Framework, on_offer=plain, on_offers=plain)
    start(Framework, on_updated=plain, on_timer=lambda self, name: [self.on_updated(one) for one in name])
    start(Framework, on_click=awaited, online=plain, _on_offer=plain, on_files=3)
    start(Framework, on_state=lambda self, state: None)
    start(Actor, on_start=awaited, on_finished=plain)
