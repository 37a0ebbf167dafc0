"""Short days that show what a planted bug breaks, for what chance alone shows seldom."""

from mesos_actor.actors.actor import Actor, Context
from mesos_actor.actors.framework import command_task, executor_task
from mesos_actor.features.jobs.batch.scheduler import Batch
from mesos_actor.features.jobs.specs.jobs import BatchSpec, TaskSpec
from mesos_actor.protocol import instructions
from mesos_actor.protocol.ids import Address, OperationId, Role, Term
from mesos_actor.protocol.messages.agents import RunTasks
from mesos_actor.protocol.messages.raft import ChangeMasters
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.simulation.world.plan import SeededPlan
from mesos_actor.testing import Chances, Run, cluster, workload
from tests.features.jobs.job_cluster import submit
from tests.raft.changes import Administrator
from tests.raft.led_group import led
from tests.simulation.workloads import HALF_CPU, Holder, Jobs, One, Worker, worker


class OldLeader(Actor):
    """Requests a task, as a leader would that does not know of its successor."""

    def __init__(self, agent: Address, request: RunTasks) -> None:
        self.agent = agent
        self.request = request

    def on_start(self, ctx: Context) -> None:
        ctx.send(self.agent, self.request)


def an_old_leader_speaks() -> None:
    """The request for a task gets lost, and an agent that has registered in a later term gets it from an old leader."""
    sim = cluster(agents=1, masters=3)
    mine = sim.add_framework(lambda: One(failover_timeout_s=600))
    sim.until(lambda: bool(sim.agents[0].agent_id), 10)
    leader = sim.leading_host()
    assert leader is not None
    sim.world.cut(leader.name, "agent0", one_way=True)
    sim.until(lambda: bool(mine.driver.known.tasks), 10)
    sim.run(1)
    info = FrameworkInfo("old", roles=(Role("*"),))
    request = RunTasks(Term(0), mine.framework.framework_id, info, Role("*"), (mine.framework.task,))
    old = sim.world.add_host("old", node="tcp://10.0.7.7:1")
    old.spawn("master", lambda: OldLeader(sim.agents[0].host.address("agent"), request)).start()
    sim.run(5)


def everybody_is_restarted() -> None:
    """A task ends; minutes later its agent and the only master are killed and started again."""
    sim = cluster(agents=1)
    mine = sim.add_framework(lambda: One(failover_timeout_s=600))
    sim.until(lambda: TaskState.FINISHED in mine.states("t"), 60)
    sim.run(120)
    for host in (sim.agents[0], sim.masters[0]):
        host.crash()
        sim.run(1)
        host.start()
    sim.run(20)
    sim.check()
    (entry,) = sim.leader.cluster.frameworks[mine.framework.framework_id].completed
    assert [change[1] for change in entry.history] == ["STAGING", "RUNNING", "FINISHED"]


def a_service_gets_a_broken_version() -> None:
    """Three instances run when a definition is applied whose command fails at once, and then one that is well."""
    sim = cluster(agents=2)
    second_us = 1_000_000
    file = {"name": "web", "command": ["sleep", "100000"], "instances": 3, "cpus": 0.5, "mem": 32}
    broken = workload.OrderJob(10 * second_us, "web", instructions.Apply(file | {"command": ["exit", "1"]}))
    well = workload.OrderJob(30 * second_us, "web", instructions.Apply(file | {"command": ["sleep", "100001"]}))
    sim.play([workload.RunJob(0, file, "ann"), broken, well])
    sim.run(60)
    sim.check()
    assert [process.command for process in sim.ledger() if process.works_at(60)] == [("sleep", "100001")] * 3


def executors_die() -> None:
    """An executor dies while it has a task."""
    sim = cluster(agents=1)
    sim.add_executor("a", Worker)
    sim.faults.launch("agent-0", nth=0, fate="die")
    sim.add_framework(lambda: One(executor_task("endless", worker("a"), HALF_CPU)))
    sim.run(60)


def a_batch_comes_back_between_two_groups() -> None:
    """Its scheduler is killed when the first group is done and before the second one is launched."""
    sim = cluster(agents=1)
    file = workload.sleepers(2, 0.1)
    file["task"].append(file["task"][0] | {"name": "b", "instances": 1, "after": ["a"]})
    played = sim.play([workload.RunJob(0, file, attached=True)])
    sim.run(0.01)
    (mine,) = played.frameworks
    sim.until(lambda: mine.up and not mine.framework.state.groups["a"].remaining, 60)
    sim.run(0.001)  # it is kept
    mine.crash()
    mine.start()
    sim.settle(100)


def a_scheduler_comes_back_while_few_run() -> None:
    """The scheduler of a batch that runs two instances at once dies while they run."""
    sim = cluster(agents=2)
    played = sim.play([workload.RunJob(0, workload.sleepers(6, 5, max_running=2), attached=True)])
    sim.run(3)
    (mine,) = played.frameworks
    mine.crash()
    mine.start()
    sim.settle(100)


def a_batch_fails() -> None:
    """One instance fails for good, and others wait for all, for its index, for a failure, for any end."""
    sim = cluster(agents=1, runs=lambda launch: Run(exit_status=int(launch.env["MESOS_TASK_ID"] == "a.1")))
    after = {"b": "a", "c": "a:same-index", "d": "a:failed", "e": "a:ended"}
    groups = [TaskSpec(name=name, command=("x",), after=(text,), instances=2) for name, text in after.items()]
    first = TaskSpec(name="a", command=("x",), instances=2, max_failures=1)
    mine = sim.add_framework(lambda: Batch(BatchSpec(name="b", task=(first, *groups))))
    sim.until(lambda: mine.ended, 100)
    sim.check()


def two_share() -> None:
    """Two frameworks, and capacity for both."""
    sim = cluster(agents=1)
    sim.add_framework(lambda: Jobs(3, 1))
    sim.add_framework(lambda: Jobs(3, 1))
    sim.run(100)


def a_job_waits_for_a_rack() -> None:
    """All hosts are free, and none suits the job."""
    sim = cluster(agents=3)
    submit(sim, "batch", {"name": "picky", "task": [{"name": "a", "command": ["true"], "constraints": ["rack=~x.*"]}]})
    sim.run(130)


def many_are_silent() -> None:
    """Twenty frameworks of one client that never answer, and somebody who has a small thing to run."""
    sim = cluster(agents=2)
    for number in range(20):
        sim.add_framework(Holder, name=f"silent{number}", principal="bob")
    sim.run(3)
    for _ in range(3):
        mine = sim.add_framework(lambda: Jobs(1, 1, failover_timeout_s=0))
        sim.until(lambda mine=mine: mine.ended, 12)


def a_quota_is_removed() -> None:
    sim = cluster(agents=1)
    sim.play([workload.SetQuota(0, "lab", limit_cpus=1), workload.SetQuota(2_000_000, "lab")])
    sim.run(30)


def leaders_die() -> None:
    """Whoever leads is killed, again and again, while messages get lost."""
    for seed in range(3):
        sim = cluster(agents=0, masters=3, seed=seed, plan=SeededPlan(seed, Chances(drop=0.1, disk_death=0)))
        for _ in range(15):
            sim.run(1)
            leader = sim.leading_host()
            if leader is not None:
                leader.crash()
                sim.run(0.5)
                leader.start()


def the_leader_takes_a_long_step() -> None:
    """Longer than the default election timeout, and shorter than the operator's."""
    sim, leader = led(teams=0, setting_ms=3_000)
    leader.host.pause(2_000_000)
    sim.run(2.5)


def the_registry_is_read() -> None:
    """By two users at once, while whoever leads is cut off, again and again."""
    sim = cluster(agents=0, masters=3, seed=2)
    sim.play([workload.UseRegistry(0, users=3, pace_us=10_000, patience_us=150_000)])
    for _ in range(2):
        sim.run(2)
        leader = sim.leading_host()
        assert leader is not None
        others = [master.name for master in sim.masters if master is not leader]
        for name in others:
            sim.world.cut(leader.name, name)
        sim.run(2)
        for name in others:
            sim.world.heal(leader.name, name)
    assert sim.asked.count("ok", reads=True) > 100
    assert sim.asked.count("ok") > 100
    sim.check()


def all_lose_power() -> None:
    """All masters at once, after they have acknowledged a lot."""
    sim = cluster(agents=1, masters=3, seed=1)
    sim.play([workload.Weigh(second * 1_000_000, 500 + second) for second in range(3, 20)])
    sim.run(28)
    for master in sim.masters:
        master.host.crash(machine=True)
    for master in sim.masters:
        master.start()
    sim.run(5)
    sim.check()


def disks_fill_up() -> None:
    """The disks of the leader and of an agent are full for longer than their reserves last, under work."""
    sim = cluster(agents=2, masters=3)
    sim.play([workload.RunJob(0, workload.sleepers(20, 1), attached=True)])
    sim.run(1)
    leader = sim.leading_host()
    assert leader is not None
    full = [sim.world.hosts[leader.name], sim.agents[0].host]
    for host in full:
        host.fill_disk(True)
        host.reserve = host.files.reserve = 0
    sim.agents[1].crash(machine=True)
    sim.run(20)
    for host in full:
        host.fill_disk(False)
    sim.agents[1].start()
    sim.until(lambda: sim.frameworks[0].ended, within_s=1_000)
    sim.check()


def a_bit_rots() -> None:
    """A master is killed, and finds one bit of a weight in its log flipped."""
    sim = cluster(agents=1, masters=3, seed=1)
    sim.play([workload.Weigh(second * 1_000_000, 500 + second) for second in range(3, 20)])
    sim.run(28)
    master = next(master for master in sim.masters if not master.leads)
    files = master.host.files
    (log,) = (name for name in files.names() if name.startswith("log-"))
    at = files.read(log).index(b"\xcd\x02\x05")  # 517
    master.crash()
    files.corrupt(log, at + 2, 2)
    master.start()
    if not master.up:
        assert f"{log}, byte " in str(master.host.failure)
        files.corrupt(log, at + 2, 2)
        master.start()
    sim.run(5)
    sim.check()


def a_disk_is_copied() -> None:
    """An agent is away while its task runs, and a copy of its disk begins on another machine; then it is back."""
    sim = cluster(agents=1)
    mine = sim.add_framework(lambda: One(command_task("t", ["sleep", "60"], HALF_CPU), 600))
    sim.until(lambda: TaskState.RUNNING in mine.states("t"), 10)
    sim.run(1)
    sim.faults.crash("agent-0", at_s=sim.now_s + 0.1, restart_after_s=20)
    sim.faults.copy("agent-0", at_s=sim.now_s + 5)
    sim.until(lambda: TaskState.FINISHED in mine.states("t"), 100)
    assert mine.states("t") == [TaskState.RUNNING, TaskState.FINISHED]
    assert [agent.agent_id[-1] for agent in sim.agents] == ["0", "1"]
    sim.check()


def a_launcher_stands_still() -> None:
    """Tasks are launched just before an agent's launcher stands still; another agent is there for them."""
    sim = cluster(agents=2, resources="cpus:4;mem:1024")
    sim.faults.stop_launcher("agent-0", at_s=2, for_s=60)
    mine = sim.add_framework(lambda: Jobs(30, 1), start=False)
    sim.run(max(0.0, 2.1 - sim.now_s))
    mine.start()
    sim.until(lambda: mine.ended, 50)
    holder = sim.add_framework(Holder)  # the tables are compared only now and then, and offers must be out
    sim.run(20)
    holder.crash()
    assert "agent_not_ready" in {line["event"] for line in sim.world.logs}
    sim.settle()


def a_stranger_wants_it_all() -> None:
    """A client with a key of its own tries everything on the frameworks of others, while these come and work."""
    sim = cluster(agents=2, masters=3, seed=1)
    work = [workload.RunJob(second * 500_000, workload.sleepers(2, 1), attached=True) for second in range(1, 10)]
    sim.play([workload.Intrude(0, pace_us=10_000), workload.DoChores(0), *work])
    sim.run(15)
    sim.settle(600)


def a_stranger_speaks_to_an_executor() -> None:
    """The same client, and a single framework, whose executor it finds sooner."""
    sim = cluster(agents=1, seed=1)
    sim.play([workload.Intrude(0, pace_us=2_000), workload.DoChores(0)])
    sim.run(15)
    sim.settle(600)


def a_task_is_lost_under_the_leader_before() -> None:
    """A task never reaches its agent, which is cut off; the leader that knew of it dies before the agent is back."""
    sim = cluster(agents=1, master={"ping_interval_ms": 1_000, "max_missed_pings": 5})
    sim.run(5)
    sim.faults.isolate("agent-0", at_s=sim.now_s, for_s=60)
    mine = sim.add_framework(lambda: One(failover_timeout_s=600))
    sim.until(lambda: TaskState.UNREACHABLE in mine.states("t"), 30)
    sim.faults.crash("master-0", at_s=sim.now_s, restart_after_s=1)
    sim.run(200)
    assert mine.states("t")[-1] is TaskState.DROPPED


def a_request_to_kill_is_on_its_way() -> None:
    """An operator has a task killed; the leader dies before the request has reached the agent."""
    sim = cluster(agents=1, masters=3)
    mine = sim.add_framework(lambda: One(command_task("t", ["sleep", "1000"], HALF_CPU), 600))
    sim.until(lambda: mine.states("t") == [TaskState.RUNNING], 10)
    leader = sim.leading_host()
    assert leader is not None
    sim.faults.stall(leader.name, "agent0", at_s=sim.now_s, for_s=60)
    sim.play([workload.KillTask(0, 0)])
    sim.run(2)
    leader.crash()
    sim.until(lambda: mine.states("t")[-1] is TaskState.KILLED, within_s=60)


def an_agent_with_several_tasks_is_lost() -> None:
    """The master takes it out one task at a time; then it is back, and is taken in likewise."""
    sim = cluster(agents=1, master={"ping_interval_ms": 1_000, "max_missed_pings": 5})
    for nth in range(20):
        sim.faults.sometimes("tasks-one-a-portion", nth=nth)
    mine = sim.add_framework(lambda: Jobs(4, 100))
    sim.run(5)
    sim.faults.isolate("agent-0", at_s=sim.now_s, for_s=60)
    sim.until(lambda: not sim.leader.cluster.agents, 30)
    sim.until(lambda: mine.ended, 200)
    sim.settle()


def two_masters_are_removed() -> None:
    """The second removal is asked for while the leader cannot commit the first."""
    sim = cluster(agents=0, masters=3)
    sim.until(lambda: sim.leading() is not None)
    leader, first, second = sorted(sim.masters, key=lambda master: not master.leads)
    Administrator(sim, [(first.member, False)])
    sim.until(lambda: len(leader.replica.members.names) == 2)
    sim.world.cut(leader.name, second.name)
    leader.host.post("registry", ChangeMasters(OperationId("second"), second.member, False))
    sim.run(1)
