"""The texts and limits of the audit log."""

import pytest

from mesos_actor.protocol import audit
from mesos_actor.protocol.ids import FrameworkId, OperationId
from mesos_actor.protocol.messages.access import AuditLine, ChangeAccess
from mesos_actor.protocol.messages.clients import Instruct
from mesos_actor.protocol.messages.registry import AppendAudit, AuditRecord
from mesos_actor.raft.rules.registry_state import apply
from tests.protocol.access_rules import rule
from tests.raft.registry_samples import state


def lines(first: int, count: int, answer: str = "ok", principal: str = "a") -> tuple[AuditLine, ...]:
    return tuple(AuditLine((1, number), 0, principal, "", "X", answer) for number in range(first, first + count))


def test_a_request_is_described_without_its_bytes() -> None:
    instruction = Instruct(OperationId("o"), FrameworkId("f"), b"password")
    change = ChangeAccess(OperationId("o"), (rule("bob", roles="a b"),))

    assert audit.request_text(instruction) == "Instruct framework_id=f data=(8 bytes)"
    assert audit.request_text(change) == "ChangeAccess rules=(name=bob roles=a,b) enforced=True"
    assert len(audit.shortened("\N{SNOWMAN}" * 999).encode()) == audit.MAX_CHARS


def test_an_answer_is_kept_whichever_write_comes_last() -> None:
    assert audit.merged(lines(0, 1), lines(0, 1, "")) == audit.merged(lines(0, 1, ""), lines(0, 1)) == lines(0, 1)


def test_refused_requests_evict_no_effective_one() -> None:
    kept = audit.merged(lines(0, 5), lines(5, 2 * audit.MAX_OWN_LINES, "unauthorized: no"))

    assert kept[:5] == lines(0, 5) and len(kept) == 5 + audit.MAX_REFUSED_LINES


def test_a_request_is_added_to_a_full_log_without_reading_it() -> None:
    reads: list[str] = []

    class Watched(AuditLine, frozen=True):
        def __getattribute__(self, name: str) -> object:
            reads.append(name)
            return super().__getattribute__(name)

    full = [Watched((1, number), 0, "a", "", "X", "ok") for number in range(audit.MAX_OWN_LINES)]
    kept = audit.merged(full, lines(len(full), 1))

    assert 0 < len(reads) < 20
    assert kept == (*full[1:], *lines(len(full), 1))


def test_the_principal_with_most_lines_makes_space(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(audit, "MAX_LINES", 10)
    registry = state()
    for principal, first, count in (("olga", 0, 2), ("eve", 10, 50), ("bob", 70, 3)):
        apply(registry, AppendAudit(principal, lines(first, count, principal=principal)))

    kept = {name: len(record.lines) for name, record in registry.tables[AuditRecord].items()}
    assert kept == {"olga": 2, "eve": 5, "bob": 3}
