"""The runs that follow one whose teardown no master confirmed."""

import pytest

from mesos_actor.actors.actor import Effect, Persist
from mesos_actor.actors.framework_parts.subscription import SUBSCRIPTION
from mesos_actor.protocol.errors import PeerError
from mesos_actor.protocol.ids import ClusterId, FrameworkId, Term
from mesos_actor.protocol.messages.base import Record
from mesos_actor.protocol.messages.scheduler import EXPIRED, Kill, Refused, Subscribe, Subscribed
from tests.actors.framework_parts.driver_bench import FRAMEWORK, Bench, Recorder, sent

REMOVED = "Framework has been removed"
SUCCESSOR = FrameworkId("successor")


def records_in(effects: list[Effect]) -> dict[str, Record]:
    (record,) = [effect.record for effect in effects if isinstance(effect, Persist)]
    assert record is not None
    return {SUBSCRIPTION: record}


def stop_unconfirmed() -> dict[str, Record]:
    bench = Bench()
    bench.register()
    bench.acting(lambda framework: framework.stop())
    return records_in(bench.timer("teardown-limit"))


def subscribe_in(effects: list[Effect]) -> Subscribe:
    (subscribe,) = sent(effects)
    assert isinstance(subscribe, Subscribe)
    return subscribe


def refusal_of(subscribe: Subscribe, text: str = REMOVED) -> Refused:
    return Refused("removed", text, fatal=True, operation_id=subscribe.operation_id, about="Subscribe")


@pytest.mark.parametrize("crashes", [0, 1])
@pytest.mark.parametrize("text", [REMOVED, EXPIRED], ids=["torn down", "expired"])
def test_a_removed_framework_is_followed_by_a_new_one(text: str, crashes: int) -> None:
    records = stop_unconfirmed()
    for _ in range(crashes):
        records = records_in(Bench(recovered=records).start())
    bench = Bench(Recorder(on_start=lambda framework: framework.kill("left-over")), recovered=records)
    old = subscribe_in(bench.start())

    effects = bench.get(refusal_of(old, text))

    new = subscribe_in(effects)
    assert not new.framework_id
    assert new.operation_id != old.operation_id
    assert subscribe_in(Bench(recovered=records_in(effects)).start()).operation_id == new.operation_id

    assert not sent(bench.get(refusal_of(old, text)))
    (kill,) = sent(bench.get(Subscribed(SUCCESSOR, ClusterId("c0"), Term(1), new.operation_id)), Kill)
    assert isinstance(kill, Kill)
    assert kill.framework_id == SUCCESSOR

    bench.get(refusal_of(old, text))
    assert bench.calls[-1] == ("on_registered", SUCCESSOR)
    assert bench.driver.failure is None


def test_the_removal_of_a_framework_that_was_taken_up_again_is_an_error() -> None:
    second = Bench(recovered=stop_unconfirmed())
    second.start()
    records = records_in(second.get(Subscribed(FRAMEWORK, ClusterId("c0"), Term(1))))
    third = Bench(recovered=records)

    third.get(refusal_of(subscribe_in(third.start())))

    assert isinstance(third.driver.failure, PeerError)
