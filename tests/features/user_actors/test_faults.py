"""The promises to callers under faults, and planted bugs that show that the checks of these promises work."""

import random
from collections import Counter
from functools import partial
from typing import Any

import pytest

from mesos_actor import Actor, ActorError, Answer, NotDelivered, OutcomeUnknown, Ref
from mesos_actor.actors.actor import Context
from mesos_actor.actors.master import Master
from mesos_actor.features.user_actors import caller, directory, state, turns, worker
from mesos_actor.protocol.ids import Address
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import Instruct
from mesos_actor.protocol.messages.hosts import CordonAgent, Drain, UncordonAgent
from mesos_actor.simulation.cluster.workload import Transfer, UseActors
from mesos_actor.simulation.runs.trial import ClusterShape, Trial, play
from mesos_actor.simulation.world.plan import SeededPlan
from mesos_actor.testing import Chances, InvariantViolation, SimCluster, SimProgram, cluster
from tests.features.user_actors.samples import Ledger
from tests.repetitions import thorough


def outcome(answer: Answer[Any]) -> Any:
    try:
        return answer.result()
    except ActorError as error:
        return type(error)


def kill_during_calls(retry: bool, after_s: float) -> tuple[list[Any], list[int]]:
    """Kill an actor `after_s` into ten calls. Returns their outcomes, and the numbers that it has persisted."""
    sim = cluster(agents=1)
    actors = sim.actors()
    ledger = actors.spawn(Ledger).options(retry=retry)
    ledger.ask(Ledger.read).result()
    process = actors.worker_of(ledger)
    answers = [ledger.ask(Ledger.append, number) for number in range(10)]
    sim.run(after_s)
    process.crash()
    return [outcome(answer) for answer in answers], ledger.options(retry=True).ask(Ledger.read).result()


MOMENTS_S = (0.0002, 0.003, 0.05)
"""Before the calls arrive, while they are committed, and after their answers."""


@pytest.mark.slow
def test_without_retry_a_lost_call_is_reported_and_not_repeated() -> None:
    unknown, done = [OutcomeUnknown] * 10, list(range(10))

    results = [kill_during_calls(False, after_s) for after_s in MOMENTS_S]

    assert results == [(unknown, []), (unknown, done), (list(range(1, 11)), done)]


def test_with_retry_a_call_takes_effect_once() -> None:
    for after_s in MOMENTS_S:
        assert kill_during_calls(True, after_s) == (list(range(1, 11)), list(range(10)))


def power_cut_before_the_commit() -> tuple[Any, list[int], list[int]]:
    """Returns the outcome of the call, the numbers of its actor, and those of the actor that the call tells."""
    sim = cluster()
    actors = sim.actors()
    ledger, other = actors.spawn_group(Ledger, 2)
    ledger.ask(Ledger.append, 1).result()
    ledger.ask(Ledger.try_to_ask, other.name).result()
    agent = actors.agent_of(ledger)
    sim.faults.cut(agent, "master")
    sim.faults.crash(agent, at_s=sim.now_s + 1, machine=True)
    answer = ledger.ask(Ledger.append, 2)
    ledger.tell(Ledger.forward, other, 2)
    sim.run(2)
    return outcome(answer), ledger.ask(Ledger.read).result(), other.ask(Ledger.read).result()


def test_nothing_leaves_a_turn_before_its_commit() -> None:
    assert power_cut_before_the_commit() == (OutcomeUnknown, [1], [])


def test_a_retry_whose_receipt_was_dropped_is_not_applied_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(state, "MAX_RECEIPTS_BYTES", 200)

    outcomes, numbers = kill_during_calls(True, MOMENTS_S[1])

    assert OutcomeUnknown in outcomes
    assert numbers == list(range(10))


@pytest.mark.slow
def test_a_call_after_a_quiet_time_does_not_go_to_a_dead_incarnation() -> None:
    sim = cluster(masters=3)
    actors = sim.actors()
    ledger = actors.spawn(Ledger)
    ledger.ask(Ledger.append, 1).result()
    agent = actors.agent_of(ledger)

    sim.faults.crash(agent, machine=True)
    sim.faults.crash(sim.leading_host() or "")
    sim.run(1)

    assert ledger.ask(Ledger.append, 2).result() == 2
    assert actors.agent_of(ledger) != agent


@pytest.mark.slow
def test_a_drain_moves_an_actor_without_failing_a_call() -> None:
    sim = cluster()
    actors = sim.actors()
    ledger = actors.spawn(Ledger, max_restarts=0)
    agent = next(one for one in sim.agents if one.name == actors.agent_of(ledger))
    answers = [ledger.ask(Ledger.nap, 0.5, -1)]

    sim.clients.ask(lambda operation_id: CordonAgent(operation_id, agent.agent_id, drain=Drain()))
    for number in range(200):
        answers.append(ledger.ask(Ledger.append, number))
        sim.run(0.01)

    assert sorted(answer.result() for answer in answers) == list(range(1, 202))
    assert [number for number in ledger.ask(Ledger.read).result() if number >= 0] == list(range(200))
    assert actors.agent_of(ledger) != agent.name


def test_a_silent_caller_is_forgotten_without_running_a_call_twice(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(turns, "SESSION_S", 5)
    sim = cluster()
    actors = sim.actors()
    actors._callbacks.client.caller._keep_s = 5
    ledger = actors.spawn(Ledger)
    ledger.ask(Ledger.read).result()
    process = actors.worker_of(ledger)

    answer = ledger.ask(Ledger.nap, 0.5, 1)
    sim.faults.cut(actors.host, process, at_s=sim.now_s + 0.1, for_s=15)

    assert outcome(answer) is OutcomeUnknown
    assert ledger.ask(Ledger.read).result() == [1]


def partition() -> None:
    """Cut an actor's agent from the master. One program can still reach the old incarnation, and keeps asking it."""
    sim = cluster(master={"ping_interval_ms": 1_000})
    near, far = sim.actors(), sim.actors()
    ledger = near.spawn(Ledger, name="ledger")
    ledger.ask(Ledger.append, 1).result()
    agent = near.agent_of(ledger)
    for one, other in ((agent, "master"), (near.host, "master"), (far.host, agent)):
        sim.faults.cut(one, other, for_s=50)

    written = far.lookup("ledger").ask(Ledger.append, 2)
    while sim.now_s < 45:
        was_written, read = written.done(), ledger.options(timeout_s=0.3).ask(Ledger.read)
        assert outcome(read) != [1] or not was_written, "a stale read"
        sim.run(0.4)

    assert written.result() == 2
    assert ledger.ask(Ledger.read).result() == [1, 2]


@pytest.mark.slow
def test_a_partitioned_incarnation_stops_before_the_next_starts() -> None:
    partition()


def test_a_caller_leaves_a_replaced_incarnation_that_it_can_still_reach() -> None:
    sim = cluster()
    actors = sim.actors()
    ledger = actors.spawn(Ledger).options(retry=True)
    ledger.ask(Ledger.append, 1).result()

    sim.faults.cut(actors.agent_of(ledger), "master")

    assert ledger.ask(Ledger.append, 2).result(40) == 2


@pytest.mark.slow
@pytest.mark.parametrize(("restart", "agents"), [("transient", 1), ("temporary", 2)])
def test_an_actor_that_nothing_has_replaced_goes_on_when_its_host_returns(restart: Any, agents: int) -> None:
    sim = cluster(agents)
    actors = sim.actors()
    ledger = actors.spawn(Ledger, name="ledger", restart=restart)
    ledger.ask(Ledger.append, 1).result()

    sim.faults.cut(actors.agent_of(ledger), "master", at_s=sim.now_s, for_s=180)
    sim.run(200)

    assert ledger.ask(Ledger.append, 2).result(40) == 2
    assert len(sim.launched) == 1


def test_a_spawn_outlasts_a_transfer_of_leadership() -> None:
    sim = cluster(masters=3)
    sim.run(5)
    slow = next(one for one in reversed(sim.masters) if not one.leads)
    sim.faults.pause(slow, for_s=5)
    sim.play([Transfer(0, sim.masters.index(slow))])
    sim.until(lambda: any(one.replica.leadership.transferring for one in sim.masters))

    assert sim.actors().spawn(Ledger).ask(Ledger.append, 1).result() == 1


def test_actors_pause_without_a_master_and_then_go_on() -> None:
    sim = cluster()
    actors = sim.actors()
    ledger = actors.spawn(Ledger)
    ledger.ask(Ledger.append, 1).result()

    sim.faults.crash("master", restart_after_s=90)
    sim.run(10)
    assert ledger.ask(Ledger.read).result(1) == [1]
    write = ledger.ask(Ledger.append, 2)

    assert write.result() == 2
    assert actors.info(ledger).restarts == 0


@pytest.mark.slow
def test_the_supervisor_refuses_the_commit_of_an_incarnation_that_ignores_its_tenure(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(worker, "TENURE_S", 1e6)
    monkeypatch.setattr(worker.Incarnation, "kill", lambda *_: None)
    sim = cluster(invariants=False)
    near, far = sim.actors(), sim.actors()
    ledger = near.spawn(Ledger, name="ledger")
    ledger.ask(Ledger.append, 1).result()
    for who in (near.agent_of(ledger), near.host):
        sim.faults.cut(who, "master")
    stale = ledger.ask(Ledger.append, 666)
    sim.run(60)
    assert far.lookup("ledger").ask(Ledger.append, 2).result() == 2

    sim.calm()

    assert outcome(stale) is OutcomeUnknown
    far.worker_of("ledger").crash()
    sim.run(1)
    assert ledger.ask(Ledger.read).result() == [1, 2]


def strike(sim: SimCluster, actors: SimProgram, rng: random.Random) -> None:
    """Add one random fault, which ends by itself."""
    workers = [host for host in sim.world.hosts.values() if host.up and host.name.count("-executor")]
    agent, master, for_s = rng.choice(sim.agents), rng.choice(sim.masters), rng.choice((0.5, 5, 40))
    match rng.randrange(9):
        case 0 | 1 if workers:
            rng.choice(workers).crash()
        case 2 if workers:
            sim.faults.pause(rng.choice(workers), for_s=for_s)
        case 3:
            sim.faults.crash(agent, machine=rng.random() < 0.5, restart_after_s=for_s)
        case 4:
            sim.faults.crash(sim.leading_host() or master, restart_after_s=for_s)
        case 5:
            for one in sim.masters:
                sim.faults.cut(agent, one, for_s=for_s)
        case 6:
            sim.faults.cut(agent, actors.host, for_s=for_s, one_way=rng.random() < 0.5)
        case 7 if agent_id := agent.agent_id:
            sim.clients.ask(partial(CordonAgent, agent_id=agent_id, drain=Drain()))
            sim.run(1)
            sim.clients.ask(partial(UncordonAgent, agent_id=agent_id))
        case _:
            sim.faults.pause(master, for_s=for_s)


@pytest.fixture
def large(monkeypatch: pytest.MonkeyPatch) -> bytes:
    """A value of many pieces and windows, which are made small."""
    for module in (caller, turns):
        monkeypatch.setattr(module, "BATCH_BYTES", 100)
        monkeypatch.setattr(module, "MAX_WINDOW_BYTES", 800)
    monkeypatch.setattr(caller, "CONFIRM_AT_ONCE_BYTES", 100)
    return random.Random(0).randbytes(5_000)


@pytest.mark.parametrize("seed", range(4))
def test_large_values_arrive_whole_through_lost_frames_and_a_crash(seed: int, large: bytes) -> None:
    chances = Chances(drop=0.03, double=0.03, delay=0.05, reorder=0.3, disk_death=0)
    sim = cluster(agents=1, seed=seed, plan=SeededPlan(seed, chances=chances))
    actors = sim.actors()
    ledger = actors.spawn(Ledger).options(retry=True)
    values = [large[:size] for size in (5_000, 1, 194, 195, 196, 198, 4_000)]

    answers = [ledger.ask(Ledger.echo, value) for value in values]
    answers[seed].result()
    actors.worker_of(ledger).crash()

    assert [answer.result() for answer in answers] == values


def bad_day(seed: int, rounds: int = 8) -> None:
    """Make calls among random faults. Each must end, and the persisted numbers must agree with the outcomes."""
    rng = random.Random(seed)
    chances = Chances(drop=0.01, double=0.03, delay=0.05, reorder=0.3, disk_death=0)
    sim = cluster(masters=3, seed=seed, plan=SeededPlan(seed, chances=chances))
    actors = sim.actors()
    options: dict[str, Any] = {"max_restarts": 1_000, "shared": seed % 3 == 0}
    if seed % 2:
        options |= {"group": "pair", "strategy": "one_for_all"}
    front, back = actors.spawn(Ledger, **options), actors.spawn(Ledger, **options)
    calls: dict[int, tuple[str, Answer[int]]] = {}
    for _ in range(rounds):
        for _ in range(6):
            kind, number = rng.choice(("once", "retry", "forward")), len(calls)
            ref = front.options(retry=kind == "retry")
            answer = ref.ask(Ledger.forward, back, number) if kind == "forward" else ref.ask(Ledger.append, number)
            calls[number] = (kind, answer)
            sim.run(rng.choice((0, 0.002, 0.004)))
        if rng.random() < 0.2:
            rng.choice((front, back)).tell(Ledger.crash)
        strike(sim, actors, rng)
        sim.run(rng.choice((0.01, 1, 3, 8)))
    sim.calm()
    outcomes = {number: outcome(answer) for number, (_, answer) in calls.items()}
    numbers, forwarded = (one.options(retry=True).ask(Ledger.read).result() for one in (front, back))

    assert numbers == sorted(set(numbers)) and len(forwarded) == len(set(forwarded)), "twice, or out of order"
    assert set(forwarded) <= set(numbers), "a message has left before its turn was committed"
    for number, (kind, _) in calls.items():
        if outcomes[number] is NotDelivered or outcomes[number] is OutcomeUnknown:
            assert outcomes[number] is OutcomeUnknown and kind != "retry"
        else:
            assert (forwarded if kind == "forward" else numbers)[outcomes[number] - 1 :][:1] == [number], "lost"
    actors.close()
    sim.settle()


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, *thorough([1])])
def test_actors_survive_random_faults(seed: int) -> None:
    bad_day(seed)


def test_a_run_is_repeatable() -> None:
    def digest() -> str:
        sim = cluster(seed=5)
        actors = sim.actors()
        one, other = actors.spawn_group(Ledger, 2)
        one.tell(Ledger.crash)
        one.ask(Ledger.forward, other, 1).result()
        return sim.world.digest

    assert digest() == digest()


# -- planted bugs -----------------------------------------------------------------------------------------------------


def test_a_successor_that_does_not_wait_for_the_tenure_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(directory, "TENURE_S", -5)

    with pytest.raises(InvariantViolation, match="one-incarnation-at-a-time"):
        partition()


def test_a_caller_that_repeats_a_started_call_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    end_session: Any = caller.Caller._end_session
    monkeypatch.setattr(caller.Caller, "_end_session", lambda self, *args: end_session(self, *args[:3], 0))

    with pytest.raises(InvariantViolation, match="calls-run-once"):
        kill_during_calls(False, MOMENTS_S[1])


def test_a_mailbox_that_reorders_calls_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    take = turns.Mailbox.start_next

    def newest_first(self: turns.Mailbox, now_s: float) -> Any:
        for session in self.sessions.values():
            session.queue.rotate()
        return take(self, now_s)

    monkeypatch.setattr(turns.Mailbox, "start_next", newest_first)

    with pytest.raises(InvariantViolation, match="calls-keep-their-order"):
        kill_during_calls(False, MOMENTS_S[2])


def test_a_commit_that_is_confirmed_and_not_stored_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(directory.Directory, "_commit", lambda *_: "")

    with pytest.raises(InvariantViolation, match="actor-state-survives"):
        kill_during_calls(False, MOMENTS_S[2])


def test_an_answer_before_its_commit_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(state.DurableState, "after_commit", lambda _, output: output())

    assert power_cut_before_the_commit() == (2, [1], [2])


def test_a_missing_receipt_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(state.DurableState, "receipt", lambda *_: None)

    assert kill_during_calls(True, MOMENTS_S[1])[1] == 2 * list(range(10))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("bug", "broken"),
    [
        (None, None),
        ((directory.Directory, "_stop"), "children-end-with-their-parent"),
        ((turns.Turns, "persist"), "answered-calls-count"),
    ],
)
def test_a_trial_finds_orphans_and_lost_writes(
    monkeypatch: pytest.MonkeyPatch, bug: tuple[type, str] | None, broken: str | None
) -> None:
    if bug:
        monkeypatch.setattr(*bug, lambda *_: None)

    found = play(Trial(shape=ClusterShape(masters=1), work=(UseActors(0, calls=50),))).broken

    assert (found and found.what) == broken


class Relative(Actor):
    async def child(self, name: str | None) -> Ref[Any]:
        return await self.spawn(Relative, name=name)


def test_a_spawn_does_not_return_an_actor_whose_ancestor_is_ending() -> None:
    sim = cluster()
    actors = sim.actors()
    root = actors.spawn(Relative)
    middle = root.ask(Relative.child, None).result()
    middle.ask(Relative.child, "leaf").result()
    sim.faults.pause(actors.worker_of(middle), for_s=3)
    actors.stop(root)

    leaf = actors.spawn(Relative, name="leaf")
    sim.run(10)

    assert actors.info(leaf).state == "running"


class Quitter(Actor):
    def ping(self) -> None: ...

    def quit(self) -> None:
        self.set_timer("never", 0.1)
        self.persist("last", 1)
        self.stop()


def test_the_timer_of_an_ended_actor_does_not_spin_while_its_last_write_waits() -> None:
    sim = cluster(agents=1)
    quitter = sim.actors().spawn(Quitter)
    quitter.ask(Quitter.ping).result()
    sim.faults.stall("agent-0", "master-0", at_s=sim.now_s, for_s=5)
    most_events = sim.world.events + 1_000
    end_s = sim.now_s + 4

    quitter.tell(Quitter.quit)
    sim.until(lambda: sim.now_s > end_s or sim.world.events > most_events)

    assert sim.world.events <= most_events


def test_a_silent_leader_gets_few_copies_of_a_spawn(monkeypatch: pytest.MonkeyPatch) -> None:
    sim = cluster()
    actors = sim.actors()
    actors.spawn(Ledger).ask(Ledger.append, 1).result()
    copies: Counter[str] = Counter()
    on_message = Master.on_message
    until_us = sim.world.now_us + 12_000_000

    def hold_instructions(master: Master, ctx: Context, sender: Address, message: Message) -> None:
        if isinstance(message, Instruct) and sim.world.now_us < until_us:
            copies[message.operation_id] += 1
        else:
            on_message(master, ctx, sender, message)

    monkeypatch.setattr(Master, "on_message", hold_instructions)

    assert actors.spawn(Ledger).ask(Ledger.append, 1).result() == 1
    assert max(copies.values()) == 3
