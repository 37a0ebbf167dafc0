"""Where a copy of kept values goes, and with which resources."""

import pytest

from mesos_actor import Framework
from mesos_actor.features.calls.content import CallContent
from mesos_actor.features.calls.state import Call
from mesos_actor.features.calls.workers import Links, Workers
from mesos_actor.features.workers.values import Block, Manifest, Parcel, Part
from mesos_actor.protocol.ids import AgentId, ExecutorId, OfferId, Role
from mesos_actor.protocol.messages.values import Command, ContainerSpec, ExecutorInfo, Offer
from mesos_actor.protocol.resources.bundle import Resources

AGENT = AgentId("c0-S1")
PART = Part(bytes(16), 500 << 20)
COPY = Call(-1, CallContent(Parcel(Manifest(of_handles=(PART,)), (Block(PART, b""),)), is_copy=True))


def workers_in(image: str) -> Workers:
    command = Command(("worker",), container=ContainerSpec(image=image))
    framework = Framework()
    pattern = ExecutorInfo(ExecutorId("calls"), command, Resources.of(mem=64))
    return Workers(framework, pattern, 1, Links(framework, None, print))


@pytest.mark.parametrize(
    ("image", "call_mib", "offered_mib", "copy_mib"),
    [("app", 0, 9_000, 600), ("app", 2_000, 9_000, 2_000), ("app", 0, 0, 0), ("", 2_000, 9_000, 0)],
)
def test_in_an_image_a_copy_has_the_disk_for_its_values(
    image: str, call_mib: int, offered_mib: int, copy_mib: int
) -> None:
    offer = Offer(OfferId("o"), AGENT, "h", Role("*"), Resources.of(mem=1_000, disk=offered_mib))

    share = workers_in(image).share_of_copy(COPY, Resources.of(cpus=1, disk=call_mib), offer)

    assert share == Resources.of(mem=1, disk=copy_mib)


@pytest.mark.parametrize("image", ["", "app"])
def test_in_an_image_a_copy_does_not_fill_the_disk_of_another_holder(image: str) -> None:
    workers = workers_in(image)
    free = Resources.of(mem=1_000)
    holder, _ = workers.with_free_slot(AGENT, free)
    assert holder is not None
    workers.occupy(holder, "call-0")
    holder.busy.clear()
    holder.kept.add(Part(b"x" * 16, 1))

    chosen, _ = workers.with_free_slot(AGENT, free, for_copy=True)

    assert chosen is not None
    assert (chosen is holder) == (not image)
