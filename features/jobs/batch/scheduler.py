"""The built-in batch scheduler: an ordinary framework that runs one `BatchSpec` to its end."""

from __future__ import annotations

import json
import re
from collections import deque
from collections.abc import Mapping, Sequence
from functools import cached_property
from itertools import groupby
from typing import Any

import msgspec
from msgspec.structs import replace

from ....actors.constraints import with_constraints
from ....actors.framework import DEFAULT_REFUSE_S, Framework
from ....protocol.durations import duration_ms
from ....protocol.errors import InvalidInput
from ....protocol.ids import AgentId, FrameworkId, Role, TaskId, id_number, is_sidecar
from ....protocol.message_sizes import MAX_TASKS_BYTES, task_bytes
from ....protocol.messages.clients import QueryResult
from ....protocol.messages.scheduler import Instruction
from ....protocol.messages.values import Launch, Offer, Status, Task
from ....protocol.task_state import must_be_killed
from ..placement import HostPorts
from ..specs.conversion import convert
from ..specs.fields import Duration
from ..specs.jobs import BatchSpec, TaskSpec
from ..specs.sidecars import launches
from ..summary import CANCELLED, is_over
from .attempts import DETAILS_WAIT_S, End, lacks_details
from .order import PendingQueue
from .records import CHANGES
from .state import BatchState

OUTCOME = "outcome"
"""Record key of the batch's outcome, so that a completed batch does not start again when resumed."""

OTHERS = "others"
"""The timer that polls other batches."""
ASK_AGAIN_S = 1.0
START = "start"
LIMITS = "limits"
DECLARE = "declare"
DETAILS = "details/"
REPEAT_LIMITS_S = 10.0
"""The interval at which a changed time limit is sent again to the tasks that were launched before the change."""


class Changes(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """The keys of a submitted batch that can be changed; None: unchanged. The last two apply to all its groups."""

    hold: bool | None = None
    start_at: int | None = None
    priority: int | None = None
    time_limit: Duration | None = None
    max_running: int | None = None


def with_changes(spec: dict[str, Any], kept: Mapping[str, bytes]) -> dict[str, Any]:
    """Return a batch's spec, as parsed TOML or JSON, with the changes in its scheduler's records."""
    changes = json.loads(kept.get(CHANGES, b"{}"))
    of_groups = {key: changes.pop(key) for key in ("time_limit", "max_running") if key in changes}
    return {**spec, **changes, "task": [group | of_groups for group in spec["task"]]}


def _changed(spec: BatchSpec, kept: Mapping[str, bytes]) -> BatchSpec:
    if CHANGES not in kept:
        return spec
    changed = with_changes({"task": [{}]}, kept)
    return replace(spec, **changed | {"task": tuple(replace(group, **changed["task"][0]) for group in spec.task)})


class Batch(Framework):
    """Runs a batch. `state.outcome` is empty until the end, then `finished` or `failed: …`, and the run stops.

    An instance's state is persisted before its launch is sent. So a batch that is restarted with the same state
    directory resumes, and runs no finished instance twice.
    """

    def __init__(self, spec: BatchSpec) -> None:
        self.spec = spec
        self.name = spec.name
        self.roles = (spec.role,)
        self.priority = spec.priority
        self.takes_revocable = any(group.revocable for group in spec.task)
        self.failover_timeout_s = duration_ms(spec.failover_timeout, "failover_timeout") / 1000
        self.labels = {"mesos-actor/kind": "batch"}
        #: The lines in the last declared demand, and how often instances had joined a line by then.
        self.declared: tuple[tuple[PendingQueue, ...], int] = ((), 0)
        self.suppressed = self._will_declare = False
        self.host_ports = HostPorts()
        self.has_fixed_ports = any(group.fixed_ports() for group in spec.task)
        #: Ends that are known only from the master, while the agents' updates are awaited.
        self._undetailed: dict[str, Status] = {}
        #: The tasks that may have been launched with another time limit than their group has now.
        self._outdated: list[TaskId] = []

    @cached_property
    def state(self) -> BatchState:
        """Made from the records at the start. A client that only submits the batch needs none."""
        return self._make_state({})

    def _make_state(self, kept: Mapping[str, bytes]) -> BatchState:
        return BatchState(self.spec, kept)

    # -- what a subclass may watch ----------------------------------------------------------------------------------

    def on_launched(self, tasks: Sequence[Task], offer: Offer) -> None:
        """These tasks were sent to the agent of `offer`."""

    def on_progress(self, status: Status) -> None:
        """Called after the batch has processed this update."""

    def on_outcome(self, outcome: str) -> None:
        """The batch is over; the run stops next."""

    # -- the framework ----------------------------------------------------------------------------------------------

    def on_start(self) -> None:
        self.spec = _changed(self.spec, self.kept)
        self.state = self._make_state(self.kept)
        self.priority = self.spec.priority
        self._outdated = list(self.state.running) if CHANGES in self.kept else []
        self._update_pause()
        if OUTCOME in self.kept:
            self.state.outcome = self.kept[OUTCOME].decode()
        for name, ranks in groupby(self.state.running, lambda task_id: self.state.running[task_id][0]):
            if (group := self.state.groups[name]).spec.gang:
                members = list(ranks)
                if set(group.ends.values()) - {End.FINISHED}:  # the process before may not have killed the others
                    self.state.unwanted += members
                else:
                    self.watch_gang(members, duration_ms(group.spec.start_timeout, name) / 1000)

    def on_registered(self, framework_id: FrameworkId) -> None:
        self.state.framework_id = framework_id
        if self.state.outcome:
            self._finish()
            return
        launched = dict(self.state.launched())
        if launched:
            self.reconcile(launched)
        self.declared = ((), -1)  # equals no demand, so the next one is sent
        self._send_limits()
        self._proceed()
        self._ask_about_others()

    def _update_pause(self) -> None:
        left_s = self.spec.start_at - self.now_s
        self.state.is_paused = self.spec.hold or left_s > 0
        if left_s > 0:
            self.set_timer(START, min(left_s + 0.001, 3_600))

    def _send_limits(self) -> None:
        running = self.state.running
        self._outdated = [task_id for task_id in self._outdated if task_id in running]
        if self._outdated:
            self.set_time_limits({one: self.state.groups[running[one][0]].limit_ms for one in self._outdated})
            self.set_timer(LIMITS, REPEAT_LIMITS_S)

    def _ask_about_others(self) -> None:
        """Poll the outcomes of the batches that this one depends on, which may take days."""
        awaited = self.state.awaited()
        for framework_id in awaited:
            self.query("frameworks", {"framework_id": framework_id}, operation_id=framework_id)
        if awaited:
            self.set_timer(OTHERS, ASK_AGAIN_S)

    def on_timer(self, name: str) -> None:
        if name == DECLARE:
            self._declare()
        elif name == OTHERS:
            self._ask_about_others()
        elif name == LIMITS:
            self._send_limits()
        elif name == START:
            self._update_pause()
            self._proceed()
        elif (status := self._undetailed.pop(name.removeprefix(DETAILS), None)) is not None:
            self._note(status)

    def on_rows(self, result: QueryResult) -> None:
        other = FrameworkId(result.operation_id)
        if other not in self.state.awaited():
            return
        row = json.loads(result.rows[0]) if result.rows else {"state": "removed", "outcome": "not known to the cluster"}
        if is_over(row):
            self.state.note_end(other, row["outcome"] or CANCELLED)
            self._keep()
            self._proceed()

    def on_offers(self, offers: Sequence[Offer]) -> None:
        offers = self.host_ports.usable(offers, self.now_s, self.has_fixed_ports)
        if any(line.head.spec.gang for line in self.state.waiting()):
            self._launch_gang(offers)
        else:
            self._launch(offers)
        self.state.sites.save(self.persist, self.state.launched)
        self._proceed()

    def _launch_gang(self, offers: Sequence[Offer]) -> None:
        group = self.state.waiting()[0].head
        shares = self.state.gang_shares(offers)
        if shares is None:
            for offer in offers:
                why = group.gang_refusal(offer)
                self.decline(offer, DEFAULT_REFUSE_S if why else 0, why)
            return
        group.ready = deque(sorted(group.ready))  # ranks follow the order of the launch
        parts = [(offer, self.state.place(offer, share)) for offer, share in zip(offers, shares, strict=True)]
        self.decline(offer for offer, tasks in parts if not tasks)
        parts = [(offer, tasks) for offer, tasks in parts if tasks]
        if group.ready or sum(task_bytes(task) for _, tasks in parts for task in tasks) > MAX_TASKS_BYTES // 2:
            self.state.abandon(f"failed: the gang {group.spec.name} is too large for one message; shorten its command")
        if self.state.outcome:
            return
        self._keep()
        timeout_s = duration_ms(group.spec.start_timeout, group.spec.name) / 1000
        self.accept_gang(self._prepare([(offer, launches(tasks)) for offer, tasks in parts]), start_timeout_s=timeout_s)
        for offer, tasks in parts:
            self.on_launched(tasks, offer)

    def _launch(self, offers: Sequence[Offer]) -> None:
        for offer, shares in zip(offers, self.state.shares(offers), strict=True):
            tasks = self.state.place(offer, shares)
            self._keep()
            if tasks:
                self.state.note_launch(tasks)
                refuse_s = 0 if self.state.cut_short else DEFAULT_REFUSE_S
                ((_, operations),) = self._prepare([(offer, self.state.operations(tasks))])
                self.accept(offer, operations=operations, refuse_s=refuse_s)
                self.on_launched(tasks, offer)
            else:
                self.decline(offer, why=self.state.refusal(offer))

    def _prepare(self, parts: Sequence[tuple[Offer, list[Launch]]]) -> Sequence[tuple[Offer, list[Launch]]]:
        """Return what to launch on each offer, of a gang or else of one. A subclass may add variables."""
        return parts

    def on_update(self, status: Status) -> None:
        self.host_ports.note(status, self.now_s)
        if is_sidecar(status.task_id):
            return
        if lacks_details(status) and status.task_id in self.state.running:  # a lost host looks like a failure so far
            self._undetailed[status.task_id] = status
            self.set_timer(DETAILS + status.task_id, DETAILS_WAIT_S)
        else:
            self._note(status)

    def _note(self, status: Status) -> None:
        known = self.state.note(status)
        self._keep()
        if known:
            self.on_progress(status)
        elif status.agent_id and must_be_killed(status.state):
            self.kill(status.task_id, status.agent_id)
        self._proceed()

    def _proceed(self) -> None:
        if self.state.outcome:
            self._finish()
            return
        unwanted, self.state.unwanted = self.state.unwanted, []
        for task_id in unwanted:
            self.kill(task_id, self.where(task_id))
        if not self._will_declare:  # the updates and offers that arrive together share one declaration
            self._will_declare = True
            self.set_timer(DECLARE, 0)

    def _declare(self) -> None:
        """Declare the demand when it has grown, and suppress offers when there is none. (Launches are deducted from the
        declared demand, so an instance that must run again has to be declared again.)"""
        self._will_declare = False
        waiting = self.state.waiting()
        wanted = (waiting, self.state.opened + self.state.returned if waiting else 0)
        if wanted == self.declared and self.suppressed == (not waiting):
            return
        self.declared = wanted
        if waiting:
            role = Role(self.spec.role)
            self.request_demand(
                with_constraints((one.head.demand(role, one.count), one.head.constraints) for one in waiting)
            )
            if self.suppressed:
                self.revive()
        else:
            self.suppress()
        self.suppressed = not waiting

    def _finish(self) -> None:
        self.persist(OUTCOME, self.state.outcome.encode())
        self.on_outcome(self.state.outcome)
        self.stop(outcome=self.state.outcome)

    def _keep(self) -> None:
        for key, data in self.state.take_changes():
            self.persist(key, data)

    # -- operators --------------------------------------------------------------------------------------------------

    def on_instruction(self, instruction: Instruction) -> None:
        """Carry out `{"do": "cancel", "task": ID}`, whose reply names the instance, `{"do": "requeue", "tasks": [ID]}`
        or `{"do": "update", …}` with keys of `Changes`. Repeating one changes nothing."""
        try:
            data = self._execute(instruction)
        except (ValueError, RecursionError, InvalidInput) as error:
            self.answer(instruction, ok=False, reason="invalid", text=str(error))
            return
        self._keep()
        self.answer(instruction, data=data)
        self._proceed()

    def _execute(self, instruction: Instruction) -> bytes:
        match json.loads(instruction.data):
            case {"do": "requeue", "tasks": [*task_ids]}:
                for task_id in task_ids:
                    self.state.requeue(TaskId(str(task_id)))
            case {"do": "update", **changes}:
                self._update(convert(changes, Changes))
            case _:
                instance = instance_to_cancel(instruction, self.spec.task, self.state.running)
                self.state.cancel(instance)
                spec = self.state.groups[instance[0]].spec
                return cancel_answer(spec, instance[1], self.state.instances[instance].state)
        return b"{}"

    def _update(self, changes: Changes) -> None:
        record = json.dumps(json.loads(self.kept.get(CHANGES, b"{}")) | msgspec.to_builtins(changes)).encode()
        spec = _changed(self.spec, {CHANGES: record})
        spec.check()
        self.persist(CHANGES, record)
        self.spec = spec
        self.declared = ((), -1)
        for one in spec.task:
            group = self.state.groups[one.name]
            group.spec = one
            group.forget("limit_ms", *["queues"] * bool(one.max_running))
            if group.opened and not group.result:
                self.state.lines.update(group)
        if changes.time_limit is not None:
            self._outdated = list(self.state.running)
            self._send_limits()
        if self.priority != spec.priority:
            self.priority = spec.priority
            self.update_info()
        self._update_pause()

    # -- questions --------------------------------------------------------------------------------------------------

    def pause_reason(self) -> str:
        """Why the batch starts nothing now, if that is its own wish."""
        if self.state.is_paused:
            return "held" if self.spec.hold else "starts later"
        return next((f"waits for job {id_number(other)}" for other in self.state.awaited()), "")

    def where(self, task_id: str) -> AgentId:
        """The agent of a task that is believed to be running; otherwise empty."""
        instance = self.state.running.get(TaskId(task_id))
        return AgentId("") if instance is None else self.state.instances[instance].agent_id


def instance_to_cancel(
    instruction: Instruction, groups: Sequence[TaskSpec], running: Mapping[TaskId, tuple[str, int]] | None = None
) -> tuple[str, int]:
    """Return the group and index of the past, current or future task to cancel. Raises InvalidInput."""
    try:
        wanted = json.loads(instruction.data)
    except ValueError as error:
        raise InvalidInput(str(error)) from None
    if (
        not isinstance(wanted, dict)
        or wanted.get("do") != "cancel"
        or not isinstance(task_id := wanted.get("task"), str)
    ):
        raise InvalidInput(
            "a batch takes the instruction cancel with the id of a task; a submitted one also requeue and update"
        )
    if running and task_id in running:
        return running[TaskId(task_id)]
    candidates = (group for group in groups if task_id.startswith(group.name))
    for group in sorted(candidates, key=lambda one: len(one.name), reverse=True):  # `v1.1.0` is an instance of `v1.1`
        found = re.fullmatch(rf"{re.escape(group.name)}\.(\d{{1,18}})(\.\d+)?", task_id)
        if found and int(found[1]) in group.all_indexes():
            return group.name, int(found[1])
    raise InvalidInput(f"the batch has no task {task_id!r}; its tasks are called GROUP.INDEX")


def cancel_answer(group: TaskSpec, index: int, state: str) -> bytes:
    """Return the answer to `cancel`; `state` is one of InstanceRecord's."""
    return json.dumps(
        {"instance": f"the gang {group.name}" if group.gang else f"{group.name}[{index}]", "state": state}
    ).encode()
