"""The checkout keeps the promises of docs/reference/compatibility.md to the last release, whose samples are frozen."""

from __future__ import annotations

import subprocess
import tomllib
from pathlib import Path
from typing import Any

import msgspec
import pytest

from mesos_actor.apps.daemon.config import load_config
from mesos_actor.features.jobs.specs.cron import cron_spec
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.features.jobs.specs.services import service_spec
from mesos_actor.protocol.ids import Node, OperationId, Role
from mesos_actor.protocol.messages.clients import SetRoleWeight
from mesos_actor.protocol.messages.registry import WeightRecord
from mesos_actor.raft.backup import decode_backup
from mesos_actor.transport.codec import Batch, Envelope, read_frame
from tests.damage.specimens import SPECIMENS, Specimen
from tests.job_files import as_read
from tests.release.promises import FROZEN, INTERFACES, ONCE_PUBLISHED, broken, encoded, interface, parameters, thaw

FRAME = bytes.fromhex(
    "9601b37463703a2f2f31302e302e302e393a353035300703a0dd0000000194a66d6173746572a6636c69656e74a5636175736584a174ad53"
    "6574526f6c65576569676874ac6f7065726174696f6e5f6964a46f702d31a4726f6c65a3616473ac7765696768745f6d696c6c69cd07d0"
)


@pytest.mark.slow
@pytest.mark.parametrize("name", INTERFACES)
def test_nothing_is_removed_or_changed_and_what_is_new_is_optional(name: str) -> None:
    frozen = thaw(name)

    assert len(frozen) > 200
    assert broken(frozen, interface(INTERFACES[name]())) == []


@pytest.mark.slow
@pytest.mark.parametrize("name", ONCE_PUBLISHED)
def test_what_the_first_published_release_will_promise_can_be_frozen(name: str) -> None:
    assert len(interface(ONCE_PUBLISHED[name]())) > 200


@pytest.mark.slow
@pytest.mark.parametrize("specimen", SPECIMENS, ids=lambda one: one.name.replace(" ", "-"))
def test_the_files_of_masters_and_agents_are_read(specimen: Specimen, tmp_path: Path) -> None:
    subprocess.run(["tar", "-xzf", FROZEN / "disk.tar.gz", "-C", tmp_path, f"./{specimen.name}"], check=True)
    (today := tmp_path / "today").mkdir()
    specimen.make(today)

    assert specimen.read(tmp_path / specimen.name) == specimen.read(today)


def test_a_backup_is_read() -> None:
    backup = decode_backup((FROZEN / "backup.json").read_bytes())

    assert sum(isinstance(record, WeightRecord) for record in backup.records) >= 49


def test_a_frame_is_read_and_written_as_it_was() -> None:
    message, batch = SetRoleWeight(OperationId("op-1"), Role("ads"), 2_000), Batch()
    batch.add("master", "client", "cause", message)

    assert read_frame(FRAME)[0].envelopes == [Envelope("master", "client", "cause", message)]
    assert batch.frame(Node("tcp://10.0.0.9:5050"), 7, 3) == FRAME


def test_job_files_and_settings_are_accepted() -> None:
    jobs = tomllib.loads((FROZEN / "jobs.toml").read_text())

    for kind, read in (("batch", batch_spec), ("service", service_spec), ("cron", cron_spec)):
        assert jobs[kind]
        for data in jobs[kind]:
            read(as_read(data))
    settings = load_config({}, {}, FROZEN / "settings.toml")
    assert len(settings.masters) == 3
    assert settings.master.offer_timeout_ms == 30_000
    assert any("max_registry_version" in text for text in settings.retirement_warnings())


def _struct(*fields: Any, **options: Any) -> Any:
    return interface(encoded(msgspec.defstruct("Sample", fields, module="mesos_actor.protocol", **options)))


@pytest.mark.parametrize(
    ("fields", "fault"),
    [
        ([("a", int), ("b", int, 0), ("c", str, "")], ""),
        ([("a", int), ("b", int | None, 0)], ""),
        ([("a", int)], "b is gone"),
        ([("a", int), ("c", int, 0)], "b is gone"),
        ([("a", str), ("b", int, 0)], "a has lost ['int']"),
        ([("a", int), ("b", int, 1)], "b has lost ['= 0']"),
        ([("a", int, 0), ("b", int, 0)], "a has lost ['required']"),
        ([("a", int), ("c", int), ("b", int, 0)], "c is new, and not optional"),
    ],
)
def test_only_an_addition_to_a_message_passes(fields: list[Any], fault: str) -> None:
    found = broken(_struct(("a", int), ("b", int, 0)), _struct(*fields))

    assert found == [f"protocol.Sample {fault}"] * bool(fault)


def test_the_order_counts_in_arrays_and_among_positional_parameters() -> None:
    def called(function: Any) -> Any:
        return interface(parameters("f", function))

    a, b = ("a", int), ("b", int)

    assert not broken(_struct(a, b), _struct(b, a))
    assert broken(_struct(a, b, array_like=True), _struct(b, a, array_like=True))
    assert broken(called(lambda a, b: 0), called(lambda b, a: 0))
    assert broken(called(lambda a, b=0: 0), called(lambda a, b: 0))
    assert not broken(called(lambda a, *, b, c: 0), called(lambda a, d=0, *, c, b=0: 0))
