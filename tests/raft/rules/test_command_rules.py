"""The registry's rules for jobs: their names, their submissions, and what is left of them."""

import pytest
from msgspec.structs import replace

from mesos_actor.protocol.ids import FrameworkId, OperationId
from mesos_actor.protocol.messages.jobs import JobKind, StoredJob
from mesos_actor.protocol.messages.registry import AdmitFramework, AppendToJob, CreateJob, FrameworkRecord
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.raft.rules.accounts import size_of
from mesos_actor.raft.rules.command_rules import MAX_COMMAND_BYTES, entry_error, job_after_removal, job_with_chunk
from mesos_actor.raft.rules.registry_state import apply
from tests.raft.registry_samples import F0, FOUND, denied, done, state


def service(name: str, digest: str = "d", chunks: int = 1) -> CreateJob:
    """The first chunk of a service's submission."""
    admit = AdmitFramework(FrameworkInfo(name), OperationId(f"{name} {digest}"), 1, max_bytes=1 << 20)
    return CreateJob(admit, StoredJob("service", digest, chunks, (b"first",), 1), 100)


def test_two_services_cannot_have_one_name_in_dns() -> None:
    new = state()
    done(apply(new, service("web")))

    assert "are one name in DNS" in denied(apply(new, service("Web")))[1]


@pytest.mark.parametrize(("chunks", "expected"), [(1, "first"), (2, "second")])
def test_a_new_submission_replaces_only_one_that_is_incomplete(chunks: int, expected: str) -> None:
    new = state()
    first = done(apply(new, service("web", "first", chunks)))

    second = done(apply(new, service("web", "second")))

    assert second.framework_id == first.framework_id
    assert second.job.digest == expected


@pytest.mark.parametrize(
    ("kind", "outcome", "first_bytes", "kept"),
    [
        ("batch", "failed", 1, 2),
        ("batch", "killed", 1, 2),
        ("batch", "finished", 4_096, 1),
        ("batch", "finished", 4_097, 0),
        ("service", "", 1, 0),
    ],
)
def test_what_is_kept_of_a_removed_job(kind: JobKind, outcome: str, first_bytes: int, kept: int) -> None:
    """The size is part of the rules: replicas of all releases must agree on it."""
    job = StoredJob(kind, "d", 1, (bytes(first_bytes), b"log"), 2)

    record = FrameworkRecord(FrameworkId("f"), FrameworkInfo("f"), removed=True, outcome=outcome, job=job)

    assert job_after_removal(record) == (job if kept else replace(job, chunks=()))
    assert job_after_removal(replace(record, awaits_history=True)) == job


def test_new_jobs_may_fill_three_quarters_of_a_principals_space() -> None:
    new = state()
    free_bytes = (1 << 20) * 3 // 4 - size_of(done(apply(new, service("first"))))

    assert denied(apply(new, replace(service("second"), size_bytes=free_bytes + 1)))[0] == "full"
    done(apply(new, replace(service("second"), size_bytes=free_bytes)))


@pytest.mark.parametrize(
    ("index", "chunk", "expected"), [(0, b"a", (b"a",)), (0, b"b", None), (1, b"a", (b"a", b"a")), (2, b"a", None)]
)
def test_only_the_last_chunk_in_its_own_place_is_a_repetition(
    index: int, chunk: bytes, expected: tuple[bytes, ...] | None
) -> None:
    after = job_with_chunk(StoredJob("batch", "d", 1, (b"a",), 1), AppendToJob(F0, "d", index, chunk, 0, 0))

    assert (None if isinstance(after, str) else after.chunks) == expected


def test_a_command_may_be_as_large_as_the_log_takes_it() -> None:
    assert entry_error(FOUND, MAX_COMMAND_BYTES) is None
    assert entry_error(FOUND, MAX_COMMAND_BYTES + 1) is not None


def test_only_a_service_takes_the_name_of_a_service() -> None:
    new, first = state(), service("web")
    cron = replace(service("web", "cron"), job=StoredJob("cron", "cron", 1, (b"first",), 1))
    plain = AdmitFramework(FrameworkInfo("web"), OperationId("plain"), 1)

    assert len({done(apply(new, one)).framework_id for one in (plain, first, cron)}) == 3
