"""Actors keep and pass the standard library's value types, or refuse them at once."""

import enum
import io
import re
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from fractions import Fraction
from ipaddress import IPv4Address, IPv6Network
from pathlib import Path, PurePath, PureWindowsPath
from typing import Any, NamedTuple
from uuid import UUID

import pytest

from mesos_actor import Actor, ActorCrashed, BaseCluster, InProcessCluster, InvalidInput, Rejected
from mesos_actor.features.user_actors import caller, turns
from mesos_actor.features.user_actors.codec import Codec, encode_stored, encoded
from mesos_actor.features.user_actors.shell.threads import make_array
from mesos_actor.features.user_actors.state import StoredValue


@dataclass
class Folder:
    path: Path
    folders: list[Folder]


@dataclass
class Search:
    pattern: re.Pattern[str]


class Span(NamedTuple):
    first: date


class Colour(enum.Enum):
    RED = 1


def reordered() -> OrderedDict[str, int]:
    cache = OrderedDict(a=1, b=2)
    cache.move_to_end("a")
    return cache


DAY = date(2026, 1, 2)
SCALARS = [
    DAY,
    datetime(2026, 1, 2, 3),
    datetime(2026, 1, 2, 3, tzinfo=UTC),
    time(3, 4),
    timedelta(seconds=1.5),
    Decimal("1.10"),
    Fraction(1, 3),
    1 + 2j,
    UUID(int=7),
    range(1, 9, 2),
    IPv4Address("192.0.2.1"),
    IPv6Network("::/64"),
]
ANNOTATED: list[tuple[Any, Any]] = [
    *((type(value), value) for value in SCALARS),
    (Path, Path("my data/a.csv")),
    (PurePath | None, PureWindowsPath("c:/a")),
    (bytearray, bytearray(b"a")),
    (set[tuple[int, date]], {(1, DAY)}),
    (dict[Path, frozenset[int]], {Path("a"): frozenset({1})}),
    (deque[date], deque([DAY], maxlen=3)),
    (Counter[date], Counter({DAY: 2})),
]
STANDARD = [*(value for _, value in ANNOTATED), (), set(), reordered(), defaultdict(set, {(1, DAY): {2}})]
OWN = [Folder(Path("a"), [Folder(Path("b"), [])]), Span(DAY), Colour.RED]


@pytest.fixture(scope="module")
def cluster() -> Iterator[BaseCluster]:
    with InProcessCluster() as made:
        yield made


def echo_class(annotation: Any) -> Any:
    class Echo(Actor):
        def echo(self, value: Any) -> Any:
            return value

    Echo.echo.__annotations__ = {"value": annotation, "return": annotation}
    return Echo


def after_a_restart(cluster: BaseCluster, *values: Any, default: Any = None) -> str:
    """Persist each value in turn under one key, and return the `repr` of what the next incarnation reads."""

    class Keeper(Actor):
        def write(self, index: int) -> None:
            self.persist("key", values[index])

        def read(self) -> str:
            assert self.persisted_keys() == ["key"]
            return repr(self.persisted("key", default))

    keeper = cluster.spawn(Keeper)
    for index in range(len(values)):
        keeper.ask(Keeper.write, index).result()
    cluster.stop(keeper, keep_state=True)
    return cluster.spawn(Keeper, name=keeper.name).ask(Keeper.read).result()


@pytest.mark.parametrize(("annotation", "value"), [*ANNOTATED, *((type(value), value) for value in OWN)])
def test_an_argument_and_a_result_keep_their_types(cluster: BaseCluster, annotation: Any, value: Any) -> None:
    kind = echo_class(annotation)

    assert repr(cluster.spawn(kind).ask(kind.echo, value).result()) == repr(value)


@dataclass(frozen=True)
class Note:
    day: date
    about: Any


@pytest.mark.parametrize(
    "value", [*(one for one in STANDARD if not isinstance(one, OrderedDict)), dict.fromkeys(SCALARS)]
)
def test_a_value_without_an_annotation_arrives_as_it_was_sent(cluster: BaseCluster, value: Any) -> None:
    class Plain(Actor):
        def __init__(self, first):  # type: ignore[no-untyped-def]
            self.first = first

        def echo(self, *args, **kwargs):  # type: ignore[no-untyped-def]
            return self.first, args, kwargs

    large = bytes(1 << 20)
    for options in ({}, {"detached": True, "name": "plain"}):
        plain = cluster.spawn(Plain, value, **options)
        assert repr(plain.ask("echo", 1, value, key=[value]).result()) == repr((value, (1, value), {"key": [value]}))
        assert plain.ask("echo", large, value).result() == (value, (large, value), {})
        cluster.stop(plain)


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (object, (1, DAY)),
        (list, [(1,), DAY]),
        (set, {(1, DAY)}),
        (deque, deque([DAY], 2)),
        (Counter, Counter([DAY])),
        (tuple[Span, Any], (Span(DAY), {DAY})),
        (dict[str, Any] | None, {"a": Decimal(1), "b": (1,)}),
        (list[Note], [Note(DAY, (DAY,)), Note(DAY, {1})]),
    ],
)
def test_the_open_parts_of_an_annotation_keep_their_types(cluster: BaseCluster, annotation: Any, value: Any) -> None:
    kind = echo_class(annotation)

    assert repr(cluster.spawn(kind).ask(kind.echo, value).result()) == repr(value)


@pytest.mark.parametrize("value", [*OWN, reordered(), defaultdict(lambda: 1)])
def test_a_value_that_only_an_annotation_could_rebuild_is_refused(cluster: BaseCluster, value: Any) -> None:
    class Giver(Actor):
        def give(self) -> Any:
            return [value]

    for annotation in (Any, dict[str, Any]):
        with pytest.raises(Rejected, match=f"{type(value).__name__}.* cannot arrive without an annotation"):
            cluster.spawn(echo_class(annotation)).ask("echo", {"a": value}).result()
    with pytest.raises(InvalidInput, match=f"has run, but .*{type(value).__name__}"):
        cluster.spawn(Giver).ask(Giver.give).result()


@pytest.mark.parametrize(("module", "frame"), [(caller, "Request"), (turns, "Reply")])
def test_a_peer_of_0_8_is_asked_for_layouts(monkeypatch: pytest.MonkeyPatch, module: Any, frame: str) -> None:
    make = getattr(module, frame)
    sent = []
    monkeypatch.setattr(module, frame, lambda *args, **fields: sent.append(make(*args, **fields)) or sent[-1])

    with InProcessCluster() as cluster:
        assert cluster.spawn(echo_class(Any)).ask("echo", (1, DAY)).result() == (1, DAY)

    assert {each.takes_layouts for each in sent} == {True}


@pytest.mark.parametrize("annotation", [io.BytesIO, Callable[[], int], OrderedDict[str, int], list[Search] | None])
def test_a_handler_that_no_call_could_match_is_refused_by_spawn(cluster: BaseCluster, annotation: Any) -> None:
    with pytest.raises(InvalidInput, match=r"echo, value: \w+ cannot be sent"):
        cluster.spawn(echo_class(annotation))


@pytest.mark.parametrize("value", [*STANDARD, {"all": [None, *STANDARD]}, dict.fromkeys(SCALARS)])
def test_a_persisted_value_returns_as_it_was(cluster: BaseCluster, value: Any) -> None:
    assert after_a_restart(cluster, value) == repr(value)


@pytest.mark.parametrize("value", OWN)
def test_the_default_names_a_class_of_the_user(cluster: BaseCluster, value: Any) -> None:
    assert after_a_restart(cluster, value, default=value) == repr(value)


def test_a_value_does_not_inherit_the_type_of_the_one_before(cluster: BaseCluster) -> None:
    assert after_a_restart(cluster, {1}, [1]) == "[1]"


@pytest.mark.parametrize("value", [defaultdict(lambda: 1), [re.compile("a")], 1 << 70, {DAY: 1, str(DAY): 2}])
def test_persist_refuses_a_value_that_cannot_round_trip(cluster: BaseCluster, value: Any) -> None:
    with pytest.raises(ActorCrashed, match="InvalidInput: persist 'key'"):
        after_a_restart(cluster, value)


def test_a_layout_that_was_written_for_other_data_is_disregarded(cluster: BaseCluster) -> None:
    codec = Codec(cluster, make_array)
    ours = encode_stored("key", {DAY})
    overwritten = StoredValue(encoded("key", {2}), ours.layout)

    assert ours.data == encoded("key", {DAY})
    assert codec.decode_stored("key", overwritten, set(), Any) == [2]


@dataclass
class Index:
    words: defaultdict[str, int]


@pytest.mark.parametrize(
    ("default", "kind"),
    [(Index(defaultdict(int)), Any), ({}, defaultdict[str, list[Span]]), (None, OrderedDict[str, int] | None)],
)
def test_a_type_that_cannot_return_is_refused_by_the_first_read(cluster: BaseCluster, default: Any, kind: Any) -> None:
    class Reader(Actor):
        def read(self) -> None:
            self.persisted("key", default, type=kind)

    with pytest.raises(ActorCrashed, match=r"persisted 'key': \w+ cannot be sent"):
        cluster.spawn(Reader).ask(Reader.read).result()


@pytest.mark.parametrize("annotation", [Callable[[], int] | None, io.BytesIO | None])
def test_none_matches_an_optional_argument_of_any_class(cluster: BaseCluster, annotation: Any) -> None:
    kind = echo_class(annotation)

    assert cluster.spawn(kind).ask(kind.echo, None).result() is None
