"""The default memory of a task, command or call that requests none: the same share of a host as its cpus are.

The leader knows that share (actors/master_parts/problems/memory_share.py). Whoever creates the work asks, and writes
the result into the work's definition, so the memory of submitted work never changes.
"""

import json
from collections import OrderedDict
from collections.abc import Mapping, Sequence
from itertools import islice
from typing import Any, NamedTuple

from mesos_actor.protocol.messages.clients import Needs, QueryResult
from mesos_actor.protocol.resources.bundle import MILLI
lazy from mesos_actor.actors.built_in_framework import BuiltInFramework
lazy from mesos_actor.features.jobs.specs.jobs import BatchSpec, TaskSpec

MEMORY_SHARE = "memory-share"
"""The name of the query for the default memory. It also begins the query's operation ids, and names the timer that
repeats the query.
"""
RETRY_S = 2.0
"""The pause before an unanswered query for the default memory is repeated."""
FRESH_S = 20.0
"""How long a framework caches the leader's answer about the default memory, since hosts and quotas change."""
MAX_IN_FLIGHT = 32
"""The most queries for the default memory that await their answers at one time."""


class MemoryQuestion(NamedTuple):
    """The inputs from which the default memory of one task is computed."""

    needs: Needs
    """The task with `least_mib`, and all that runs beside the task: its sidecars, or a call's worker."""
    least_mib: int
    """The lower bound of the default. A hundredth of a core still needs memory for a program."""
    limit_mib: int | None = None

    def default_mib(self, rows: Sequence[Mapping[str, Any]]) -> int:
        """Return the task's memory, given the leader's answer to the query MEMORY_SHARE about `needs`."""
        share_mib: int = rows[0]["mem_mib"] if rows else 0

        # What runs beside the task is part of the share, or else a host's last cpu would find no memory.
        spare_milli = share_mib * MILLI - self.needs.resources.scalars().get("mem", 0)
        mem_mib = self.least_mib + max(0, spare_milli // MILLI)
        return mem_mib if self.limit_mib is None else min(mem_mib, self.limit_mib)


def question_of(group: TaskSpec, role: str) -> MemoryQuestion:
    """Return the question for a validated group that was written without `mem`."""
    limit_bytes = group.task_limits(group.name).mem_bytes
    limit_mib = limit_bytes >> 20 if limit_bytes and limit_bytes > 0 else None
    return MemoryQuestion(group.needs(role), int(group.mem), limit_mib)


def questions_of(spec: BatchSpec, data: Mapping[str, Any]) -> dict[str, MemoryQuestion]:
    """Return the question of each group that gets the default, by name. `spec` is the checked form of `data`."""
    return {
        group.name: question_of(group, spec.role)
        for group, table in zip(spec.task, data["task"], strict=True)
        if "mem" not in table and not group.revocable  # borrowed cpus come with no share of their host
    }


def with_memory(data: dict[str, Any], sizes_mib: Mapping[str, int]) -> dict[str, Any]:
    """Return a batch, as parsed TOML or JSON, in which the groups of these names have this memory."""
    tables = []
    for table in data["task"]:
        if table["name"] in sizes_mib:
            table = table | {"mem": sizes_mib[table["name"]]}
        tables.append(table)
    return data | {"task": tables}


class MemoryAnswer(NamedTuple):
    """The default memory of a task, with the time at which the leader reported it."""

    question: MemoryQuestion
    mem_mib: int
    at_s: float


class MemoryDefaults:
    """A framework's cache of default memory sizes, which it fills by querying the leader. The framework calls
    `ask_again` at each registration and for the timer MEMORY_SHARE, and `apply_rows` for results whose ids begin with
    MEMORY_SHARE.
    """

    def __init__(self, framework: BuiltInFramework) -> None:
        self._framework = framework
        #: Oldest first.
        self._answers: OrderedDict[MemoryQuestion, MemoryAnswer] = OrderedDict()
        #: An unanswered question -> its operation id. The first MAX_IN_FLIGHT have been sent.
        self._open: OrderedDict[MemoryQuestion, str] = OrderedDict()
        self._asked = 0

    def look_up_mib(self, question: MemoryQuestion) -> int | None:
        """Return the default memory if a fresh answer is cached. Otherwise ask the leader, and return None."""
        stale_before_s = self._framework.now_s - FRESH_S
        while self._answers and next(iter(self._answers.values())).at_s < stale_before_s:
            self._answers.popitem(last=False)
        if question in self._answers:
            return self._answers[question].mem_mib

        if question not in self._open:
            if not self._open:
                self._framework.set_timer(MEMORY_SHARE, RETRY_S)
            self._asked += 1
            self._open[question] = f"{MEMORY_SHARE}/{self._asked}"
            if len(self._open) <= MAX_IN_FLIGHT:
                self._send(question)
        return None

    @property
    def is_asking(self) -> bool:
        """Whether a question has no answer yet."""
        return bool(self._open)

    def ask_again(self) -> None:
        """Repeat the unanswered questions, because a query or its answer may be lost."""
        for question in islice(self._open, MAX_IN_FLIGHT):
            self._send(question)
        if self._open:
            self._framework.set_timer(MEMORY_SHARE, RETRY_S)

    def apply_rows(self, result: QueryResult) -> MemoryAnswer | None:
        """Store and return an answer; None if its question was answered before, or the leader has put it off."""
        sent = islice(self._open.items(), MAX_IN_FLIGHT)
        question = next((question for question, operation_id in sent if operation_id == result.operation_id), None)
        if question is None or result.next:
            return None

        del self._open[question]
        for unsent in islice(self._open, MAX_IN_FLIGHT - 1, MAX_IN_FLIGHT):
            self._send(unsent)

        mem_mib = question.default_mib([json.loads(row) for row in result.rows])
        self._answers[question] = MemoryAnswer(question, mem_mib, self._framework.now_s)
        return self._answers[question]

    def _send(self, question: MemoryQuestion) -> None:
        self._framework.query(MEMORY_SHARE, question.needs.match(), self._open[question])
