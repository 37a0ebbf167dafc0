"""Invariants of leader fencing, container cleanup and starvation."""

from collections import Counter
from collections.abc import Iterator
from functools import partial

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.actors.agent import Agent
from mesos_actor.actors.agent_parts.workload import TaskRun
from mesos_actor.actors.master import Master
from mesos_actor.protocol.ids import FrameworkId, OfferId, TaskId
from mesos_actor.protocol.messages.agents import Registered, RunTasks
from mesos_actor.protocol.messages.containers import ContainerExited, FilesSynced, LaunchContainer
from mesos_actor.protocol.messages.executors import LaunchTasks
from mesos_actor.protocol.messages.scheduler import Decline, Offers, Update
from mesos_actor.protocol.messages.values import Demand
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.simulation.checks.base import AGENT, ClusterInvariant, TaskKey, tasks_in
from mesos_actor.simulation.cluster.agents import SimAgent
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.simulation.world.trace import Event

LOOK_EVERY_US = 5_000_000
"""The interval between two checks for starving frameworks."""
WAITING_BOUND_US = 60_000_000
"""Maximum time that resources available to a framework may go without being offered to it."""
SILENCE_BOUND_US = 8_000_000
"""Maximum age of an unanswered offer that another framework waits for: the default `offer_patience_ms` plus slack."""
ENDLESS_WAIT_US = 1_000_000_000
"""The length from which a wait has the grade *wrong*: it outlasts even a reconciliation, which comes every 15
minutes.
"""
NOTICE_US = 2_000_000
"""The leader's time to notice a new wait, as after a revive: the default `allocation_interval_ms` plus slack."""
STOOD_STILL_US = 1_000_000
"""The longest gap between a leader's timers. After a longer gap the leader has stalled, and the time to answer its
offers starts again.
"""
VAIN_BOUND_US = 100_000_000
"""Maximum wait for an update after an agent returns: the longest reconciliation interval plus slack."""
MAX_DECLINES_PER_HOST = 5
"""The most offers for each host that a waiting job may decline within QUIET_US."""
QUIET_US = 60_000_000
"""The window in which a job's declines are counted while nothing changes."""
OPEN = "share"
"""The scheduler core's verdict for an agent that is available to a framework."""


class OnlyTheLeaderIsObeyed(ClusterInvariant):
    """Invariant of fencing: an agent that has heard of a term launches nothing that a leader of an older term has
    requested.
    """

    name = "only-the-leader-is-obeyed"
    looks_at = ("start", Registered, RunTasks, LaunchContainer, LaunchTasks)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        #: agent -> the highest term that its current process has seen
        self._terms: dict[str, int] = {}
        #: agent -> task requested only by a stale leader -> that leader's term
        self._stale: dict[str, dict[TaskKey, int]] = {}

    def look(self, event: Event) -> None:
        message = event.message
        host = event.host
        if isinstance(message, LaunchContainer):
            if event.sender == AGENT and not message.executor:
                self._judge(host, (message.framework_id, TaskId(message.env["MESOS_TASK_ID"])))
        elif isinstance(message, LaunchTasks):
            for task in message.tasks:
                self._judge(host.partition("-")[0], (self._framework_of(host), task.task_id))
        elif self.agent_on(host) is None:
            return
        elif event.kind == "start":
            self._terms.pop(host, None)
        elif isinstance(message, RunTasks):
            self._requested(host, message)
        elif isinstance(message, Registered):
            agent = self.agent_on(host)
            if agent is not None and agent.up and agent.actor.registration.master == event.sender:
                self._terms[host] = max(self._terms.get(host, 0), message.term)

    def _requested(self, host: str, message: RunTasks) -> None:
        newest = self._terms.get(host, 0)
        stale = self._stale.setdefault(host, {})
        for task in tasks_in(message):
            key = (message.framework_id, task.task_id)
            if message.term < newest:
                stale[key] = message.term
            else:
                stale.pop(key, None)

    def _framework_of(self, executor_host: str) -> FrameworkId:
        principal = self.sim.world.hosts[executor_host].principal
        known = (agent.executor_principals.get(principal) for agent in self.sim.agents)
        return next((FrameworkId(task_id[0]) for task_id in known if task_id is not None), FrameworkId(""))

    def _judge(self, agent: str, key: TaskKey) -> None:
        term = self._stale.get(agent, {}).get(key)
        if term is not None:
            known = self._terms[agent]
            self.fail(f"{agent} begins {key[1]}, which a leader of term {term} requested; it knows of term {known}")


GPU_COUNT_US = 5_500_000
"""The 5 s between two counts of the GPUs, on a clock that may run slow."""


class NothingOutlivesItsContainer(ClusterInvariant):
    """Invariant: when a container has ended, so have its process and the tasks that ran in the container. A task with
    GPUs ends when its agent has counted them, within 5 s. A success ends as soon as its files are on disk.
    """

    name = "nothing-outlives-its-container"
    looks_at = (ContainerExited, FilesSynced)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        #: The containers that have ended, and whose tasks wait for the disk.
        self._syncing: set[str] = set()

    def look(self, event: Event) -> None:
        message = event.message
        agent = self.agent_on(event.host)
        if agent is None or event.sender not in ("/containerizer", "/sync"):
            return
        assert isinstance(message, ContainerExited | FilesSynced)
        if isinstance(message, FilesSynced) and message.container_id not in self._syncing:
            return

        host = self.sim.executor_hosts.get(message.container_id)
        if host is not None and host.up:
            self.fail(f"the process in container {message.container_id} of {agent.name} runs on after its end")
        if not agent.up or agent.actor.recovery.running:
            return
        if agent.actor.syncs.is_syncing(message.container_id):
            self._syncing.add(message.container_id)
            return

        self._syncing.discard(message.container_id)
        for run in agent.actor.workload.runs():
            if run.container_id == message.container_id and not run.stream.terminal:
                text = f"task {run.task.task_id} on {agent.name} goes on after the end of {message.container_id}"
                if not run.gpus or agent.health.gpus is None:
                    self.fail(text)
                self.sim.world.schedule.after(GPU_COUNT_US, partial(self._look_again, agent, agent.actor, run, text))

    def _look_again(self, agent: SimAgent, actor: Agent, run: TaskRun, text: str) -> None:
        if agent.up and agent.actor is actor and not run.stream.terminal:
            self.fail_later(text)


class NobodyIsLeftWaiting(ClusterInvariant):
    """Invariant against starvation: a connected framework that is not suppressed gets an offer within a bounded time,
    while there are free resources that it could use and has not declined.
    """

    name = "nobody-is-left-waiting"
    looks_at = ("timer", Offers)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._next_us = 0
        #: framework -> since when resources have been available to it without an offer
        self._since_us: dict[FrameworkId, int] = {}
        #: the host and the actor of each scheduler that has had an offer since the last look
        self._heard: set[tuple[str, str]] = set()

    def look(self, event: Event) -> None:
        if type(event.message) is Offers:
            self._heard.add((event.host, event.actor))
        elif event.time_us >= self._next_us and self.sim.is_master(event.host):
            self._next_us = event.time_us + LOOK_EVERY_US
            self._look(event.time_us)

    def _look(self, now_us: int) -> None:
        master = self.sim.leading()
        waiting: dict[FrameworkId, int] = {}
        for host, actor, driver in self.schedulers() if master is not None else ():
            framework_id = driver.author.framework_id
            if framework_id and (host, actor) not in self._heard and self._is_open(framework_id, now_us):
                waiting[framework_id] = self._since_us.get(framework_id, now_us)
        self._heard.clear()
        self._since_us = waiting
        for framework_id, since_us in waiting.items():
            if now_us - since_us > WAITING_BOUND_US:
                fail = self.fail if now_us - since_us > ENDLESS_WAIT_US else self.fail_as_slow
                fail(f"{framework_id} has waited for {(now_us - since_us) / 1e6:g} s for what is open to it")

    def _is_open(self, framework_id: FrameworkId, now_us: int) -> bool:
        master = self.sim.leading()
        entry = None if master is None else master.cluster.frameworks.get(framework_id)
        if master is None or entry is None or not entry.connected:
            return False
        if master.cluster.awaits_hosts_after_restore(now_us):  # by Exemption.RESTORE_AWAITS_HOSTS
            return False
        return any(refusal.reason == OPEN for refusal in master.scheduling.explain(framework_id, now_us))


class WaitingIsQuiet(ClusterInvariant):
    """Invariant: a job that has declared its demand causes no stream of offers and declines while nothing changes."""

    name = "waiting-is-quiet"
    looks_at = (Decline, Update, Registered)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._since_us = 0
        self._declines = Counter[tuple[FrameworkId, tuple[Demand, ...]]]()

    def look(self, event: Event) -> None:
        message = event.message
        if not isinstance(message, Decline) or event.time_us - self._since_us > QUIET_US:
            self._since_us = event.time_us
            self._declines.clear()
            return

        master = self.leader_on(event.host)
        job = master.cluster.frameworks.get(message.framework_id) if master is not None else None
        if master is None or job is None or job.job is None or not job.demands or event.sender != job.address:
            return

        self._declines[job.framework_id, job.demands] += 1
        count = self._declines[job.framework_id, job.demands]
        if count > MAX_DECLINES_PER_HOST * max(1, len(master.cluster.agents)):
            self.fail_as_slow(f"{job.info.name} has declined {count} times while nothing changed: {message.text}")


class SilenceStarvesNobody(ClusterInvariant):
    """Invariant: a waiting framework that holds no offers is not starved by offers that others leave unanswered."""

    name = "silence-starves-nobody"
    looks_at = ("timer",)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._next_us = 0
        self._last_timer_us = 0
        #: offer -> when it was seen first
        self._offered_us: dict[OfferId, int] = {}
        #: framework -> since when it has been without an offer
        self._without_us: dict[FrameworkId, int] = {}
        #: (offer, framework) -> since when the framework would take the offer's resources
        self._wanted_us: dict[tuple[OfferId, FrameworkId], int] = {}

    def look(self, event: Event) -> None:
        master = self.leader_on(event.host)
        if master is None:
            return  # on others' timers, a leader that stands still would be judged

        now_us = event.time_us
        if now_us - self._last_timer_us > STOOD_STILL_US:
            self._offered_us = {}
        self._last_timer_us = now_us
        if now_us < self._next_us:
            return

        self._next_us = now_us + SECOND_US
        frameworks = master.cluster.frameworks
        sent = (made for made in master.offers.all() if not frameworks[made.framework_id].is_dormant)
        offers = [outstanding.offer.offer_id for outstanding in sent]
        self._offered_us = {offer_id: self._offered_us.get(offer_id, now_us) for offer_id in offers}
        self._without_us = {
            framework_id: self._without_us.get(framework_id, now_us)
            for framework_id, framework in master.cluster.frameworks.items()
            if framework.connected
            and not master.offers.of_framework(framework_id)
            and master.led.offers.backoff.is_eligible(framework_id, framework.info.principal)  # not silent itself
        }
        before_us, self._wanted_us = self._wanted_us, {}
        for offer_id, since_us in self._offered_us.items():
            late = master.offers.get(offer_id) if now_us - since_us > SILENCE_BOUND_US - NOTICE_US else None
            if late is None:
                continue
            for framework_id in master.scheduling.claimants(late.offer.agent_id, late.offer.resources):
                wanted_us = self._wanted_us[offer_id, framework_id] = before_us.get((offer_id, framework_id), now_us)
                waits_us = now_us - max(since_us, self._without_us.get(framework_id, now_us))
                if waits_us > SILENCE_BOUND_US and now_us - wanted_us >= NOTICE_US:
                    held = f"{late.framework_id} has had for {(now_us - since_us) / SECOND_US:g} s"
                    fail = self.fail if waits_us > ENDLESS_WAIT_US else self.fail_as_slow
                    fail(f"{framework_id} waits for {offer_id}, which {held}")


class NobodyWaitsInVain(ClusterInvariant):
    """Invariant: a framework with an unreachable task gets another update once the task's agent is back, so the cluster
    must still know the task.
    """

    name = "nobody-waits-in-vain"
    looks_at = ("timer",)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._next_us = 0
        #: task -> since when its framework has waited although its agent is back without the task
        self._since_us: dict[TaskKey, int] = {}

    def look(self, event: Event) -> None:
        if event.time_us < self._next_us or not self.sim.is_master(event.host) or not (master := self.sim.leading()):
            return
        now_us = event.time_us
        self._next_us = now_us + LOOK_EVERY_US
        self._since_us = {key: self._since_us.get(key, now_us) for key in self._in_vain(master)}
        for (framework_id, task_id), since_us in self._since_us.items():
            if now_us - since_us > VAIN_BOUND_US:
                waited = f"has waited for {(now_us - since_us) / SECOND_US:g} s"
                self.fail(f"{framework_id} {waited} for {task_id}, whose agent is back without it")

    def _in_vain(self, master: Master) -> Iterator[TaskKey]:
        streams = {agent.agent_id: agent.actor.streams.streams for agent in self.sim.agents if agent.up}
        for _, _, driver in self.schedulers():
            known = master.cluster.frameworks.get(driver.author.framework_id)
            if known is None or not known.connected:
                continue
            for task_id, task in driver.known.tasks.items():
                key = (known.framework_id, task_id)
                agent = master.cluster.agents.get(task.agent_id)
                is_back = task.state is TaskState.UNREACHABLE and agent is not None and agent.connected
                if is_back and task_id not in known.tasks and key not in streams.get(task.agent_id, {}):
                    yield key
