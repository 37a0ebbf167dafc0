"""The checkout keeps the promises of docs/reference/compatibility.md to the releases whose samples are frozen."""

import tomllib
from typing import Any, Literal, NamedTuple, get_args

import msgspec
import pytest

from mesos_actor import __version__
from mesos_actor.apps.daemon.config import load_config
from mesos_actor.features.jobs.specs.cron import cron_spec
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.features.jobs.specs.services import service_spec
from mesos_actor.protocol.ids import Node, OperationId, Role
from mesos_actor.protocol.messages.clients import SetRoleWeight
from mesos_actor.protocol.messages.registry import Command
from mesos_actor.protocol.releases import ADDITIONS, THIS
from mesos_actor.transport.codec import Batch, Envelope, read_frame
from tests.job_files import as_read
from tests.release import registry_cases
from tests.release.additions import GUARDED, new_values, unhandled_additions
from tests.release.promises import (
    BETWEEN_PROGRAMS,
    ENCODED,
    FROZEN,
    INTERFACES,
    STORED,
    UNREAD_FIELDS,
    broken,
    encoded,
    interface,
    parameters,
    still_needed,
    thaw,
    without_defaults,
)
from tests.release.rolling import new_key

OWN = FROZEN / str(THIS)
"""Exists from the day on which this release is frozen."""
PREVIOUS = FROZEN / str(THIS.previous)
SAMPLES = sorted(path.parent for path in FROZEN.glob("*/records.json"))

FRAME = bytes.fromhex(
    "9601b37463703a2f2f31302e302e302e393a353035300703a0dd0000000194a66d6173746572a6636c69656e74a5636175736584a174ad53"
    "6574526f6c65576569676874ac6f7065726174696f6e5f6964a46f702d31a4726f6c65a3616473ac7765696768745f6d696c6c69cd07d0"
)


@pytest.mark.slow
@pytest.mark.parametrize("name", INTERFACES)
def test_nothing_is_removed_or_changed_and_what_is_new_is_optional(name: str) -> None:
    now = interface(INTERFACES[name]())

    assert PREVIOUS in SAMPLES
    for samples in SAMPLES:
        is_older = samples not in (PREVIOUS, OWN)
        if is_older and name in BETWEEN_PROGRAMS:
            assert not (samples / f"{name}.json").exists(), "nothing reads this file any more; delete it"
            continue

        frozen = still_needed(thaw(samples, name), ENCODED.get(name, ()), UNREAD_FIELDS)
        if is_older:
            frozen = without_defaults(frozen)
        assert len(frozen) > (50 if name == "library" else 200)
        assert broken(frozen, now) == [], f"against {samples}; see docs/internals/formats.md"


@pytest.mark.slow
def test_an_unread_field_is_gone() -> None:
    files = [(samples, name) for samples in SAMPLES for name in ENCODED if (samples / f"{name}.json").exists()]
    sampled = {key for samples, name in files for key in thaw(samples, name)}
    present = {key for name in ENCODED for key in interface(INTERFACES[name]())}

    assert UNREAD_FIELDS.keys() - sampled == set(), "no sample has these any more; take them out of UNREAD_FIELDS"
    assert UNREAD_FIELDS.keys() & present == set(), "older data has these names with another meaning"


@pytest.mark.slow
def test_all_that_the_previous_release_cannot_read_is_held_back() -> None:
    values = set()
    for name in ("records", "wire"):
        values |= new_values(thaw(PREVIOUS, name), interface(INTERFACES[name]()), ADDITIONS)

    assert unhandled_additions(thaw(PREVIOUS, "records"), STORED, ADDITIONS) == []
    assert values == GUARDED.keys(), "the previous release cannot decode a new value; see GUARDED"


@pytest.mark.slow
def test_a_patch_release_adds_nothing_that_another_could_not_read() -> None:
    if not OWN.exists():
        assert __version__ == f"{THIS}.0.dev0", "freeze the release: python -m tests.release.promises"
        return

    advice = f"wait for the next release, or if {THIS}.0 is not out yet, run: python -m tests.release.promises"
    for name in ("records", "keys"):
        frozen = thaw(OWN, name)
        now = interface(INTERFACES[name]())
        assert [key for key in now if now[key] != frozen.get(key)] == [], advice
    assert new_values(thaw(OWN, "wire"), interface(INTERFACES["wire"]()), ()) == set(), advice


def test_each_command_of_the_registry_keeps_its_effect() -> None:
    cases = [
        case for samples in SAMPLES if (samples / registry_cases.FILE).exists() for case in registry_cases.read(samples)
    ]

    changed = [case.command for case in cases if case.replay() != case.after]
    assert changed == [], "a log may hold these; give the new rule a command or a field of its own"

    effective = {type(case.command).__name__ for case in cases if case.after != case.before}
    assert {kind.__name__ for kind in get_args(Command)} - effective <= ADDITIONS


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


def test_the_rolling_upgrade_tries_a_new_key_if_there_is_one(monkeypatch: pytest.MonkeyPatch) -> None:
    new_key.check_keys()

    monkeypatch.setattr(new_key, "KEYS", {})
    monkeypatch.setattr("mesos_actor.protocol.releases.ADDITIONS", frozenset({"Shape.umask", "Command.umask"}))
    with pytest.raises(AssertionError, match=r"the new keys are \['umask'\]"):
        new_key.check_keys()


def _class(*fields: Any, name: str = "Sample", **options: Any) -> Any:
    return msgspec.defstruct(name, fields, module="mesos_actor.protocol", **options)


def _struct(*fields: Any, **options: Any) -> Any:
    return interface(encoded(_class(*fields, **options)))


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


@pytest.mark.parametrize(
    ("fields", "options", "unread", "fault"),
    [
        ([("a", int)], {}, "b", ""),
        ([("a", int)], {}, "", "b is gone"),
        ([("a", int)], {"array_like": True}, "b", "b is gone"),
        ([("a", int)], {"forbid_unknown_fields": True}, "b", "b is gone"),
        ([("b", int, 0)], {}, "a", "a is gone"),
        ([("a", int, 0), ("b", int, 0)], {}, "", ""),
        ([("a", int, 0), ("b", int, 0)], {"omit_defaults": True}, "", "a has lost ['required']"),
        ([("a", int | msgspec.UnsetType, msgspec.UNSET), ("b", int, 0)], {}, "", "a has lost ['required']"),
    ],
)
def test_a_field_may_go_only_if_both_releases_still_decode_each_other(
    fields: list[Any], options: dict[str, bool], unread: str, fault: str
) -> None:
    frozen = _struct(("a", int), ("b", int, 0), **options)
    now = _class(*fields, **options)

    found = broken(still_needed(frozen, [now], [("protocol.Sample", unread)]), interface(encoded(now)))

    assert found == [f"protocol.Sample {fault}"] * bool(fault)


@pytest.mark.parametrize(
    ("stored", "additions", "fault"),
    [
        (_class(("b", int, 0)), ["Sample.b"], ""),
        (_class(("b", int, 0)), [], "Sample.b is missing"),
        (_class(bases=(_class(("b", int, 0), name="Base"),)), ["Base.b"], ""),
        (_class(name="Other"), ["Other"], ""),
        (_class(name="Other"), [], "Other is missing"),
        (_class(), ["Sample"], "Sample is not both new and stored"),
        (_class(("b", int, 0), forbid_unknown_fields=True), ["Sample.b"], "Sample.b needs the default"),
        (_class(("b", int, 0), forbid_unknown_fields=True, omit_defaults=True), ["Sample.b"], ""),
        (_class(("b", int | msgspec.UnsetType, msgspec.UNSET), forbid_unknown_fields=True), ["Sample.b"], ""),
    ],
)
def test_additions_name_exactly_what_is_newly_stored(stored: type, additions: list[str], fault: str) -> None:
    found = unhandled_additions(_struct(), [stored], additions)

    assert [line[: len(fault)] for line in found] == [fault] * bool(fault)


def test_a_stored_named_tuple_cannot_grow() -> None:
    class Sample(NamedTuple):
        b: int = 0

    Sample.__module__ = "mesos_actor.protocol"

    assert "longer tuple" in unhandled_additions(_struct(), [Sample], ["Sample.b"])[0]


def test_a_new_value_of_an_old_field_is_noticed() -> None:
    frozen = _struct(("a", Literal["x"]))
    with_class = _struct(("a", Literal["x"] | _class(name="Other")))

    assert new_values(frozen, _struct(("a", Literal["x", "y"])), ()) == {"protocol.Sample a 'y'"}
    assert new_values(frozen, with_class, ()) == {"protocol.Sample a Other"}
    assert new_values(frozen, with_class, ["Other"]) == set()
    assert new_values(frozen, _struct(("a", Literal["x"], "x")), ()) == set()
