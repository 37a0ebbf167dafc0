"""A few jobs with at most two faults, each scene under the names of the planted bugs whose harm it shows."""

from collections.abc import Callable

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol import instructions
from mesos_actor.simulation.cluster.interfaces.mesos_user import MesosUser
from mesos_actor.simulation.drawing.job_files import command
from mesos_actor.testing import SimCluster, faults, workload
from tests.simulation.judge import former_faults
from tests.simulation.judge.scenes import POOL, batch, hosts, service

SCENES: dict[str, Callable[[], SimCluster]] = {
    "returned-attempt-not-taken-back": former_faults.outage_restarts_work,
    "capacity-is-not-kept-until-heard": former_faults.instance_loses_its_capacity,
    "replacement-waits-its-turn": former_faults.update_starves,
    "fit-ignores-relations": former_faults.preemption_in_vain,
    "fit-ignores-taken-ports": former_faults.no_plan_for_a_port,
}


def shows(*bugs: str) -> Callable[[Callable[[], SimCluster]], Callable[[], SimCluster]]:
    def register(scene: Callable[[], SimCluster]) -> Callable[[], SimCluster]:
        SCENES.update(dict.fromkeys(bugs, scene))
        return scene

    return register


def restart_master(sim: SimCluster, at_s: float) -> None:
    sim.faults.crash("master", at_s=at_s, restart_after_s=1)


# -- agents and their updates -----------------------------------------------------------------------------------------


@shows("time-limit-not-resumed", "limit-forgotten", "restart-forgets-start-time")
def agent_restarts_under_a_time_limit() -> SimCluster:
    sim = hosts("cpus:1")
    sim.play([batch(1, "long", 500, time_limit=20)])
    sim.faults.crash("agent0", at_s=5, restart_after_s=1)
    return sim


@shows("update-numbers-restart", "numbers-restart", "restart-reuses-update-ids")
def agent_restarts_under_a_task() -> SimCluster:
    sim = hosts("cpus:1")
    sim.play([batch(1, "train", 30)])
    sim.faults.crash("agent0", at_s=15, restart_after_s=1)
    return sim


@shows("exit-while-agent-down-is-lost", "recovered-exit-counts-as-absent")
def task_ends_while_its_agent_is_down() -> SimCluster:
    sim = hosts("cpus:1")
    sim.play([batch(1, "train", 16)])
    sim.faults.crash("agent0", at_s=15, restart_after_s=5)
    return sim


@shows("any-ack-closes-ended-stream", "postponed-retry-is-dropped")
def end_of_a_short_task_is_lost() -> SimCluster:
    sim = hosts("cpus:1")
    sim.play([batch(12, "short", 1)])
    sim.until(lambda: sim.agents[0].survivors.launches > 0)
    sim.faults.stall("master", "agent0", at_s=sim.now_s, for_s=2)
    sim.run(0.99)
    sim.faults.drop("agent0", "master", nth=sim.world.plan.asked(faults.Drop("agent0", "master", 0)))
    sim.run(5)
    sim.settle(within_s=60)  # the judge would wait for the next reconciliation
    return sim


@shows("quick-reboot-counts-as-failure")
def power_returns_at_once() -> SimCluster:
    sim = hosts("cpus:1")
    sim.play([batch(1, "train", 30)])
    sim.faults.crash("agent0", at_s=15, restart_after_s=2, machine=True)
    return sim


@shows("reboot-fails-tasks")
def host_reboots() -> SimCluster:
    sim = hosts("cpus:1")
    sim.play([batch(1, "train", 60), workload.RebootHost(20 * SECOND_US, 0, 5 * SECOND_US)])
    return sim


@shows("reboot-signals-no-task")
def host_reboots_under_a_service() -> SimCluster:
    sim = hosts("cpus:1")
    sim.play([service(0, "db")])
    sim.run(20)
    sim.agents[0].reboot(down_s=5)
    sim.run(1)
    assert sim.ledger()[0].signalled_s < sim.now_s, "the host is stopping, and its task has got no signal"
    return sim


def host_falls_sick(hangs: bool) -> SimCluster:
    sim = hosts()
    settings = {"health_check_interval_ms": 10_000, "health_check_timeout_ms": 5_000}
    sim.add_agent("cpus:1;mem:1024", settings=settings, has_health_check=True)
    sickness = workload.FallSick(15 * SECOND_US, 0, 150 * SECOND_US, hangs)
    sim.play([sickness, batch(90, "train", 10), workload.AskStatus(100 * SECOND_US)])
    return sim


SCENES["sick-host-takes-work"] = lambda: host_falls_sick(hangs=False)
SCENES["hanging-health-check-passes"] = lambda: host_falls_sick(hangs=True)


# -- outages and failovers --------------------------------------------------------------------------------------------


@shows("returned-attempt-not-killed")
def host_returns_after_its_task_was_replaced() -> SimCluster:
    sim = hosts("cpus:1")
    sim.play([batch(1, "train", 1_000), workload.AddAgent(5 * SECOND_US)])
    sim.faults.isolate("agent0", at_s=20, for_s=100)
    return sim


@shows("returned-attempt-stays-ready")
def host_returns_before_another_one_comes() -> SimCluster:
    sim = hosts("cpus:2")
    sim.play([batch(1, "train", 1_000), workload.AddAgent(120 * SECOND_US)])
    sim.faults.isolate("agent0", at_s=20, for_s=60)
    return sim


@shows("lost-host-wakes-no-job")
def host_dies_under_a_quiet_batch() -> SimCluster:
    sim = hosts("cpus:1")
    sim.play([batch(1, "train", 1_000), workload.AddAgent(5 * SECOND_US)])
    sim.faults.crash("agent0", at_s=100, machine=True)
    return sim


@shows("missing-task-wakes-no-job")
def host_dies_with_the_leader_under_a_quiet_batch() -> SimCluster:
    sim = host_dies_under_a_quiet_batch()
    restart_master(sim, at_s=100)
    sim.run(700)
    return sim


@shows("reconciles-before-agent-returns", "expected-agent-answers-gone")
def agent_is_late_after_a_failover() -> SimCluster:
    sim = hosts("cpus:1")
    sim.play([batch(1, "train", 100, instances=9), service(0, "db", cpus=0.5), workload.AddAgent(5 * SECOND_US)])
    restart_master(sim, at_s=20)
    sim.faults.isolate("agent0", at_s=20, for_s=12)
    return sim


@shows("returned-agent-stays-unreachable")
def returned_agent_is_late_after_a_failover() -> SimCluster:
    sim = hosts("cpus:1")
    sim.play([batch(1, "train", 1_000), workload.AddAgent(100 * SECOND_US)])
    sim.faults.isolate("agent0", at_s=20, for_s=60)
    restart_master(sim, at_s=150)
    sim.faults.isolate("agent0", at_s=150, for_s=12)
    return sim


@shows("retry-still-awaits-retry", "retry-keeps-awaiting-flag")
def master_restarts_during_a_retry() -> SimCluster:
    sim = hosts("cpus:2")
    sim.play([batch(1, "train", 100, retries=1), workload.CrashTask(10 * SECOND_US, "train")])
    restart_master(sim, at_s=40)
    return sim


@shows("cut-off-instance-is-replaced")
def only_instance_is_cut_off() -> SimCluster:
    sim = hosts("cpus:1")
    sim.play([service(0, "db", at_most_one=True), workload.AddAgent(5 * SECOND_US)])
    sim.faults.isolate("agent0", at_s=20, for_s=200)
    return sim


@shows("split-range-tail-not-logged")
def master_restarts_after_one_of_many_has_ended() -> SimCluster:
    sim = hosts("cpus:4")
    sim.play([batch(1, "sweep", 40, instances=4, retries=1), workload.CrashTask(10 * SECOND_US, "sweep")])
    restart_master(sim, at_s=20)
    return sim


@shows("submitted-twice")
def answer_to_a_submission_is_lost() -> SimCluster:
    sim = hosts("cpus:2")
    sim.run(15)
    before = set(sim.world.hosts)
    sim.play([batch(15, "train", 100)])
    sim.until(lambda: set(sim.world.hosts) != before)
    (client,) = set(sim.world.hosts) - before
    sim.faults.drop("master", client, nth=0)
    return sim


@shows("compaction-drops-submission")
def master_restarts_during_a_sweep() -> SimCluster:
    sim = hosts("cpus:4")
    sim.play([batch(1, "sweep", 0, command=["sim-task", "2", "0", "varies"], instances=200)])
    for at_s in (10, 90):
        restart_master(sim, at_s)
    return sim


@shows("restart-forgets-successors")
def master_restarts_during_an_update() -> SimCluster:
    sim = hosts("cpus:2")
    web = service(0, "web", readiness_check={"command": ["true"], "delay": "10s"})
    sim.play([web, workload.OrderJob(30 * SECOND_US, "web", instructions.Restart())])
    restart_master(sim, at_s=34)
    sim.run(70)
    assert [process.works_at(sim.now_s) for process in sim.ledger()] == [False, True], "the update has not arrived"
    return sim


@shows("cron-submission-id-has-time")
def master_dies_as_it_stores_a_cron_run() -> SimCluster:
    sim = hosts("cpus:2")
    sim.play([workload.KeepSchedule(0, "minutely", seconds=10, overlap="allow")])
    sim.until(lambda: len(sim.leader.cluster.frameworks) == 2, within_s=100)
    sim.master.crash()
    sim.run(2)
    sim.master.start()
    return sim


@shows("revive-of-all-not-remembered")
def master_restarts_after_a_revive() -> SimCluster:
    sim = hosts("cpus:1")
    played = sim.play([workload.UseMesosApi(0, tasks=20)])
    sim.run(3)
    (user,) = played.interface_users
    assert isinstance(user, MesosUser)
    for call in ("SUPPRESS", "REVIVE"):
        user._call(call)
        sim.run(1)
    sim.master.crash()
    sim.settle(within_s=200)
    return sim


@shows("removed-quota-stays-stored")
def master_restarts_after_a_quota_was_removed() -> SimCluster:
    sim = hosts("cpus:2")
    quotas = [workload.SetQuota(SECOND_US, "a", limit_cpus=1), workload.SetQuota(5 * SECOND_US, "a")]
    sim.play([*quotas, batch(30, "wide", 10, role="a", cpus=2)])
    restart_master(sim, at_s=15)
    return sim


@shows("silent-drained-host-is-banned")
def drained_host_is_cut_off() -> SimCluster:
    sim = hosts("cpus:1")
    sim.play([batch(1, "train", 200), workload.DrainAgent(21 * SECOND_US, 0, 100 * SECOND_US)])
    sim.faults.isolate("agent0", at_s=20, for_s=60)
    sim.run(130)
    (agent,) = sim.agents
    assert agent.up and len(sim.leader.cluster.agents) == 1, "the host has returned, and is shut out"
    return sim


@shows("restore-holds-nothing")
def backup_is_restored() -> SimCluster:
    sim = hosts("cpus:1")
    restore = workload.RestoreBackup(15 * SECOND_US, after_us=40 * SECOND_US, down_us=5 * SECOND_US)
    sim.play([batch(1, "sweep", 10, instances=9), restore, workload.ReleaseRestored(200 * SECOND_US)])
    return sim


# -- batches and services ---------------------------------------------------------------------------------------------


@shows("one-retry-too-many")
def task_always_fails() -> SimCluster:
    sim = hosts("cpus:1")
    sim.play([batch(1, "bad", 0, command=command(3, status=1), retries=1)])
    return sim


@shows("sweep-fails-like-a-gang")
def first_instance_fails() -> SimCluster:
    sim = hosts("cpus:1")
    sim.play([batch(1, "sweep", 0, command=[*command(3, status=1), "succeeds-from=1"], instances=14)])
    return sim


@shows("max-running-off-by-one")
def sweep_is_throttled() -> SimCluster:
    sim = hosts("cpus:2")
    sim.play([batch(1, "sweep", 10, instances=3, max_running=1)])
    return sim


@shows("capacity-is-not-kept-in-back-off")
def service_backs_off_beside_a_queue() -> SimCluster:
    sim = hosts("cpus:2")
    queue = batch(3, "queue", 300, "bo", instances=9)
    crashes = [workload.CrashTask(at_s * SECOND_US, "db") for at_s in (10, 13)]
    sim.play([service(0, "db", backoff="8s"), queue, *crashes])
    return sim


@shows("stop-first-ignores-minimum")
def wide_update_meets_a_minimum() -> SimCluster:
    sim = hosts("cpus:3")
    web = service(0, "web", instances=3, min_instances=2, update={"order": "stop-first", "parallel": 2})
    sim.play([web, workload.OrderJob(30 * SECOND_US, "web", instructions.Restart())])
    return sim


@shows("gang-times-out-in-a-pull")
def gang_waits_for_its_image() -> SimCluster:
    sim = hosts("cpus:1", "cpus:1")
    sim.play([batch(0, "train", 5, container={"image": "sim-pull:90"}, gang=True, instances=2, start_timeout="20s")])
    return sim


@shows("pull-gives-up-in-seconds")
def registry_restarts_during_a_pull() -> SimCluster:
    sim = hosts("cpus:1")
    sim.play([batch(0, "train", 5, container={"image": "sim-pull:30-away-60"})])
    return sim


@shows("starting-rank-is-not-stopped")
def rank_fails_while_another_pulls() -> SimCluster:
    sim = hosts("cpus:1", "cpus:1")
    image = {"container": {"image": "sim-pull:20"}}
    first = batch(0, "first", 1, constraints=["hostname==agent0"], **image)
    crash = workload.CrashTask(40 * SECOND_US, "train")
    sim.play([first, batch(30, "train", 1_000, gang=True, instances=2, **image), crash])
    return sim


@shows("back-off-never-starts-anew")
def instance_crashes_long_after_a_crash_loop() -> SimCluster:
    sim = hosts("cpus:1")
    crashes = [workload.CrashTask(at_s * SECOND_US, "web") for at_s in (10, 20, 30, 40, 60, 200)]
    sim.play([service(1, "web"), *crashes])
    return sim


@shows("backfill-forgets-finished-times")
def master_restarts_before_a_backfill_is_repeated() -> SimCluster:
    sim = hosts("cpus:2")
    sim.play([workload.KeepSchedule(0, "minutely", backfill_us=(5_000_000, 45_000_000), backfill_limit=2)])
    restart_master(sim, 25)
    sim.run(60)
    return sim


@shows("owed-times-are-not-stored")
def master_restarts_after_a_failed_time_of_a_queue() -> SimCluster:
    sim = hosts("cpus:2")
    sim.play([workload.KeepSchedule(0, "minutely", seconds=5, overlap="queue", spoil_us=0)])
    restart_master(sim, 150)
    sim.run(300)
    return sim


@shows("given-up-time-stays-owed")
def failed_time_of_a_queue_is_given_up() -> SimCluster:
    sim = hosts("cpus:2")
    sim.play([workload.KeepSchedule(0, "minutely", seconds=5, overlap="queue", spoil_us=0, gives_up=True)])
    sim.run(240)
    return sim


@shows("stamp-is-not-stored")
def master_restarts_between_two_deployments() -> SimCluster:
    sim = hosts("cpus:2")
    claims = [
        workload.OrderJob(at_s * SECOND_US, "web", instructions.Claim(instructions.Guard("", f"at-{at_s}")))
        for at_s in (10, 40)
    ]
    sim.play([service(1, "web"), *claims])
    restart_master(sim, 20)
    sim.run(60)
    return sim


@shows("queue-takes-newest-first")
def master_is_down_for_three_times_of_a_queue() -> SimCluster:
    sim = hosts("cpus:2")
    sim.play([workload.KeepSchedule(0, "minutely", overlap="queue")])
    sim.until(sim.ledger, within_s=100)
    sim.faults.crash("master", at_s=sim.now_s + 10, restart_after_s=180)
    sim.run(230)
    return sim


@shows("cron-forgets-active-runs")
def master_restarts_under_a_long_cron_run() -> SimCluster:
    sim = hosts("cpus:2")
    task = {"name": "t", "command": command(90), "mem": 32}
    sim.play([workload.RunJob(0, {"name": "minutely", "schedule": "* * * * *", "task": [task]}, "ann")])
    sim.until(sim.ledger, within_s=100)
    restart_master(sim, sim.now_s + 50)
    return sim


# -- the queue and preemption -----------------------------------------------------------------------------------------


@shows("unlimited-tasks-backfill")
def endless_job_comes_after_a_wide_one() -> SimCluster:
    sim = hosts("cpus:2")
    sim.play([batch(1, "first", 50, time_limit=60), batch(3, "wide", 10, cpus=2), batch(22, "late", 150)])
    return sim


@shows("plan-recedes")
def job_would_end_after_the_planned_start() -> SimCluster:
    sim = hosts("cpus:2")
    late = batch(60, "late", 85, time_limit=90)
    sim.play([batch(1, "first", 95, time_limit=100), batch(3, "wide", 10, cpus=2), late])
    return sim


@shows("started-job-ignores-plans")
def sweep_backfills_before_a_wide_job() -> SimCluster:
    sim = hosts("cpus:2")
    sweep = batch(15, "sweep", 35, time_limit=40, instances=9)
    sim.play([batch(1, "first", 65, time_limit=70), batch(3, "wide", 10, cpus=2), sweep])
    return sim


@shows("quota-admits-partial-capacity")
def tasks_do_not_add_up_to_the_limit() -> SimCluster:
    sim = hosts("cpus:2", "cpus:2")
    sim.play([workload.SetQuota(SECOND_US, "a", limit_cpus=3), batch(15, "wide", 100, role="a", cpus=2, instances=2)])
    return sim


@shows("needless-victims-not-spared")
def large_victim_is_enough() -> SimCluster:
    sim = hosts("cpus:3")
    sim.play([batch(1, "large", 300, cpus=2), batch(4, "small", 300), batch(20, "urgent", 100, cpus=2, priority=2)])
    return sim


@shows("eviction-costs-a-retry", "preemption-grace-in-wrong-unit")
def urgent_job_preempts_a_slow_one() -> SimCluster:
    sim = hosts("cpus:1")
    train = batch(1, "train", 0, command=command(100, ignores_term=True), kill_grace=10)
    sim.play([train, batch(20, "urgent", 10, priority=2)])
    sim.run(40)
    victim = sim.ledger()[0]
    assert victim.end_s - victim.signalled_s > 9.9, "the victim has lost its grace period"
    return sim


@shows("equal-priority-is-victim")
def only_an_equal_job_has_enough() -> SimCluster:
    sim = hosts("cpus:3")
    sim.play([batch(1, "low", 100, priority=-1), batch(2, "equal", 100, cpus=2), batch(20, "wide", 10, cpus=2)])
    return sim


@shows("preempts-for-partial-gang")
def victims_suffice_for_half_of_a_gang() -> SimCluster:
    sim = hosts("cpus:1", "cpus:1")
    gang = batch(20, "gang", 10, gang=True, instances=2, priority=1)
    sim.play([batch(1, "low", 100), batch(2, "high", 100, priority=2), gang])
    return sim


@shows("guarantee-is-no-shield")
def guarantees_exceed_the_hosts() -> SimCluster:
    sim = hosts("cpus:2")
    quotas = [workload.SetQuota(at_s * SECOND_US, role, guarantee_cpus=2) for at_s, role in ((1, "a"), (15, "b"))]
    first = batch(3, "first", 100, role="a", instances=2, preemptible=True)
    sim.play([*quotas, first, batch(30, "second", 10, "bo", role="b")])
    return sim


@shows("guarantee-preempts-nothing")
def role_with_a_limit_holds_a_guarantee() -> SimCluster:
    sim = hosts("cpus:2")
    quotas = [workload.SetQuota(SECOND_US, "a", limit_cpus=4), workload.SetQuota(15 * SECOND_US, "b", guarantee_cpus=1)]
    sim.play([*quotas, batch(3, "first", 250, role="a", instances=2), batch(30, "second", 10, "bo", role="b")])
    return sim


@shows("elastic-minimum-yields")
def scaled_service_is_above_its_share() -> SimCluster:
    sim = hosts("cpus:4")
    web = service(0, "web", ports=1, scale={"min": 3, "max": 9, "http": "/", "combine": "max"})
    sim.play([workload.SetLoad(0, 9), web, batch(40, "train", 100, "bo", instances=4)])
    return sim


# -- pools ------------------------------------------------------------------------------------------------------------


@shows("never-idle")
def rented_host_finishes_its_work() -> SimCluster:
    sim = hosts()
    sim.play([workload.ApplyPool(0, POOL), batch(1, "short", 5)])
    return sim


@shows("pool-above-max", "booting-hosts-not-counted")
def queue_wants_more_hosts_than_allowed() -> SimCluster:
    sim = hosts()
    sim.play([workload.ApplyPool(0, POOL), batch(1, "first", 30, cpus=2), batch(5, "more", 30, cpus=2, instances=3)])
    return sim


@shows("stopping-hosts-escape-max")
def work_comes_while_a_host_is_stopped() -> SimCluster:
    sim = hosts()
    sim.play([workload.ApplyPool(0, POOL | {"min": 1, "lifetime": "70s"}), batch(1, "sweep", 10, instances=30)])
    sim.play([workload.SetWeather(30 * SECOND_US, unanswered_share=0.5, refused_share=0.5)])
    return sim


@shows("short-outage-ends-host")
def rented_host_is_cut_off_briefly() -> SimCluster:
    sim = hosts()
    sim.play([workload.ApplyPool(0, POOL), batch(1, "train", 150)])
    sim.run(25)
    sim.faults.isolate("agent0", at_s=30, for_s=28)
    return sim


@shows("boot-timeout-needs-launch-answer")
def master_restarts_while_a_dead_host_boots() -> SimCluster:
    sim = hosts()
    weather = [workload.SetWeather(0, dead_share=1), workload.SetWeather(10 * SECOND_US)]
    sim.play([*weather, workload.ApplyPool(0, POOL | {"boot_timeout": "40s"}), batch(1, "train", 10)])
    restart_master(sim, at_s=15)
    return sim


@shows("removed-pool-forgets-hosts")
def pool_is_removed_with_its_host() -> SimCluster:
    sim = hosts()
    sim.play([workload.ApplyPool(0, POOL), batch(1, "train", 60), workload.RemovePool(30 * SECOND_US)])
    restart_master(sim, at_s=31)
    return sim
