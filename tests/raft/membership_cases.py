"""A directed case of membership. It must pass as the code is, and fail with a planted bug."""

from mesos_actor.protocol.ids import Term
from mesos_actor.protocol.messages.raft import RequestVote
from tests.raft.faulty_files import FaultyFiles
from tests.raft.group import Group, Letter, founded


def replaced(group: Group, name: str) -> None:
    """Its disk is lost, and it begins with an empty one."""
    if name in group.up:
        group.crash(name)
    group.files[name] = FaultyFiles()
    group.start(name, "replace")


def check_a_learner_has_no_vote_and_does_not_campaign() -> None:
    group = founded(3)
    group.crash("b")
    replaced(group, "c")
    group.run(10)
    assert group.up["c"].state == "learner"
    assert group.up["c"].members.waiting
    said: list[Letter] = []

    def note(letter: Letter) -> bool:
        said.append(letter)
        return False

    group.lose = note
    group.up["c"].receive("a", RequestVote(group.up["a"].origin, 999, Term(99)), group.now_s)
    group.crash("a")
    group.run(10)
    assert not any(isinstance(letter.message, RequestVote) for letter in said if letter.source == "c")
