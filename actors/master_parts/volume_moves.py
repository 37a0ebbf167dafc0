"""The leader's part in moving volumes: checks the request, stops the users, and takes both agents through the phases of
state/move_rules.py. The files go from agent to agent (isolation/transfer); the leader only passes reports on.
"""

from collections.abc import Callable, Sequence

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.composition import on_event, timer
from mesos_actor.actors.master_parts.kills import Kills
from mesos_actor.actors.master_parts.move_capacity import (
    capacities_of,
    capacities_without_tasks,
    check_capacity,
    find_owner,
    has_capacity,
    ports_on_target,
)
from mesos_actor.actors.master_parts.move_constraints import check_constraints
from mesos_actor.actors.master_parts.resource_operations import ResourceOperations, request_error
from mesos_actor.actors.master_parts.state.cluster_state import ClusterState
from mesos_actor.actors.master_parts.state.disruption_budget import minimum_of
from mesos_actor.actors.master_parts.state.entries import AgentEntry, TaskEntry, users_of
from mesos_actor.actors.master_parts.state.move_rules import MoveEnd, Peer, is_held, next_step, peer_of
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.actors.master_parts.voluntary_stops import Decision, VoluntaryStops
from mesos_actor.actors.reservations import plans
from mesos_actor.actors.reservations.ledger import MAX_MOVES, Ledger
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Address, AgentId, ExecutorId, FrameworkId, possible_owners
from mesos_actor.protocol.messages.agents import ShutdownExecutor
from mesos_actor.protocol.messages.bounds import MAX_FEW
from mesos_actor.protocol.messages.operations import MovePhase, MoveVolume, PollTransfer, TransferReport, VolumeMove
from mesos_actor.protocol.messages.scheduler import InstanceCapacity, OperationResult, VoluntaryStop
from mesos_actor.protocol.ownership import VOLUME_MOVE
from mesos_actor.protocol.resources import ranges
from mesos_actor.protocol.resources.bundle import Resource
from mesos_actor.protocol.resources.details import NO_DETAILS
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.task_state import TaskState

TIMER = "volume-moves"
"""The name of the timer for the pass that advances volume moves."""
PASS_US = 100_000
"""The interval between passes while volumes are being moved."""
AWAY_US = 20 * SECOND_US
"""The time without a report from its target after which a volume move is cancelled, because the service may be down
meanwhile.
"""
START_US = 60 * SECOND_US
"""The longest wait for a moved volume's stopped tasks to run on the new copy, before the old copy is deleted."""
CAPACITY_WAIT_MINUTES = 30
"""How long a move waits for capacity on its target, or for a service's minimum. No backup can start meanwhile."""
MAX_MOVED_VOLUMES = 32
"""The most volumes that can move together."""


class _Watch(msgspec.Struct):
    """The leader's observations of one agent's side of a volume move."""

    heard_us: int
    """When the other side last reported, or this side changed its phase."""
    has_stopped_users: bool = True
    """Whether the tasks that use the volumes were stopped. A leader that has taken the move over must assume so."""
    lacks_capacity_since_us: int = 0
    held_since_us: int = 0
    """Since when a service's minimum has kept the users running."""


class VolumeMoves(TermPart):
    """The leader's part that moves volumes between agents. A periodic pass compares the records of the agents. It runs
    only while an agent has one.
    """

    def __init__(
        self,
        tables: TermTables,
        operations: ResourceOperations,
        kills: Kills,
        stops: VoluntaryStops,
        on_kept_capacity: Callable[[Context, FrameworkId, Sequence[InstanceCapacity]], None],
    ) -> None:
        super().__init__(tables)
        self.operations = operations
        self.kills = kills
        self._stops = stops
        #: each agent that takes part in moves -> their ids
        self._watches: dict[AgentEntry, dict[str, _Watch]] = {}
        self._capacities: dict[FrameworkId, list[InstanceCapacity]] = {}
        self._on_kept_capacity = on_kept_capacity

    @on_event("moves_changed")
    def _wake(self, ctx: Context, agent: AgentEntry) -> None:
        self._watches.setdefault(agent, {})
        self.timers.reset(ctx, TIMER, 0)

    # -- the request

    @handles(MoveVolume, sender=Sender.OWNER)
    def on_move_volume(self, ctx: Context, sender: Address, message: MoveVolume) -> None:
        access = self.cluster.access
        if not access.has(ctx.principal, "roles"):
            problem = request_error(access, ctx.principal, ()) or access.roles_error(ctx.principal, (message.role,))
            if problem:
                self.replies.refuse(ctx, sender, message, "unauthorized", problem, fatal=True)
                return

        self.cluster.flush()
        try:
            self._obey(ctx, sender, message)
        except InvalidInput as error:
            ctx.send(sender, OperationResult(message.operation_id, ok=False, reason="conflict", text=str(error)))

    def _obey(self, ctx: Context, sender: Address, message: MoveVolume) -> None:
        """Begin, join or cancel a move. Raises InvalidInput, before any change."""
        if problem := message.needs.error():
            raise InvalidInput(f"needs: {problem}")
        source = self._connected(message.source)
        if self.operations.answer_repeat(ctx, sender, source, message.operation_id):
            return
        found = [
            entry
            for entry in source.total.volumes()
            if (entry.role, entry.volume_id) == (message.role, message.volume_id)
        ]
        if not found:
            raise InvalidInput(f"{source.info.hostname} has no volume '{message.volume_id}' of that role")

        move = _ledger(source).move_of(found[0])
        stays = message.target == message.source
        if move is None and not stays:
            target = self._connected(message.target)
            moves = [*source.moves, self._prepare_target(ctx, source, target, found[0], message)]
        elif (
            move is not None and stays and (move.phase == "sending" or is_held(move.phase, peer_of(self.cluster, move)))
        ):
            _set_note(source, move, f"the move was cancelled by '{ctx.principal}'")
            moves = _without(source, move)
        elif move is None or move.target == message.target:
            moves = list(
                source.moves
            )  # the agent remembers the request, so a late duplicate cannot cancel a later move
        else:
            raise InvalidInput(f"The last move of '{message.volume_id}' is not over; see `mesos-actor volume list`")
        self.operations.set_moves(ctx, source, moves, (), message.operation_id).asker = sender

    def _connected(self, agent_id: AgentId) -> AgentEntry:
        agent = self.cluster.agents.get(agent_id)
        if agent is None or not (agent.registered and agent.connected):
            known = self.cluster.any_agent(agent_id)
            raise InvalidInput(f"{known.info.hostname if known else agent_id} is away; try again when it is back")
        if agent.ledger is not None and len(agent.ledger.pending) > 2 * MAX_MOVES:
            raise InvalidInput(f"{agent.info.hostname} has not confirmed its last changes; try again later")
        return agent

    def _prepare_target(
        self, ctx: Context, source: AgentEntry, target: AgentEntry, volume: Resource, request: MoveVolume
    ) -> VolumeMove:
        """Create the locked volumes on the target, and return the source's record. Raises InvalidInput."""
        needs = request.needs
        volumes = _companions(self.cluster, source, volume)
        if len(volumes) > MAX_MOVED_VOLUMES:
            raise InvalidInput(f"{len(volumes)} volumes belong together, and at most {MAX_MOVED_VOLUMES} can move")
        if any(map(_ledger(source).move_of, volumes)) or MAX_MOVES in (len(source.moves), len(target.moves)):
            raise InvalidInput("Other moves are in the way; try again when `mesos-actor volume list` shows them done")
        access = self.cluster.access
        for framework_id, _ in _users(source, volumes):
            framework = self.cluster.frameworks.get(FrameworkId(framework_id))
            if framework is not None and not access.may(ctx.principal, "kill", framework.info):
                raise InvalidInput(f"A job must stop: {access.refusal_text(ctx.principal, framework.info, 'kill')}")

        tasks = _groups_using(source, volumes)
        refusal = self._refused_stop(ctx, tasks)
        if refusal is not None and refusal.obstacle:
            raise InvalidInput(f"'{volume.volume_id}' cannot move now: {refusal.obstacle}")

        kept_ports, lost_ports = ports_on_target(self.cluster, target, volume)
        capacities = capacities_of(self.cluster, tasks, ranges.union(needs.ranges("ports"), kept_ports))
        if len(capacities) > MAX_FEW:
            raise InvalidInput(f"{len(capacities)} services use the volume, and at most {MAX_FEW} can move; stop some")

        volume_ids = tuple(entry.volume_id for entry in volumes)
        move_id = f"{ctx.rng.getrandbits(64):016x}"
        move = VolumeMove(move_id, volume.role, volume_ids, source.agent_id, target.agent_id, "receiving", capacities)
        try:
            plan = self._plan_creation(target, volumes)
            check_constraints(self.cluster, target, volume, tasks)
            check_capacity(self.cluster, target, volume.role, tasks, needs)
            if lost_ports and request.keeps_ports:
                raise InvalidInput(
                    f"the instance's port {lost_ports[0][0]} is taken or not offered there; choose another host, or "
                    "add --new-ports"
                )
            self.operations.set_moves(ctx, target, [*target.moves, move], plan)
        except InvalidInput as error:
            raise InvalidInput(f"{target.info.hostname} cannot take '{volume.volume_id}': {error}") from None
        _set_note(source, move, "")
        self._watches.setdefault(source, {})[move_id] = _Watch(ctx.now_us, has_stopped_users=False)
        return replace(move, phase="sending")

    def _plan_creation(self, target: AgentEntry, volumes: Sequence[Resource]) -> plans.Plan:
        """Plan the creation of the volumes on the target. Raises InvalidInput unless the target has space for the
        volumes.
        """
        if target.info.ephemeral or not target.ready:
            raise InvalidInput("the host is ephemeral, cordoned or unhealthy; see `mesos-actor hosts`")

        role = volumes[0].role
        free = target.total.without(self.cluster.in_use(target)).for_role(role)
        plan: plans.Plan = []
        for volume in volumes:
            if target.total.reserved(role).volumes(volume.volume_id):
                raise InvalidInput(
                    f"the host has a volume '{volume.volume_id}', or is still deleting the copy from a failed move"
                )
            details = volume.details or NO_DETAILS
            steps = plans.creation(
                free,
                role,
                volume.volume_id,
                volume.scalar,
                details.volume.path,
                root=details.root,
                shared=volume.is_shared,
            )
            free = plans.after(steps, free)
            plan += steps
        return plan

    # -- the phases

    @handles(TransferReport, sender=Sender.AGENT)
    def on_report(self, ctx: Context, agent: AgentEntry, message: TransferReport) -> None:
        move = next((move for move in agent.moves if move.move_id == message.move_id), None)
        if move is None:
            return
        _ledger(agent).transfers[move.move_id] = message
        peer = self.cluster.agents.get(move.peer)
        if peer is not None and move.move_id in self._watches.get(peer, ()):
            self._watches[peer][move.move_id].heard_us = ctx.now_us

    @timer(TIMER)
    def run_pass(self, ctx: Context, _rest: str) -> None:
        self.cluster.flush()
        self._keep_capacity(ctx)
        for agent, known in list(self._watches.items()):
            watches = {move.move_id: known.get(move.move_id, _Watch(ctx.now_us)) for move in agent.moves}
            self._watches[agent] = watches
            ledger = _ledger(agent)
            ledger.transfers = {move_id: report for move_id, report in ledger.transfers.items() if move_id in watches}
            if not watches or self.cluster.agents.get(agent.agent_id) is not agent:
                del self._watches[agent]
                continue

            for move in agent.moves:
                if agent.registered and agent.connected and not ledger.pending:
                    self._advance(ctx, agent, move, watches[move.move_id])
        if self._watches:
            self.timers.arm(ctx, TIMER, PASS_US)

    def _keep_capacity(self, ctx: Context) -> None:
        """Keep the services' capacity on the targets, until their tasks are there."""
        capacities: dict[FrameworkId, list[InstanceCapacity]] = {}
        for agent, watches in self._watches.items():
            for move in agent.moves if self.cluster.agents.get(agent.agent_id) is agent else ():
                is_stalled = move.move_id in watches and ctx.now_us - watches[move.move_id].heard_us > START_US
                if move.is_source or is_stalled:
                    continue
                for capacity in capacities_without_tasks(move, _tasks_of(agent, move)):
                    kept = InstanceCapacity(agent.agent_id, capacity.resources, is_due=not move.is_locked)
                    if capacity.framework_id in self.cluster.services:
                        capacities.setdefault(capacity.framework_id, []).append(kept)

        for framework_id in self._capacities | capacities:
            if capacities.get(framework_id) != self._capacities.get(framework_id):
                self._on_kept_capacity(ctx, framework_id, capacities.get(framework_id, ()))
        self._capacities = capacities

    def _advance(self, ctx: Context, agent: AgentEntry, move: VolumeMove, watch: _Watch) -> None:
        peer = self.cluster.agents.get(move.peer)
        peer_state = peer_of(self.cluster, move)
        if peer is not None and peer.ledger is not None and peer.ledger.pending:
            peer_state = Peer.AWAY  # a write counts only when it is on the disk

        step = next_step(move.phase, peer_state)
        silent_us = ctx.now_us - watch.heard_us
        if step is not None:
            awaits_start = move.phase == "sent" and watch.has_stopped_users and silent_us < START_US
            if not (awaits_start and peer is not None and not _is_in_use(peer, move)):
                watch.heard_us = ctx.now_us
                if watch.lacks_capacity_since_us:
                    _set_note(agent, move, "")
                self._take_step(ctx, agent, move, step)
        elif move.phase == "sending" and silent_us > AWAY_US:
            self._cancel(ctx, agent, move, f"the new host has not answered for {AWAY_US // SECOND_US} s")
        elif peer is not None and (move.phase, peer_state) == ("sending", "receiving"):
            self._copy(ctx, agent, peer, move, watch)

    def _copy(self, ctx: Context, source: AgentEntry, target: AgentEntry, move: VolumeMove, watch: _Watch) -> None:
        sent = _ledger(source).transfers.get(move.move_id, TransferReport(move.move_id))
        received = _ledger(target).transfers.get(move.move_id, TransferReport(move.move_id))
        if sent.error:
            self._cancel(ctx, source, move, f"{source.info.hostname}: {sent.error}")
        elif received.error:
            self._cancel(ctx, source, move, f"{target.info.hostname}: {received.error}")
        elif not target.ready:
            self._cancel(ctx, source, move, f"{target.info.hostname} takes no tasks any more")
        elif problem := self._await_capacity(ctx, source, move, watch):
            self._cancel(ctx, source, move, f"{target.info.hostname} has no free capacity {problem}")
        elif 0 < watch.held_since_us < ctx.now_us - CAPACITY_WAIT_MINUTES * 60 * SECOND_US:
            self._cancel(ctx, source, move, f"too few other instances were ready for {CAPACITY_WAIT_MINUTES} minutes")
        elif not (sent.digest and received.digest) or _tasks_of(source, move):
            # The end of a user may still be on its way to the leader, which must not count a volume that is gone.
            if (
                received.is_ready
                and not watch.lacks_capacity_since_us
                and self._may_stop_users(ctx, source, move, watch)
            ):
                watch.has_stopped_users |= self._stop_users(ctx, source, move)
            ctx.send(source.address, PollTransfer(self.term.number, received))
            ctx.send(target.address, PollTransfer(self.term.number, sent))
        elif sent.digest == received.digest:
            _set_note(target, move, received.note)
            self._take_step(ctx, target, move, "received")
        else:
            self._cancel(ctx, source, move, f"the copy on {target.info.hostname} differs from the original")

    def _await_capacity(self, ctx: Context, source: AgentEntry, move: VolumeMove, watch: _Watch) -> str:
        """Note whether the target lacks capacity. Returns why the move cannot wait for that; empty if it can."""
        if has_capacity(self.cluster, move):
            if watch.lacks_capacity_since_us:
                _set_note(source, move, "")
            watch.lacks_capacity_since_us = 0
            return ""

        if not watch.lacks_capacity_since_us:
            watch.lacks_capacity_since_us = ctx.now_us
            _set_note(source, move, "waiting for tasks on the new host to end; the service runs meanwhile")
        if capacities_without_tasks(move, _tasks_of(source, move)):
            return "yet, and a service that uses the volume must start again"
        if ctx.now_us - watch.lacks_capacity_since_us > CAPACITY_WAIT_MINUTES * 60 * SECOND_US:
            return f"after {CAPACITY_WAIT_MINUTES} minutes; stop tasks there, or choose another host"
        return ""

    def _refused_stop(self, ctx: Context, tasks: Sequence[TaskEntry]) -> Decision | None:
        """The decision about a service that cannot spare all its instances among the tasks now, if there is one."""
        running = [task for task in tasks if task.state is TaskState.RUNNING and not task.summary.sidecar]
        running = [task for task in running if not self.cluster.agents[task.agent_id].is_ending(task)]
        for framework_id in sorted({task.framework_id for task in running} & self.cluster.services):
            service = self.cluster.frameworks[framework_id]
            minimum = minimum_of(self.cluster, service)
            stops = [VoluntaryStop(task.task_id, minimum) for task in running if task.framework_id == framework_id]
            decision = self._stops.decide(ctx, service, stops)
            if len(decision.permitted) < len(stops):
                return decision
        return None

    def _may_stop_users(self, ctx: Context, source: AgentEntry, move: VolumeMove, watch: _Watch) -> bool:
        """Whether the tasks that use the moving volumes may be stopped now. Also notes why not."""
        refusal = self._refused_stop(ctx, _tasks_of(source, move))
        if refusal is not None:
            watch.held_since_us = watch.held_since_us or ctx.now_us
            _set_note(source, move, refusal.obstacle and f"waiting, because {refusal.obstacle}")
        elif watch.held_since_us:
            watch.held_since_us = 0
            _set_note(source, move, "")
        return refusal is None

    def _stop_users(self, ctx: Context, source: AgentEntry, move: VolumeMove) -> bool:
        """Stop the tasks that use the moving volumes. Returns whether there are any."""
        volumes = _ledger(source).volumes_of(move).entries
        for task in _tasks_using(source, volumes):
            if not source.is_ending(task):
                task.killed_by = VOLUME_MOVE
                self.kills.kill(ctx, task, -1)

        users = _users(source, volumes)
        for framework_id, name in users:
            if name in source.executors.get(FrameworkId(framework_id), ()):
                ctx.send(
                    source.address, ShutdownExecutor(self.term.number, FrameworkId(framework_id), ExecutorId(name))
                )
        return bool(users)

    def _cancel(self, ctx: Context, source: AgentEntry, move: VolumeMove, why: str) -> None:
        ctx.warn("volume_move_failed", role=move.role, volumes=" ".join(move.volume_ids), text=why)
        _set_note(source, move, why)
        self._take_step(ctx, source, move, MoveEnd.KEEP)

    def _take_step(self, ctx: Context, agent: AgentEntry, move: VolumeMove, step: MovePhase | MoveEnd) -> None:
        moves = _without(agent, move)
        plan: plans.Plan = []
        if step is MoveEnd.DELETE:
            plan = [operation for volume in _ledger(agent).volumes_of(move) for operation in plans.destruction(volume)]
        elif step is not MoveEnd.KEEP:
            moves.append(replace(move, phase=step))

        try:
            self.operations.set_moves(ctx, agent, moves, plan)
        except InvalidInput as error:  # the agent has reported resources that no operation could have made
            ctx.warn("volume_not_deleted", agent=agent.agent_id, text=str(error))


def _ledger(agent: AgentEntry) -> Ledger:
    """The ledger of an agent that has a volume or a move."""
    return agent.ledger or Ledger(agent.total)


def _without(agent: AgentEntry, move: VolumeMove) -> list[VolumeMove]:
    return [other for other in agent.moves if other.move_id != move.move_id]


def _set_note(agent: AgentEntry, move: VolumeMove, note: str) -> None:
    """Set the note that explains the state of a move. Also forgets the notes of the volumes that have gone."""
    ledger = _ledger(agent)
    keys = ((entry.role, entry.volume_id) for entry in ledger.total.volumes())
    ledger.move_notes = {key: note if move.includes(*key) else ledger.move_notes.get(key, "") for key in keys}


def _users(agent: AgentEntry, volumes: Sequence[Resource]) -> dict[tuple[str, str], None]:
    return dict.fromkeys(user for volume in volumes for user in users_of(agent, volume))


def _tasks_using(agent: AgentEntry, volumes: Sequence[Resource]) -> list[TaskEntry]:
    users = _users(agent, volumes)
    return [task for task in agent.tasks if (task.framework_id, task.task_id) in users]


def _groups_using(agent: AgentEntry, volumes: Sequence[Resource]) -> list[TaskEntry]:
    """The tasks that use the volumes, with the sidecars that will follow them."""
    groups = {(framework_id, name.partition(":")[0]) for framework_id, name in _users(agent, volumes)}
    return [task for task in agent.tasks if task.held and (task.framework_id, task.task_id.partition(":")[0]) in groups]


def _tasks_of(agent: AgentEntry, move: VolumeMove) -> list[TaskEntry]:
    return _groups_using(agent, _ledger(agent).volumes_of(move).entries)


def _is_in_use(agent: AgentEntry, move: VolumeMove) -> bool:
    tasks = _tasks_of(agent, move)
    return any(task.state is TaskState.RUNNING for task in tasks) and not capacities_without_tasks(move, tasks)


def _companions(cluster: ClusterState, agent: AgentEntry, volume: Resource) -> list[Resource]:
    """Return the volumes that must stay on one host with `volume`, including itself: those of the same instance of a
    service, which are called `SERVICE.NAME.INDEX`, and those that a task uses together with any of them."""
    own = [entry for entry in agent.total.volumes() if entry.role == volume.role]
    ties = {entry: {_instance_of(cluster, entry), *users_of(agent, entry)} for entry in own}
    found = [volume]
    for known in found:  # the list grows meanwhile
        found += [entry for entry in own if ties[entry] & ties[known] and entry not in found]
    return found


def _instance_of(cluster: ClusterState, volume: Resource) -> tuple[str, str]:
    """The service's name and the instance's index. Without the service, the shortest name keeps most volumes
    together."""
    names = possible_owners(volume.volume_id)
    if not names:
        return volume.volume_id, ""

    _, _, index = volume.volume_id.rpartition(".")
    owner = find_owner(cluster, volume)
    return owner.info.name if owner else names[-1], index
