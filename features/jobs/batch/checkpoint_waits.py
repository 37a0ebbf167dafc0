"""A batch's wait for checkpoints: queues a parked instance once the leader has found its checkpoint, and ends a wait
that cannot succeed.
"""

import msgspec
from msgspec.structs import replace

from mesos_actor.features.jobs.batch.attempts import REFUSED, InstanceRecord
from mesos_actor.features.jobs.batch.checkpoints import QUERY_PREFIX
from mesos_actor.features.jobs.batch.group import BatchGroup
from mesos_actor.features.jobs.batch.order import OVER
from mesos_actor.features.jobs.batch.records import Instance
from mesos_actor.features.jobs.batch.state import BatchState
from mesos_actor.protocol.durations import exact_text
from mesos_actor.protocol.messages.checkpoints import Finding

MAX_QUESTIONS = 50
"""The most checkpoint queries in one round. The other lineages are queried in the next rounds."""


def next_questions(state: BatchState, role: str) -> dict[str, dict[str, str]]:
    """Return the id and the `match` of each query that is due."""
    questions = {}
    for head in state.lineages.take_turns(MAX_QUESTIONS):
        name, index = head
        if not _is_waiting(state, head):
            state.lineages.stop_waiting(head)
            continue

        checkpoint = msgspec.json.encode(state.next_checkpoint(state.groups[name], index)).decode()
        match = {"framework_id": state.framework_id, "role": role, "checkpoint": checkpoint}
        questions[f"{QUERY_PREFIX}{name}/{index}/{state.lineages[head].number}"] = match
    return questions


def _is_waiting(state: BatchState, head: Instance) -> bool:
    name, index = head
    group = state.groups.get(name)
    if group is None or not group.spec.checkpoint or group.result or group.given_up:
        return False
    if any(rank in group.parked or rank in group.ready for rank in group.indexes_sharing_fate(index)):
        return True

    # Asking also keeps the checkpoint of a rerun that waits for its dependencies.
    if group.opened or index not in group.chosen:
        return False
    record = state.instances.get(head)
    return record is None or record.state not in OVER


def apply_finding(state: BatchState, query_id: str, row: str, now_s: float) -> None:
    """Act on the leader's answer to one of `next_questions`."""
    name, index, number = query_id.removeprefix(QUERY_PREFIX).rsplit("/", 2)
    head = (name, int(index))
    if head not in state.lineages.waiting or state.lineages[head].number != int(number):
        return
    group = state.groups[name]
    if not (group.opened and _is_waiting(state, head)):
        return

    finding = msgspec.json.decode(row, type=Finding)
    missed_s = state.lineages.note_finding(head, finding, now_s)
    for rank in group.indexes_sharing_fate(int(index)):
        _park_or_queue(state, group, rank, finding)

    wait_ms = group.spec.checkpoint_wait_ms()
    if finding.is_final:
        _fail(state, group, int(index), finding.problem)
    elif missed_s * 1_000 >= wait_ms and not state.is_paused:
        _fail(state, group, int(index), f"after {exact_text(wait_ms)}, {finding.problem}")


def _park_or_queue(state: BatchState, group: BatchGroup, index: int, finding: Finding) -> None:
    if finding.problem and index not in group.parked and index in group.ready:
        group.withdraw(index)
        group.parked.add(index)
        state.pending.update(group)
    elif not finding.problem and index in group.parked:
        group.parked.remove(index)
        if finding.agents and not group.spec.gang:
            group.homes[index] = finding.agents
        state.queue(group, index)


def _fail(state: BatchState, group: BatchGroup, index: int, problem: str) -> None:
    """Fail a parked instance, or its gang, whose checkpoint cannot be had. An attempt that is away is given up first.
    Its end parks the instance again, and the next answer ends that.
    """
    indexes = group.indexes_sharing_fate(index)
    away = [rank for rank in indexes if rank in group.away]
    if away:
        state.give_up_away(group, away[0])
    if not group.parked.issuperset(indexes):
        return

    why = f"{REFUSED}{problem}; `submit --again` looks for it again, and with --from-scratch starts without it"
    for rank in indexes:
        group.withdraw(rank)
        last = state.instances.get((group.spec.name, rank)) or InstanceRecord("launched", attempt=0, failures=0)
        failed = replace(InstanceRecord("failed", last.attempt, last.failures + 1), restarts=last.restarts)
        state.conclude((group.spec.name, rank), failed, why)
    state.settle()


def describe_wait(state: BatchState) -> tuple[int, str]:
    """Return how many instances or gangs cannot get their checkpoints now, and why the first cannot."""
    problems = [(head, finding.problem) for head, finding in state.lineages.findings.items() if finding.problem]
    if not problems:
        return 0, ""

    (name, index), problem = problems[0]
    wait = exact_text(state.groups[name].spec.checkpoint_wait_ms())
    return len(problems), f"{name}.{index} waits for up to {wait}: {problem}"
