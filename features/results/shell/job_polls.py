"""Puts the leader's requests about whole jobs to the stores of all masters, and merges the answers."""

from collections.abc import Callable
from functools import partial

from msgspec import Struct

from mesos_actor.features.results.shell.store import MAX_OLD_JOBS, ResultStore
from mesos_actor.protocol.ids import Address
from mesos_actor.protocol.messages.results import AskSavedJobs, JobResults, SavedJobs
from mesos_actor.protocol.ports import Outlet

MAX_POLLS = 64
"""The most open requests. Further ones are dropped, and their senders repeat them."""
PATIENCE_US = 500_000
"""How long a request that a majority has answered waits for the other masters."""
EXPIRY_US = 60_000_000
"""The time after which a request that lacks a majority's answers is forgotten."""
OWN = Address("")
"""The sender of the answer from this master's store."""

type Key = tuple[str, str, str, bool]


def _key_of(question: AskSavedJobs) -> Key:
    return question.client, question.principal, question.operation_id, question.is_authorized


def answer_from(store: ResultStore, question: AskSavedJobs, old_before_us: int, now_us: int) -> SavedJobs:
    """Carry out a request in one store."""
    if question.action == "find-old":
        return SavedJobs(question, tuple(store.find_old_jobs(old_before_us)))

    jobs = store.find_job(question.framework_id)
    if question.is_authorized and question.action == "delete":
        store.delete_job(question.framework_id, now_us)
    elif question.is_authorized:
        store.mark_fetched(question.framework_id, question.containers)
    return SavedJobs(question, tuple(jobs))


class _Poll(Struct, eq=False):
    question: AskSavedJobs
    leader: Address
    peers: list[Address]
    answers: dict[Address, tuple[JobResults, ...]] = {}


class JobPolls:
    """The open requests about whole jobs of one master's port `results`."""

    def __init__(self, outlet: Outlet, ask_own_store: Callable[[AskSavedJobs, Callable[[SavedJobs], None]], None]):
        self._outlet = outlet
        self._ask_own_store = ask_own_store
        self._polls: dict[Key, _Poll] = {}

    def close(self) -> None:
        self._polls.clear()

    def open(self, leader: Address, question: AskSavedJobs, peers: list[Address]) -> None:
        """Ask all masters. A repeated request asks again, since a message may have been lost."""
        key = _key_of(question)
        if key not in self._polls:
            if len(self._polls) >= MAX_POLLS:
                return
            self._polls[key] = _Poll(question, leader, peers)
            self._outlet.call_later(EXPIRY_US, partial(self._forget, self._polls[key]))

        self._ask_own_store(question, partial(self.count, OWN))
        for peer in peers:
            self._outlet.send(peer, question)

    def count(self, sender: Address, answer: SavedJobs) -> None:
        poll = self._polls.get(_key_of(answer.question))
        if poll is None or sender not in (OWN, *poll.peers) or sender in poll.answers:
            return

        poll.answers[sender] = answer.jobs
        if len(poll.answers) > len(poll.peers):
            self._conclude(poll)
        elif len(poll.answers) == (len(poll.peers) + 1) // 2 + 1:
            self._outlet.call_later(PATIENCE_US, partial(self._conclude, poll))

    def _is_open(self, poll: _Poll) -> bool:
        return self._polls.get(_key_of(poll.question)) is poll

    def _forget(self, poll: _Poll) -> None:
        if self._is_open(poll):
            del self._polls[_key_of(poll.question)]

    def _conclude(self, poll: _Poll) -> None:
        if not self._is_open(poll):
            return
        self._forget(poll)

        # The stores hold copies of the same sandboxes, so the highest count stands for all.
        found = sorted((job for jobs in poll.answers.values() for job in jobs), key=lambda job: job.tasks)
        jobs = tuple({job.framework_id: job for job in found}.values())[-MAX_OLD_JOBS:]
        self._outlet.send(poll.leader, SavedJobs(poll.question, jobs, len(poll.peers) + 1 - len(poll.answers)))
