"""The unfinished tasks of an HTTP framework, which the gateway reconciles on the client's behalf.

A Mesos client reconciles when its stream breaks. Here the stream survives a change of leader, so the client cannot know
that launches, kills and the master's own updates may have been lost. An overloaded link can also drop single messages.
"""

from msgspec.structs import replace

from mesos_actor.features.mesos_api.conversion.translation import LOST_STATES
from mesos_actor.protocol.ids import AgentId, FrameworkId, TaskId
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.bounds import MAX_ID_CHARS, MAX_MANY
from mesos_actor.protocol.messages.scheduler import Kill, Reconcile
from mesos_actor.protocol.messages.values import Status
from mesos_actor.protocol.task_state import TERMINAL, Reason, TaskState

MAX_TASKS = MAX_MANY
"""Limit on tracked tasks: as many as one Reconcile holds. Further tasks are left to the client's own reconciliation."""
SWEEPS_PER_FULL = 40
"""The number of sweeps between two reconciliations of all tasks: ten minutes at one sweep for each heartbeat."""


class LiveTasks:
    """The gateway's table of one framework's unfinished tasks, from the launch or first update of each to its terminal
    update.
    """

    def __init__(self) -> None:
        self._tasks: dict[TaskId, tuple[AgentId, TaskState]] = {}
        self._notices: dict[TaskId, str] = {}
        self._kills: dict[TaskId, Kill] = {}
        #: Tasks for which the gateway's Reconcile is unanswered.
        self._unconfirmed: dict[TaskId, None] = {}
        #: Tasks that the gateway has recently asked about, each with the number of the sweep at that time.
        self._asked: dict[TaskId, int] = {}
        #: Tasks that were unstarted or being killed at the previous sweep.
        self._slow: set[TaskId] = set()
        self._sweeps = 0
        self.client_reconciles = False
        """Whether the client has reconciled all tasks since `doubt` or `sweep`. It then needs the answers."""
        self.refused: set[str] = set()
        """The types of the messages for which the leader had no space since the last `retries`."""

    def add(self, task_id: TaskId, agent_id: AgentId, notice: str = "") -> None:
        """Track a task that is being launched. `notice` is a text for its first update."""
        if len(self._tasks) < MAX_TASKS and len(task_id) + len(agent_id) <= MAX_ID_CHARS:
            self._tasks.setdefault(task_id, (agent_id, TaskState.STAGING))
            if notice:
                self._notices[task_id] = notice

    def with_notice(self, status: Status) -> Status:
        """Return `status`, with the task's notice after its message if no earlier status has carried that."""
        notice = self._notices.pop(status.task_id, "")
        return replace(status, message=f"{status.message}\n{notice}".lstrip()) if notice else status

    def is_staging(self, task_id: TaskId) -> bool:
        """Return whether the task is tracked, and is not known to have started."""
        return task_id in self._tasks and self._tasks[task_id][1] is TaskState.STAGING

    def agent_of(self, task_id: TaskId) -> AgentId:
        """Return the task's agent; empty if the task is not tracked."""
        return self._tasks[task_id][0] if task_id in self._tasks else AgentId("")

    def killed(self, kill: Kill) -> None:
        """Remember a kill until its task ends."""
        if kill.task_id in self._tasks:
            self._kills[kill.task_id] = kill
        else:
            self._asked.pop(kill.task_id, None)  # the master answers such a kill like a Reconcile

    def reconciled(self, task_ids: list[TaskId]) -> None:
        """Record the client's own RECONCILE of these tasks (empty: all), whose answers must reach it."""
        self.client_reconciles |= not task_ids
        for task_id in task_ids:
            self._asked.pop(task_id, None)

    def doubt(self) -> None:
        """Mark all tasks as unconfirmed, because messages may have been lost."""
        self._unconfirmed = dict.fromkeys(self._tasks)
        self.client_reconciles = False

    def sweep(self) -> None:
        """Mark tasks as unconfirmed whose launch or kill has shown no effect since the previous sweep."""
        slow = [
            task_id
            for task_id, (_, state) in self._tasks.items()
            if state is TaskState.STAGING or task_id in self._kills
        ]
        self._unconfirmed |= dict.fromkeys(task_id for task_id in slow if task_id in self._slow)
        self._slow = set(slow)
        self.client_reconciles = False
        self._asked = {task_id: sweep for task_id, sweep in self._asked.items() if sweep == self._sweeps}
        self._sweeps += 1
        if self._sweeps % SWEEPS_PER_FULL == 0:
            self.doubt()

    def retries(self, framework_id: FrameworkId) -> list[Message]:
        """Return the Reconcile and the kills for all unconfirmed tasks; empty if there are none.

        A refusal names no task, so all tasks are reconciled after one. A refused Reconcile becomes an implicit one:
        keeping its list would use the memory that the leader has just denied to this principal.
        """
        implicit = Reconcile.__name__ in self.refused
        if self.refused:
            self._unconfirmed = dict.fromkeys(self._tasks)
            self.client_reconciles |= implicit
            self.refused.clear()
        tasks = tuple((task_id, self._tasks[task_id][0]) for task_id in self._unconfirmed)
        self._asked |= dict.fromkeys(self._unconfirmed, self._sweeps)
        kills = [kill for task_id, kill in self._kills.items() if task_id in self._unconfirmed]
        if implicit:
            return [*kills, Reconcile(framework_id, ())]
        if tasks:
            return [*kills, Reconcile(framework_id, tasks)]
        return []

    def forget(self, task_id: TaskId) -> None:
        """Stop tracking a task that has ended."""
        for table in (self._tasks, self._unconfirmed, self._kills, self._notices):
            table.pop(task_id, None)

    def update(self, status: Status) -> bool:
        """Record a status. Returns False for an answer to the gateway's Reconcile that the client does not need."""
        task_id = status.task_id
        state = status.state
        before = self._tasks[task_id][1] if task_id in self._tasks else TaskState.STAGING
        asked = status.reason is Reason.RECONCILIATION and task_id in self._asked
        if asked and task_id not in self._tasks and state in LOST_STATES:
            return False  # the task's end overtook the answer, and the master has forgotten the task
        if asked and not self.client_reconciles:
            if state not in TERMINAL:
                self._unconfirmed.pop(task_id, None)
            # Agents repeat their own updates; only the master reports that a task is lost, or is back.
            if task_id not in self._tasks or state is before or LOST_STATES.isdisjoint((state, before)):
                return False
        if status.reason in (Reason.TASK_INVALID, Reason.INVALID_OFFERS) and before is not TaskState.STAGING:
            return True  # a second launch with the id of a running task was refused
        self._unconfirmed.pop(task_id, None)
        if state in TERMINAL or state is TaskState.UNKNOWN:
            self.forget(task_id)
        elif task_id in self._tasks or len(self._tasks) < MAX_TASKS:
            self._tasks[task_id] = (status.agent_id, state)
        return True
