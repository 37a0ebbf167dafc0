"""The port `results` of a master, which replicates saved results and workdirs. It passes its own master's requests to
all masters, and answers those of the others from its store alone.

An ended task's files never change, so their pieces need no order and no consensus. A piece is saved once a majority has
it, and therefore it is lost if a majority lacks it. A master that was away asks the others for what it lacks, until
it has copied that (catch_up.py).
"""

import sqlite3
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from functools import partial

from msgspec import DecodeError, Struct
from msgspec.structs import replace

from mesos_actor.features.history.shell.port import Database, Retention
from mesos_actor.features.results.shell.catch_up import CatchUp
from mesos_actor.features.results.shell.job_polls import JobPolls, answer_from
from mesos_actor.features.results.shell.store import ResultStore
from mesos_actor.features.results.workdirs import GONE
from mesos_actor.protocol.ids import Address, ContainerId, OperationId, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import NOT_SAVED, FileData, FileList, ReadFile
from mesos_actor.protocol.messages.results import (
    ArchiveAnswer,
    AskArchive,
    AskSavedJobs,
    ChangesListed,
    CollectWorkdirs,
    CopyResults,
    ListChanges,
    PiecesRead,
    ReadPieces,
    ReadWorkdir,
    ResultPiece,
    ResultsSaved,
    SavedJobs,
    SavedSandbox,
    SaveResults,
    SendWorkdir,
)
from mesos_actor.protocol.messages.scheduler import Refused
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.protocol.ownership import LOCAL
from mesos_actor.protocol.ports import Outlet
from mesos_actor.protocol.senders import Sender, may_send
from mesos_actor.protocol.space import UNLIMITED_BYTES
from mesos_actor.protocol.validation.workdirs import WorkdirName

_OF_CATCH_UP = (CopyResults, ListChanges, ChangesListed, ReadPieces, PiecesRead)
ACCEPTS: Mapping[type[Message], Sender] = dict.fromkeys(
    (AskArchive, ArchiveAnswer, CollectWorkdirs, AskSavedJobs, SavedJobs, *_OF_CATCH_UP), Sender.KEY_HOLDER
)
"""The messages that the port accepts, and who may send each."""
MAX_SAVES = 32
"""The most open save requests of all agents. Further ones are dropped, and their senders repeat them."""
MAX_READS = 32
"""The most open read requests of each reader. Further ones are dropped, and their senders repeat them."""
MAX_WORK = 256
"""The most requests that wait for the disk."""
PATIENCE_US = 200_000
"""How long a request that has failed at a majority waits for the other masters."""
EXPIRY_US = 5_000_000
"""The time after which a request that lacks the other masters' answers is forgotten."""
PRUNE_US = 3_600_000_000
"""The interval at which expired results are deleted."""
PRUNE_AGAIN_US = 10_000_000
"""The shortest interval at which they are deleted to make space for a save. Each time visits all old unfetched ones."""
_OWN = Address("")

type Key = tuple[Address, Principal, OperationId]


class _Poll(Struct, eq=False):
    """A request of our master, and the answer of each store so far."""

    reply: Callable[[ArchiveAnswer], None]
    question: AskArchive
    peers: list[Address]
    answers: dict[Address, ArchiveAnswer] = {}
    is_late: bool = False

    @property
    def key(self) -> Key:
        return self.question.client, self.question.principal, self.question.request.operation_id

    @property
    def majority(self) -> int:
        return (len(self.peers) + 1) // 2 + 1

    def result(self) -> ArchiveAnswer | None:
        """The answer for the master; None while further answers could change it."""
        answers = list(self.answers.values())
        found = next((answer for answer in answers if answer.owner is not None), None)
        if found is not None or len(answers) < self.majority:
            return found

        is_final = self.is_late or len(answers) > len(self.peers)
        saves = [answer.answer for answer in answers if isinstance(answer.answer, ResultsSaved)]
        if not saves:
            return max(answers, key=lambda answer: answer.knows_cause) if is_final else None

        reasons = dict(pair for save in saves for pair in save.refused)
        refusals = Counter(name for save in saves for name, _ in save.refused)
        copies = {name: len(saves) - count for name, count in refusals.items()}
        refused = tuple((name, reason) for name, reason in reasons.items() if copies[name] < self.majority)
        if refused and not is_final:
            return None
        return replace(answers[0], answer=replace(saves[0], refused=refused))


class ResultsPort:
    """The master's port that stores results and workdirs on a majority of the masters, and reads them back. The
    arguments are those of `HistoryPort`. The database is opened at its first use. `spare_bytes` returns by how much it
    may grow on its disk, and can raise OSError.
    """

    def __init__(
        self,
        members: Callable[[], tuple[str, Sequence[str]]],
        make_database: Callable[[Outlet], Database],
        retention: Retention,
        spare_bytes: Callable[[], int] = lambda: UNLIMITED_BYTES,
    ) -> None:
        self._spare_bytes = spare_bytes
        self._members = members
        self._make_database = make_database
        self.retention = retention
        self._store: ResultStore | None = None
        self._polls: dict[Key, _Poll] = {}
        self._work = 0
        self._pruned_us = 0
        self._epoch = ""

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet
        self._database = self._make_database(outlet)
        self._job_polls = JobPolls(outlet, self._ask_store_of_jobs)
        self._catch_up = CatchUp(outlet, self._peers, self._run, self._compare, self._copy)
        self._pruning = outlet.call_later(PRUNE_US, self._prune)

    def close(self) -> None:
        self._pruning.cancel()
        self._polls.clear()
        self._job_polls.close()
        self._catch_up.close()
        self._database.close()

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if isinstance(message, Refused):
            return  # our master no longer leads
        if not may_send(ACCEPTS, principal, message):
            self._outlet.log("unexpected_message", "warning", kind=type(message).__name__, sender=sender)
        elif isinstance(message, CollectWorkdirs):
            self._collect(message, is_leader=principal == LOCAL)
        elif isinstance(message, ArchiveAnswer):
            self._count(sender, message)
        elif isinstance(message, AskArchive) and principal == LOCAL:
            self._open_poll(message, partial(self._outlet.send, sender))
        elif isinstance(message, AskArchive):
            self._use_store(message, partial(self._answer_peer, sender))
        elif isinstance(message, SavedJobs):
            self._job_polls.count(sender, message)
        elif isinstance(message, AskSavedJobs) and principal == LOCAL:
            self._job_polls.open(sender, message, self._peers())
        elif isinstance(message, AskSavedJobs):
            self._ask_store_of_jobs(message, partial(self._outlet.send, sender))
        elif isinstance(message, CopyResults):
            self._outlet.send(sender, self._catch_up.progress_of(message.operation_id))
        elif isinstance(message, ListChanges | ReadPieces):
            self._supply(sender, message)
        elif isinstance(message, ChangesListed | PiecesRead):
            self._catch_up.on_answer(sender, message)

    def _answer_peer(self, peer: Address, answer: ArchiveAnswer | None) -> None:
        if answer is not None:
            self._outlet.send(peer, answer)

    # -- asking all masters -------------------------------------------------------------------------------------------

    def _peers(self) -> list[Address]:
        _, others = self._members()
        return [Address(f"tcp://{name}/results") for name in others]

    def _collect(self, request: CollectWorkdirs, is_leader: bool) -> None:
        def catch_up(missing: list[WorkdirName] | str) -> None:
            if isinstance(missing, list) and missing:
                self._catch_up.begin()

        if is_leader:
            for peer in self._peers():
                self._outlet.send(peer, request)
        now_us = self._outlet.now_us()
        self._run(lambda store: store.collect_workdirs(request, now_us, self.retention.max_bytes), catch_up)

    def _open_poll(self, question: AskArchive, reply: Callable[[ArchiveAnswer], None]) -> None:
        poll = _Poll(reply, question, self._peers())
        if poll.key in self._polls or self._is_full_for(question):
            return

        self._polls[poll.key] = poll
        self._outlet.call_later(EXPIRY_US, partial(self._expire, poll.key))
        self._use_store(question, partial(self._ask_peers, poll))

    def _is_full_for(self, question: AskArchive) -> bool:
        others = [poll.question for poll in self._polls.values()]
        if isinstance(question.request, SaveResults):
            return sum(isinstance(other.request, SaveResults) for other in others) >= MAX_SAVES
        return sum(other.principal == question.principal for other in others) >= MAX_READS

    def _ask_peers(self, poll: _Poll, own_answer: ArchiveAnswer | None) -> None:
        if own_answer is not None:
            self._count(_OWN, own_answer)
        if poll.key in self._polls:
            for peer in poll.peers:
                self._outlet.send(peer, poll.question)

    def _count(self, sender: Address, answer: ArchiveAnswer) -> None:
        poll = self._polls.get((answer.client, answer.principal, answer.answer.operation_id))
        if poll is not None and sender in (_OWN, *poll.peers):
            poll.answers[sender] = answer
            self._conclude(poll)
            if poll.key in self._polls and len(poll.answers) == poll.majority:
                self._outlet.call_later(PATIENCE_US, partial(self._stop_waiting, poll))

    def _stop_waiting(self, poll: _Poll) -> None:
        poll.is_late = True
        self._conclude(poll)

    def _expire(self, key: Key) -> None:
        self._polls.pop(key, None)

    def _conclude(self, poll: _Poll) -> None:
        result = poll.result()
        if result is not None and self._polls.pop(poll.key, None) is not None:
            poll.reply(result)

    # -- the own store ------------------------------------------------------------------------------------------------

    def _use_store(self, question: AskArchive, then: Callable[[ArchiveAnswer | None], None]) -> None:
        """Answer a request from this master's store. A read that fails has no answer, because it does not show that the
        piece is missing.
        """

        def done(result: ArchiveAnswer | str | None) -> None:
            self._work -= 1
            request = question.request
            if isinstance(result, ArchiveAnswer):
                then(result)
            elif isinstance(request, SaveResults):
                refused = {piece.container_id: f"a master cannot store the files: {result}" for piece in request.pieces}
                saved = ResultsSaved(request.operation_id, tuple(refused.items()))
                then(ArchiveAnswer(question.client, question.principal, saved))
            elif isinstance(request, SendWorkdir):
                then(_workdir_saved(question, request, f"a master cannot store the files: {result}"))
            else:
                then(None)

        if self._work < MAX_WORK:
            self._work += 1
            self._run(partial(self._answer, question, self._outlet.now_us()), done)

    def _ask_store_of_jobs(self, question: AskSavedJobs, then: Callable[[SavedJobs], None]) -> None:
        """Carry out a request about whole jobs. A store that fails has no answer."""

        now_us = self._outlet.now_us()
        before_us = now_us - self.retention.max_age_us
        self._answer_if_able(lambda store: answer_from(store, question, before_us, now_us), then)
        if question.action == "find-old":  # it comes regularly, and only once all masters can supply copies
            self._catch_up.begin()

    def _answer_if_able[T](self, use: Callable[[ResultStore], T], then: Callable[[T], None]) -> None:
        def done(result: T | str) -> None:
            self._work -= 1
            if not isinstance(result, str):
                then(result)

        if self._work < MAX_WORK:
            self._work += 1
            self._run(use, done)

    def _supply(self, peer: Address, request: ListChanges | ReadPieces) -> None:
        """Answer another master's catch-up."""
        self._epoch = self._epoch or f"{self._outlet.rng.getrandbits(64):x}"

        def answer(store: ResultStore) -> Message:
            if isinstance(request, ReadPieces):
                return store.read_pieces(request)
            after = request.after if request.epoch == self._epoch else 0
            return ChangesListed(request.operation_id, self._epoch, store.list_changes(after))

        self._answer_if_able(answer, partial(self._outlet.send, peer))

    def _compare(self, others: tuple[SavedSandbox, ...], now_us: int, store: ResultStore) -> list[SavedSandbox]:
        return store.compare(others, now_us - self.retention.max_age_us)

    def _copy(self, other: SavedSandbox, pieces: tuple[ResultPiece, ...], store: ResultStore) -> tuple[str]:
        self._database.check_space()
        return (store.copy(other, pieces, self.retention.max_bytes, self._spare_bytes()),)

    def _answer(self, question: AskArchive, now_us: int, store: ResultStore) -> ArchiveAnswer:
        request = question.request
        answer = partial(ArchiveAnswer, question.client, question.principal)
        max_bytes = self.retention.max_bytes
        if isinstance(request, SaveResults):
            if now_us >= self._pruned_us + PRUNE_AGAIN_US:
                self._pruned_us = now_us
                store.prune(now_us - self.retention.max_age_us, now_us)
            self._database.check_space()
            refused = store.save(question.agent_id, request.pieces, now_us, max_bytes, self._spare_bytes())
            return answer(ResultsSaved(request.operation_id, tuple(refused.items())))

        if isinstance(request, SendWorkdir):
            self._database.check_space()
            return _workdir_saved(
                question, request, store.save_workdir(request, now_us, max_bytes, self._spare_bytes())
            )
        if isinstance(request, ReadWorkdir):
            piece = store.read_workdir(request)
            if piece is None:
                return answer(FileData(request.operation_id, 0, 0, error=GONE), workdir=request.workdir)
            return answer(piece, FrameworkInfo(""), request.workdir)

        found = store.find(request)
        if found is not None:
            return answer(*found)
        cause = store.explain_absence(request)
        answer = partial(answer, knows_cause=bool(cause))
        error = cause or NOT_SAVED
        if isinstance(request, ReadFile):
            return answer(FileData(request.operation_id, 0, 0, error=error, problem="not-saved"))
        return answer(FileList(request.operation_id, error=error, problem="not-saved"))

    def _prune(self) -> None:
        self._pruning = self._outlet.call_later(PRUNE_US, self._prune)
        now_us = self._outlet.now_us()
        self._run(lambda store: store.prune(now_us - self.retention.max_age_us, now_us), lambda _result: None)

    def _run[T](self, use: Callable[[ResultStore], T], then: Callable[[T | str], None]) -> None:
        """Use the store on its thread. `then` gets the result, or the text of an error, which is also logged."""

        def work() -> T | str:
            try:
                self._store = self._store or ResultStore(self._database.connect(reading=False))
                return use(self._store)
            except (OSError, sqlite3.Error, DecodeError) as error:
                self._store = None
                return str(error)

        def done(result: T | str) -> None:
            if isinstance(result, str):
                self._outlet.log("results_store_failed", "warning", text=result)
            then(result)

        self._database.run(reading=False, work=work, then=done)


def _workdir_saved(question: AskArchive, request: SendWorkdir, problem: str) -> ArchiveAnswer:
    refused = ((ContainerId(request.workdir), problem),) if problem else ()
    saved = ResultsSaved(request.operation_id, refused)
    return ArchiveAnswer(question.client, question.principal, saved, workdir=request.workdir)
