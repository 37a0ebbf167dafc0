"""The mirror: a gateway's copy of the cluster's state, updated from the leader's changes.

    mirror.question                     the Watch to send to the leader, and to repeat until it is answered
    events = mirror.apply(changes)      applies the response; `question` is then the next Watch

Endpoints read `mirror.state`. During a full resynchronisation the old state is served until the new one is complete.
"""

from copy import copy

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.master_parts.access.visibility import restricted_agent
from mesos_actor.features.gateway.mirroring.mirrored_state import MirroredAgent, MirroredState
from mesos_actor.protocol.access import Access
from mesos_actor.protocol.ids import OperationId
from mesos_actor.protocol.messages.access import HttpSecret
from mesos_actor.protocol.messages.watching import AgentRow, Changes, FrameworkRow, TaskRow, Watch

# -- events, named as in Mesos' `master::Event` ------------------------------------------------------------------------

Transition = tuple[int, str, str, str]
"""One change of a task's state: `(time_us, state, reason, message)`."""


class Restarted(msgspec.Struct, frozen=True):
    """An event of the mirror: it was rebuilt from a full copy of the leader's state, so events may have been missed."""


class TaskAdded(msgspec.Struct, frozen=True):
    """An event of the mirror: a task was launched, or returned with its agent. `history` ends with the task's state at
    that time. Each later transition in `task` follows as a TaskUpdated.
    """

    task: TaskRow
    history: tuple[Transition, ...]


class TaskUpdated(msgspec.Struct, frozen=True):
    """An event of the mirror: a task has made this transition to another state."""

    task: TaskRow
    transition: Transition


class AgentAdded(msgspec.Struct, frozen=True):
    """An event of the mirror: a new or previously unreachable agent registered."""

    agent: AgentRow


class AgentRemoved(msgspec.Struct, frozen=True):
    """An event of the mirror: an agent became `unreachable` or `gone`. Mesos' event stream reports neither."""

    agent: AgentRow


class FrameworkAdded(msgspec.Struct, frozen=True):
    """An event of the mirror: a framework subscribed with this leader for the first time."""

    framework: FrameworkRow


class FrameworkUpdated(msgspec.Struct, frozen=True):
    """An event of the mirror: a framework resubscribed or changed its FrameworkInfo."""

    framework: FrameworkRow


class FrameworkRemoved(msgspec.Struct, frozen=True):
    """An event of the mirror: a framework was removed; its tasks have ended before."""

    framework: FrameworkRow


Event = (
    Restarted
    | TaskAdded
    | TaskUpdated
    | AgentAdded
    | AgentRemoved
    | FrameworkAdded
    | FrameworkUpdated
    | FrameworkRemoved
)


# -- what one principal may see ----------------------------------------------------------------------------------------


def restricted(state: MirroredState, principal: str) -> MirroredState:
    """Return a copy of `state` with all agents, but only the principal's visible frameworks and roles."""
    access = state.access
    view = copy(state)
    view.agents = {}
    view.tasks = {}
    view.executors = {}
    view.offers = {}
    view.census = {}
    view.weights = {role: weight for role, weight in state.weights.items() if access.may_see_role(principal, role)}
    view.quotas = {role: quota for role, quota in state.quotas.items() if access.may_see_role(principal, role)}
    visible = (framework for framework in state.frameworks.values() if access.may_see(principal, framework.row.info))
    view.frameworks = {framework.row.framework_id: framework.copy() for framework in visible}
    for known in state.agents.values():
        row = known.row
        shown = restricted_agent(access, row, principal)
        if len(answers := tuple(answer for answer in row.answers if answer[0] in view.frameworks)) < len(row.answers):
            shown = replace(shown, answers=answers)
        agent = view.agents[row.agent_id] = MirroredAgent(shown)
        if shown is row:
            agent.described = known.described
    for framework in view.frameworks.values():
        view.index_tasks((*framework.tasks.values(), *framework.unreachable.values(), *framework.ended.values()))
        for executor in list(framework.executors.values()):
            view.put_executor(executor)
        for offer in list(framework.offers.values()):
            view.put_offer(offer)
    return view


# -- the mirror --------------------------------------------------------------------------------------------------------

COUNTED_OUT = ("unreachable", "gone")
"""The states in which an agent counts as removed from the cluster."""


class Mirror:
    """A copy of the leader's state. It starts empty and is `whole` after the first full synchronisation.
    `as_client`: it asks only for what its process's key may see."""

    def __init__(self, as_client: bool = False) -> None:
        self._state = MirroredState()
        self.reader: str | None = None
        """The principal whose request is being handled; None between requests."""
        self._view: tuple[str, MirroredState] | None = None
        """The last reader that needed a copy of the state, with that copy."""
        self.whole = False
        """Whether a full synchronisation has completed."""
        self.question = Watch(OperationId("watch-0"), as_client=as_client)
        """The Watch to send to the leader; unchanged until it is answered."""
        self.principal = ""
        """The principal of this process's key, as the leader has told it."""
        self._next: MirroredState | None = None
        """The state being built by a full synchronisation."""
        self._answers = 0

    @property
    def state(self) -> MirroredState:
        """The state as of the latest response, without what `reader` may not see. So no endpoint needs a filter."""
        if self.reader is None or self._state.access.sees_all(self.reader):
            return self._state
        if self._view is None or self._view[0] != self.reader:
            self._view = (self.reader, restricted(self._state, self.reader))
        return self._view[1]

    @property
    def access(self) -> Access:
        return self._state.access

    def http_secrets(self) -> tuple[HttpSecret, ...] | None:
        """Return the registered secrets; None until a leader has answered. A copy that is under way has them first."""
        master = (self._next and self._next.master) or self._state.master
        return None if master is None else master.http_secrets

    def apply(self, changes: Changes) -> list[Event]:
        """Apply a response and return its events in order. A stale response or an incomplete copy yields none."""
        if changes.operation_id != self.question.operation_id:
            return []
        self._answers += 1
        self._view = None
        self.principal = changes.watcher or self.principal
        next_id = OperationId(f"watch-{self._answers}")
        self.question = Watch(next_id, changes.term, changes.position, changes.copied, self.question.as_client)
        if changes.restarted:
            self._next = MirroredState()
        if self._next is None:
            return _apply(self._state, changes)
        _apply(self._next, changes)
        if changes.copied:
            return []
        self._state = self._next
        self._next = None
        self.whole = True
        return [Restarted()]


def _apply(state: MirroredState, changes: Changes) -> list[Event]:
    """Apply updates, then deletions. As in Mesos, a returning agent's event follows those of its tasks."""
    events: list[Event] = []
    returned: list[Event] = []
    removed: list[Event] = []
    if changes.master is not None:
        state.master = changes.master
        state.access.load(changes.master.access)
    for role in changes.roles:
        state.put_role(role)
    for framework in changes.frameworks:
        (removed if framework.unregistered_us else events).extend(_framework(state, framework))
    for agent in changes.agents:
        (returned if agent.agent_id in state.agents else events).extend(_agent(state, agent))
    for task in changes.tasks:
        _task(state, task, events)
    for executor in changes.executors:
        state.put_executor(executor)
    for offer in changes.offers:
        state.put_offer(offer)
    for usage in changes.usage:
        state.put_usage(usage)
    for number in changes.no_tasks:
        state.drop_task(number)
    for offer_id in changes.no_offers:
        state.drop_offer(offer_id)
    for key in changes.no_executors:
        state.drop_executor(key)
    for framework_id in changes.no_frameworks:
        state.drop_framework(framework_id)
    for agent_id in changes.no_agents:
        state.drop_agent(agent_id)
    return [*events, *returned, *removed]


def _framework(state: MirroredState, row: FrameworkRow) -> list[Event]:
    known = state.frameworks.get(row.framework_id)
    before = None if known is None else known.row
    state.put_framework(row)
    if row.unregistered_us:
        return [FrameworkRemoved(row)] if before is not None and not before.unregistered_us else []
    if not row.registered_us:
        return []
    if before is None or not before.registered_us:
        return [FrameworkAdded(row)]
    again = row.reregistered_us != before.reregistered_us or row.info != before.info
    return [FrameworkUpdated(row)] if again else []


def _agent(state: MirroredState, row: AgentRow) -> list[Event]:
    known = state.agents.get(row.agent_id)
    before = None if known is None else known.row
    state.put_agent(row)
    was_there = before is not None and before.registered_us > 0
    if row.registered_us and not was_there:
        return [AgentAdded(row)]
    return [AgentRemoved(row)] if was_there and row.state in COUNTED_OUT else []


def _task(state: MirroredState, row: TaskRow, events: list[Event]) -> None:
    if row.framework_id not in state.frameworks:
        return  # the framework was dropped during the synchronisation
    before = state.tasks.get(row.number)
    state.put_task(row)
    if before is not None:
        known = before.history
        if known[0][:2] == row.history[0][:2]:  # the first step's message follows a fetch, which is no transition
            known = (row.history[0], *known[1:])
        if row.history != known:
            events += [TaskUpdated(row, transition) for transition in _news(known, row.history)]
        return
    agent = state.agents.get(row.agent_id)
    since_us = 0 if agent is None else max(agent.row.registered_us, agent.row.reregistered_us)
    past = 1
    if row.launched_us < since_us:  # the task was reported by a reregistering agent
        while past < len(row.history) and row.history[past][0] <= since_us:
            past += 1
    events.append(TaskAdded(row, row.history[:past]))
    events += [TaskUpdated(row, transition) for transition in row.history[past:]]


def _news(before: tuple[Transition, ...], now: tuple[Transition, ...]) -> tuple[Transition, ...]:
    """Return the transitions of `now` that follow the last one of `before`. Messages are not compared, because they can
    grow. If that transition was evicted, return all later ones by time."""
    last = before[-1]
    for at in range(len(now) - 1, -1, -1):
        if now[at][:3] == last[:3]:
            return now[at + 1 :]
    return tuple(transition for transition in now if transition[0] > last[0])
