"""The driver of frameworks, one event at a time: what it sends, when it calls back, what it never does."""

import random

import pytest
from msgspec.structs import replace

from mesos_actor.actors.actor import CancelTimer, Context, Persist, Send, SetTimer, Stop, WatchLink
from mesos_actor.actors.callbacks import QuietHost
from mesos_actor.actors.framework import Framework, command_task
from mesos_actor.actors.framework_parts.driver import FrameworkActor
from mesos_actor.actors.framework_parts.subscription import SUBSCRIPTION
from mesos_actor.actors.leader_search import LeaderSearch
from mesos_actor.protocol.errors import ConfigError, LocalError, PeerError
from mesos_actor.protocol.ids import (
    Address,
    AgentId,
    ClusterId,
    ContainerId,
    ExecutorId,
    FrameworkId,
    Node,
    OfferId,
    OperationId,
    Role,
    TaskId,
    Term,
    UpdateId,
    node_of,
)
from mesos_actor.protocol.messages.base import Record
from mesos_actor.protocol.messages.clients import Query, QueryResult
from mesos_actor.protocol.messages.containers import FileData, ReadFile
from mesos_actor.protocol.messages.records import SubscriptionRecord, UserRecord
from mesos_actor.protocol.messages.scheduler import (
    Accept,
    Acknowledge,
    AgentLost,
    Decline,
    ExecutorLost,
    FromExecutor,
    Instruction,
    InstructionDone,
    Kill,
    Offers,
    OperationResult,
    Posted,
    Reconcile,
    Refused,
    RequestDemand,
    Rescind,
    Revive,
    Subscribe,
    Subscribed,
    Suppress,
    Teardown,
    ToExecutor,
    Unsubscribe,
)
from mesos_actor.protocol.messages.values import Command, ContainerSpec, Demand, Offer, Status
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import Reason, Source, TaskState
from mesos_actor.protocol.validation.rules import command_error
from tests.actors.framework_parts.driver_bench import (
    AGENT,
    FRAMEWORK,
    M1,
    M2,
    Bench,
    Recorder,
    offer,
    sent,
    status,
    task,
    update,
)

# -- subscribing ------------------------------------------------------------------------------------------------------


def test_the_subscription_name_is_persisted_before_it_is_sent() -> None:
    bench = Bench()

    effects = bench.start()

    kinds = [type(effect) for effect in effects]
    assert [Persist, WatchLink, Send, SetTimer] == kinds
    (message,) = sent(effects)
    assert isinstance(message, Subscribe)
    record = SubscriptionRecord(FrameworkId(""), message.operation_id, incarnation=1)
    assert effects[0] == Persist(SUBSCRIPTION, record)
    assert message.operation_id


def test_the_framework_id_is_persisted_before_the_callback_runs() -> None:
    bench = Bench(Recorder(on_registered=lambda f, _id: f.revive()))

    effects = bench.register()

    assert bench.calls[-1] == ("on_registered", FRAMEWORK)
    where = [i for i, e in enumerate(effects) if isinstance(e, Persist)]
    assert where and where[0] < effects.index(Send(M1, Revive(FRAMEWORK, (), OperationId("driver-1"))))
    assert isinstance(effects[where[0]].record, SubscriptionRecord)
    assert effects[where[0]].record.framework_id == FRAMEWORK
    assert bench.framework.connected
    assert not sent(effects, Reconcile)


def test_a_restarted_driver_resubscribes_with_its_id_and_records() -> None:
    kept: dict[str, Record] = {
        SUBSCRIPTION: SubscriptionRecord(FRAMEWORK, OperationId("subscribe-1"), incarnation=4),
        "user/jobs": UserRecord(b"12"),
    }
    bench = Bench(recovered=kept)

    (message,) = sent(bench.start())

    assert message == Subscribe(bench.driver.subscription.info, FRAMEWORK, (), OperationId("subscribe-1"), 5, attempt=1)
    assert bench.framework.kept == {"jobs": b"12"}
    effects = bench.get(Subscribed(FRAMEWORK, ClusterId("c0"), Term(1), OperationId("subscribe-1")))
    assert sent(effects, Reconcile) == [Reconcile(FRAMEWORK)]


def test_masters_are_asked_in_turn_and_a_hint_is_followed_at_once() -> None:
    bench = Bench(masters=(M1, M2))
    bench.start()

    effects = bench.timer("subscribe")
    assert [e.to for e in effects if isinstance(e, Send)] == [M2]
    effects = bench.get(Refused("not-leading", "no", leader=M1), sender=M2)
    assert [e.to for e in effects if isinstance(e, Send)] == [M1]


@pytest.mark.parametrize("dies", [False, True])
def test_a_named_leader_that_dies_while_it_is_asked_is_not_waited_for(dies: bool) -> None:
    bench = Bench(masters=(M1, M2))
    bench.start()
    bench.get(Refused("not-leading", "no", leader=M2))
    if dies:
        bench.lose(node_of(M2))

    effects = bench.timer("subscribe")

    assert [e.to for e in effects if isinstance(e, Send)] == [M1 if dies else M2]


def test_masters_that_point_at_each_other_make_no_storm() -> None:
    bench = Bench(masters=(M1, M2))
    bench.start()
    here, there = M1, M2

    asked = 0
    for _ in range(50):
        effects = bench.get(Refused("not-leading", "no", leader=there), sender=here)
        if not sent(effects, Subscribe):
            break
        asked, here, there = asked + 1, there, here
    assert asked == 4


def test_the_pause_between_attempts_grows_up_to_its_limit() -> None:
    search, rng = LeaderSearch([M1]), random.Random(3)

    pauses = [search.pause_us(rng) for _ in range(40)]

    assert max(pauses[:1]) <= 500_000
    assert max(pauses) <= 15_000_000
    assert max(pauses[20:]) > 5_000_000
    assert min(pauses) >= 50_000


def test_an_answer_of_an_older_term_is_ignored() -> None:
    bench = Bench(masters=(M1, M2))
    bench.start()
    bench.get(Subscribed(FRAMEWORK, ClusterId("c0"), Term(7)))
    bench.lose()

    bench.get(Subscribed(FRAMEWORK, ClusterId("c0"), Term(6)), sender=M2)

    assert not bench.framework.connected


def test_the_answer_to_a_repeated_subscription_leaves_the_offers_as_they_are() -> None:
    bench = Bench()
    (asked,) = sent(bench.start(), Subscribe)
    (again,) = sent(bench.timer("subscribe"), Subscribe)
    assert isinstance(asked, Subscribe) and again == asked
    answer = Subscribed(FRAMEWORK, ClusterId("c0"), Term(1), attempt=asked.attempt)
    bench.get(replace(answer, attempt=asked.attempt + 1))
    assert not bench.driver.link.leader, "that was another connection"
    bench.get(answer)
    bench.get(Offers((offer(),)))
    assert bench.get(answer) == []
    assert list(bench.driver.offers.offers) == [offer().offer_id]

    bench.lose()
    (anew,) = sent(bench.timer("subscribe"), Subscribe)
    assert isinstance(anew, Subscribe) and anew.attempt > asked.attempt


def test_the_driver_ignores_another_framework_id() -> None:
    bench = Bench(recovered={SUBSCRIPTION: SubscriptionRecord(FRAMEWORK, OperationId("subscribe-1"))})
    bench.start()

    bench.get(Subscribed(FrameworkId("c0-0009"), ClusterId("c0"), Term(1)))

    assert not bench.framework.connected
    assert bench.framework.framework_id == FRAMEWORK


def test_roles_that_cannot_be_used_end_the_run_by_name() -> None:
    framework = Recorder()
    framework.roles = ("bad role",)
    bench = Bench(framework)

    with pytest.raises(ConfigError, match="roles"):
        bench.start()
    assert isinstance(bench.driver.failure, ConfigError)


# -- offers and tasks -------------------------------------------------------------------------------------------------


def test_accept_launches_and_the_tasks_are_known() -> None:
    bench = Bench(Recorder(on_offers=lambda f, o: f.accept(o, [task()], refuse_s=2)))
    bench.register()

    (message,) = sent(bench.get(Offers((offer(),))))

    assert isinstance(message, Accept)
    assert message.offer_ids == (OfferId("m-O1"),)
    assert message.operations[0].tasks == (task(),)
    assert message.filters.refuse_ms == 2_000
    assert bench.framework.tasks[TaskId("t1")] == (AGENT, TaskState.STAGING)
    assert not bench.driver.offers.offers


def test_accept_without_tasks_declines() -> None:
    bench = Bench(Recorder(on_offers=lambda f, o: f.accept(o, [])))
    bench.register()

    assert [Decline] == [type(m) for m in sent(bench.get(Offers((offer(),))))]


def test_offers_of_two_agents_are_not_accepted_together() -> None:
    bench = Bench(Recorder(on_offers=lambda f, *offers: f.accept(offers, [task()])))
    bench.register()

    with pytest.raises(LocalError, match="2 agents"):
        bench.get(Offers((offer(1), offer(2, AgentId("c0-S2")))))


def test_a_task_id_in_use_is_refused_before_it_is_sent() -> None:
    def twice(framework: Framework, one: Offer, two: Offer) -> None:
        framework.accept(one, [task()])
        with pytest.raises(LocalError, match="has not ended"):
            framework.accept(two, [task()])

    bench = Bench(Recorder(on_offers=twice))
    bench.register()

    assert len(sent(bench.get(Offers((offer(1), offer(2)))), Accept)) == 1
    assert bench.driver.failure is None


def test_a_lost_link_voids_offers_and_operations_and_searches_again() -> None:
    bench = Bench(Recorder(on_offers=lambda f, o, *_: f.accept(o, [task()], operation_id="op1")))
    bench.register()
    bench.get(Offers((offer(1), offer(2))))

    effects = bench.lose()

    assert [call[0] for call in bench.calls[-3:]] == ["on_rescinded", "on_operation", "on_disconnected"]
    assert bench.calls[-3][1:] == (OfferId("m-O2"),)
    assert bench.calls[-2][1].ok is False
    assert bench.calls[-2][1].reason == "unknown"
    assert [e.name for e in effects if isinstance(e, SetTimer)] == ["subscribe"]
    assert not bench.framework.connected


def test_tasks_accepted_without_a_master_are_dropped_with_a_status() -> None:
    bench = Bench()
    bench.register()
    bench.get(Offers((offer(),)))
    bench.lose()

    effects = bench.acting(lambda f: f.accept(offer(), [task()]))
    assert not sent(effects)
    bench.timer("deferred")

    (dropped,) = bench.calls[-1][1:]
    assert dropped.task_id == "t1"
    assert dropped.state == TaskState.DROPPED
    assert dropped.reason == Reason.INVALID_OFFERS
    assert not bench.framework.tasks


def test_a_rescinded_offer_that_was_used_is_not_reported() -> None:
    bench = Bench(Recorder(on_offers=lambda f, o, *_: f.decline(o)))
    bench.register()
    bench.get(Offers((offer(1), offer(2))))

    bench.get(Rescind((OfferId("m-O1"), OfferId("m-O2")), "timed-out"))

    assert bench.calls[-1] == ("on_rescinded", OfferId("m-O2"))


def test_messages_of_others_than_the_leader_are_not_acted_on() -> None:
    bench = Bench()
    bench.register()

    for message in (Offers((offer(),)), update(), Rescind((OfferId("x"),)), AgentLost(AGENT)):
        bench.get(message, sender=M2)

    assert [call[0] for call in bench.calls] == ["on_start", "on_registered"]


# -- updates ----------------------------------------------------------------------------------------------------------


def test_an_update_is_acknowledged_after_the_callback_and_what_it_kept() -> None:
    bench = Bench(Recorder(on_update=lambda f, s: f.persist("seen", s.task_id.encode())))
    bench.register()

    effects = bench.get(update())

    assert effects == [
        Persist("user/seen", UserRecord(b"t1")),
        Send(M1, Acknowledge(FRAMEWORK, AGENT, TaskId("t1"), UpdateId("t1.c:1"))),
    ]


def test_a_repeat_is_acknowledged_again_but_told_once() -> None:
    bench = Bench()
    bench.register()

    bench.get(update())
    effects = bench.get(update())

    assert [Acknowledge] == [type(m) for m in sent(effects)]
    assert len([call for call in bench.calls if call[0] == "on_update"]) == 1


def test_manual_acknowledgement_waits_for_the_author() -> None:
    class Manual(Recorder):
        manual_acknowledge = True

    bench = Bench(Manual())
    bench.register()

    assert not sent(bench.get(update()))
    assert not sent(bench.get(update()))
    assert [Acknowledge] == [type(m) for m in sent(bench.acting(lambda f: f.acknowledge(status())))]
    assert [Acknowledge] == [type(m) for m in sent(bench.get(update()))]


def test_updates_without_an_id_are_never_acknowledged() -> None:
    bench = Bench()
    bench.register()

    assert not sent(bench.get(update("t1", "")))
    assert not sent(bench.acting(lambda f: f.acknowledge(status(update=""))))


def test_a_terminal_update_ends_the_knowledge_of_a_task() -> None:
    bench = Bench()
    bench.register()
    bench.get(update())
    assert bench.framework.tasks == {"t1": (AGENT, TaskState.RUNNING)}

    bench.get(update("t1", "t1.c:2", state=TaskState.FINISHED))

    assert not bench.framework.tasks


def test_a_rescinded_offer_that_was_accepted_has_its_tasks_asked_about() -> None:
    """The Accept was lost, or crossed the Rescind: either way the master says what became of the tasks."""
    bench = Bench(Recorder(on_offers=lambda f, o: f.accept(o, [task()])))
    bench.register()
    bench.get(Offers((offer(),)))

    effects = bench.get(Rescind((OfferId("m-O1"),), "timed-out"))

    assert sent(effects) == [Reconcile(FRAMEWORK, ((TaskId("t1"), AGENT),))]
    assert bench.calls[-1][0] == "on_offers"


# -- reconciliation and kills -----------------------------------------------------------------------------------------


def test_reconciliation_asks_until_answered_after_every_return() -> None:
    bench = Bench()
    bench.register()
    bench.get(update("t1", "a:1"))
    bench.get(update("t2", "b:1"))
    bench.lose()

    effects = bench.get(Subscribed(FRAMEWORK, ClusterId("c0"), Term(2)), sender=M1)
    asked = ((TaskId("t1"), AGENT), (TaskId("t2"), AGENT))
    assert sent(effects, Reconcile) == [Reconcile(FRAMEWORK), Reconcile(FRAMEWORK, asked)]
    bench.get(update("t1", ""))
    assert sent(bench.timer("reconcile")) == [Reconcile(FRAMEWORK, (asked[1],))]
    bench.get(update("t2", "", state=TaskState.GONE))
    assert bench.timer("reconcile") == []


def test_reconciliation_comes_back_every_quarter_of_an_hour() -> None:
    bench = Bench()
    bench.register()
    bench.get(update())

    effects = bench.timer("reconcile-all")

    assert sent(effects) == [Reconcile(FRAMEWORK, ((TaskId("t1"), AGENT),))]
    assert SetTimer("reconcile-all", 900_000_000) in effects


def test_a_large_reconciliation_is_asked_in_pieces() -> None:
    bench = Bench()
    bench.register()

    effects = bench.acting(lambda f: f.reconcile(f"t{n}" for n in range(2_500)))

    assert [len(m.tasks) for m in sent(effects) if isinstance(m, Reconcile)] == [1_000, 1_000, 500]


def test_a_kill_is_repeated_after_a_return_until_the_task_ended() -> None:
    bench = Bench()
    bench.register()
    bench.get(update())
    kill = Kill(FRAMEWORK, TaskId("t1"), AGENT, 1_500)
    assert sent(bench.acting(lambda f: f.kill("t1", grace_s=1.5))) == [kill]
    bench.lose()

    effects = bench.get(Subscribed(FRAMEWORK, ClusterId("c0"), Term(2)))
    assert sent(effects, Kill) == [kill]

    bench.get(update("t1", "t1.c:2", state=TaskState.KILLED))
    bench.lose()
    assert not sent(bench.get(Subscribed(FRAMEWORK, ClusterId("c0"), Term(3))), Kill)


# -- the other actions and callbacks ----------------------------------------------------------------------------------


def test_declarations_are_sent_again_after_reconnecting() -> None:
    demand = Demand(Role("*"), Resources.of(cpus=1), 3)
    bench = Bench()
    bench.register()

    def declare(framework: Framework) -> None:
        framework.request_demand([demand])
        framework.suppress()

    effects = bench.acting(declare)
    wishes = [RequestDemand(FRAMEWORK, (demand,), OperationId("driver-1"))]
    assert sent(effects) == [*wishes, Suppress(FRAMEWORK, (), OperationId("driver-2"))]
    bench.lose()

    (subscribe,) = sent(bench.timer("subscribe"))
    assert isinstance(subscribe, Subscribe) and subscribe.suppressed_roles == (Role("*"),)
    effects = bench.get(Subscribed(FRAMEWORK, ClusterId("c0"), Term(2)))
    assert sent(effects, RequestDemand) == [RequestDemand(FRAMEWORK, (demand,), OperationId("driver-3"))]


def test_each_message_reaches_its_callback() -> None:
    executor = ExecutorId("e")
    bench = Bench()
    bench.register()

    bench.get(FromExecutor(FRAMEWORK, AGENT, executor, b"hi"))
    bench.get(ExecutorLost(AGENT, executor, None, 9))
    bench.get(AgentLost(AGENT))
    bench.get(Refused("invalid", "no such role", about="Suppress"))

    assert bench.calls[2:] == [
        ("on_message", AGENT, executor, b"hi"),
        ("on_executor_lost", AGENT, executor, None, 9),
        ("on_agent_lost", AGENT),
        ("on_error", "invalid", "no such role"),
    ]
    effects = bench.acting(lambda f: f.message(AGENT, "e", b"yo"))
    assert sent(effects) == [ToExecutor(FRAMEWORK, AGENT, executor, b"yo")]


def test_a_large_message_for_an_executor_goes_straight_to_its_agent() -> None:
    bench = Bench()
    bench.register()
    there = ToExecutor(FRAMEWORK, AGENT, ExecutorId("e"), b"much")

    before = bench.acting(lambda f: f.message(AGENT, "e", b"much", direct=True))
    bench.get(Offers((offer(),)))
    after = bench.acting(lambda f: f.message(AGENT, "e", b"much", direct=True))

    assert [(e.to, e.message) for e in before if isinstance(e, Send)] == [(M1, there)]
    assert [(e.to, e.message) for e in after if isinstance(e, Send)] == [(offer().agent_address, there)]


def test_an_instruction_is_refused_unless_the_author_takes_it() -> None:
    instruction = Instruction(OperationId("i1"), Address("peer:cli/client"), b"scale 3")
    bench = Bench()
    bench.register()
    (refusal,) = sent(bench.get(instruction))
    assert isinstance(refusal, InstructionDone) and not refusal.ok

    (done,) = sent(bench.acting(lambda f: f.answer(instruction, text="scaled")))
    assert done == InstructionDone(
        FRAMEWORK, instruction.reply_to, OperationId("i1"), ok=True, reason="", text="scaled"
    )


def test_a_retried_instruction_is_carried_out_once() -> None:
    bench, carried_out = Bench(), list[Instruction]()
    bench.register()
    bench.acting(lambda f: setattr(f, "on_instruction", carried_out.append))
    instruction = Instruction(OperationId("i1"), Address("peer:cli/client"), b"rollback")

    assert [sent(bench.get(instruction)) for _ in range(2)] == [[], []]
    bench.acting(lambda f: f.answer(instruction, data=b"version 1"))
    (again,) = sent(bench.get(Instruction(OperationId("i1"), Address("peer:other/client"), b"rollback")))

    assert carried_out == [instruction]
    assert again == InstructionDone(FRAMEWORK, Address("peer:other/client"), OperationId("i1"), True, data=b"version 1")


def test_an_operation_is_answered_once() -> None:
    bench = Bench(Recorder(on_offers=lambda f, o: f.accept(o, [task()], operation_id="op1")))
    bench.register()
    bench.get(Offers((offer(),)))
    answer = OperationResult(OperationId("op1"), True)

    bench.get(answer)
    bench.get(answer)

    assert [("on_operation", answer)] == [call for call in bench.calls if call[0] == "on_operation"]


def test_a_question_goes_to_the_leader_and_only_its_answer_counts() -> None:
    bench = Bench()
    bench.register()

    (asked,) = sent(bench.acting(lambda f: f.query("frameworks", {"name": "x"}, "q1")))
    assert asked == Query(OperationId("q1"), "frameworks", {"name": "x"})
    answer = QueryResult(OperationId("q1"), ("{}",))
    bench.get(answer, sender=M2)
    bench.get(answer)

    assert [("on_rows", answer)] == [call for call in bench.calls if call[0] == "on_rows"]


def test_a_poll_is_held_back_while_the_leader_owes_its_answer() -> None:
    bench = Bench()
    bench.register()

    def poll(name: str) -> int:
        return len(sent(bench.acting(lambda f: f.query("frameworks", {"name": name}, "q1"))))

    for name in ("x", "y"):
        assert poll(name) == 1
        assert poll(name) == 0
    bench.get(QueryResult(OperationId("q1")))
    assert poll("y") == 1


def test_a_file_is_read_from_the_agent_that_the_offer_named() -> None:
    bench = Bench()
    bench.register()
    bench.get(Offers((offer(),)))
    about = Status(TaskId("t"), TaskState.RUNNING, Source.EXECUTOR, agent_id=AGENT, container_id=ContainerId("t.c"))

    effects = bench.acting(lambda f: f.read_file(about, "stdout", operation_id="r1"))
    sandbox = Address("tcp://10.0.1.1:5051/agent")
    asked = ReadFile(ContainerId("t.c"), FRAMEWORK, "stdout", 0, 262_144, OperationId("r1"))
    assert Send(sandbox, asked) in effects
    answer = FileData(OperationId("r1"), 0, 2, b"hi")
    bench.get(answer, sender=M2)
    bench.get(answer, sender=sandbox)
    bench.get(answer, sender=sandbox)
    assert [("on_file", answer)] == [call for call in bench.calls if call[0] == "on_file"]


def test_a_file_read_is_answered_with_an_error_when_the_link_ends_or_the_agent_is_unknown() -> None:
    bench = Bench()
    bench.register()
    bench.get(Offers((offer(),)))
    bench.acting(lambda f: f.read_file(status(), "stdout", operation_id="r1"))

    bench.lose("tcp://10.0.1.1:5051")
    assert bench.calls[-1][1].error
    bench.get(AgentLost(AGENT))
    bench.acting(lambda f: f.read_file(status(), "stdout", operation_id="r2"))
    bench.timer("deferred")
    assert bench.calls[-1][1].operation_id == "r2" and "no offer told" in bench.calls[-1][1].error


def test_timers_of_the_author_have_a_name_of_their_own() -> None:
    def plan(framework: Framework, _id: FrameworkId) -> None:
        framework.set_timer("subscribe", 1.5)
        framework.cancel_timer("x")

    bench = Bench(Recorder(on_registered=plan))

    effects = bench.register()

    assert SetTimer("user/subscribe", 1_500_000) in effects
    assert CancelTimer("user/x") in effects
    bench.timer("user/subscribe")
    assert bench.calls[-1] == ("on_timer", "subscribe")


def test_posted_values_come_back_in_order_before_or_after_the_start() -> None:
    bench = Bench()
    bench.framework.post(1)
    bench.framework.post(2)
    bench.register()
    bench.framework.post(3)
    bench.get(Posted(), sender=Address("/shell"))

    assert [call[1] for call in bench.calls if call[0] == "on_posted"] == [1, 2, 3]


def test_many_posted_values_are_spread_over_turns() -> None:
    bench = Bench()
    bench.register()
    for number in range(100):
        bench.framework.post(number)

    effects = bench.get(Posted(), sender=Address("/shell"))
    assert effects == [SetTimer("posted", 0)]
    assert bench.timer("posted") == []
    assert len([call for call in bench.calls if call[0] == "on_posted"]) == 100


def test_post_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("mesos_actor.actors.callbacks.MAX_POSTED", 2)
    framework = Recorder()
    framework.post(1)
    framework.post(2)

    with pytest.raises(LocalError, match="2 values wait"):
        framework.post(3)


def test_persisted_records_are_bounded_and_read_back() -> None:
    def act(framework: Framework) -> None:
        framework.persist("a", b"1")
        assert framework.kept == {"a": b"1"}
        framework.persist("a", None)
        assert framework.kept == {}
        for key, data in (("", b""), ("k" * 256, b""), ("k", bytes((1 << 20) + 1))):
            with pytest.raises(LocalError):
                framework.persist(key, data)

    bench = Bench()
    bench.register()

    assert bench.acting(act) == [Persist("user/a", UserRecord(b"1")), Persist("user/a", None)]
    assert bench.driver.failure is None


# -- the rules of acting ----------------------------------------------------------------------------------------------


def test_acting_outside_a_callback_is_a_local_error() -> None:
    bench = Bench()
    bench.register()

    for act in (bench.framework.revive, bench.framework.stop, lambda: bench.framework.now_s):
        with pytest.raises(LocalError, match="only inside callbacks"):
            act()
    assert bench.ctx.effects == [e for e in bench.ctx.effects if not isinstance(e, Stop)]


def test_acting_in_another_thread_during_a_callback_is_a_local_error() -> None:
    class Elsewhere(QuietHost):
        def acting_here(self) -> bool:
            return False

    framework = Recorder(on_start=lambda f: f.revive())
    driver = FrameworkActor(framework, [M1], host=Elsewhere())

    with pytest.raises(LocalError, match="only inside callbacks"):
        driver.on_start(Context("framework", Node("peer:f1"), 1, random.Random(1)))


def test_a_callback_that_raises_ends_the_run() -> None:
    """The runtime forgets the effects of an event whose handler raised: nothing half-done is sent."""

    def half(framework: Framework, first: Offer) -> None:
        framework.accept(first, [task()])
        raise ZeroDivisionError("the author's bug")

    bench = Bench(Recorder(on_offers=half))
    bench.register()

    with pytest.raises(ZeroDivisionError):
        bench.get(Offers((offer(),)))
    assert isinstance(bench.driver.failure, ZeroDivisionError)
    assert bench.get(Offers((offer(2),))) == []
    assert not bench.framework.connected
    with pytest.raises(LocalError, match="over"):
        bench.framework.post(1)


# -- the end ----------------------------------------------------------------------------------------------------------


def test_stop_tears_down_and_forgets_the_id_once_confirmed() -> None:
    bench = Bench()
    bench.register()

    (teardown,) = sent(bench.acting(lambda f: f.stop(outcome="failed: no work")))
    assert isinstance(teardown, Teardown) and teardown.outcome == "failed: no work"
    calls = len(bench.calls)
    assert [Decline] == [type(m) for m in sent(bench.get(Offers((offer(),))))]
    assert sent(bench.timer("teardown")) == [teardown]
    effects = bench.get(OperationResult(teardown.operation_id, True))
    assert effects == [Persist(SUBSCRIPTION, None), Stop("torn down")]
    assert len(bench.calls) == calls
    assert bench.driver.failure is None


def test_stop_ends_when_nobody_confirms() -> None:
    bench = Bench()
    bench.register()
    bench.acting(lambda f: f.stop())
    bench.lose()

    effects = bench.timer("teardown-limit")

    assert isinstance(effects[-1], Stop)
    (kept,) = [e.record for e in effects if isinstance(e, Persist)]
    assert isinstance(kept, SubscriptionRecord)
    # it may be taken up again
    assert kept.framework_id == FRAMEWORK
    assert kept.ending is False


def test_a_teardown_is_completed_after_a_crash() -> None:
    record = SubscriptionRecord(FRAMEWORK, OperationId("subscribe-1"), True, "failed: it rained")
    bench = Bench(recovered={SUBSCRIPTION: record})

    effects = bench.start()

    assert [call[0] for call in bench.calls] == ["on_start"]
    assert [type(message) for message in sent(effects)] == [Subscribe]
    effects = bench.get(Refused("removed", "Framework has been removed", fatal=True))
    assert isinstance(effects[-1], Stop)
    assert bench.driver.failure is None
    assert Persist(SUBSCRIPTION, None) in effects

    again = Bench(recovered={SUBSCRIPTION: record})
    again.start()
    effects = again.get(Subscribed(FRAMEWORK, ClusterId("c0"), Term(1)))
    (teardown,) = sent(effects)
    assert isinstance(teardown, Teardown)
    assert teardown.outcome == "failed: it rained"


def test_a_teardown_is_persisted_before_it_is_sent() -> None:
    bench = Bench()
    bench.register()

    effects = bench.acting(lambda f: f.stop(outcome="finished"))

    kinds = [type(effect) for effect in effects if isinstance(effect, Persist | Send)]
    assert kinds == [Persist, Send]


def test_stop_reaches_a_master_that_was_away() -> None:
    bench = Bench()
    bench.register()
    bench.lose()
    assert not sent(bench.acting(lambda f: f.stop()))

    effects = bench.get(Subscribed(FRAMEWORK, ClusterId("c0"), Term(2)))

    assert [Teardown] == [type(m) for m in sent(effects)]


def test_stop_for_failover_leaves_the_tasks_alone() -> None:
    bench = Bench()
    bench.register()

    effects = bench.acting(lambda f: f.stop(failover=True))

    assert sent(effects) == [Unsubscribe(FRAMEWORK)]
    assert isinstance(effects[-1], Stop)
    assert not [e for e in effects if isinstance(e, Persist)]


def test_nothing_can_be_asked_for_after_stop() -> None:
    def act(framework: Framework) -> None:
        framework.stop()
        with pytest.raises(LocalError, match="after stop"):
            framework.revive()

    bench = Bench()
    bench.register()
    bench.acting(act)

    assert bench.driver.failure is None


def test_a_fatal_refusal_is_told_and_ends_the_run() -> None:
    bench = Bench()
    bench.register()

    effects = bench.get(Refused("removed", "Framework has been removed", fatal=True))

    assert bench.calls[-1] == ("on_error", "removed", "Framework has been removed")
    assert isinstance(bench.driver.failure, PeerError)
    assert effects == [Persist(SUBSCRIPTION, None), Stop("removed")]


def test_a_failed_over_framework_keeps_its_record() -> None:
    bench = Bench()
    bench.register()

    effects = bench.get(Refused("failed-over", "Framework failed over", fatal=True))

    assert effects == [Stop("failed-over")]


def test_a_master_that_forgot_us_is_subscribed_to_again() -> None:
    bench = Bench()
    bench.register()

    effects = bench.get(Refused("not-subscribed", "who are you"))

    assert bench.calls[-1] == ("on_disconnected",)
    assert [e.name for e in effects if isinstance(e, SetTimer)] == ["subscribe"]


def test_a_graceful_stop_says_goodbye() -> None:
    bench = Bench()
    bench.register()

    effects = bench.effects(bench.driver.on_stop)

    assert sent(effects) == [Unsubscribe(FRAMEWORK)]


def test_command_task_may_be_an_images_own_program() -> None:
    container = ContainerSpec("app:1", network="none")
    task = command_task("a", [], Resources.of(cpus=1), container=container)

    assert task.command == Command((), container=container)
    assert task.command is not None
    assert command_error(task.command, "a task") is None
