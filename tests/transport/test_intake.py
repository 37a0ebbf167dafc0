"""The queues of the intake: accounts take turns, order is kept within one, and what waits is accounted for."""

from collections import Counter

from hypothesis import given
from hypothesis import strategies as st

from mesos_actor.protocol.ids import Node, Principal, Term
from mesos_actor.protocol.messages.agents import Ping
from mesos_actor.protocol.ownership import SCHEDULERS_PRINCIPAL
from mesos_actor.protocol.senders import UserBacklog
from mesos_actor.transport.codec import Envelope
from mesos_actor.transport.intake import CHUNK, LONG_PARCEL_BYTES, SCHEDULERS_CHUNKS, Intake, Parcel
from mesos_actor.transport.security import CLUSTER

BOB = Principal("bob")


def parcel(node: str, first: int, count: int) -> Parcel:
    return Parcel(Node(node), BOB, [Envelope("master", "a", "", Ping(Term(first + n))) for n in range(count)], count)


def numbers(envelopes: list[object]) -> list[int]:
    return [envelope.message.term for envelope in envelopes]


def test_a_short_question_waits_for_one_chunk_of_everybody_else() -> None:
    intake = Intake()
    for n in range(100):
        intake.add("flooder", parcel("peer:f", 1_000 * n, 1_000))
    intake.add("asker", parcel("peer:a", 7, 1))

    taken = [intake.pop() for _ in range(2)]

    assert [found.node for found, _ in taken] == ["peer:f", "peer:a"]
    assert len(taken[0][1]) == CHUNK


def test_the_backlog_of_users_names_the_heaviest_and_leaves_daemons_out() -> None:
    intake = Intake()
    intake.add("tcp://agent:1", Parcel(Node("tcp://agent:1"), CLUSTER, parcel("", 0, 50).pop(50), 50), now_us=0)
    assert intake.user_backlog(5) == UserBacklog()

    intake.add("carol", parcel("peer:c", 0, 1), now_us=10)
    for number in range(3):
        intake.add("bob", parcel(f"peer:{number}", 0, 1), now_us=20)
    assert intake.user_backlog(100) == UserBacklog(90, 90, 4, "bob", 3)

    intake.drop("carol", Node("peer:c"))
    assert intake.user_backlog(100) == UserBacklog(90, 80, 3, "bob", 3)


def test_the_connections_of_one_account_take_turns_within_it() -> None:
    intake = Intake()
    intake.add("bob", parcel("peer:flood", 0, 1_000))
    intake.add("carol", parcel("peer:c", 0, 1_000))
    intake.add("bob", parcel("peer:other", 7, 1))

    assert [intake.pop()[0].node for _ in range(4)] == ["peer:flood", "peer:c", "peer:other", "peer:c"]


def test_news_of_a_lost_link_come_behind_its_messages_and_are_never_dropped() -> None:
    intake = Intake()
    intake.add("bob", parcel("peer:1", 1, 2))
    intake.add("bob", Parcel(Node("peer:1"), BOB))
    intake.add("bob", parcel("peer:2", 3, 1))

    assert intake.drop("bob", Node("peer:1")) == 2
    (other, messages), (news, none) = intake.pop(), intake.pop()

    assert news.is_link_loss and none == []
    assert other.node == "peer:2"
    assert numbers([*messages]) == [3]
    assert not intake.turns


def test_only_the_queues_of_daemons_are_the_backlog_of_the_process() -> None:
    intake = Intake()
    envelopes = [Envelope("master", "a", "", Ping(Term(1)))] * (SCHEDULERS_CHUNKS * CHUNK + 1)
    intake.add("bob", parcel("peer:b", 0, 1_000), now_us=1)
    backlogs = [intake.daemons_since_us]

    intake.add("schedulers", Parcel(Node("peer:s"), Principal(f"{SCHEDULERS_PRINCIPAL}1"), envelopes), now_us=2)
    intake.add("agent", Parcel(Node("peer:a"), Principal("cluster"), envelopes * 3), now_us=3)
    for _ in range(2):
        for _ in range(3):
            intake.pop()
        backlogs.append(intake.daemons_since_us)
    intake.drop("agent", Node("peer:a"))

    assert backlogs == [None, 2, 3]
    assert intake.daemons_since_us is None


STEPS = st.lists(
    st.one_of(
        st.tuples(st.just("add"), st.sampled_from("abc"), st.integers(0, 2), st.integers(0, 80)),
        st.tuples(st.just("take"), st.just(""), st.just(0), st.just(0)),
        st.tuples(st.just("drop"), st.sampled_from("abc"), st.integers(0, 2), st.just(0)),
    ),
    max_size=60,
)


@given(STEPS)
def test_nothing_is_lost_doubled_or_reordered_and_the_books_are_right(steps: list[tuple[str, str, int, int]]) -> None:
    intake = Intake()
    waiting: dict[str, list[tuple[str, int]]] = {"a": [], "b": [], "c": []}
    count = 0
    for what, account, number, size in steps:
        node = f"peer:{account}{number}"
        if what == "add":
            intake.add(account, parcel(node, count, size))
            waiting[account] += [(node, count + n) for n in range(size)]
            count += size
        elif what == "drop":
            left = [item for item in waiting[account] if item[0] != node]
            assert intake.drop(account, Node(node)) == len(waiting[account]) - len(left)
            waiting[account] = left
        elif intake.turns:
            name = intake.turns[0].name
            found, envelopes = intake.pop()
            taken = [(str(found.node), number) for number in numbers([*envelopes])]
            assert taken == [item for item in waiting[name] if item[0] == found.node][: len(taken)]
            waiting[name] = [item for item in waiting[name] if item not in taken]
        for name, items in waiting.items():
            held = intake.get(name)
            assert (0 if held is None else held.messages) == len(items)
    assert intake.cost_bytes == sum(account.cost_bytes for account in intake.turns)
    for held in intake.turns:
        costs = {node: sum(parcel.cost_bytes for parcel in parcels) for node, parcels in held.nodes.items()}
        assert held.costs_bytes == costs
        assert held.cost_bytes == sum(costs.values())
    while intake.turns:
        intake.pop()
    assert intake.cost_bytes == 0


def test_the_largest_sender_is_the_node_of_which_most_waits() -> None:
    intake = Intake()
    for node, count in (("peer:1", 10), ("peer:2", 6), ("peer:2", 6)):
        account = intake.add("bob", parcel(node, 0, count))
    intake.add("carol", parcel("peer:3", 0, 21))

    assert account.largest_sender() == "peer:2"
    assert intake.largest() is account
    assert Counter(found.name for found in intake.turns) == {"bob": 1, "carol": 1}


def test_a_clients_long_parcel_is_delivered_one_message_at_a_time() -> None:
    intake, long = Intake(), parcel("a", 0, 3)
    long.cost_bytes = LONG_PARCEL_BYTES + 1
    intake.add("bob", long)

    assert [len(intake.pop()[1]) for _ in range(3)] == [1, 1, 1]
