"""The one framework that runs commands: it answers offers, applies updates and declares the demand of a `BatchState`.

user        its groups                  log   observer
a batch     those of its spec           yes   none
`run`       the one of its spec         no    shows the output, and feeds the input
`Commands`  one for each `start`        no    completes futures, and lets no command run twice unasked
"""

import json
import re
from collections import deque
from collections.abc import Mapping, Sequence
from functools import cached_property
from typing import Any, ClassVar

from msgspec.structs import replace

from mesos_actor.actors.built_in_framework import BuiltInFramework
from mesos_actor.actors.constraints import with_constraints
from mesos_actor.actors.framework import DEFAULT_REFUSE_S
from mesos_actor.features.jobs.batch.checkpoints import QUERY_PREFIX
from mesos_actor.features.jobs.batch.group import BatchGroup
from mesos_actor.features.jobs.batch.identity import identity_of, with_nice
from mesos_actor.features.jobs.batch.pending import TURN_POLL_S, PendingQueue
from mesos_actor.features.jobs.batch.records import Instance
from mesos_actor.features.jobs.batch.state import MAX_UNCONFIRMED, BatchState
from mesos_actor.features.jobs.placement import with_unlisted_ports
from mesos_actor.features.jobs.specs.jobs import BatchSpec, TaskSpec
from mesos_actor.features.jobs.specs.sidecars import launches
from mesos_actor.protocol import instructions, releases
from mesos_actor.protocol.errors import InvalidInput, Unavailable
from mesos_actor.protocol.ids import FrameworkId, OperationId, Role, TaskId, is_in_group, is_sidecar
from mesos_actor.protocol.message_sizes import MAX_TASKS_BYTES, task_bytes
from mesos_actor.protocol.messages.clients import QueryResult
from mesos_actor.protocol.messages.scheduler import WARN_FIRST, Instruction
from mesos_actor.protocol.messages.values import Demand, FrameworkInfo, Launch, Offer, Status
from mesos_actor.protocol.task_state import Reason, TaskState, is_terminal, must_be_killed
lazy from mesos_actor.features.jobs.batch import checkpoint_waits
lazy from mesos_actor.protocol.messages.checkpoints import QUERY

DECLARE = "declare"
"""The timer that declares the demand."""
PACED = "paced"
"""The timer that ends the pacing of a batch's launches."""
PACED_S = 5.0
"""How long a batch is paced after it has filled half of its launch window. A paced batch asks only for what the window
holds, since the offers of a whole large cluster would come and go for each few launches.
"""
MIN_WINDOW = MAX_UNCONFIRMED // 4
"""The free places in the launch window at which a paced batch asks for more offers."""
TURN = "turn"
"""The timer, and the query, that find out whether the groups that have their turn are stuck."""
ROTATE = "rotate"
"""The timer that serves other queues, if there are more than the leader considers."""
ROTATE_S = 1.0
"""How long those queues are served at a time."""
RECONCILE = "reconcile/"
"""The prefix, before a task's id, of the timer that reconciles the task again after an inconclusive answer."""
RECONCILE_AGAIN_S = 10.0
"""The pause before a task is reconciled again after an inconclusive answer."""
PATIENCE = "patience/"
"""The prefix, before a task's id, of the timer that ends the wait for the task's unreachable host."""
LATE_RANKS_S = 300.0
"""How long a gang whose hosts were all unreachable waits for the others, once one host has returned. The time starts
again after a change of leader.
"""
CHECKPOINTS = "checkpoints"
"""The timer that asks the leader about the checkpoints of waiting instances."""
CHECKPOINTS_POLL_S = 1.0
"""The interval at which the leader is asked about the checkpoints of waiting instances."""
LIMITS = "limits"
"""The timer that sends a changed time limit to running tasks again."""
REPEAT_LIMITS_S = 10.0
"""The interval at which a changed time limit is sent again to the tasks that were launched before the change."""


class Engine(BuiltInFramework):
    """The framework that launches and retries the instances of a batch spec, for submitted batches, `run` and
    `Commands`. `state.outcome` is empty until the end, then `finished` or `failed: …`.
    """

    awaits_unreachable_ranks = True
    has_log: ClassVar[bool] = True
    """Whether the instances' records are persisted, each before its launch is sent."""
    max_gang_bytes: ClassVar[int] = MAX_TASKS_BYTES // 2
    """Limit on a gang's tasks. They share one message with what `_prepare_launches` adds."""

    def __init__(self, spec: BatchSpec) -> None:
        self.spec = spec
        self.addition = releases.find_addition(spec)
        identity = identity_of(spec)
        self.name = identity.name
        self.roles = identity.roles
        self.labels = identity.labels
        self.priority = identity.priority
        self.preemptible = identity.preemptible
        self.takes_revocable = identity.takes_revocable

        #: The queues in the last declared demand, and how often instances had joined a queue by then. None: the
        #: demand must be sent, whatever it is.
        self._declared: tuple[tuple[PendingQueue, ...], int] | None = None
        self._will_ask = False
        self._will_declare = False
        self._will_rotate = False
        self._will_check_turn = False
        self._needs_revive = False
        #: The running tasks of which this leader has not told yet. Their hosts may not have registered with it.
        self._doubted: set[TaskId] = set()
        #: While the batch is paced, how much of its launch window it has asked for and not used; otherwise None.
        self._asked_window: int | None = None
        #: The tasks that may have been launched with another time limit than their group has now.
        self._outdated: list[TaskId] = []
        self._has_fixed_ports = any(group.fixed_ports() for group in spec.task)

    @cached_property
    def state(self) -> BatchState:
        """The batch's state. It is made on first use, since a client that only submits a batch needs none."""
        return self._make_state({})

    def _make_state(self, kept: Mapping[str, bytes]) -> BatchState:
        return BatchState(self.spec, kept)

    def info(self) -> FrameworkInfo:
        return with_nice(super().info(), self.spec.nice)

    def on_registered(self, framework_id: FrameworkId) -> None:
        self.state.framework_id = framework_id
        self._send_time_limits()
        self._declared = None
        self._doubted = set(self.state.running)
        for task_id in self.state.running:  # its host may have returned unheard; the reconciliation tells
            self.state.take_back(task_id)
        self._proceed()

    def on_disconnected(self) -> None:
        """The next leader gets the last demand at once, which must name the tasks that it may not know of."""
        self._doubted = set(self.state.running)
        self._declared = None
        self._declare_demand()

    def on_timer(self, name: str) -> None:
        if name == DECLARE:
            self._declare_demand()
            return
        if name == CHECKPOINTS:
            self._ask_about_checkpoints()
            return
        if name == LIMITS:
            self._send_time_limits()
            return
        if name == ROTATE:
            self._will_rotate = False
            self.state.pending.rotate()
            self._declared = None
            self._declare_demand()
            return
        if name == TURN:
            self._will_check_turn = False
            if self.state.waiting() and self.state.pending.takes_turns():
                self.query("queue", {"framework_id": self.framework_id}, TURN)
                self._check_turn_later()
            return
        if name == PACED:
            self._asked_window = None
            self._declared = None
            self._declare_demand()
            return
        if name.startswith(PATIENCE):
            self._end_wait(TaskId(name.removeprefix(PATIENCE)))
            return

        task_id = TaskId(name.removeprefix(RECONCILE))
        if task_id in self.state.running:
            self._reconcile_again(task_id)

    # -- offers -----------------------------------------------------------------------------------------------------

    def on_offers(self, offers: Sequence[Offer]) -> None:
        if self._has_fixed_ports:
            offers = list(map(with_unlisted_ports, offers))
        self.state.now_s = self.now_s
        self._launch(offers)
        self._proceed()

    def _launch(self, offers: Sequence[Offer]) -> None:
        waiting = self.state.waiting()
        if waiting and waiting[0].head.spec.gang:
            self._launch_gang(waiting[0].head, offers)
        else:
            self._launch_instances(offers)

    def _launch_instances(self, offers: Sequence[Offer]) -> None:
        window = self.state.launch_window()
        surplus = []
        for offer in offers:
            if not self.state.launch_window():
                surplus.append(offer)
                continue

            tasks = self.state.place(offer)
            self._persist_changes()
            if not tasks:
                self.decline(offer, why=self.state.refusal(offer))
                continue

            if self.state.departs_from_offer:
                self._declared = None

            ((_, operations),) = self._prepare_launches([(offer, self.state.operations(tasks))])
            self.accept(offer, operations=operations, refuse_s=0 if self.state.cut_short else DEFAULT_REFUSE_S)
            self.state.observer.tasks_launched(tasks, offer)

        self._pace(launched=window - self.state.launch_window())
        if surplus:
            self._declared = None
            self._declare_demand()  # first, or the same offers would come again
            self.decline(surplus, refuse_s=0)

    def _pace(self, launched: int) -> None:
        if self._asked_window is not None:
            self._asked_window = max(0, self._asked_window - launched)
        if 2 * self.state.launch_window() > MAX_UNCONFIRMED:
            return

        self.set_timer(PACED, PACED_S)
        if self._asked_window is None:
            self._asked_window = 0
            self._declared = None

    def _launch_gang(self, group: BatchGroup, offers: Sequence[Offer]) -> None:
        usable = {offer.agent_id: offer for offer in offers}  # a gang takes one offer of each agent
        counts = {offer.offer_id: sum(self.state.shares(offer).values()) for offer in usable.values()}
        if sum(counts.values()) < group.launchable():
            # Only an offer that no rank can use gets a filter, so that the next search leaves out no other agent.
            for offer in offers:
                is_useless = not group.fill(offer.resources, 1)[0]
                why = group.refusal(offer) or ("an instance does not fit" if is_useless else "")
                self.decline(offer, DEFAULT_REFUSE_S if why else 0, why)
            return

        if group.away:  # there is capacity for the ranks that are away, so the gang starts over
            self._give_up_away(group, next(iter(group.away)))
            self._launch(offers)
            return

        group.ready = deque(sorted(group.ready))  # ranks follow the order of the launch
        if group.spec.checkpoint:
            host_count = sum(map(bool, counts.values()))
            group.gang_checkpoint = self.state.next_checkpoint(group, 0, host_count)
        placed = [(offer, self.state.place(offer) if offer.offer_id in counts else []) for offer in offers]
        self.decline(offer for offer, tasks in placed if not tasks)

        size_bytes = sum(task_bytes(task) for _, tasks in placed for task in tasks)
        if group.ready or size_bytes > self.max_gang_bytes:
            self.state.abandon(f"failed: the gang {group.spec.name} is too large for one message; shorten its command")
        if self.state.outcome:
            return

        self._persist_changes()
        parts = self._prepare_launches([(offer, launches(tasks)) for offer, tasks in placed if tasks])
        self.accept_gang(parts, start_timeout_s=group.start_timeout_s)
        for offer, tasks in placed:
            self.state.observer.tasks_launched(tasks, offer)

    def _prepare_launches(self, parts: Sequence[tuple[Offer, list[Launch]]]) -> Sequence[tuple[Offer, list[Launch]]]:
        """Return what to launch on each offer, of a gang or else of one. A subclass may add variables."""
        return parts

    def _check_turn_later(self) -> None:
        if not self._will_check_turn:
            self._will_check_turn = True
            self.set_timer(TURN, TURN_POLL_S)

    def _declare_demand(self) -> None:
        """Declare the demand when it has grown, and suppress offers when there is none. (Launches are deducted from the
        declared demand, so an instance that must run again has to be declared again.)"""
        self._will_declare = False
        waiting = self.state.waiting()
        window = self.state.launch_window()
        is_paced = self._asked_window is not None and not any(queue.head.spec.gang for queue in waiting)
        if is_paced and not window:
            waiting = ()

        arrivals = self.state.opened + self.state.returned if waiting else 0
        has_opened = is_paced and bool(waiting) and window - (self._asked_window or 0) >= MIN_WINDOW
        if (waiting, arrivals) == self._declared and not has_opened:
            return
        self._declared = (waiting, arrivals)
        if self.state.pending.has_unserved() and not self._will_rotate:
            self._will_rotate = True
            self.set_timer(ROTATE, ROTATE_S)
        if waiting and self.state.pending.takes_turns():
            self._check_turn_later()

        if not waiting:
            self.suppress()
            self._needs_revive = True
            return

        demands = self._demands_of(waiting)
        if is_paced:
            self._asked_window = window
            demands = [_at_most(demand, window) for demand in demands]
        self.request_demand(demands)
        if self._needs_revive:
            self.revive()
            self._needs_revive = False

    def _demands_of(self, waiting: Sequence[PendingQueue]) -> list[Demand]:
        return with_constraints((self._demand_of(queue), queue.head.constraints) for queue in waiting)

    def _demand_of(self, queue: PendingQueue) -> Demand:
        demand = replace(queue.head.demand(Role(self.roles[0]), queue.count), key=queue.name)
        if not (demand.group and queue.head.has_relations):
            return demand

        running = self._doubted & self.state.running.keys()
        unseen = tuple(sorted(task_id for task_id in running if is_in_group(task_id, demand.group)))
        return replace(demand, ignored_tasks=unseen, absent_peers=tuple(map(self.state.agent_of, unseen)))

    # -- updates ----------------------------------------------------------------------------------------------------

    def on_update(self, status: Status) -> None:
        if is_sidecar(status.task_id):
            return
        if status.task_id in self._doubted:
            self._doubted.remove(status.task_id)
            if any(queue.head.has_relations for queue in self.state.waiting()):
                self._declared = None
        if status.task_id in self.state.running and status.state is not TaskState.UNREACHABLE:
            self._take_back(status.task_id)
            if self._is_inconclusive(status):
                self.set_timer(RECONCILE + status.task_id, RECONCILE_AGAIN_S)
                self._proceed()
                return

        was_away = self.state.is_away(status.task_id)
        is_current = self.state.apply_status(status)
        self._persist_changes()
        if not is_current and status.agent_id and must_be_killed(status.state):  # it was replaced while it was away
            self.kill(status.task_id, status.agent_id)
        elif not was_away and self.state.is_away(status.task_id):
            self._limit_wait(status)
        elif is_current and status.state is TaskState.KILLING and status.killed_by:
            self._stop_other_ranks(status.task_id)
        self._proceed()

    def _stop_other_ranks(self, task_id: TaskId) -> None:
        """Signal the rest of a gang while its evicted rank still lives, so that all can save a checkpoint together."""
        state = self.state
        group = state.group_of(task_id)
        if group.spec.gang and task_id not in state.killed:
            ranks = (other for other in state.running if other != task_id and state.group_of(other) is group)
            for rank in [rank for rank in ranks if rank not in state.killed and not state.is_away(rank)]:
                self._driving().kill(rank, state.agent_of(rank), WARN_FIRST, OperationId(""))
                state.note_kill(rank)

    def _take_back(self, task_id: TaskId) -> None:
        """Go on with an attempt whose host has returned."""
        if not self.state.take_back(task_id):
            return

        self._declared = None  # the demand has shrunk
        group = self.state.group_of(task_id)
        is_first_back = group.spec.gang and group.running == len(group.away) + 1
        if is_first_back and group.away:  # from now on this rank holds its capacity, and the other hosts may follow
            for status in group.away.values():
                self.set_timer(PATIENCE + status.task_id, LATE_RANKS_S)

    def _limit_wait(self, status: Status) -> None:
        """Bound the wait for an attempt that is away, unless the wait costs nothing."""
        _, index = self.state.running[status.task_id]
        group = self.state.group_of(status.task_id)
        wait_s = status.patience_ms / 1_000
        if group.spec.gang and status.reason is Reason.RECONCILIATION and not status.killed_by:
            wait_s = max(wait_s, LATE_RANKS_S)  # the ranks that run may have returned only just now
        if self.state.is_waiting_costly(group, index):
            self.set_timer(PATIENCE + status.task_id, wait_s)

    def _end_wait(self, task_id: TaskId) -> None:
        if task_id not in self.state.running:
            return

        _, index = self.state.running[task_id]
        group = self.state.group_of(task_id)
        # Without a leader, the host's return would go unheard. The next reconciliation sets the timer again.
        if self.connected and index in group.away and self.state.is_waiting_costly(group, index):
            self._give_up_away(group, index)
            self._proceed()

    def _give_up_away(self, group: BatchGroup, index: int) -> None:
        self.state.give_up_away(group, index)
        self._persist_changes()
        self._declared = None
        self._needs_revive = True  # what is declined while a gang ends must be offered again when it is ready

    def kill(
        self, task_id: str, agent_id: str | None = None, grace_s: float | None = None, operation_id: str = ""
    ) -> None:
        super().kill(task_id, agent_id, grace_s, operation_id)
        self.state.note_kill(TaskId(task_id))

    def _is_inconclusive(self, status: Status) -> bool:
        """Whether to disregard an end. In a reconciliation that reports no cause, a lost host looks like a failure, and
        the news of an agent's return has no details. The agent's own update follows, or else the agent is given up.
        """
        if status.reason is Reason.AGENT_REREGISTERED:
            return is_terminal(status.state)
        return status.reason is Reason.RECONCILIATION and status.state in (TaskState.FAILED, TaskState.KILLED)

    def _reconcile_again(self, task_id: TaskId) -> None:
        self.reconcile({task_id: self.state.agent_of(task_id)})

    def _proceed(self) -> None:
        """Act on what an event has changed in the state."""
        if self._is_done():
            self._finish()
            return

        for task_id in self.state.unwanted:
            self.kill(task_id, self.state.agent_of(task_id))
        self.state.unwanted.clear()

        if self.state.lineages.has_news or (self.state.lineages.waiting and not self._will_ask):
            self._will_ask = True
            self.set_timer(CHECKPOINTS, 0)
        if not self._will_declare:  # the updates and offers that arrive together share one declaration
            self._will_declare = True
            self.set_timer(DECLARE, 0)

    def _is_done(self) -> bool:
        return bool(self.state.outcome)

    def _finish(self) -> None:
        self.stop(outcome=self.state.outcome)

    def _persist_changes(self) -> None:
        if not self.has_log:
            self.state.instances.discard_changes()  # saves encoding them
        for key, data in self.state.take_changes():
            if self.has_log:
                self.persist(key, data)

    # -- checkpoints ------------------------------------------------------------------------------------------------

    def _ask_about_checkpoints(self) -> None:
        for query_id, match in checkpoint_waits.next_questions(self.state, self.roles[0]).items():
            self.query(QUERY, match, query_id)
        self._persist_changes()
        self._will_ask = bool(self.state.lineages.waiting)
        if self._will_ask:
            self.set_timer(CHECKPOINTS, CHECKPOINTS_POLL_S)

    def _take_finding(self, result: QueryResult) -> bool:
        """Apply the leader's answer about a checkpoint or a turn. Returns False for the answer to any other query."""
        if result.operation_id == TURN:
            if result.rows:
                self.state.pending.note_wait(json.loads(result.rows[0])["reason"])
                self._proceed()
            return True
        if not result.operation_id.startswith(QUERY_PREFIX):
            return False

        if result.rows:
            checkpoint_waits.apply_finding(self.state, result.operation_id, result.rows[0], self.now_s)
            self._persist_changes()
            self._proceed()
        return True

    # -- operators --------------------------------------------------------------------------------------------------

    def on_instruction(self, instruction: Instruction) -> None:
        try:
            data = self._execute(instructions.decode(instruction.data))
        except (ValueError, RecursionError, InvalidInput, Unavailable) as error:
            reason = "unavailable" if isinstance(error, Unavailable) else "invalid"
            self.answer(instruction, ok=False, reason=reason, text=str(error))
            return

        self._persist_changes()
        self.answer(instruction, data=data)
        self._proceed()

    def _execute(self, request: instructions.AnyInstruction) -> bytes:
        """Carry out an instruction, and return the reply. Repeating one changes nothing. Raises InvalidInput, or
        Unavailable if the client should repeat it.
        """
        match request:
            case instructions.Cancel(task_id, array=""):
                return self._cancel(find_instance(self.state, TaskId(task_id)))
            case instructions.Update():
                self._apply_update(request)
                return b"{}"
            case _:
                raise InvalidInput("a batch takes the instructions cancel with the id of a task, requeue and update")

    def _apply_update(self, update: instructions.Update) -> None:
        spec = changed_spec(self.spec, update.changes())
        spec.check()

        is_reordered = (spec.priority, spec.nice) != (self.priority, self.spec.nice)
        self.spec = spec
        self._declared = None
        for group_spec in spec.task:
            self._change_group(group_spec)

        if update.time_limit is not None:
            self._outdated = list(self.state.running)
            self._send_time_limits()
        if is_reordered:
            self.priority = spec.priority
            self.update_info()

    def _change_group(self, spec: TaskSpec) -> None:
        group = self.state.groups[spec.name]
        group.spec = spec
        group.forget("limit_ms")
        if group.opened and not group.result:
            self.state.pending.update(group)

    def _send_time_limits(self) -> None:
        self._outdated = [task_id for task_id in self._outdated if task_id in self.state.running]
        if self._outdated:
            self.set_time_limits({task_id: self.state.group_of(task_id).limit_ms for task_id in self._outdated})
            self.set_timer(LIMITS, REPEAT_LIMITS_S)

    def _cancel(self, instance: Instance) -> bytes:
        self.state.cancel(instance)

        name, index = instance
        cancelled = f"the gang {name}" if self.state.groups[name].spec.gang else f"{name}.{index}"
        record = self.state.instances.get(instance)
        return json.dumps({"instance": cancelled, "state": record.state if record else "in another attempt"}).encode()


def split_changes(changes: Mapping[str, Any]) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return the changed keys of a batch, and those of each of its groups."""
    of_batch = dict(changes)
    of_groups: dict[str, Any] = {key: of_batch.pop(key) for key in ("time_limit", "max_running") if key in of_batch}
    return of_batch, of_groups


def changed_spec(spec: BatchSpec, changes: Mapping[str, Any]) -> BatchSpec:
    """Return the spec with the changes of `update`, unchecked."""
    if not changes:
        return spec
    of_batch, of_groups = split_changes(changes)
    groups = tuple(replace(group, **of_groups) for group in spec.task)
    return replace(spec, task=groups, **of_batch)


def _at_most(demand: Demand, count: int) -> Demand:
    return demand if demand.gang else replace(demand, count=min(demand.count, count))


def find_instance(state: BatchState, task_id: TaskId) -> Instance:
    """Return the instance of a past, current or future task. Raises InvalidInput."""
    if task_id in state.running:
        return state.running[task_id]

    candidates = [name for name in state.groups if task_id.startswith(name)]
    for name in sorted(candidates, key=len, reverse=True):  # `v1.1.0` is an instance of `v1.1`
        found = re.fullmatch(rf"{re.escape(name)}\.(\d{{1,18}})(\.\d+)?", task_id)
        if found and int(found[1]) in state.groups[name].spec.all_indexes():
            return name, int(found[1])
    raise InvalidInput(f"the batch has no task {task_id!r}; its tasks are called GROUP.INDEX")
