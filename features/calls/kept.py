"""The scheduler's record of the values that `keep` has left on the workers. Pure. The rules:

1. A worker that has made or fetched a kept part is a **holder**, until the program drops the part's last handle.
2. A call is launched with one holder for each of its kept parts, preferably on the host that has most of its bytes.
3. A part without a holder is **lost**. Its **lineage** is the call that has made it, and that call's lineage in turn.
   With `retries`, the call runs again. A part's name then includes a checksum, so other bytes are never taken for it.
4. A worker exits only when other holders have all its parts. A worker that must leave has its parts copied first.

The scheduler's own calls, which recompute or copy, have negative numbers.
"""

import itertools
import weakref
from collections import OrderedDict, defaultdict, deque
from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple, Protocol

import msgspec

from mesos_actor.actors.built_in_framework import BuiltInFramework
from mesos_actor.features.calls import wire
from mesos_actor.features.calls.content import CallContent
from mesos_actor.features.calls.peers import Unfetched
from mesos_actor.features.calls.state import Call, Submitter, Worker
from mesos_actor.features.workers.values import (
    MAX_VALUE_BYTES,
    Block,
    Handle,
    Holder,
    Manifest,
    Parcel,
    Part,
    Poll,
    Released,
    size_of,
)
from mesos_actor.protocol.ids import AgentId

LOOK_AHEAD = 16
"""The most waiting calls that are compared for an offered host. The first of them is passed over at most as often."""
MAX_LINEAGE_CALLS = 100
"""Limit on the length of one chain of calls that is remembered for computing a lost value again."""
MAX_LINEAGE_BYTES = 1 << 30
"""Limit on the arguments of one chain of calls that is remembered for computing a lost value again."""
MAX_COPIED_PARTS = 1_000
"""The most parts that one call copies from a leaving worker."""
MAX_RELEASED_PARTS = 1_000
"""The most parts that one message tells a holder to delete."""
COPY_AGAIN_S = 30.0
"""After this time, a copy that has failed or has found no host is planned anew."""
SILENT_TICKS = 30
"""The ticks (15 s) without a poll after which nothing relies on a holder. A holder asks every two seconds which parts
to keep.
"""
LOST_TICKS = 600
"""The ticks (five minutes) without a poll after which a holder's parts count as lost."""

LOST = "an argument that `keep` had left on the cluster is lost with its worker"
FOREIGN = "an argument is a handle of another executor's `keep`; such a handle works only with its own executor"


class Dropped(NamedTuple):
    """An event posted to the scheduler of calls: the program has dropped the last handle of some kept parts."""


class _Lineage(msgspec.Struct, eq=False):
    """A call that has made kept parts. It keeps the lineage of its kept arguments alive, but not their bytes."""

    parts: frozenset[Part]
    problem: str
    """Why the call cannot run again; empty if it can."""
    content: CallContent | None = None
    inputs: dict[Part, _Lineage] = {}
    depth: int = 0
    size_bytes: int = 0
    losses: int = 0
    #: While the call runs again: the numbers of the calls that wait for it.
    waiters: list[int] | None = None


class _KeptBlock(Block, eq=False):
    lineage: _Lineage


class Scheduler(Protocol):
    """The interface of the scheduler of calls that `KeptValues` uses; `CallableFramework` implements it."""

    waiting: OrderedDict[int, Call]
    launched: dict[str, Call]
    submitter: Submitter
    retries: int

    def settle(self, number: int, result: Sequence[bytes], error: str, /) -> None: ...
    def requeue(self, call: Call) -> None: ...


class KeptValues:
    """The table of the values that one executor's `keep` has left on workers: their holders, and the lineage for
    computing them again.
    """

    def __init__(self, framework: BuiltInFramework, scheduler: Scheduler) -> None:
        self.blocked: dict[int, Call] = {}
        """The calls that wait until a lost part has been computed again."""
        self._framework = framework
        self._scheduler = scheduler
        self._blocks: weakref.WeakValueDictionary[bytes, _KeptBlock] = weakref.WeakValueDictionary()
        #: For each part that has had a holder: its holders, the newest last. Some may have exited.
        self._holders: dict[Part, list[Worker]] = {}
        #: Filled by finalizers, in any thread.
        self._dropped: deque[Part] = deque()
        self._numbers = itertools.count(-1, -1)
        self._recomputed: dict[int, _Lineage] = {}
        self._copied_from: dict[int, Worker] = {}

    # -- holders ------------------------------------------------------------------------------------------------------

    def _holders_of(self, part: Part) -> list[Worker]:
        return [worker for worker in self._holders.get(part, ()) if worker.can_serve_parts(LOST_TICKS)]

    def add_holder(self, worker: Worker, parts: Iterable[Part]) -> None:
        """Record that a worker has pinned these parts."""
        if worker.reader is None:
            return

        worker.silent_ticks = 0
        for part in parts:
            if part not in worker.kept:
                worker.kept.add(part)
                self._holders[part] = [*(other for other in self._holders.get(part, ()) if not other.is_gone), worker]

    def _block_of(self, part: Part, lineage: _Lineage) -> _KeptBlock:
        block = self._blocks.get(part.digest)
        if block is None:
            block = self._blocks[part.digest] = _KeptBlock(part, b"", lineage)
            weakref.finalize(block, self._note_drop, part).atexit = False
        return block

    def _note_drop(self, part: Part) -> None:
        self._dropped.append(part)
        if len(self._dropped) % MAX_RELEASED_PARTS == 1:  # the next tick makes up for a race between threads
            self._framework.post_beyond_limit(Dropped())

    def release_dropped(self) -> None:
        """Have the holders delete the parts that the program has dropped. Their polls make up for a lost message."""
        digests: dict[Worker, list[bytes]] = defaultdict(list)
        for _ in range(min(len(self._dropped), MAX_RELEASED_PARTS)):
            part = self._dropped.popleft()
            for worker in () if part.digest in self._blocks else self._holders.pop(part, ()):
                worker.kept.discard(part)
                digests[worker].append(part.digest)

        for worker, released in digests.items():
            data = wire.PARTS + msgspec.msgpack.encode(Released(tuple(released)))
            self._framework.message(worker.agent_id, worker.info.executor_id, data)

    def without_kept(self, worker: Worker | None, poll: Poll) -> Poll:
        """Note a worker's poll, and return the part of it that is not about values that are kept or being made."""
        if worker is not None:
            worker.silent_ticks = 0
        makers = [call.content.keeping for call in self._scheduler.launched.values() if call.content.keeping]
        seeds = tuple(keeping.seed for keeping in makers)
        return Poll(
            tuple(digest for digest in poll.digests if not (digest in self._blocks or digest.startswith(seeds)))
        )

    # -- launches -----------------------------------------------------------------------------------------------------

    def bytes_on(self, agent_id: AgentId, call: Call) -> int:
        """Return how much of the call's kept arguments is on that host."""
        parts = call.content.kept
        near = (part for part in parts if any(worker.agent_id == agent_id for worker in self._holders_of(part)))
        return size_of(near)

    def choose_call(self, agent_id: AgentId, others: Collection[AgentId]) -> Call | None:
        """Return the waiting call that suits an offered host. None: the offered hosts `others` suit all better."""
        waiting = self._scheduler.waiting
        first = next(iter(waiting.values()))
        if not first.content.kept or first.number < 0 or first.passed_over >= LOOK_AHEAD:
            return first

        def gain_bytes(call: Call) -> int:
            hosts = {worker.agent_id for part in call.content.kept for worker in self._holders_of(part)}
            elsewhere = (self.bytes_on(host, call) for host in hosts if host in others)
            return self.bytes_on(agent_id, call) - max(elsewhere, default=0)

        nearest = itertools.islice(waiting.values(), LOOK_AHEAD)
        alike = (call for call in nearest if call.content.modules_name == first.content.modules_name)
        best = max((call for call in alike if not self._find_lost(call)), key=gain_bytes, default=first)
        is_left_to_others = len(waiting) <= len(others) and gain_bytes(best) < 0
        first.passed_over += is_left_to_others or best is not first
        return None if is_left_to_others else best

    def data_of(self, call: Call) -> bytes:
        """Choose the holders from which the call's worker reads, and return the data of the call's task."""
        if not call.content.kept:
            return call.content.data

        parts: dict[Worker, list[Part]] = defaultdict(list)
        for part in call.content.kept:
            newest_first = reversed(self._holders_of(part))
            parts[min(newest_first, key=lambda worker: (_is_in_doubt(worker, call), worker.is_leaving))].append(part)
        call.sources = tuple(parts)

        readers = ((worker.reader, tuple(held)) for worker, held in parts.items() if worker.reader)
        holders = tuple(Holder(reader.endpoint, reader.key, reader.reader_secret, held) for reader, held in readers)
        return call.content.encode(holders=holders)

    # -- results ------------------------------------------------------------------------------------------------------

    def on_kept(self, call: Call, worker: Worker, kept: wire.Kept) -> None:
        """Settle a call whose worker has kept its values, or has copied its parts."""
        worker.reader = kept.address
        self.add_holder(worker, call.content.kept)
        made = [part for value in kept.values for part in value.manifest.parts]
        lineage = self._recomputed.get(call.number) or self._lineage_of(call.content, frozenset(made))
        blocks = {part: self._block_of(part, lineage) for part in made}
        self.add_holder(worker, made)

        if call.number < 0:
            is_same = lineage.parts == blocks.keys()
            self.on_own_call_ended(call.number, "" if is_same else "it has returned another value the second time")
            return

        handles = []
        for value in kept.values:
            own_blocks = tuple(blocks[part] for part in value.manifest.parts)
            handles.append(Handle(Parcel(value.manifest, own_blocks, value.needs_credential, value.names)))
        self._scheduler.submitter.settle_with(call.number, handles if kept.is_list else handles[0], None)

    def on_unfetched(self, call: Call, unfetched: Unfetched) -> None:
        """Note that a call's worker has not got its parts from one of the holders."""
        for worker in call.sources:
            if worker.reader is None or worker.reader.key != unfetched.key:
                continue
            call.unanswered += (worker,)
            for part in worker.kept.intersection(call.content.kept) if unfetched.is_missing else ():
                worker.kept.remove(part)
                self._holders[part] = [other for other in self._holders[part] if other is not worker]

    def describe_unfetched(self, call: Call) -> str:
        """Return the error of a call whose holders have stayed silent."""
        holder = call.unanswered[-1]
        problems = (self._problem_of(part) for part in call.content.kept if holder in self._holders.get(part, ()))
        silent = (
            f"an argument that `keep` had left on agent {holder.agent_id} cannot be read: that host is lost, or a "
            "firewall is in the way (see `lane_ports`)"
        )
        return "; ".join(filter(None, (silent, next(filter(None, problems), ""))))

    def _lineage_of(self, content: CallContent, parts: frozenset[Part]) -> _Lineage:
        if not self._scheduler.retries:
            return _Lineage(parts, "with retries=, the value would be computed again")

        inputs = {part: self._blocks[part.digest].lineage for part in content.kept}
        blocks = tuple(block for block in content.parcel.blocks if not block.is_kept)
        earlier = [lineage.content.parts for lineage in inputs.values() if lineage.content is not None]
        new_bytes = sum(block.part.size_bytes for block in blocks if not any(block.part in known for known in earlier))
        size_bytes = content.size_bytes + new_bytes + max((other.size_bytes for other in inputs.values()), default=0)
        depth = 1 + max((other.depth for other in inputs.values()), default=0)
        if depth > MAX_LINEAGE_CALLS or size_bytes > MAX_LINEAGE_BYTES:
            limits = f"{MAX_LINEAGE_CALLS} calls or {MAX_LINEAGE_BYTES >> 30} GiB of arguments"
            return _Lineage(parts, f"the value comes from a chain of more than {limits}, which is not remembered")
        return _Lineage(parts, "", content.with_blocks(blocks), inputs, depth, size_bytes)

    # -- lost parts ---------------------------------------------------------------------------------------------------

    def _find_lost(self, call: Call) -> list[Part]:
        """A holder in doubt is still tried if the part cannot be computed again."""
        lost = []
        for part in call.content.kept:
            holders = self._holders_of(part)
            is_in_doubt = all(_is_in_doubt(worker, call) for worker in holders)
            if not holders or (is_in_doubt and not self._problem_of(part)):
                lost.append(part)
        return lost

    def _problem_of(self, part: Part) -> str:
        """Why a part cannot be computed again."""
        lineage = self._blocks[part.digest].lineage
        is_used_up = part in self._holders and lineage.waiters is None and lineage.losses >= self._scheduler.retries
        return lineage.problem or ("the value was computed again as often as `retries` allows" if is_used_up else "")

    def prepare(self) -> None:
        """While the first waiting call lacks a part: fail the call, or set it aside and queue what makes the part."""
        scheduler = self._scheduler
        while scheduler.waiting and (lost := self._find_lost(call := next(iter(scheduler.waiting.values())))):
            del scheduler.waiting[call.number]
            if call.number in self._copied_from:  # the next copy leaves those parts out
                self.on_own_call_ended(call.number, "")
            elif not all(part.digest in self._blocks for part in lost):
                self._fail(call, FOREIGN)
            elif problem := next(filter(None, map(self._problem_of, lost)), ""):
                if call.number in self._recomputed:
                    self._end_recomputation(call.number, problem)
                else:
                    self._fail(call, f"{LOST}; {problem}")
            else:
                self.blocked[call.number] = call
                waiters = [self._recompute(part) for part in lost]
                waiters[0].append(call.number)

    def _fail(self, call: Call, error: str) -> None:
        is_cancelled = call.number >= 0 and not self._scheduler.submitter.claim(call.number, call.task_id)
        if not is_cancelled:
            self._scheduler.settle(call.number, (), error)

    def _recompute(self, part: Part) -> list[int]:
        """Queue the call that has made a part, unless that runs already. Returns the list of its waiters."""
        lineage = self._blocks[part.digest].lineage
        if lineage.waiters is not None:
            return lineage.waiters

        assert lineage.content is not None
        waiters: list[int] = []
        lineage.waiters = waiters
        lineage.losses += part in self._holders  # otherwise the program had dropped the part
        inputs = itertools.starmap(self._block_of, lineage.inputs.items())
        call = Call(next(self._numbers), lineage.content.with_blocks((*lineage.content.parcel.blocks, *inputs)))
        self._recomputed[call.number] = lineage
        self._scheduler.waiting[call.number] = call
        self._scheduler.waiting.move_to_end(call.number, last=False)
        return waiters

    def on_own_call_ended(self, number: int, error: str) -> None:
        """Note the end of a call that recomputes or copies, and queue the calls that have waited for it."""
        if source := self._copied_from.pop(number, None):
            source.copy_due_s = self._framework.now_s + (COPY_AGAIN_S if error else 0)
            if error:
                self._scheduler.submitter.tell(f"kept values cannot leave agent {source.agent_id} yet: {error}")
        else:
            self._end_recomputation(number, error and f"the value's call ran again, but {error}")

    def _end_recomputation(self, number: int, problem: str) -> None:
        lineage = self._recomputed.pop(number)
        lineage.problem = problem
        waiters = lineage.waiters or []
        lineage.waiters = None
        for waiter in reversed(waiters):
            if call := self.blocked.pop(waiter, None):
                self._scheduler.requeue(call)

    def withdraw_own_calls(self) -> None:
        """Take the scheduler's own calls out of the queue, and put the calls that wait for them back."""
        waiting = self._scheduler.waiting
        while own := [number for number in waiting if number < 0]:
            for number in own:
                del waiting[number]
                self.on_own_call_ended(number, "")
        for number in [number for number in self.blocked if number >= 0]:
            waiting[number] = self.blocked.pop(number)

    # -- workers that leave -------------------------------------------------------------------------------------------

    def _only_on(self, worker: Worker) -> Iterable[Part]:
        """Yield the worker's parts that no dependable holder has beside it."""
        for part in worker.kept:
            others = (other for other in self._holders_of(part) if other is not worker)
            if not any(other.can_serve_parts(SILENT_TICKS) and not other.is_leaving for other in others):
                yield part

    def needs(self, worker: Worker) -> bool:
        """Whether a worker must stay for the sake of its parts."""
        if not (worker.kept and worker.can_serve_parts(LOST_TICKS)):
            return False
        is_being_read = any(worker in call.sources for call in self._scheduler.launched.values())
        return is_being_read or any(self._only_on(worker))

    def copy_from(self, worker: Worker) -> None:
        """Queue a call that copies parts from a leaving worker, if it has the only copies and no such call exists."""
        if self._framework.now_s < worker.copy_due_s:
            return
        self._withdraw_copy(worker)
        if worker in self._copied_from.values() or not worker.can_serve_parts(SILENT_TICKS):
            return

        blocks = []
        size_bytes = 0
        for part in sorted(self._only_on(worker), key=lambda part: part.digest)[:MAX_COPIED_PARTS]:
            if size_bytes < MAX_VALUE_BYTES and (block := self._blocks.get(part.digest)):
                blocks.append(block)
                size_bytes += part.size_bytes
        if blocks:
            manifest = Manifest(of_handles=tuple(block.part for block in blocks))
            content = CallContent(Parcel(manifest, tuple(blocks)), is_copy=True)
            call = Call(next(self._numbers), content)
            self._copied_from[call.number] = worker
            worker.copy_due_s = self._framework.now_s + COPY_AGAIN_S
            self._scheduler.requeue(call)

    def _withdraw_copy(self, worker: Worker) -> None:
        """Forget a worker's copy that has found no host. It keeps parts alive that the program may have dropped."""
        waiting = self._scheduler.waiting
        for number, source in list(self._copied_from.items()):
            if source is worker and number in waiting and not waiting[number].starts:
                del waiting[number]
                del self._copied_from[number]


def _is_in_doubt(worker: Worker, call: Call) -> bool:
    return worker.silent_ticks >= SILENT_TICKS or worker in call.unanswered
