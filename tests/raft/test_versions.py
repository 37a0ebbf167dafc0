"""A replica applies the commands of every release since its format began, and stops at those of a newer one."""

import pytest

from mesos_actor.protocol import releases
from mesos_actor.protocol.errors import StorageError
from mesos_actor.protocol.ids import OperationId, Role, Term
from mesos_actor.protocol.messages.registry import RaiseRelease, SetWeight
from mesos_actor.raft.state_machine import FORMAT_VERSION, Proposal, encode_proposal
from tests.raft.group import founded
from tests.raft.machine_cases import with_version


def test_the_finish_of_an_upgrade_stops_an_older_replica(monkeypatch: pytest.MonkeyPatch) -> None:
    older = founded(1).up["a"].machine
    replica = founded(1).up["a"]
    following = releases.THIS._replace(minor=releases.THIS.minor + 1)
    finish = encode_proposal(Proposal(OperationId("x-P1"), Term(1), RaiseRelease(str(following))))
    with monkeypatch.context() as patch:
        patch.setattr(releases, "THIS", following)
        assert not replica.members.is_upgrade_finished
        replica.machine.apply(1, finish)
        assert replica.members.is_upgrade_finished

    before = older.image()
    with pytest.raises(StorageError, match=f"mesos-actor {following}"):
        older.apply(1, finish)
    with pytest.raises(StorageError, match=f"mesos-actor {following}"):
        older.restore(replica.machine.image())
    assert older.image() == before


@pytest.mark.parametrize("version", range(1, FORMAT_VERSION))
def test_a_command_that_needs_a_migration_is_never_applied_by_todays_rules(version: int) -> None:
    machine = founded(1).up["a"].machine
    before = machine.image()

    with pytest.raises(StorageError, match="have not been migrated"):
        machine.apply(1, with_version(SetWeight(Role("r"), 1), version))
    assert machine.image() == before
