"""A chat room whose members survive the loss of its host. Run it: `python chat_room.py`."""

from dataclasses import dataclass

from mesos_actor import Actor, Cluster, Ref


@dataclass(frozen=True)
class Line:
    number: int
    author: str
    text: str


class Member(Actor):
    """Collects the lines that it hears."""

    def hear(self, line: Line) -> None:
        self.persist(f"line/{line.number:06}", line)

    def heard(self) -> list[Line]:
        return [self.persisted(key, type=Line) for key in self.persisted_keys("line/")]


class Room(Actor):
    """Numbers the lines, and passes each on to all members."""

    def __init__(self) -> None:
        self.members: list[Ref[Member]] = self.persisted("members", [], list[Ref[Member]])

    def join(self, member: Ref[Member]) -> None:
        self.members.append(member)
        self.persist("members", self.members)

    async def say(self, author: str, text: str) -> int:
        """Return the line's number once every member has it."""
        line = Line(self.persisted("lines", 0) + 1, author, text)
        self.persist("lines", line.number)
        for answer in [member.options(retry=True).ask(Member.hear, line) for member in self.members]:
            await answer
        return line.number


if __name__ == "__main__":
    with Cluster() as cluster:
        room, members = cluster.spawn(Room), cluster.spawn_group(Member, 2)
        for one in members:
            room.tell(Room.join, one)
        room.ask(Room.say, "ada", "hello").result()
        print([answer.result() for answer in members.ask_all(Member.heard)])
