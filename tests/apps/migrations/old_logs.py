"""Builds registries as 0.4 wrote them, in memory, and reads them as a master of today does."""

import msgspec

from mesos_actor.apps.migrations.registry_rules import OldRegistry
from mesos_actor.features.jobs.hosting.log import JobLog, chunks_of
from mesos_actor.protocol.ids import framework_id
from mesos_actor.protocol.messages.jobs import StoredJob
from mesos_actor.protocol.messages.registry import AdmitFramework, AppendToJob, CreateJob, FoundCluster
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.raft.log import Identity, Journal, read_identity, write_identity
from mesos_actor.raft.memory_files import MemoryFiles
from mesos_actor.raft.offline import read_replica
from mesos_actor.raft.snapshot import Snapshot, SnapshotStore
from mesos_actor.raft.state_machine import PROPOSAL, Proposal, RegistryStateMachine, decode_image, encode_image

IDENTITY = Identity("a", ("a", "b", "c"), "a" * 32)
FIRST_INDEX = 2
AMPLE_BYTES = 1 << 26
TERM = 3


class OldLog:
    """The entries of a cluster's log, to which the methods add commands."""

    def __init__(self, version=8):
        self.entries = []
        self.version = version
        self._next_indexes = {}
        self.add(FoundCluster("c", (("a", IDENTITY.storage_id),), "", 1))

    def add(self, command):
        proposal = Proposal(f"m-P{len(self.entries)}", TERM, command, version=self.version)
        self.entries.append(PROPOSAL + msgspec.msgpack.encode(proposal))

    def submit(self, kind, spec, **more):
        """Add a job with a submission as 0.4 encoded it, and return the job's id."""
        job_id = framework_id("c", len(self._next_indexes), "")
        submission = msgspec.json.encode({"kind": kind, "spec": spec, "labels": {}, "scheduler": ""} | more)
        first, *rest = chunks_of({"submission": submission})
        admit = AdmitFramework(FrameworkInfo(job_id), f"submit-{job_id}", 1, max_bytes=AMPLE_BYTES)
        self.add(CreateJob(admit, StoredJob(kind, "digest", 1 + len(rest), (first,), 1), len(submission)))
        self._next_indexes[job_id] = 1
        self._append(job_id, rest)
        return job_id

    def persist(self, job_id, records, *, compacts=False):
        """Add a transaction with records of the job's scheduler."""
        self._append(job_id, chunks_of({f"user/{key}": data for key, data in records.items()}), compacts)

    def _append(self, job_id, chunks, compacts=False):
        first_index = self._next_indexes[job_id] if compacts else 0
        for chunk in chunks:
            self.add(AppendToJob(job_id, "digest", self._next_indexes[job_id], chunk, first_index, AMPLE_BYTES))
            self._next_indexes[job_id] += 1

    def disk(self, length=None, in_snapshot=0):
        """A master's disk with the first `length` entries, of which the first `in_snapshot` are in its snapshot too."""
        files = MemoryFiles()
        journal = Journal.create(files, IDENTITY, segment_bytes=2_000)
        journal.setCurrentTerm(TERM + 1, "b")
        for index, data in enumerate(self.entries[:length], FIRST_INDEX):
            journal.add(data, index, TERM)
            journal.sync()
        write_identity(files, IDENTITY)

        if in_snapshot:
            old = OldRegistry()
            for data in self.entries[:in_snapshot]:
                old.apply(TERM, data)
            image = msgspec.structs.replace(decode_image(old.image()), version=old.version)
            SnapshotStore(files).save(Snapshot(FIRST_INDEX + in_snapshot - 1, TERM, encode_image(image)))
        return files


def open_disk(files):
    """The journal, a state machine with the snapshot, and the entries that follow."""
    journal = Journal.open(files, read_identity(files))
    snapshot, entries = read_replica(files, journal)
    machine = RegistryStateMachine()
    if snapshot:
        machine.restore(snapshot.state)
    return journal, machine, entries


def final_state(files):
    _, machine, entries = open_disk(files)
    for data, _, term in entries:
        machine.apply(term, data)
    return machine.state


def log_state(record):
    """What a job's scheduler reads from its log."""
    log = JobLog()
    log.replay(record.job.chunks)
    return log.state
