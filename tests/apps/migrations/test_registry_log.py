"""Each master migrates its registry alone, and all of them must still agree, whatever interrupts one."""

import io
import itertools
import zipfile

import msgspec
import pytest

from mesos_actor.apps.migrations.registry_log import is_too_old, migrate_registry
from mesos_actor.features.jobs.hosting.submission import read_state
from mesos_actor.protocol.errors import DiskFull
from mesos_actor.protocol.keys import key_id
from mesos_actor.protocol.messages.access import HttpSecret
from mesos_actor.protocol.messages.registry import (
    AddHttpSecrets,
    AddInvitation,
    AddJobKey,
    AdmitAgent,
    AdmitFramework,
    CollectRecords,
    HttpSecretRecord,
    MarkUnreachable,
    RaiseRelease,
    RedeemInvitation,
    RemoveFramework,
    RemoveKeys,
    SetWeight,
)
from mesos_actor.protocol.messages.values import AgentInfo, FrameworkInfo
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.raft.memory_files import MemoryFiles
from tests.apps.migrations.old_logs import FIRST_INDEX, TERM, OldLog, final_state, log_state, open_disk

BATCH = {"task": [{"command": ["true"]}, {"command": ["true"], "mem": 64}]}
CONVERTED_GROUPS = [
    {"command": ["true"], "mem": 128, "max_failures": 0},
    {"command": ["true"], "mem": 64, "max_failures": 0},
]


def migrated(files, archives=None):
    migrate_registry(files, ({} if archives is None else archives).update)
    return files


def busy_log():
    """One of each command whose effect differs today, among others."""
    log = OldLog()
    batch = log.submit("batch", BATCH)
    cron = log.submit("cron", BATCH)
    log.persist(batch, {"progress": b"1"})
    log.add(SetWeight("lab", 2_000))
    log.persist(cron, {"spec": msgspec.json.encode(BATCH)})
    log.persist(cron, {"spec": msgspec.json.encode(BATCH), "cursor": b"7"}, compacts=True)
    log.add(AdmitAgent(AgentInfo("north", "tcp://north:5051/agent", Resources.of(cpus=1)), "registration", 1))
    log.add(MarkUnreachable("c-S0", 2))
    log.add(CollectRecords(3))
    log.add(AddHttpSecrets((HttpSecretRecord("from-file", HttpSecret("digest", "robot", "sasl"), "", 1),)))
    log.add(RemoveFramework(batch, 4, "finished"))
    log.entries.append(log.entries[-1])  # a proposal that its master has repeated
    log.entries.append(b"\x01")  # a new leader's no-op
    log.version = 9
    later = log.submit("batch", BATCH, has_new_defaults=True)
    log.persist(later, {"progress": b"1"})
    log.add(RemoveFramework(later, 5, "finished"))
    log.persist(cron, {"cursor": b"8"})
    return log


def spec_of(record):
    return read_state(log_state(record))[0].spec


def test_jobs_keep_the_defaults_of_their_release_and_commands_their_effect():
    state = final_state(migrated(busy_log().disk()))
    batch, cron, later = state.frameworks.values()

    assert spec_of(batch)["task"] == spec_of(cron)["task"] == CONVERTED_GROUPS
    assert msgspec.json.decode(log_state(cron)["user/spec"])["task"] == CONVERTED_GROUPS
    assert log_state(cron)["user/cursor"] == b"8"
    assert spec_of(later) == BATCH
    assert state.weights["lab"].weight_milli == 2_000
    assert list(state.http_secrets) == ["from-file"]

    # 0.4 forgot more than later releases do.
    assert state.agents == {}
    assert "user/progress" not in log_state(batch)
    assert "user/progress" in log_state(later)


def test_a_cron_job_that_a_later_release_has_applied_again_keeps_that_releases_defaults():
    log = OldLog()
    cron = log.submit("cron", BATCH)
    log.persist(cron, {"spec": msgspec.json.encode(BATCH), "new-defaults": b"true"})

    record = final_state(migrated(log.disk())).frameworks[cron]

    assert msgspec.json.decode(log_state(record)["user/spec"]) == BATCH


@pytest.mark.slow
def test_masters_agree_wherever_their_snapshots_and_logs_have_ended():
    log = busy_log()
    count = len(log.entries)
    expected = final_state(migrated(log.disk()))
    leaders = [open_disk(migrated(log.disk(in_snapshot=in_snapshot)))[2] for in_snapshot in range(count)]

    for in_snapshot, length in itertools.combinations_with_replacement(range(1, count + 1), 2):
        journal, follower, own_entries = open_disk(migrated(log.disk(length, in_snapshot)))
        assert journal.last_index == FIRST_INDEX + length - 1
        assert journal.last_term == TERM
        assert journal.getCurrentTerm() == TERM + 1
        assert journal.getVotedForNodeId() == "b"

        # The leader's own snapshot is the latest from which its log still reaches the follower's end.
        received = leaders[length] if length < count else []
        for data, _, term in (*own_entries, *received):
            follower.apply(term, data)
        assert follower.state.records() == expected.records()
        assert follower.state.size_bytes == expected.size_bytes


def test_entries_that_may_not_be_committed_stay_out_of_the_snapshot():
    log = OldLog()
    log.submit("batch", BATCH)
    log.add(SetWeight("lab", 2_000))

    _, machine, entries = open_disk(migrated(log.disk(in_snapshot=2)))

    assert machine.state.weights == {}
    assert [(index, term) for _, index, term in entries] == [(FIRST_INDEX + 2, TERM)]


class Killed(BaseException):
    pass


class FailingFiles(MemoryFiles):
    """A copy of a disk that raises `fault` instead of its change number `fatal`."""

    def __init__(self, original, fatal, fault):
        super().__init__()
        for name in original.names():
            MemoryFiles.replace(self, name, original.read(name))
        self._changes_left = fatal
        self._fault = fault

    def _count_change(self):
        self._changes_left -= 1
        if self._changes_left == -1:
            raise self._fault

    def replace(self, name, data):
        self._count_change()
        super().replace(name, data)

    def remove(self, name):
        self._count_change()
        super().remove(name)


@pytest.mark.parametrize("fault", [Killed, DiskFull])
@pytest.mark.parametrize("in_snapshot", [0, 6])
def test_a_migration_that_fails_at_any_step_is_repeated_without_loss(in_snapshot, fault):
    original = busy_log().disk(in_snapshot=in_snapshot)
    expected = final_state(migrated(busy_log().disk())).records()

    for fatal in itertools.count():
        files = FailingFiles(original, fatal, fault("at this step"))
        try:
            migrated(files)
        except fault:
            files.crash()
        else:
            break
        assert not is_too_old(FailingFiles(files, -1, None))
        assert final_state(migrated(files)).records() == expected
        assert not [name for name in files.names() if name.startswith("migrated")]

    assert fatal >= 2
    # Once more, as after a kill just before the file `release` was written.
    assert final_state(migrated(FailingFiles(files, -1, None))).records() == expected


@pytest.mark.slow
def test_the_largest_submission_is_converted_and_its_log_does_not_repeat_it():
    content = "x" * (14 << 20)
    log = OldLog()
    batch = log.submit("batch", {"task": [{"command": ["true"], "files": [{"data": content}]}]})
    for number in range(200):
        log.persist(batch, {"progress": b"%d" % number})

    files = migrated(log.disk())

    record = final_state(files).frameworks[batch]
    assert spec_of(record)["task"] == [CONVERTED_GROUPS[0] | {"files": [{"data": content}]}]
    assert log_state(record)["user/progress"] == b"199"
    assert open_disk(files)[0].size_bytes < 2.1 * len(content)


def test_an_actors_modules_become_a_workdir():
    archive = io.BytesIO()
    with zipfile.ZipFile(archive, "w") as opened:
        opened.writestr("own.py", "ANSWER = 42")
    log = OldLog()
    actors = log.submit("actors", {})
    log.persist(actors, {"c/1": msgspec.msgpack.encode({"archive": archive.getvalue()}), "c/2": b"numpy\n"})
    log.persist(actors, {"e/counter": msgspec.msgpack.encode({"code": "1", "spec": {}})})
    archives = {}

    record = final_state(migrated(log.disk(), archives)).frameworks[actors]

    ((name, stored),) = archives.items()
    assert stored == archive.getvalue()
    assert msgspec.msgpack.decode(log_state(record)["user/e/counter"])["spec"] == {"workdir": str(name)}


@pytest.mark.parametrize("kind", ["batch", "cron", "service", "actors"])
@pytest.mark.parametrize("garbage", [b"", b"\xc1", b"[" * 5_000, b"\x93\x01\x02\x03", b'{"task": [1]}'])
def test_a_users_malformed_job_stops_no_migration(kind, garbage):
    log = OldLog()
    job = log.submit(kind, [1])
    log.persist(job, dict.fromkeys(("spec", "desired", "home/0", "copy/0", "c/1", "e/one"), garbage))
    log.persist(job, {"home/none": garbage})

    record = final_state(migrated(log.disk())).frameworks[job]

    assert log_state(record)["user/desired"] == garbage


def test_the_registry_of_a_newer_cluster_is_left_as_it_is():
    log = OldLog(version=9)
    log.submit("batch", BATCH)
    log.add(RaiseRelease("0.7"))
    files = log.disk()
    before = {name: files.read(name) for name in files.names()}

    assert not migrate_registry(files, {}.update)
    assert {name: files.read(name) for name in files.names()} == before


@pytest.mark.parametrize(
    ("version", "agent", "is_refused"),
    [(2, "0.4.0", True), (7, "0.3.0", True), (7, "0.4.0", False), (8, "0.3.0", False), (9, "0.5.0", False)],
)
def test_only_a_cluster_from_before_0_4_is_too_old(version, agent, is_refused):
    log = OldLog(version)
    info = AgentInfo("north", "tcp://north:5051/agent", Resources.of(cpus=1), version=agent)
    log.add(AdmitAgent(info, "registration", 1))

    assert is_too_old(log.disk()) is is_refused


@pytest.mark.parametrize("by_user", [True, False])
def test_a_log_of_0_4_that_began_under_0_3_keeps_what_a_revocation_did_then(by_user):
    log = OldLog(7)
    log.add(AddInvitation("i" * 40, "ann", 1, 100, "olga", 1))
    log.add(RedeemInvitation(key_id("i" * 40), "k" * 40, "laptop", 2))
    log.add(AdmitFramework(FrameworkInfo("job", principal="ann"), "operation", 3))
    log.add(AddJobKey("c-0000", "j" * 40, 4))
    log.add(RemoveKeys("ann" if by_user else key_id("j" * 40)))
    log.version = 8
    log.add(SetWeight("lab", 2_000))
    assert not is_too_old(log.disk())

    keys = final_state(migrated(log.disk())).keys.values()

    assert [(key.public, key.is_expired) for key in keys] == [(("j" if by_user else "k") * 40, False)]
