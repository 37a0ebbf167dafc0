"""Directed cases of Raft's dangers. They must pass as the code is, and fail with a planted bug."""

import itertools

from mesos_actor.protocol.ids import Term
from mesos_actor.protocol.messages.raft import (
    Appended,
    RequestVote,
    Vote,
)
from mesos_actor.raft.replica import Replica
from tests.raft.group import Lone, entry


def elected(lone: Lone, voters: tuple[str, ...]) -> Replica:
    """The lone member leads, by the votes of these."""
    replica = lone.replica
    lone.now_s += 5
    lone.settle()
    term = replica.engine.term + 1
    for name in voters:
        lone.hear(name, Vote(lone.origin(name, term - 1), Term(term), True, pre=True))
    lone.settle()
    for name in voters:
        lone.hear(name, Vote(lone.origin(name, term), Term(term), True))
    lone.settle()
    assert replica.engine.leads
    return replica


def check_r3_an_old_message_cuts_off_nothing() -> None:
    """A follower cuts off everything behind a message's place in the log, also what agrees with the leader."""
    lone = Lone()
    entries = [entry(index, 1, index) for index in range(3, 43)]
    lone.hear("b", lone.append("b", 1, (2, 1), entries, commit=30))
    lone.settle()

    for begin, count in itertools.product(range(0, 40, 3), (0, 1, 5)):
        previous = (2 + begin, 1)
        lone.hear("b", lone.append("b", 1, previous, entries[begin : begin + count], commit=2))
        lone.settle()
        assert lone.replica.journal.last_index == 42
        assert lone.replica.engine.commit_index == 30
    assert len(lone.log()) == 42


def check_r13_acknowledgements_of_an_earlier_term_do_not_count() -> None:
    """Answers carry no term: those of term 1 commit entries of term 3 that nobody else has."""
    lone = Lone(("a", "b", "c", "d", "e"))
    replica = elected(lone, ("b", "c"))
    first = replica.engine.term
    for n in range(5):
        replica.submit(entry(0, first, 100 + n).data)
    lone.settle()
    last = replica.journal.last_index
    late = [Appended(lone.origin(name, first), 1, last + 1, True) for name in "bc"]
    lone.hear("d", lone.append("d", first + 1, (2, 1), [entry(3, first + 1)]))  # d led in between
    lone.settle()
    assert replica.journal.last_index == 3

    elected(lone, ("d", "e"))
    while replica.journal.last_index < last:
        replica.submit(entry(0, replica.engine.term, 200).data)
    lone.settle()
    for name, message in zip("bc", late, strict=True):
        lone.hear(name, message)
    lone.settle()

    assert replica.engine.commit_index < 3
    assert replica.engine.leads


def check_l7_votes_are_counted_by_voter() -> None:
    """A vote that arrives twice counts twice: two leaders in one term."""
    lone = Lone(("a", "b", "c", "d", "e"))
    replica = lone.replica
    lone.now_s += 5
    lone.settle()
    for _ in range(5):
        lone.hear("b", Vote(lone.origin("b", 1), Term(2), True, pre=True))
        lone.settle()
    assert replica.engine.term == 1, "one answer is no majority"
    lone.hear("c", Vote(lone.origin("c", 1), Term(2), True, pre=True))
    lone.settle()
    assert replica.engine.state == "candidate"
    for _ in range(5):
        lone.hear("b", Vote(lone.origin("b", 2), Term(2), True))
        lone.hear("c", Vote(lone.origin("c", 1), Term(2), True, pre=True))
        lone.settle()
    assert replica.engine.state == "candidate"
    lone.hear("d", Vote(lone.origin("d", 2), Term(2), True))
    lone.settle()
    assert replica.engine.leads


def check_a_vote_is_given_once_a_term_and_kept_over_a_crash() -> None:
    """A vote that is forgotten is given twice: two leaders in one term."""
    lone = Lone()
    lone.hear("b", RequestVote(lone.origin("b", 5), 2, Term(1)))
    assert [message for _, message in lone.settle() if isinstance(message, Vote)] == [
        Vote(lone.replica.origin, Term(5), True)
    ]
    for restart in (False, True):
        if restart:
            lone.restart()
        lone.hear("c", RequestVote(lone.origin("c", 5), 9, Term(4)))
        assert not [message for _, message in lone.settle() if isinstance(message, Vote) and message.granted]
    lone.hear("b", RequestVote(lone.origin("b", 5), 2, Term(1)))
    assert Vote(lone.replica.origin, Term(5), True) in [message for _, message in lone.settle()]
