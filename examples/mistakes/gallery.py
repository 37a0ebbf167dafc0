"""What each program of the gallery must achieve whatever goes wrong, and the search for faults that break it."""

from collections import Counter
from collections.abc import Callable
from typing import Any, NamedTuple

import accounts
import executors
import hypothesis
import schedulers

from mesos_actor import MesosActorError
from mesos_actor.testing import SIM_SETTINGS, Plan, Run, SimCluster, SimFramework, cluster, fault_plans, run_of

Story = Callable[[Any, Plan], None]


def endure(sim: SimCluster, host: SimFramework) -> None:
    """Let faults strike for a minute, and then wait for the work's end."""
    sim.run(for_s=60)
    sim.calm()
    sim.until(lambda: host.ended or host.framework.is_done, within_s=1_500)
    assert host.failure is None


def each_item_succeeds_once(scheduler: type[schedulers.Sweep], plan: Plan) -> None:
    sim = cluster(plan=plan)
    host = sim.spawn(scheduler)
    endure(sim, host)

    assert host.framework.successes == len(scheduler.items)
    sim.run(for_s=6)
    sim.until(lambda: not host.driver.offers.offers, within_s=1)


def six_instances_run(scheduler: type[schedulers.Service], plan: Plan) -> None:
    sim = cluster(plan=plan)
    sim.spawn(scheduler)
    sim.run(for_s=60)
    sim.calm()
    sim.run(for_s=10)  # for the replacements, or the count could be right only in passing

    sim.until(lambda: sum(len(agent.running()) for agent in sim.agents) == 6, within_s=1_500)


def no_letter_is_sent_twice(scheduler: type[schedulers.Mailer], plan: Plan) -> None:
    sent: Counter[str] = Counter()

    def send(launch: Any) -> Run:
        sent[launch.command.env["ITEM"]] += 1
        return run_of(launch)

    sim = cluster(plan=plan, runs=send)
    endure(sim, sim.spawn(scheduler))

    assert [letter for letter, times in sent.items() if times > 1] == []


def both_nights_are_done(scheduler: type[schedulers.Nightly], plan: Plan) -> None:
    night = "monday"
    sim = cluster(plan=plan)
    host = sim.spawn(lambda: scheduler(night))
    endure(sim, host)
    sim.until(lambda: host.ended and not host.up, within_s=300)

    night = "tuesday"
    host.start()
    sim.until(lambda: host.ended, within_s=1_500)
    assert host.framework.successes == 2 * len(scheduler.items)


def all_results_arrive(executor: type[executors.Squarer], plan: Plan) -> None:
    sim = cluster(plan=plan)
    sim.add_executor("squarer", executor)
    host = sim.spawn(executors.Squares)
    endure(sim, host)

    assert [item for item in executors.Squares.items if f"result/{item**2}" not in host.framework.kept] == []


def every_deposit_is_booked(actor: type[accounts.Account], plan: Plan) -> None:
    sim = cluster(plan=plan)
    account = sim.actors().spawn(actor, max_restarts=100).options(retry=True)
    for count in range(1, 7):
        account.ask(actor.deposit, 10).result(timeout=1_500)
        deadline_s = sim.now_s + 300
        while account.ask(actor.read, "booked").result(timeout=1_500) != 10 * count:
            assert sim.now_s < deadline_s, "a deposit is not booked"
            sim.run(for_s=5)


class Exhibit(NamedTuple):
    """A correct program, what it must achieve, and its versions that do not."""

    correct: type
    story: Story
    mistakes: tuple[type, ...]


EXHIBITS = (
    Exhibit(
        schedulers.Sweep,
        each_item_succeeds_once,
        (
            schedulers.ReusesIds,
            schedulers.LeavesOffersOpen,
            schedulers.CountsDuplicates,
            schedulers.WaitsForUnreachable,
            schedulers.IgnoresUnknown,
            schedulers.HasNoFailoverTimeout,
            schedulers.RecordsTooLate,
            schedulers.NeverReconciles,
            schedulers.NeverRevives,
        ),
    ),
    Exhibit(schedulers.Service, six_instances_run, (schedulers.BuriesUnreachable,)),
    Exhibit(schedulers.Mailer, no_letter_is_sent_twice, (schedulers.TrustsDropped,)),
    Exhibit(schedulers.Nightly, both_nights_are_done, (schedulers.TrustsOldRecords,)),
    Exhibit(
        executors.Squarer, all_results_arrive, (executors.SendsResultsAsMessages, executors.StartsOverWhenRegistered)
    ),
    Exhibit(
        accounts.Account,
        every_deposit_is_booked,
        (accounts.SavesOnlyAtTheEnd, accounts.AwaitsBetweenWrites, accounts.TrustsItsTimer),
    ),
)


class Search(NamedTuple):
    """The plans that a search has played, and the failure of the last one if it has found any."""

    plans: list[Plan]
    failure: Exception | None


def search(story: Story, program: type, seed: int, examples: int = 100) -> Search:
    """Search as a test with `@given(plan=fault_plans())` does, but stop at the first failure."""
    plans: list[Plan] = []
    failures: list[Exception] = []
    phases = (hypothesis.Phase.generate, hypothesis.Phase.target)

    @hypothesis.seed(seed)
    @hypothesis.settings(SIM_SETTINGS, max_examples=examples, phases=phases, database=None)
    @hypothesis.given(plan=fault_plans())
    def attempt(plan: Plan) -> None:
        if failures:
            return
        plans.append(plan)
        try:
            story(program, plan)
        except (AssertionError, MesosActorError) as error:
            failures.append(error)

    attempt()
    return Search(plans, next(iter(failures), None))
