"""Each invariant fires when what it watches for is broken, and only then."""

from collections.abc import Callable, Sequence
from functools import cache

import pytest

from mesos_actor.actors.framework import Framework
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.values import Offer, Status
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.simulation.build import INVARIANTS
from mesos_actor.simulation.judge.promises import Promise
from mesos_actor.testing import InvariantViolation, NotReached, Plan, Run, SimCluster, cluster
from tests.simulation import bugs, days
from tests.simulation.cluster.sleeping_tasks import running, sleep
from tests.simulation.workloads import Holder, Jobs, One, posted


def work() -> None:
    """More tasks than fit, then calm."""
    sim = cluster(agents=2, seed=3)
    sim.add_framework(lambda: Jobs(20, 2))
    sim.run(20)
    sim.check()


def kill() -> None:
    """A task that takes its time to die, and somebody who waits for its place."""
    sim = cluster(agents=1, resources="cpus:1;mem:64", runs=ignoring_term)
    mine = running(sim)
    sim.add_framework(lambda: One(sleep(1)))
    posted(mine, lambda f: f.kill("t", grace_s=5))
    sim.run(20)


def ignoring_term(launch: LaunchContainer) -> Run:
    return Run(duration_us=100_000_000, ignores_term=True)


def kill_what_saves_its_state() -> None:
    """A task that ends well when it is told to end."""
    sim = cluster(agents=1, runs=lambda launch: Run(duration_us=None, term_status=0))
    mine = running(sim)
    posted(mine, lambda f: f.kill("t", grace_s=5))
    sim.run(5)


def lost_request() -> None:
    """The request to run a task gets lost, and its agent comes back at the same moment; another one is down."""
    sim = cluster(agents=2)
    mine = sim.add_framework(Holder)
    sim.until(lambda: len(mine.framework.held) == 2, 10)
    sim.agents[1].crash()
    offer = next(o for o in mine.framework.held.values() if o.agent_id == sim.agents[0].agent_id)
    posted(mine, lambda f: f.accept(offer, [sleep(5)]))
    sim.until(lambda: "t" in sim.leader.cluster.frameworks[mine.framework.framework_id].tasks, 5)
    sim.world.break_links("master", "agent0")
    sim.run(10)
    sim.check()


def lost_request_of_a_dying_leader() -> None:
    """The request to run a task gets lost, and the leader that had sent it dies."""
    sim = cluster(agents=1, masters=3)
    mine = sim.add_framework(Holder)
    sim.until(lambda: bool(mine.framework.held), 10)
    leader = sim.leading_host()
    assert leader is not None
    sim.world.cut(leader.name, "agent0", one_way=True)
    (offer,) = mine.framework.held.values()
    posted(mine, lambda f: f.accept(offer, [sleep(5)]))
    sim.until(lambda: "t" in sim.leader.cluster.frameworks[mine.framework.framework_id].tasks, 5)
    leader.crash()
    sim.run(10)
    sim.check()


def lost_acknowledgement() -> None:
    """An acknowledgement is lost on the way to the master, so the agent repeats itself."""
    sim = cluster(agents=1, plan=acknowledgements_lost())
    mine = sim.add_framework(lambda: One(sleep(2)))
    sim.until(lambda: len(mine.states("t")) == 2, 10)
    sim.run(30)


def acknowledgements_lost() -> Plan:
    return Plan({("framework0", "master", n): () for n in range(2, 6)})


def restart() -> None:
    """An agent is killed and started again while a task runs, and once more after it has ended."""
    sim = cluster(agents=1)
    mine = sim.add_framework(lambda: One(sleep(10), 600))
    sim.until(lambda: bool(mine.states("t")), 10)
    sim.run(1)
    for _ in range(2):
        sim.agents[0].crash()
        sim.run(1)
        sim.agents[0].start()
        sim.run(20)
    sim.check()


@cache
def live_without_a_bug(day: Callable[[], None]) -> None:
    """Nothing fires then. Several bugs share a day."""
    day()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("bug", "day", "invariant"),
    [
        (bugs.accepted_resources_are_offered_again, work, "nothing-promised-twice"),
        (bugs.a_kill_frees_at_once, kill, "nothing-promised-twice"),
        (bugs.exit_status_0_is_always_success, kill_what_saves_its_state, "half-is-not-finished"),
        (bugs.a_missing_task_is_forgotten, lost_request, "no-task-lost"),
        (bugs.requests_that_got_lost_are_not_asked_about, lost_request_of_a_dying_leader, "no-task-lost"),
        (bugs.the_driver_forgets_what_it_has_heard, lost_acknowledgement, "no-step-back"),
        (bugs.tasks_are_not_recovered, restart, "nothing-kept-is-forgotten"),
        (bugs.an_ended_task_stays_on_disk, restart, "nothing-kept-is-forgotten"),
        (bugs.unstarted_tasks_are_launched_anew, restart, "no-task-run-twice"),
        (bugs.agents_that_speak_count_as_silent, work, "tables-agree"),
        (bugs.only_the_first_chunk_is_done, days.an_agent_with_several_tasks_is_lost, "tables-agree"),
        (bugs.old_leaders_are_obeyed, days.an_old_leader_speaks, "only-the-leader-is-obeyed"),
        (bugs.executors_are_left_running, days.executors_die, "nothing-outlives-its-container"),
        (bugs.tasks_of_a_dead_executor_go_on, days.executors_die, "nothing-outlives-its-container"),
        (bugs.groups_are_opened_twice, days.a_batch_comes_back_between_two_groups, "success-counts-once"),
        (
            bugs.ranges_are_stored_as_their_first_instance,
            days.a_batch_comes_back_between_two_groups,
            "success-counts-once",
        ),
        (bugs.what_runs_already_is_not_counted, days.a_scheduler_comes_back_while_few_run, "limits-hold"),
        (bugs.any_end_is_taken_for_a_success, days.a_batch_fails, "order-holds"),
        (
            bugs.instances_are_ended_before_their_replacements_start,
            days.a_service_gets_a_broken_version,
            "kills-have-causes",
        ),
        (bugs.the_second_framework_is_passed_over, days.two_share, "nobody-is-left-waiting"),
        (bugs.offers_ignore_constraints, days.a_job_waits_for_a_rack, "waiting-is-quiet"),
        (bugs.offers_may_stand_unanswered, days.many_are_silent, "silence-starves-nobody"),
        (
            bugs.what_the_leader_before_lost_stays_lost,
            days.a_task_is_lost_under_the_leader_before,
            "nobody-waits-in-vain",
        ),
        (bugs.removed_quotas_stay_stored, days.a_quota_is_removed, "leader-agrees-with-registry"),
        (bugs.votes_are_given_twice, days.leaders_die, "one-leader-a-term"),
        (
            bugs.the_election_timeout_is_ignored,
            days.the_leader_takes_a_long_step,
            "leaders-get-their-time",
        ),
        (bugs.masters_change_all_at_once, days.two_masters_are_removed, "masters-change-in-steps"),
        (bugs.syncs_do_nothing, days.all_lose_power, "one-history"),
        (bugs.checksums_are_not_compared, days.a_bit_rots, "one-history"),
        (bugs.ended_tasks_are_not_read_back, days.everybody_is_restarted, "ends-are-remembered"),
        (bugs.ended_tasks_are_dated_anew, days.everybody_is_restarted, "ends-are-remembered"),
        (bugs.a_replica_ends_when_its_disk_is_full, days.disks_fill_up, "a-full-disk-ends-nobody"),
        (bugs.reads_are_answered_at_once, days.the_registry_is_read, "registry-is-linearizable"),
        (bugs.copies_go_on_as_the_original, days.a_disk_is_copied, "only-ones-own-tasks"),
        (bugs.agents_that_are_not_ready_are_offered, days.a_launcher_stands_still, "tables-agree"),
        (bugs.the_registry_asks_nobody_who_he_is, days.a_stranger_wants_it_all, "nobody-acts-for-another"),
        (bugs.any_connection_speaks_for_a_framework, days.a_stranger_wants_it_all, "nobody-acts-for-another"),
        (bugs.agents_pass_on_what_anybody_says, days.a_stranger_speaks_to_an_executor, "nobody-acts-for-another"),
    ],
    ids=lambda value: value if isinstance(value, str) else value.__name__,
)
def test_a_planted_bug_is_found(
    bug: bugs.Bug, day: Callable[[], None], invariant: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    live_without_a_bug(day)
    bug(monkeypatch)

    with pytest.raises(InvariantViolation, match=f"^{invariant}: "):
        day()


def test_every_invariant_has_been_seen_to_fire() -> None:
    cases = test_a_planted_bug_is_found.pytestmark[0].args[1]

    in_other_files = {
        "ephemeral-hosts-take-what-fits",
        "cordons-are-respected",
        "ended-jobs-are-kept",
        "every-job-ends",
        "exec-stays-within-task",
        "executors-grow-with-tasks",
        "executors-speak-for-themselves",
        "gangs-are-whole",
        "gangs-know-their-peers",
        "gangs-preempt-for-all",
        "groups-share-their-fate",
        "health-follows-probes",
        "jobs-of-a-gang-go-together",
        "jobs-repeat-nothing",
        "lent-resources-return",
        "links-work-once",
        "no-address-leads-to-a-stranger",
        "no-command-twice",
        "no-volume-is-lost",
        "invitations-are-not-overused",
        "dormant-jobs-miss-nothing",
        "one-scheduler-per-job",
        "only-spare-resources-are-lent",
        "orders-are-authorized-and-audited",
        "overfull-volumes-get-no-writer",
        "workers-follow-their-driver",
        "quarantine-needs-evidence",
        "queued-tasks-take-turns",
        "quotas-hold",
        "sandboxes-are-private",
        "secrets-stay-secret",
        "signalled-after-the-delay",
        "init-steps-come-first",
        "tasks-run-as-granted",
        "teams-see-only-their-own",
        "updates-make-nothing-worse",
        "usage-is-counted-once",
        "volumes-are-granted",
        "volumes-have-one-owner",
        "borrowed-volumes-are-kept",
        "restores-end-no-work",
        "pools-are-safe",
        "results-outlive-hosts",
        "final-output-is-whole",
        "unfetched-results-stay",
        "scaling-follows-samples",
        "edits-reach-tasks",
        "every-host-is-last-out",
    }
    assert {kind.name for kind in INVARIANTS} - in_other_files == {case[2] for case in cases} - set(Promise)


def test_an_end_that_is_just_being_told_is_not_taken_for_forgotten() -> None:
    """The request to run a task is held up until its framework is removed: the master learns of its container last."""
    sim = cluster(agents=1)
    mine = sim.add_framework(Holder)
    sim.until(lambda: bool(mine.framework.held), 10)
    sim.faults.stall("master-0", "agent-0", at_s=sim.now_s, for_s=3)
    (offer,) = mine.framework.held.values()
    posted(mine, lambda f: f.accept(offer, [sleep(50)]))
    sim.run(1)
    posted(mine, lambda f: f.stop())

    sim.settle(100)

    assert len(sim.agents[0].actor.workload.ended) == 1


class Again(Framework):
    """Launches a task once more the moment it hears of its end, when its id is still in use: it is refused."""

    def __init__(self) -> None:
        self.held: Offer | None = None
        self.launches = 0
        self.told: list[TaskState] = []

    def on_offers(self, offers: Sequence[Offer]) -> None:
        self.held = offers[-1]
        if not self.launches:
            self._launch()

    def on_update(self, status: Status) -> None:
        self.told.append(status.state)
        if status.state is TaskState.FINISHED and self.launches == 1:
            self._launch()

    def _launch(self) -> None:
        assert self.held is not None
        self.launches += 1
        self.accept(self.held, [sleep(2)], refuse_s=0)


def test_a_task_whose_id_is_used_too_soon_is_not_taken_for_lost() -> None:
    sim = cluster(agents=1)
    mine = sim.add_framework(Again)
    sim.run(20)
    sim.world.break_links("master", "agent0")
    sim.run(10)
    sim.check()

    assert mine.framework.told == [TaskState.RUNNING, TaskState.FINISHED, TaskState.ERROR]


def test_what_breaks_no_rule_but_never_ends_is_found_by_its_bound(monkeypatch: pytest.MonkeyPatch) -> None:
    bugs.every_request_is_ignored(monkeypatch)
    sim: SimCluster = cluster(agents=1)
    sim.add_framework(lambda: One(sleep(1)))
    sim.run(5)

    with pytest.raises(NotReached):
        sim.settle(60)


def test_launches_that_a_stuck_launcher_swallows_are_found_by_their_bound(monkeypatch: pytest.MonkeyPatch) -> None:
    bugs.launches_are_forgotten_with_a_stuck_launcher(monkeypatch)

    with pytest.raises(NotReached):
        days.a_launcher_stands_still()


@pytest.mark.slow
def test_a_request_to_kill_is_not_forgotten_with_its_leader(monkeypatch: pytest.MonkeyPatch) -> None:
    days.a_request_to_kill_is_on_its_way()
    bugs.requests_to_kill_are_answered_at_once(monkeypatch)

    with pytest.raises(NotReached):
        days.a_request_to_kill_is_on_its_way()


def test_the_world_remembers_what_was_broken_and_keeps_quiet_afterwards(monkeypatch: pytest.MonkeyPatch) -> None:
    bugs.agents_that_speak_count_as_silent(monkeypatch)
    sim = cluster(agents=1)

    with pytest.raises(InvariantViolation):
        sim.run(60)

    assert isinstance(sim.world.violation, InvariantViolation)
    sim.check()  # the first error is the one to read
