"""A batch's wait for handed-on folders: queues the starved instances once the leader has found their folders, and runs
the instances again whose folders are lost.
"""

import hashlib
from collections.abc import Iterator
from itertools import batched

import msgspec

from mesos_actor.features.jobs.batch.attempts import InstanceRecord
from mesos_actor.features.jobs.batch.handed import HANDED_QUERY_PREFIX, path_of
from mesos_actor.features.jobs.batch.records import Instance
from mesos_actor.features.jobs.batch.state import BatchState
from mesos_actor.protocol.durations import exact_text
from mesos_actor.protocol.messages.checkpoints import Shortage

FOLDERS_PER_QUESTION = 100
"""The most folders in one query, whose text is bounded."""
AWAY_WAIT_MS = 300_000
"""How long a folder's host may be away before the folder is made again. That outlasts a reboot."""
LOST_WAIT_MS = 15_000
"""How long no host must have a folder before it is made again. Each agent reports all its parts within that time."""


def next_questions(state: BatchState, role: str) -> dict[str, dict[str, str]]:
    """Return the id and the `match` of each query that is due."""
    handed = state.handed
    handed.has_news = False
    needed = {other for group in state.groups.values() for other in state.needs_of(group, group.starved)}
    handed.doubted = {instance: None for instance in handed.doubted if instance in needed}
    handed.missed = {instance: miss for instance, miss in handed.missed.items() if instance in needed}

    known = (instance for instance in handed.doubted if instance in handed.made)
    questions = {}
    handed.asked = {}
    for instances in batched(known, FOLDERS_PER_QUESTION, strict=False):
        folders = msgspec.json.encode([handed.made[instance] for instance in instances]).decode()
        query_id = f"{HANDED_QUERY_PREFIX}{hashlib.sha256(folders.encode()).hexdigest()[:16]}"
        handed.asked[query_id] = instances
        questions[query_id] = {"framework_id": state.framework_id, "role": role, "folders": folders}
    return questions


def apply_shortage(state: BatchState, query_id: str, row: str, now_s: float) -> None:
    """Act on the leader's answer to one of `next_questions`."""
    handed = state.handed
    missing = msgspec.json.decode(row, type=Shortage).missing
    asked = [instance for instance in handed.asked.pop(query_id, ()) if instance in handed.doubted]
    for instance in asked:
        if finding := missing.get(path_of(instance)):
            since_s, before = handed.missed.get(instance, (now_s, finding))
            handed.missed[instance] = (since_s if finding.is_final <= before.is_final else now_s), finding

    if found := [instance for instance in asked if path_of(instance) not in missing]:
        handed.confirm(found)
        state.feed()


def _wait_ms(state: BatchState, instance: Instance) -> int:
    spec = state.groups[instance[0]].spec
    _, finding = state.handed.missed[instance]
    if finding.is_final:
        return LOST_WAIT_MS
    return spec.checkpoint_wait_ms() if spec.checkpoint else AWAY_WAIT_MS


def _lost(state: BatchState, now_s: float) -> Iterator[Instance]:
    handed = state.handed
    yield from (instance for instance in handed.doubted if instance not in handed.made)
    for instance, (since_s, _) in handed.missed.items():
        if (now_s - since_s) * 1_000 >= _wait_ms(state, instance):
            yield instance


def reopen_lost(state: BatchState, now_s: float) -> bool:
    """Give the instances whose folders are lost the records of a retry. Returns whether there were any. Their groups
    and all that depend on those may have ended, so the state must then be made anew from its records.
    """
    if state.is_paused:
        return False

    lost = {
        (name, rank) for name, index in _lost(state, now_s) for rank in state.groups[name].indexes_sharing_fate(index)
    }
    for instance in sorted(lost):
        done = state.instances[instance]
        retry = InstanceRecord("launched", done.attempt, done.failures, awaits_retry=True, restarts=done.failures + 1)
        state.instances.put(instance, retry)
        state.handed.forget(instance)
    return bool(lost)


def describe_shortage(state: BatchState) -> tuple[int, str]:
    """Return how many handed-on folders cannot be had now, and why the first cannot."""
    for (name, index), (_, finding) in state.handed.missed.items():
        wait = exact_text(_wait_ms(state, (name, index)))
        return len(state.handed.missed), f"{name}.{index} runs again after {wait}, since {finding.problem}"
    return 0, ""
