"""Launches a gang: the tasks of several accepts, on several agents, all or none. Each task's environment gets its rank
and the addresses of the others."""

from collections import Counter
from collections.abc import Sequence

from msgspec.structs import replace

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.master_parts.launches import Launches
from mesos_actor.actors.master_parts.state.entries import FrameworkEntry
from mesos_actor.actors.master_parts.state.offer_table import offers_error
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.protocol import environment
from mesos_actor.protocol.ids import host_of
from mesos_actor.protocol.messages.bounds import MAX_GANG_TASKS
from mesos_actor.protocol.messages.scheduler import Accept, AcceptGang
from mesos_actor.protocol.messages.values import Launch, Task
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.task_state import Reason, TaskState

MAX_ADDED_BYTES = 4 << 20
"""The most bytes of address lists that are added to a gang's tasks for one agent, which must fit in a message."""


def with_ranks(accepts: Sequence[Accept], hosts: Sequence[str]) -> list[Accept] | None:
    """Return the accepts with the variables of their command tasks; `hosts` has the address of each accept's agent.
    Ranks follow the order of the tasks, and a task group has one. None: the variables exceed MAX_ADDED_BYTES."""
    members = [[task for launch in accept.operations for task in _members(launch)] for accept in accepts]
    ports = [task.resources.ranges("ports") for local in members for task in local]
    shared = {
        environment.GANG_SIZE: str(len(ports)),
        environment.GANG_HOSTS: ",".join(host for host, local in zip(hosts, members, strict=True) for _ in local),
        **({environment.GANG_PORTS: ",".join(str(port[0][0]) for port in ports)} if all(ports) else {}),
    }
    shared_bytes = sum(map(len, shared.values()))
    ranked = []
    first = 0
    for node_rank, (accept, local) in enumerate(zip(accepts, members, strict=True)):
        if shared_bytes * sum(len(launch.tasks) for launch in accept.operations) > MAX_ADDED_BYTES:
            return None
        ranked.append(_ranked(accept, node_rank, first, shared | {environment.GANG_LOCAL_SIZE: str(len(local))}))
        first += len(local)
    return ranked


def _members(launch: Launch) -> Sequence[Task]:
    """The tasks that have a rank of their own."""
    return launch.tasks[:1] if launch.tasks and launch.tasks[0].group else launch.tasks


def _ranked(accept: Accept, node_rank: int, first_rank: int, shared: dict[str, str]) -> Accept:
    launches = []
    before = 0
    for launch in accept.operations:
        count = len(_members(launch))
        tasks = []
        for at, task in enumerate(launch.tasks):
            local = before + min(at, count - 1)
            own = {environment.GANG_RANK: str(first_rank + local), environment.GANG_LOCAL_RANK: str(local)}
            standard = _standard_names(shared | own, node_rank, has_gpus=task.resources.scalar("gpus") > 0)
            command = task.command and replace(task.command, env=standard | task.command.env | shared | own)
            tasks.append(replace(task, command=command))
        launches.append(replace(launch, tasks=tuple(tasks)))
        before += count
    return replace(accept, operations=tuple(launches))


def _standard_names(env: dict[str, str], node_rank: int, has_gpus: bool) -> dict[str, str]:
    """The variables of torch.distributed's `env://`, and Lightning's NODE_RANK.

    Programs use LOCAL_RANK as the number of their GPU, and a task sees only its own GPUs, so such a rank is told that
    it is alone on its host.
    """
    port = env.get(environment.GANG_PORTS, "").partition(",")[0]
    return {
        "NODE_RANK": env[environment.GANG_RANK] if has_gpus else str(node_rank),
        "RANK": env[environment.GANG_RANK],
        "WORLD_SIZE": env[environment.GANG_SIZE],
        "LOCAL_RANK": "0" if has_gpus else env[environment.GANG_LOCAL_RANK],
        "LOCAL_WORLD_SIZE": "1" if has_gpus else env[environment.GANG_LOCAL_SIZE],
        "MASTER_ADDR": env[environment.GANG_HOSTS].partition(",")[0],
    } | ({"MASTER_PORT": port} if port else {})


class GangLaunches(TermPart):
    """The leader's part that launches a gang, all tasks or none: it validates every accept before it carries out the
    first.
    """

    def __init__(self, tables: TermTables, launches: Launches) -> None:
        super().__init__(tables)
        self.launches = launches

    @handles(AcceptGang, sender=Sender.FRAMEWORK)
    def on_accept_gang(self, ctx: Context, framework: FrameworkEntry, message: AcceptGang) -> None:
        launches = [launch for accept in message.accepts for launch in accept.operations]
        count = max(len(launches), sum(len(launch.tasks) for launch in launches))
        if max(count, sum(len(accept.offer_ids) for accept in message.accepts)) > MAX_GANG_TASKS:
            text = f"A gang has at most {MAX_GANG_TASKS} tasks and offers: split it"
            self.replies.refuse(ctx, framework.address, message, "invalid", text)
            return
        if any(launch.queued_indexes for launch in launches):
            text = "The tasks of a gang start together; unset 'queued_indexes'"
            self.replies.refuse(ctx, framework.address, message, "invalid", text)
            return
        ranked = with_ranks(message.accepts, [self._host_of(accept) for accept in message.accepts])
        if ranked is not None:
            message = replace(message, accepts=tuple(ranked))
        refusal = self._refusal(framework, message, count)
        if refusal is None and ranked is None:
            text = "The gang is invalid: its addresses are too long for so many tasks on one agent; spread or split it"
            refusal = TaskState.ERROR, Reason.TASK_GROUP_INVALID, text
        for accept in message.accepts:
            if refusal is None:
                self.launches.launch_on_offers(ctx, framework, accept, MAX_GANG_TASKS)
            else:
                self.launches.refuse(ctx, framework, accept, *refusal)

    def _host_of(self, accept: Accept) -> str:
        found = self.outstanding.get(accept.offer_ids[0]) if accept.offer_ids else None
        return "" if found is None else host_of(found.offer.agent_address)

    def _refusal(
        self, framework: FrameworkEntry, message: AcceptGang, count: int
    ) -> tuple[TaskState, Reason, str] | None:
        """The state, reason and text with which all tasks are refused; None if all can be launched."""
        agents = []
        for accept in message.accepts:
            if problem := offers_error(accept.offer_ids, framework.framework_id, self.outstanding):
                return TaskState.DROPPED, Reason.INVALID_OFFERS, f"Gang launched with invalid offers: {problem}"
            agents += [found.offer.agent_id for found in [self.outstanding.get(accept.offer_ids[0])] if found]
        if count > self.launches.limits.tasks_left(framework.info.principal):
            text = f"The gang would exceed {self.launches.limits.task_limit_text(framework.info.principal)}"
            return TaskState.DROPPED, Reason.TASK_UNAUTHORIZED, text
        tasks = (task for accept in message.accepts for launch in accept.operations for task in launch.tasks)
        problem = next(
            (f"task '{name}' is in it twice" for name, n in Counter(t.task_id for t in tasks).items() if n > 1), ""
        )
        if any(launch.preceded_by for accept in message.accepts for launch in accept.operations):
            problem = "it changes reservations or volumes; do that in an earlier accept"
        if len(set(agents)) < len(agents):
            problem = "two of its accepts are for one agent; join them"
        if len(framework.tasks) + count > self.settings.max_tasks_per_framework:
            problem = f"it would exceed max_tasks_per_framework ({self.settings.max_tasks_per_framework})"
        for accept in message.accepts:
            problem = problem or self.launches.dry_run_error(framework, accept)
        return (TaskState.ERROR, Reason.TASK_GROUP_INVALID, f"The gang is invalid: {problem}") if problem else None
