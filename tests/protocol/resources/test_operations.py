"""Resource operations convert resources without making or losing any, and refuse what Mesos refuses."""

import contextlib
import random

import msgspec
import pytest
from msgspec.structs import replace

from mesos_actor.features.jobs.placement import fill
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.resources.entry import json_of
from mesos_actor.protocol.resources.operations import (
    MAX_ROLE_ENTRIES,
    ResourceOperation,
    apply,
    as_declared,
    create_volume,
    destroy_volume,
    reserve,
    resize_volume,
    unreserve,
)

AGENT = Resources.parse("cpus:4;disk:100;disk(eng):50;disk[mount=/a]:10;disk[path=/b]:20;ports:[1-9]")
DISK = reserve(Resources.of(disk=10), "db").result
PORTS = Resources.of(ports="[1-2]")
VOLUME = create_volume(DISK, "v", "data").result


def drawn(rng: random.Random, total: Resources) -> ResourceOperation:
    entry = rng.choice(total.entries)
    part = Resources((replace(entry, scalar=entry.scalar // rng.choice((1, 2))),))
    return rng.choice(
        [
            reserve(part, rng.choice(("eng", "eng/web", "db")), labels={"k": rng.choice("ab")}, principal="p"),
            unreserve(part),
            create_volume(part, rng.choice("uvw"), "data", shared=rng.random() < 0.2),
            destroy_volume(part),
            resize_volume(part, rng.randrange(30)),
        ]
    )


@pytest.mark.slow
def test_any_sequence_keeps_the_declared_resources_and_survives_every_format() -> None:
    kinds = set()
    for seed in range(20):
        rng, total = random.Random(seed), AGENT
        for _ in range(150):
            operation = drawn(rng, total)
            if operation.error() is None:
                with contextlib.suppress(InvalidInput):
                    total = apply(operation, total)
                    kinds.add(operation.kind)
            assert as_declared(total) == AGENT
        assert msgspec.msgpack.decode(msgspec.msgpack.encode(total), type=Resources) == total
        for form in ("old", "new", "both"):
            assert Resources.from_json([json_of(entry, form) for entry in total]) == total
    assert len(kinds) == 6


@pytest.mark.parametrize(
    ("operation", "text"),
    [
        (reserve(Resources.of(cpus=1), "*"), "role '*'"),
        (reserve(Resources.parse("disk(eng):1"), "db"), "does not refine"),
        (reserve(Resources((replace(AGENT.entries[2], scalar=1),)), "db"), "take all of it"),
        (unreserve(Resources.parse("disk(eng):1")), "not dynamically reserved"),
        (ResourceOperation("RESERVE", reserve(PORTS, "a").result + reserve(PORTS, "b").result), "twice"),
        (unreserve(VOLUME), "destroy the persistent volume first"),
        (create_volume(Resources.of(disk=1), "v", "data"), "reserve the disk first"),
        (create_volume(DISK, "../v", "data"), "the id"),
        (create_volume(DISK, "v", "../data"), "the path"),
        (destroy_volume(DISK), "not a persistent volume"),
        (resize_volume(VOLUME, 0), "leave a part"),
        (resize_volume(create_volume(DISK, "v", "data", shared=True).result, 5), "cannot change"),
    ],
)
def test_an_invalid_operation_says_why(operation: ResourceOperation, text: str) -> None:
    assert text in (operation.error() or "")


def test_a_volume_id_is_unique_in_its_role() -> None:
    with pytest.raises(InvalidInput, match="'v' is not unique"):
        apply(create_volume(DISK, "v", "other"), DISK + VOLUME)


def test_one_role_cannot_use_up_the_entries_of_an_agent() -> None:
    total, little = Resources.of(disk=1_000), Resources.of(disk=1)
    for number in range(MAX_ROLE_ENTRIES):
        total = total - little + reserve(little, f"a/{number}").result

    with pytest.raises(InvalidInput, match="Role 'a' has"):
        apply(reserve(little, "a"), total)
    assert apply(reserve(little, "b"), total).reserved("b")


def test_a_task_gets_a_volume_or_an_additional_disk_only_by_asking_for_it() -> None:
    disks = Resources.parse("disk[mount=/a]:10;disk[path=/b]:20")

    assert (disks + VOLUME).take(Resources.of(disk=5)) is None
    assert fill(disks, Resources.of(disk=5), 0, 1) == ([], disks)
    assert (disks + VOLUME + DISK).take(Resources.of(disk=10)) == DISK
    assert (disks + VOLUME).take(VOLUME) == VOLUME
