"""What a caller and an actor's author see without faults, both in one process and in the simulator."""

import asyncio
import time
from collections.abc import Iterator
from typing import Any

import pytest

from mesos_actor import (
    Actor,
    ActorCrashed,
    BaseCluster,
    DeadLetter,
    InProcessCluster,
    LocalError,
    NotDelivered,
    OutcomeUnknown,
    Ref,
    Rejected,
)
from mesos_actor.protocol.errors import InvalidInput, NotFound
from mesos_actor.runtime.logs import MemoryLog
from mesos_actor.testing import NondeterminismError, cluster
from tests.features.user_actors.samples import Ledger, Point


@pytest.fixture(params=["in-process", "simulated"])
def actors(request: pytest.FixtureRequest) -> Iterator[BaseCluster]:
    with InProcessCluster(log=MemoryLog()) if request.param == "in-process" else cluster().actors() as made:
        yield made


def test_calls_start_in_order_and_messages_have_their_annotated_types(actors: BaseCluster) -> None:
    ledger = actors.spawn(Ledger, "label", kwargs={"scale": 10})
    for number in range(3):
        ledger.tell(Ledger.append, number)

    assert ledger.ask(Ledger.read).result() == [0, 10, 20]
    assert ledger.ask(Ledger.move, Point(1, frozenset("a")), 2, 3, twice=True).result() == Point(11, frozenset("a"))
    assert ledger.ask(Ledger.move, {"x": 1}).result() == Point(1)  # type: ignore[arg-type]


@pytest.mark.slow
def test_more_calls_and_bytes_than_a_window_holds(actors: BaseCluster) -> None:
    ledger, sizes = actors.spawn(Ledger), [1] * 2_500 + [3 << 20] * 7

    answers = [ledger.ask(Ledger.echo, bytes(size)) for size in sizes]

    assert [len(answer.result()) for answer in answers] == sizes
    large = bytes(range(251)) * 80_000
    assert ledger.ask(Ledger.echo, large).result() == large


def test_a_callers_mistake_does_not_restart_the_actor(actors: BaseCluster) -> None:
    ledger = actors.spawn(Ledger)
    mistakes: list[tuple[str, tuple[Any, ...], str]] = [
        ("append", ("one",), "Ledger.append: Expected `int`, got `str`"),
        ("append", (), "missing a required argument"),
        ("spoil", ("no reference", True), "Expected `Ref`, got `str`"),
        *((name, (), "has no handler") for name in ("persist", "on_timer", "__init__", "numbers")),
    ]
    for handler, args, text in mistakes:
        with pytest.raises(Rejected, match=text):
            ledger.ask(handler, *args).result()

    assert actors.info(ledger).restarts == 0


@pytest.mark.parametrize("reject", [True, False])
def test_a_turn_that_raises_has_no_effect(actors: BaseCluster, reject: bool) -> None:
    ledger, other = actors.spawn(Ledger), actors.spawn(Ledger)
    ledger.tell(Ledger.append, 1)

    spoilt, behind = ledger.ask(Ledger.spoil, other, reject), ledger.ask(Ledger.stored)

    with pytest.raises(Rejected if reject else ActorCrashed, match="not today" if reject else "ValueError: spoilt"):
        spoilt.result()
    assert behind.result() == [1]
    assert ledger.ask(Ledger.forward, other, 2).result() == 1
    assert ledger.ask(Ledger.timers).result() == []
    assert actors.info(ledger).restarts == (not reject)


@pytest.mark.slow
def test_handlers_await_calls_timers_and_threads_while_others_run(actors: BaseCluster) -> None:
    ledger = actors.spawn(Ledger)

    waiting = ledger.options(timeout_s=0.01).ask(Ledger.nap, 3_600, 1)

    assert ledger.ask(Ledger.forward, ledger, 2).result() == 2
    assert ledger.ask(Ledger.nap, 0.001, 3).result() == 3
    assert [ledger.ask(Ledger.divide, 1, by).result() for by in (2, 0)] == [0.5, "ZeroDivisionError"]
    with pytest.raises((OutcomeUnknown, NotDelivered), match="timeout"):
        waiting.result()


def test_timers_are_replaced_and_cancelled(actors: BaseCluster) -> None:
    ledger = actors.spawn(Ledger)
    for name, delay_s in [("replaced", 3_600), ("replaced", 0), ("cancelled", 3_600), ("cancelled", None)]:
        ledger.tell(Ledger.schedule, name, delay_s)

    ledger.ask(Ledger.nap, 0.001, 0).result()

    assert ledger.ask(Ledger.timers).result() == ["replaced"]


def test_a_failed_tell_is_a_dead_letter(actors: BaseCluster) -> None:
    letters: list[DeadLetter] = []
    actors.on_dead_letter = letters.append
    ledger = actors.spawn(Ledger, name="ledger")

    ledger.tell("append", "one")
    ledger.tell(Ledger.tell_to, "nobody")

    assert ledger.ask(Ledger.try_to_ask, "nobody").result() == "NotDelivered"
    assert ledger.ask(Ledger.dead_letters).result() == ["nobody read NotDelivered"]
    assert [(one.to, one.handler, type(one.error)) for one in letters] == [("ledger", "append", Rejected)]


def test_a_name_has_one_actor_and_keeps_its_state_only_if_asked(actors: BaseCluster) -> None:
    first = actors.spawn(Ledger, name="one")
    first.ask(Ledger.append, 1).result()

    assert actors.spawn(Ledger, name="one").ask(Ledger.read).result() == [1]
    with pytest.raises(InvalidInput, match="'one' is a Ledger, not a Actor"):
        actors.spawn(Actor, name="one")

    actors.stop(first, keep_state=True)
    with pytest.raises(NotDelivered, match="it has stopped"):
        first.ask(Ledger.read).result()
    with pytest.raises(NotFound, match="it has stopped"):
        actors.lookup("one")
    actors.spawn(Ledger, name="one", kwargs={"scale": 2}).tell(Ledger.append, 1)
    assert first.ask(Ledger.read).result() == [1, 2]

    actors.stop("one")
    actors.spawn(Ledger, name="one")
    assert first.ask(Ledger.read).result() == []


def test_groups(actors: BaseCluster) -> None:
    group = actors.spawn_group(Ledger, 3, name="shards")

    group.tell_all(Ledger.append, 0)
    for number in range(1, 20):
        group.member_for(f"key-{number}").tell(Ledger.append, number)

    found = [answer.result() for answer in actors.group("shards").ask_all(Ledger.read)]
    assert sorted(number for numbers in found for number in numbers) == [0, 0, *range(20)]
    assert all(len(numbers) > 1 for numbers in found)
    actors.stop(group)
    assert [one.state for one in actors.actors()] == ["stopped"] * 3


@pytest.mark.parametrize(
    ("args", "options", "text"),
    [
        ((1,), {}, "Ledger.__init__: Expected `str`, got `int`"),
        ((object(),), {}, "object cannot be sent"),
        ((), {"name": "a/b"}, "name: 'a/b' is not a name"),
        ((), {"detached": True}, "give it a name"),
        ((), {"scale": 2}, "scale: is no option of spawn; pass it to the constructor as kwargs"),
        ((), {"mem_mb": 64}, "mem_mb: unknown key"),
        ((), {"memory": 64}, "did you mean 'mem'"),
        ((), {"num_gpus": 1}, "did you mean 'gpus'"),
        ((), {"gpus": 1, "shared": True}, "would share its GPUs"),
        ((), {"gpus": 1, "custom_resources": {"gpus": 2}}, "gpus has a field of its own"),
        ((), {"env": {"A": 1}}, "env"),
        ((), {"env": {"A=B": "c"}}, "env"),
        ((), {"colour": 1}, "lists all keys"),
        ((), {"max_restart": 1}, "did you mean 'max_restarts'"),
        ((), {"restart": "always"}, "'always' - at `restart`"),
        ((), {"max_restarts": -1}, "max_restarts"),
        ((), {"strategy": "one_for_all"}, "only to a group"),
        ((), {"constraints": ["hostname:UNIQUE"]}, "is a relation"),
        ((), {"constraints": ["?"]}, "constraint"),
        ((), {"lane_ports": (7000, 7100)}, "is not a range of ports"),
        ((), {"cpus": -1}, "cpus"),
    ],
)
def test_a_bad_spawn_starts_nothing(args: tuple[Any, ...], options: dict[str, Any], text: str) -> None:
    with InProcessCluster() as actors:
        with pytest.raises(InvalidInput, match=text):
            actors.spawn(Ledger, *args, **options)

        assert actors.actors() == []


class Impatient(Actor):
    def block(self, other: Ref[Ledger]) -> None:
        other.ask(Ledger.read).result()

    async def use_asyncio(self) -> None:
        await asyncio.sleep(0)

    async def persist_in_a_thread(self) -> None:
        await self.run_blocking(self.persist, "key", 1)

    def read_the_clock(self) -> float:
        return time.time()


@pytest.mark.parametrize(
    ("handler", "text"),
    [("block", "use `await`"), ("use_asyncio", "can await only"), ("persist_in_a_thread", "only in its handlers")],
)
def test_a_broken_rule_is_named(actors: BaseCluster, handler: str, text: str) -> None:
    args = [actors.spawn(Ledger)] if handler == "block" else []

    with pytest.raises(ActorCrashed, match=text):
        actors.spawn(Impatient).ask(handler, *args).result()


def test_the_simulator_refuses_the_real_clock() -> None:
    with pytest.raises(NondeterminismError):
        cluster().actors().spawn(Impatient).ask(Impatient.read_the_clock).result()


def test_a_handler_cannot_hide_a_service() -> None:
    with pytest.raises(LocalError, match=r"Bad\.stop"):
        type("Bad", (Actor,), {"stop": lambda self: None})


def test_answers_can_be_awaited_and_a_closed_cluster_says_so() -> None:
    async def main(ledger: Ref[Ledger]) -> list[int]:
        return list(await asyncio.gather(ledger.ask(Ledger.append, 1), ledger.ask(Ledger.append, 2)))

    with InProcessCluster() as actors:
        ledger = actors.spawn(Ledger)
        assert asyncio.run(main(ledger)) == [1, 2]

    with pytest.raises(LocalError, match="closed"):
        ledger.tell(Ledger.read)


def test_asyncio_can_wait_for_the_first_answer() -> None:
    async def main(ledger: Ref[Ledger]) -> None:
        never = asyncio.get_running_loop().create_future()
        answer: Any = ledger.ask("no_such_handler")
        done, _ = await asyncio.wait([answer, never], return_when=asyncio.FIRST_COMPLETED)
        assert done == {answer}
        assert isinstance(answer.exception(), Rejected)

    with InProcessCluster() as actors:
        asyncio.run(main(actors.spawn(Ledger)))


class Doubler(Actor):
    def double(self, array: Any) -> Any:
        array *= 2
        return array, array.sum()


@pytest.mark.parametrize("name", ["float32", "float64", "uint8", "int64", "bool_"])
@pytest.mark.slow
def test_a_numpy_scalar_arrives_as_annotated(name: str) -> None:
    kind = getattr(pytest.importorskip("numpy"), name)

    class Echo(Actor):
        def echo(self, value: Any) -> Any:
            return value

        echo.__annotations__ = {"value": kind, "return": kind}

    with InProcessCluster() as actors:
        echo = actors.spawn(Echo)
        assert type(echo.ask(Echo.echo, kind(1)).result()) is kind
        with pytest.raises(Rejected):
            echo.ask(Echo.echo, 2**63).result()


@pytest.mark.slow
def test_numpy_arrays_travel_without_pickle(actors: BaseCluster) -> None:
    numpy = pytest.importorskip("numpy")
    doubler = actors.spawn(Doubler)

    array, total = doubler.ask(Doubler.double, numpy.arange(6, dtype="float32").reshape(2, 3).T).result()

    assert array.tolist() == [[0, 6], [2, 8], [4, 10]]
    assert str(array.dtype) == "float32"
    assert total == 30
    with pytest.raises(InvalidInput, match="ndarray cannot be sent"):
        doubler.ask(Doubler.double, numpy.array([object()]))


def test_a_method_called_on_a_reference_says_how_to_call_it() -> None:
    group: Any = cluster(agents=1).actors().spawn_group(Ledger, 1)

    with pytest.raises(AttributeError, match=r"ref.ask\('append', ...\).result\(\)"):
        group[0].append(1)
    with pytest.raises(AttributeError, match=r"group.ask_all\(TheClass.append"):
        group.append(1)
