"""Downloads that share a flow, over a model of a link with a rate and a delay."""

from typing import NamedTuple

import pytest
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule, run_state_machine_as_test

from mesos_actor.protocol.flow import (
    MAX_WINDOW_BYTES,
    PATIENCE_S,
    PIECE_BYTES,
    QUEUE_S,
    SLOWEST_BYTES_PER_S,
    Download,
    Flow,
)

MBIT = 125_000


class Answer(NamedTuple):
    due_s: float
    download: Download
    piece: range


class Link:
    """Delivers in order. A piece's content is the text of its range."""

    def __init__(self, bytes_per_s: float, round_trip_s: float) -> None:
        self.bytes_per_s = bytes_per_s
        self.round_trip_s = round_trip_s
        self.flow = Flow()
        self.now_s = self.free_s = 0.0
        self.answers: list[Answer] = []
        self.received_bytes: dict[Download, int] = {}
        self.wanted_bytes = self.sent_bytes = 0

    @property
    def running(self) -> list[Download]:
        return [download for download in self.received_bytes if not download.is_complete]

    def start(self, size_bytes: int) -> None:
        download = Download(self.flow, 0, size_bytes)
        self.received_bytes[download] = 0
        self.wanted_bytes += size_bytes
        self.ask(download)

    def ask(self, download: Download) -> None:
        for piece in download.next_requests(self.now_s):
            self.sent_bytes += len(piece)
            self.free_s = max(self.free_s, self.now_s + self.round_trip_s) + len(piece) / self.bytes_per_s
            self.answers.append(Answer(self.free_s, download, piece))

    def step(self) -> None:
        download = min(self.running, key=lambda download: download.wait_s(self.now_s))
        timer_s = self.now_s + download.wait_s(self.now_s)
        if self.answers and self.answers[0].due_s <= timer_s:
            due_s, download, piece = self.answers.pop(0)
            self.now_s = max(self.now_s, due_s)
            for data in download.add(piece.start, b"%d %d" % (piece.start, piece.stop), self.now_s):
                start, stop = map(int, data.split())
                assert start == self.received_bytes[download], "once and in order"
                self.received_bytes[download] = stop
        else:
            self.now_s = timer_s
        self.ask(download)

    def run(self, seconds: float) -> None:
        end_s = self.now_s + seconds
        while self.running and self.now_s < end_s:
            self.step()


class Transfers(RuleBasedStateMachine):
    def __init__(self) -> None:
        super().__init__()
        self.link = Link(100 * MBIT, 0.03)
        self.has_faults = False

    @rule(size_bytes=st.sampled_from([1, 70_000, PIECE_BYTES, 3_000_001, 20 << 20]))
    def start(self, size_bytes: int) -> None:
        self.link.start(size_bytes)

    @rule(rate=st.sampled_from([1.5 * SLOWEST_BYTES_PER_S, 3 * MBIT, 1_000 * MBIT]), delay_s=st.floats(0, 1))
    def change_link(self, rate: float, delay_s: float) -> None:
        self.link.bytes_per_s = rate
        self.link.round_trip_s = delay_s

    @rule(seconds=st.sampled_from([0.01, 0.2, 3, 20]))
    def wait(self, seconds: float) -> None:
        self.link.run(seconds)

    @precondition(lambda self: self.link.answers)
    @rule(fault=st.sampled_from(["lose", "repeat", "delay", "outage"]), place=st.integers(0, 40))
    def disturb(self, fault: str, place: int) -> None:
        self.has_faults = True
        answers = self.link.answers
        place %= len(answers)
        if fault in ("repeat", "delay"):
            answers.append(answers[place])
        if fault in ("lose", "delay"):
            del answers[place]
        if fault == "outage":
            answers.clear()

    @invariant()
    def memory_is_bounded(self) -> None:
        running = self.link.running
        assert self.link.flow.open_bytes <= MAX_WINDOW_BYTES + len(self.link.received_bytes) * PIECE_BYTES
        assert all(sum(download.sizes_bytes.values()) < MAX_WINDOW_BYTES + PIECE_BYTES for download in running)

    def teardown(self) -> None:
        link = self.link
        link.bytes_per_s = 1_000 * MBIT
        link.run(max(0, link.free_s - link.now_s) + 1_000)
        assert sum(link.received_bytes.values()) == link.wanted_bytes
        assert link.flow.is_idle is True
        assert link.flow.open_bytes == 0
        assert self.has_faults or link.sent_bytes == link.wanted_bytes, "a slow link alone causes no repeat"


@pytest.mark.slow
def test_all_arrives_under_loss_repeats_delay_and_changing_links() -> None:
    run_state_machine_as_test(Transfers)


@pytest.mark.parametrize("before", [(3, 0.001), (200, 0.03)])
@pytest.mark.parametrize(("mbit", "round_trip_s"), [(1, 0.03), (3, 0.001), (3, 0.6), (50, 0.2)])
def test_the_window_follows_the_link(before: tuple[int, float], mbit: int, round_trip_s: float) -> None:
    link = Link(before[0] * MBIT, before[1])
    link.start(1 << 40)
    link.run(2)
    link.bytes_per_s = mbit * MBIT
    link.round_trip_s = round_trip_s
    link.run(30 + MAX_WINDOW_BYTES / link.bytes_per_s)

    before_bytes = link.sent_bytes
    link.run(10)

    assert link.sent_bytes - before_bytes > 9 * link.bytes_per_s, "the link is full"
    assert link.free_s - link.now_s - round_trip_s < 3 * QUEUE_S, "a keystroke would not wait long"


def test_a_long_link_is_full_after_a_few_round_trips() -> None:
    link = Link(10_000 * MBIT, 0.03)
    link.start(1 << 30)
    link.run(4 * 0.03)
    assert link.flow.window_bytes == MAX_WINDOW_BYTES


def test_answers_to_later_requests_do_not_hide_a_loss() -> None:
    flow = Flow()
    flow.add("lost", 1, 0)
    flow.add("later", 1, 1)
    flow.answer("later", 1, 2)
    assert flow.wait_s("lost", PATIENCE_S) == 0
