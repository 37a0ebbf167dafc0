"""A fault test for each example. Each also runs against a version with a typical mistake, which it must find."""

import pytest
from chat_room import Line, Member, Room
from replicated_counter import Replica
from work_queue import Queue, Worker

from mesos_actor import Group, Ref
from mesos_actor.testing import SimCluster

finds_the_mistake = pytest.mark.xfail(raises=AssertionError, strict=True, reason="the test finds the mistake")


class ForgetfulRoom(Room):
    """The mistake: the members are only in memory."""

    def join(self, member: Ref[Member]) -> None:
        self.members.append(member)


@pytest.mark.parametrize("kind", [Room, pytest.param(ForgetfulRoom, marks=finds_the_mistake)])
def test_members_hear_a_room_that_has_moved(sim: SimCluster, kind: type[Room]) -> None:
    cluster = sim.actors()
    room, member = cluster.spawn(kind), cluster.spawn(Member)
    room.ask(Room.join, member).result()

    sim.faults.crash(cluster.agent_of(room), machine=True)
    sim.run(1)
    room.ask(Room.say, "ada", "still there?").result()

    assert member.ask(Member.heard).result() == [Line(1, "ada", "still there?")]


class TrustingQueue(Queue):
    """The mistake: a job leaves the queue when it is taken."""

    def take(self) -> str | None:
        job = super().take()
        self.persist(f"job/{job}", None)
        return job


@pytest.mark.parametrize("kind", [Queue, pytest.param(TrustingQueue, marks=finds_the_mistake)])
def test_no_job_dies_with_its_worker(sim: SimCluster, kind: type[Queue]) -> None:
    cluster = sim.actors()
    queue = cluster.spawn(kind)
    for number in range(40):
        queue.tell(Queue.put, f"job-{number}")
    workers = cluster.spawn_group(Worker, 2, queue)

    for worker in 2 * list(workers):
        cluster.worker_of(worker).crash()
        sim.run(0.007)
    sim.run(65)

    assert len(queue.ask(Queue.results).result()) == 40


class EagerReplica(Replica):
    """The mistake: each change is told once, instead of being repeated."""

    def add(self, amount: int) -> None:
        super().add(amount)
        self.persisted("peers", Group([])).tell_all(Replica.merge, self.counts)

    def on_timer(self, name: str) -> None:
        """No gossip."""


@pytest.mark.parametrize("kind", [Replica, pytest.param(EagerReplica, marks=finds_the_mistake)])
def test_replicas_agree_after_a_partition_and_a_crash(sim: SimCluster, kind: type[Replica]) -> None:
    cluster = sim.actors()
    replicas = cluster.spawn_group(kind, 2)
    replicas.tell_all(Replica.meet, replicas)
    sim.faults.cut(*map(cluster.agent_of, replicas), for_s=3)

    replicas[0].ask(Replica.add, 5).result()
    cluster.worker_of(replicas[0]).crash()
    sim.run(10)

    assert [answer.result() for answer in replicas.ask_all(Replica.value)] == [5, 5]
