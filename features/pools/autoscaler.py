"""The leader's autoscaler for pools of rented hosts: stores the pools, and keeps comparing their hosts with the waiting
work.

A pass follows each allocation within a second, and each answer of a provider. It changes a pool by one write, and only
a commit leads to calls. So a deposed leader starts nothing, and a new one needs no recovery code.
"""

import hashlib
from collections.abc import Iterable, Mapping
from itertools import count, islice

from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.composition import after_commit, on_event, recovers, timer
from mesos_actor.actors.master_parts.access.job_keys import public_key_of
from mesos_actor.actors.master_parts.inspection.queries import Candidate, View
from mesos_actor.actors.master_parts.inspection.supply import HostSupply, HostWait, PossibleHosts
from mesos_actor.actors.master_parts.leader_term import LeaderTerm
from mesos_actor.actors.master_parts.problems.obstacles import AnyAgent
from mesos_actor.actors.master_parts.problems.problem import Problem
from mesos_actor.actors.master_parts.scheduling import NEVER_US
from mesos_actor.actors.master_parts.state.entries import AgentEntry
from mesos_actor.actors.master_parts.state.registry_client import Operation, request_of
from mesos_actor.actors.metrics.series import Metrics
from mesos_actor.features.pools import reports
from mesos_actor.features.pools.lifecycle import PROBE_AFTER_FAILURES, Lifecycle
from mesos_actor.features.pools.names import RANDOM_BITS, make_name, slot_of
from mesos_actor.features.pools.needs import HostLaunch, Needs
from mesos_actor.features.pools.survey import count_work, describe_host, find_cordons, find_ephemeral_agents
from mesos_actor.protocol.ids import Address, FrameworkId, local
from mesos_actor.protocol.keys import key_id
from mesos_actor.protocol.messages.hosts import (
    ApplyPool,
    Cordon,
    Drain,
    PoolHost,
    PoolState,
    ProviderAnswer,
    RemovePool,
)
from mesos_actor.protocol.messages.registry import (
    Committed,
    DropPool,
    InvitationRecord,
    MarkGone,
    PoolRecord,
    PutPool,
    SetCordon,
    SetPoolState,
    read_key,
)
from mesos_actor.protocol.ownership import LOCAL
from mesos_actor.protocol.senders import Sender

PROVIDERS = local("providers")
"""The address of the port that calls the providers of hosts."""
TIMER = "host-pools"
"""The timer of the autoscaler's next pass."""
PASS_US = SECOND_US
"""The usual delay before the autoscaler's next pass."""
PAUSE_PER_JOB_US = 300
"""The pause between passes for each waiting job. A pass visits every waiting job, so a long queue makes
passes rarer.
"""
ANSWER_PASS_US = 100_000
"""The delay of the pass after a provider's answer or a change of a pool."""
RECOVERY_US = 10 * SECOND_US
"""How long a new leader waits for missing agents, before it starts hosts for the work that they could take."""
DRAIN = Drain(deadline_ms=3_600_000, mark_gone=True, force=True)
"""The drain with which a pool's host is removed. The deadline is for the tasks of a surplus host, and for one that
reaches an idle host at the last moment. Without force, a service's `min_instances` could keep a rented host for ever.
"""


class Autoscaler(HostSupply):
    """The extension of the master that starts and ends the hosts of pools. It is also the leader's `HostSupply`."""

    def __init__(self, term: LeaderTerm) -> None:
        self.pools: dict[str, Lifecycle] = {}
        self._term = term
        self._cluster = term.cluster
        self._needs = Needs()
        self._idle_since_us: dict[str, int] = {}
        #: pool -> the hosts that are launched when its latest write is committed, and the time of that write
        self._admitted: dict[str, tuple[list[str], int]] = {}
        term.operators.add_query("pools/list", (self._list_pools, str))

    # -- the registry

    @recovers(PoolRecord)
    def use_record(self, _ctx: Context, record: PoolRecord) -> None:
        if record.name in self.pools:
            self.pools[record.name].use_record(record)
        else:
            self.pools[record.name] = Lifecycle(self._term.facts.cluster_id, record)

    @on_event("term_began")
    def begin(self, ctx: Context, _records: object) -> None:
        self._wake(ctx, 0)

    @handles(ApplyPool, RemovePool, sender=Sender.OPERATOR)
    def on_request(self, ctx: Context, sender: Address, message: ApplyPool | RemovePool) -> None:
        command = PutPool(message.pool) if isinstance(message, ApplyPool) else DropPool(message.name, message.forget)
        # Without the id, a delayed duplicate could undo a later request.
        request_id = f"{ctx.principal} {type(message).__name__} {message.operation_id}" if message.operation_id else ""
        self._term.registry.propose(ctx, (request_id, command), command, request_of(ctx, sender, message), request_id)

    @after_commit(PutPool, DropPool, SetPoolState)
    def pool_changed(self, ctx: Context, operation: Operation, committed: Committed) -> None:
        change = ""
        for record in committed.records:
            if isinstance(record, PoolRecord):
                change = self._describe_change(record)
                self.use_record(ctx, record)
            elif isinstance(record, InvitationRecord):
                self._cluster.keys.put(record)
        for record_class, name in map(read_key, committed.removed):
            if record_class is PoolRecord:
                self.pools.pop(name, None)
                self._admitted.pop(name, None)

        command = operation.command
        if isinstance(command, SetPoolState) and command.name in self.pools:
            self._launch(ctx, self.pools[command.name], command)
        if isinstance(command, PutPool):
            self._needs.lift_bars(command.pool.name)
        if not self.pools:
            self._needs = Needs()
        self._term.registry.answer_done(ctx, operation, change.encode())
        self._wake(ctx, ANSWER_PASS_US)

    def _describe_change(self, record: PoolRecord) -> str:
        """Return `created`, `changed` or `unchanged`, for a record that is not in use yet. Empty for a repeated
        request, since what the first one did is not known any more."""
        before = self.pools.get(record.pool.name)
        if before is None:
            return "created"
        if before.record.revision == record.revision:
            return ""
        is_same = before.pool == record.pool and before.record.is_removed == record.is_removed
        return "unchanged" if is_same else "changed"

    # -- the provider

    def _secret_of(self, host: str) -> bytes:
        """The key of the host's invitation. Only this term can derive it."""
        return hashlib.blake2b(host.encode(), digest_size=32, key=self._term.facts.id_key, person=b"pool host").digest()

    def _launch(self, ctx: Context, life: Lifecycle, command: SetPoolState) -> None:
        names, written_us = self._admitted.get(command.name, ([], 0))
        if written_us != command.now_us:
            return

        del self._admitted[command.name]
        for name in names:
            # Its timeout counts from the recorded time, which is all that the next leader knows.
            call = life.begin_call("launch", name, written_us)
            ctx.send(PROVIDERS, replace(call, secret=self._secret_of(name)))

    @handles(ProviderAnswer, sender=Sender.PORT)
    def on_answer(self, ctx: Context, _sender: Address, answer: ProviderAnswer) -> None:
        if answer.verdict == "busy":
            ctx.log("provider_busy", pool=answer.pool, action=answer.action, host=answer.host, text=answer.error)
        elif answer.error:
            ctx.warn("provider_failed", pool=answer.pool, action=answer.action, host=answer.host, text=answer.error)
        elif answer.host:
            ctx.log("provider_called", pool=answer.pool, action=answer.action, host=answer.host)

        if answer.pool in self.pools:
            self.pools[answer.pool].end_call(answer, ctx.now_us)
            self._wake(ctx, ANSWER_PASS_US)

    # -- a pass

    def _wake(self, ctx: Context, delay_us: int) -> None:
        if self.pools:
            pause_us = PAUSE_PER_JOB_US * len(self._needs.waiting_since_us)
            self._term.tables.timers.advance(ctx, TIMER, max(delay_us, pause_us))

    @on_event("allocated")
    def _note_allocation(self, ctx: Context) -> None:
        self._wake(ctx, PASS_US)

    @timer(TIMER)
    def run_pass(self, ctx: Context, _rest: str) -> None:
        self._cluster.flush()
        agents = find_ephemeral_agents(self._cluster)
        cordons = find_cordons(self._cluster)
        states = {life: life.advance(agents, cordons, ctx.now_us) for life in self.pools.values()}
        self._track_idle_hosts(agents, ctx.now_us)
        self._needs.update(self._term.operators.view(ctx, LOCAL), states, self._idle_since_us)

        # A plan spans all pools, and does not know the hosts of an unfinished write.
        is_writing = self._term.registry.pending.count(SetPoolState) > 0
        for life, state in states.items():
            if not is_writing:
                self._write(ctx, life, state)
            self._drain_spare_hosts(ctx, life, agents)
            self._reuse_stuck_host(ctx, life, agents)
            self._remove_stopped_agents(ctx, life, agents)
            for call in life.begin_due_calls(ctx.now_us):
                ctx.send(PROVIDERS, call)
            self._wake(ctx, self._delay_us(life, agents, ctx.now_us))

    def _is_recovering(self, now_us: int) -> bool:
        return bool(self._cluster.not_reregistered) and now_us < self._term.facts.since_us + RECOVERY_US

    def _delay_us(self, life: Lifecycle, agents: Mapping[str, AnyAgent], now_us: int) -> int:
        """Return the time until the pool needs a pass although nothing happens."""
        own = [agents.get(host.name) for host in life.hosts]
        if not life.is_calm or self._is_recovering(now_us) or not all(map(_is_staying, own)):
            return PASS_US

        pool = life.pool
        times_us = [life.record.state.retry_us, max(life.next_list_us(), now_us + PASS_US)]
        times_us += (since_us + pool.idle_ms * 1_000 for since_us in self._idle_since_us.values())
        times_us += (since_us + pool.start_after_ms * 1_000 for since_us in self._needs.waiting_since_us.values())
        times_us += (life.probation_end_us(host) for host in life.hosts if host.joined_us)
        return min(time_us for time_us in times_us if time_us > now_us) - now_us

    def _write(self, ctx: Context, life: Lifecycle, state: PoolState) -> None:
        """Propose the state with the hosts that are to start, if that is a change."""
        pool = life.pool
        taken = {slot_of(host.name) for host in state.hosts}
        slots = (slot for slot in count() if slot not in taken)
        hosts = list(state.hosts)
        for launch in self._choose_launches(life, state, ctx.now_us):
            for slot in islice(slots, launch.hosts):
                name = make_name(self._term.facts.cluster_id, pool.name, slot, ctx.rng.getrandbits(RANDOM_BITS))
                hosts.append(PoolHost(name, "starting", ctx.now_us, certain_us=0, gang=launch.gang))

        admitted, invitations = self._admit(life, hosts, ctx.now_us)
        state = replace(state, hosts=tuple(admitted.get(host.name, host) for host in hosts))
        if state != life.record.state:
            self._admitted[pool.name] = (list(admitted), ctx.now_us)
            command = SetPoolState(pool.name, life.record.revision, state, tuple(invitations), ctx.now_us)
            self._term.registry.propose(ctx, ("pool", pool.name), command)

    def _admit(self, life: Lifecycle, hosts: list[PoolHost], now_us: int) -> tuple[dict[str, PoolHost], list[str]]:
        """Return the new records of the queued hosts whose turn it is, by name, and the invitations that they lack."""
        queued = [host for host in hosts if host.is_queued]
        certain_us = now_us + life.pool.call_timeout_ms * 1_000 + life.list_delay_us

        admitted = {}
        invitations = []
        for host in queued[: life.count_allowed("launch", now_us)]:
            key = public_key_of(self._secret_of(host.name))
            since_us = host.since_us
            if host.invitation_id != key_id(key):  # `boot_timeout` and the invitation run out together
                invitations.append(key)
                since_us = now_us
            admitted[host.name] = replace(host, since_us=since_us, certain_us=certain_us, invitation_id=key_id(key))
        return admitted, invitations

    def _choose_launches(self, life: Lifecycle, state: PoolState, now_us: int) -> list[HostLaunch]:
        if self._is_recovering(now_us):
            return []

        launches = self._needs.launches[life.pool.name]
        below_min = life.pool.min_hosts - sum(host.phase != "stopping" for host in state.hosts)
        for_min = min(below_min, life.count_startable(state, now_us)) - sum(launch.hosts for launch in launches)
        launches = [*launches, *(HostLaunch(1) for _ in range(for_min))]
        # Hosts are not queued ahead of their calls, apart from a gang's, since their work may be done by then.
        allowed_count = max(0, life.count_allowed("launch", now_us) - sum(host.is_queued for host in state.hosts))
        return launches[: min(1, allowed_count) if state.failures >= PROBE_AFTER_FAILURES else allowed_count]

    # -- hosts that leave

    def _track_idle_hosts(self, agents: Mapping[str, AnyAgent], now_us: int) -> None:
        idle = {}
        for name, agent in agents.items():
            if isinstance(agent, AgentEntry) and agent.connected and not count_work(self._cluster, agent):
                # Short tasks come and go between two passes.
                idle[name] = max(self._idle_since_us.get(name, now_us), agent.launched_us)
        self._idle_since_us = idle

    def _drain_spare_hosts(self, ctx: Context, life: Lifecycle, agents: Mapping[str, AnyAgent]) -> None:
        """Drain the hosts above `max`, and those above `min` that have been idle for long enough."""
        pool = life.pool
        max_hosts = 0 if life.record.is_removed else pool.max_hosts
        running = (host.name for host in life.hosts if host.phase == "running")
        staying = [name for name in running if _is_staying(agents.get(name)) and not self._is_being_drained(name)]
        staying.sort(key=lambda name: self._idle_since_us.get(name, NEVER_US))  # busy hosts go last

        left = len(staying)
        for name in staying:
            spare_from_us = self._idle_since_us.get(name, NEVER_US) + pool.idle_ms * 1_000
            is_spare = left > pool.min_hosts and ctx.now_us >= spare_from_us and name not in self._needs.kept
            if is_spare or left > max_hosts:
                left -= 1
                cordon = Cordon(ctx.now_us, _drain_reason(pool.name), DRAIN)
                self._term.registry.propose(ctx, ("pool-host", name), SetCordon(agents[name].agent_id, cordon))
                self._wake(ctx, PASS_US)

    def _reuse_stuck_host(self, ctx: Context, life: Lifecycle, agents: Mapping[str, AnyAgent]) -> None:
        """Give waiting work a spare host that cannot leave, because it has the only copy of a checkpoint or of results.
        Such a host counts towards `max`, so its own job might otherwise wait for ever."""
        pool = life.pool
        names = [host.name for host in life.hosts if host.phase == "running"]
        is_below_limit = sum(_is_staying(agents.get(name)) for name in names) < pool.max_hosts
        if pool.name not in self._needs.lacking or not is_below_limit or any(map(self._is_being_drained, names)):
            return

        for name in names:
            agent = agents.get(name)
            if not (isinstance(agent, AgentEntry) and agent.connected and agent.save_problem):
                continue
            if agent.cordon is not None and agent.cordon.reason == _drain_reason(pool.name):
                self._idle_since_us[name] = ctx.now_us
                self._term.registry.propose(ctx, ("pool-host", name), SetCordon(agent.agent_id, None))
                return

    def _is_being_drained(self, name: str) -> bool:
        return self._term.registry.pending.about(("pool-host", name)) is not None

    def _remove_stopped_agents(self, ctx: Context, life: Lifecycle, agents: Mapping[str, AnyAgent]) -> None:
        for host in life.hosts:
            agent = agents.get(host.name)
            if host.phase == "stopping" and agent is not None and not self._term.failures.is_busy(agent.agent_id):
                self._term.registry.propose(ctx, ("agent", agent.agent_id), MarkGone(agent.agent_id, ctx.now_us))

    # -- what others ask

    def possible_hosts(self) -> list[PossibleHosts]:
        possible = []
        for life in self.pools.values():
            if life.pool.max_hosts and not life.record.is_removed:
                running = sum(host.phase == "running" for host in life.hosts)
                number = max(0, life.pool.max_hosts - running)
                possible.append(PossibleHosts(describe_host(life.pool), number, has_end=life.pool.lifetime_ms > 0))
        return possible

    def wait_of(self, framework_id: FrameworkId) -> HostWait | None:
        return self._needs.waits.get(framework_id)

    def problems(self, now_us: int) -> Iterable[Problem]:
        agents = find_ephemeral_agents(self._cluster) if self.pools else {}
        return [problem for life in self.pools.values() for problem in reports.find_problems(life, agents, now_us)]

    def metrics(self, now_us: int) -> Metrics:
        return reports.measure_pools(self.pools.values(), now_us)

    def _list_pools(self, view: View, match: Mapping[str, str], after: str) -> Iterable[Candidate]:
        # Commands may hold passwords. A gateway, which names a viewer, has no use for them.
        shows_file = "viewer" not in match and view.cluster.access.has(view.viewer.principal, "all")
        agents = find_ephemeral_agents(self._cluster)
        for name in sorted(name for name in self.pools if name > after):
            row = reports.describe_pool(self.pools[name], agents, self._idle_since_us, view.now_us)
            if shows_file:
                row["file"] = self.pools[name].pool.file
            yield name, row.copy, 1


def _drain_reason(pool: str) -> str:
    return f"the pool {pool} no longer needs it"


def _is_staying(agent: AnyAgent | None) -> bool:
    return isinstance(agent, AgentEntry) and not (agent.drain is not None and agent.drain.mark_gone)
