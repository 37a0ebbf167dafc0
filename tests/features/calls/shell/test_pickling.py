"""`submit` reuses the pickle of a function only while the function's state is unchanged."""

import colorsys
import math
import pickle
import weakref
from typing import Any

import cloudpickle
import msgspec
import pytest

from mesos_actor.features.calls.shell import pickling
from mesos_actor.features.calls.shell.pickling import MAX_CACHED_BYTES, MAX_CACHED_FUNCTIONS, FunctionCache
from mesos_actor.features.calls.wire import CallData

CHANGES = [
    ("x = 1; f = lambda: x", "x = True"),
    ("x = 1; f = lambda: (lambda: x)()", "x = 2"),
    ("x = 1; g = lambda: x; f = lambda: g()", "x = 2"),
    ("x = ({'a': [1]},); f = lambda: x", "x[0]['a'].append(2)"),
    ("x = {'a': 1}; f = lambda: x", "x['a'] = 2"),
    ("x = [[1], []]; f = lambda: x", "x[1].append(x[0].pop())"),
    ("f = lambda: abs(-1)", "abs = str"),
    ("f = (lambda x: lambda: x)(1)", "f.__closure__[0].cell_contents = 2"),
    ("f = lambda x=1: x", "f.__defaults__ = (2,)"),
    ("f = lambda *, x=1: x", "f.__kwdefaults__['x'] = 2"),
    ("f = lambda: vars(f)", "f.x = 1"),
    ("f = lambda: 1", "f.__code__ = (lambda: 2).__code__"),
    ("import math as m\ndef f() -> list[str]: return [m.__name__]", "import os as m"),
    ("import functools; x = []; f = functools.partial(len, x)", "x.append(1)"),
]
UNWATCHED_CHANGES = [
    ("class C: x = 1\nf = lambda: C.x", "C.x = 2"),
    ("x = bytearray(1); f = lambda: x", "x[0] = 1"),
    ("x = []; f = x.copy", "x.append(1)"),
    ("x = [0] * 1000; f = lambda: x", "x[-1] = 1"),
]


@pytest.fixture(scope="module")
def cache() -> FunctionCache:
    return FunctionCache()


@pytest.mark.parametrize(("source", "change"), CHANGES + UNWATCHED_CHANGES)
def test_a_change_is_sent(cache: FunctionCache, monkeypatch: pytest.MonkeyPatch, source: str, change: str) -> None:
    monkeypatch.setattr(pickling, "CACHE_S", math.inf)
    script: dict[str, Any] = {"__name__": "__main__"}
    exec(source, script)  # noqa: S102
    _, first, second = (cache.call(script["f"], (), {}).shared for _ in range(3))  # the first may import modules
    assert (first is second) == ((source, change) in CHANGES)

    exec(change, script)  # noqa: S102
    expected = repr(script["f"]())
    sent = msgspec.msgpack.decode(cache.call(script["f"], (), {}).shared, type=CallData)
    assert repr(pickle.loads(sent.pickled)[0]()) == expected


def test_a_module_may_be_registered_for_pickling_by_value(cache: FunctionCache) -> None:
    by_name = cache.call(colorsys.hls_to_rgb, (), {}).shared
    cloudpickle.register_pickle_by_value(colorsys)
    with pytest.MonkeyPatch.context() as patch:
        by_value = cache.call(colorsys.hls_to_rgb, (), {}).shared
        patch.setattr(colorsys, "ONE_THIRD", 0.3)
        changed = cache.call(colorsys.hls_to_rgb, (), {}).shared
    cloudpickle.unregister_pickle_by_value(colorsys)
    assert len({by_name, by_value, changed}) == 3


def test_a_pickle_expires(cache: FunctionCache, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pickling, "CACHE_S", 0)
    assert cache.call(abs, (1,), {}).shared is not cache.call(abs, (1,), {}).shared


def test_the_cache_keeps_few_and_small_functions_alive(cache: FunctionCache) -> None:
    def submitted(data: bytes) -> weakref.ref[Any]:
        cache.call(function := lambda: data, (), {})
        return weakref.ref(function)

    assert submitted(bytes(MAX_CACHED_BYTES))() is None
    oldest, *_, newest = (submitted(b"") for _ in range(MAX_CACHED_FUNCTIONS + 1))
    assert oldest() is None and newest() is not None
