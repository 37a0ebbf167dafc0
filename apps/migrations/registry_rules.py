"""Applies the log of an old registry by the rules under which it was written.

Up to 0.5, each command named the version of the rules that it needed, and the highest version so far was in force.
Version 9 is today's, and version 8 is that of 0.4. A log of 0.4 may begin under 0.3, with version 7. What the
older rules did differently is done here after each command.
"""

import msgspec
from msgspec.structs import replace

from mesos_actor.apps.migrations import OLDEST_RELEASE, TOO_OLD_REMEDY
from mesos_actor.protocol.errors import StorageError
from mesos_actor.protocol.messages.jobs import OUTPUT_LABEL, is_batch
from mesos_actor.protocol.messages.registry import (
    AddHttpSecrets,
    CollectRecords,
    FrameworkRecord,
    KeyRecord,
    RemoveFramework,
    RemoveKeys,
    SecretFilesRecord,
)
from mesos_actor.protocol.ownership import JOB_PRINCIPAL
from mesos_actor.raft.rules.registry_records import Applied
from mesos_actor.raft.state_machine import (
    FORMAT_VERSION,
    PROPOSAL,
    Image,
    Proposal,
    RegistryStateMachine,
    Result,
    decode_proposal,
)

VERSION_OF_0_4 = 8
"""The version of the rules of 0.4."""
OLDEST_VERSION = 7
"""The oldest version of the rules that a log may begin with."""
_PROPOSALS = msgspec.msgpack.Decoder(Proposal)


def read_proposal(data: bytes) -> Proposal | None:
    """Like `decode_proposal`, for any older version too. Raises StorageError."""
    if data[:1] != PROPOSAL:
        return None
    try:
        proposal = _PROPOSALS.decode(memoryview(data)[1:])
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise StorageError(f"the registry holds a command that this release cannot read ({error})") from error
    return proposal if proposal.version < FORMAT_VERSION else decode_proposal(data)


class OldRegistry(RegistryStateMachine):
    """The registry's state machine, as 0.4 to 0.6 had it."""

    version = 0
    """The version of the rules that is in force."""

    def load_image(self, found: Image) -> None:
        super().load_image(found)
        self.version = found.version

    def apply(self, term: int, data: bytes) -> Result | None:
        proposal = read_proposal(data)
        return None if proposal is None else self.apply_proposal(term, proposal)

    def apply_proposal(self, term: int, proposal: Proposal) -> Result:
        if proposal.term == term:
            self.version = max(self.version, proposal.version)
        if self.version < OLDEST_VERSION:
            raise StorageError(f"the registry holds commands of a release before {OLDEST_RELEASE}; {TOO_OLD_REMEDY}")
        if self.version > VERSION_OF_0_4:
            return super().apply_proposal(term, proposal)

        command = proposal.command
        if isinstance(command, RemoveFramework):
            proposal = replace(proposal, command=replace(command, awaits_history=False))
        has_taken_files = bool(self.state.tables[SecretFilesRecord])
        keys_before = dict(self.state.keys) if isinstance(command, RemoveKeys) else {}
        result = super().apply_proposal(term, proposal)
        outcome = result.outcome
        if not isinstance(outcome, Applied):
            return result

        if isinstance(command, RemoveFramework):
            for record in outcome.records:
                if isinstance(record, FrameworkRecord) and record.framework_id in self.state.frameworks:
                    self._forget_progress(record)
        elif isinstance(command, CollectRecords):
            outcome = replace(outcome, removed=(*outcome.removed, *self._forget_lost_agents(command.before_us)))
        elif isinstance(command, AddHttpSecrets) and not has_taken_files:
            # The first such command took over the secrets that were in the files of the key directory.
            for secret in command.from_files:
                self.state.put(secret)
            outcome = replace(outcome, records=(*outcome.records, *command.from_files))
        elif isinstance(command, RemoveKeys) and self.version < VERSION_OF_0_4:
            self._restore_job_keys(keys_before, command.name)
        return replace(result, outcome=outcome)

    def _restore_job_keys(self, before: dict[str, KeyRecord], name: str) -> None:
        """A user's jobs kept their keys when the user was revoked, and a job's revoked key left no record."""
        for key_id, key in before.items():
            if key.user == JOB_PRINCIPAL + name:
                self.state.put(key)
            elif name in (key_id, key.user) and key_id in self.state.keys:
                self.state.drop(self.state.keys[key_id])

    def _forget_progress(self, record: FrameworkRecord) -> None:
        """Of a small batch that has finished without output files, only the submission stayed."""
        has_finished = record.outcome == "finished" and OUTPUT_LABEL not in record.info.labels
        if record.job is not None and is_batch(record.job) and has_finished:
            self.state.put(replace(record, job=replace(record.job, chunks=record.job.chunks[:1])))

    def _forget_lost_agents(self, before_us: int) -> list[str]:
        """A lost agent without volumes was forgotten, even if it was not ephemeral."""
        lost = (agent for agent in self.state.agents.values() if agent.state == "unreachable" and agent.volumes == ())
        return [self.state.drop(agent) for agent in list(lost) if agent.since_us < before_us]
