"""What docs/reference/compatibility.md promises, as it is in this checkout.

    python -m tests.release.promises      freezes it in tests/release/.frozen, for a release

An interface is a table: for each member of each owner, such as a field of a message, its traits. A later release keeps
every member with all its traits, and may add owners, traits, and members that are `optional`.
"""

from __future__ import annotations

import inspect
import json
import shutil
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from types import ModuleType
from typing import Any

import msgspec
from msgspec import inspect as kinds

from mesos_actor.apps.cli.app import command_tree
from mesos_actor.apps.cli.exit_status import Exit
from mesos_actor.apps.daemon import config
from mesos_actor.features.calls import lane
from mesos_actor.features.calls.shell import wire
from mesos_actor.features.jobs.batch.attempts import InstanceRecord
from mesos_actor.features.jobs.cron import Cursor, Run
from mesos_actor.features.jobs.hosting.submission import Submission
from mesos_actor.features.jobs.service.copies import Copy, Desired, Former, Trial
from mesos_actor.features.jobs.service.desired import Revision
from mesos_actor.features.slurm.request import Request as SlurmRequest
from mesos_actor.features.user_actors import frames
from mesos_actor.features.user_actors.directory import Entry
from mesos_actor.isolation.disk.isolator import DiskRecord
from mesos_actor.isolation.network.plan import Endpoint
from mesos_actor.isolation.output.files import Layout
from mesos_actor.isolation.pipeline.records import Assigned, ExecContext
from mesos_actor.protocol.messages import MESSAGES, RECORDS, exec_sessions, executors, questions
from mesos_actor.raft.backup import Backup, encode_backup
from mesos_actor.raft.log import Identity
from mesos_actor.raft.segment import EntryRecord, Header, VoteRecord
from mesos_actor.raft.snapshot import Snapshot
from mesos_actor.raft.state_machine import Image, Proposal
from mesos_actor.transport.invitations import Token
from scripts.generate.pages import job_files
from tests import python_api
from tests.damage.specimens import SPECIMENS

FROZEN = Path(__file__).with_name(".frozen")
"""Hidden, or else it would travel with every actor and function that a test sends to a cluster."""
OPTIONAL = "optional"
Interface = dict[tuple[str, str], set[str]]
Member = tuple[str, str, list[str]]

REGISTRY = (Identity, Header, EntryRecord, VoteRecord, Snapshot, Image, Proposal, Backup)
JOBS = (
    Submission,
    InstanceRecord,
    Cursor,
    Run,
    Copy,
    Desired,
    Former,
    Trial,
    Revision,
    SlurmRequest,
    Entry,
)
CONTAINERS = (ExecContext, Assigned, DiskRecord, Endpoint, Layout)


def broken(frozen: Interface, now: Interface) -> list[str]:
    """A line for each promise of `frozen` that `now` does not keep."""
    owners = {owner for owner, _ in frozen}
    faults = dict.fromkeys(frozen.keys() - now.keys(), "is gone")
    faults |= {
        key: f"has lost {sorted(lost)}" for key in frozen.keys() & now.keys() if (lost := frozen[key] - now[key])
    }
    added = (key for key in now.keys() - frozen.keys() if key[0] in owners)
    faults |= {key: "is new, and not optional" for key in added if OPTIONAL not in now[key]}
    return [f"{owner} {member} {fault}" for (owner, member), fault in sorted(faults.items())]


# -- messages and records ---------------------------------------------------------------------------------------------


def _frozen_name(cls: type) -> str:
    """A class may be renamed, since only its tag is encoded. The tag is compared as one of its traits."""
    return {"StoredJob": "Job"}.get(cls.__name__, cls.__name__)


def _name(cls: type) -> str:
    """With the source folder or the feature, since several have a `Request`."""
    return f"{cls.__module__.replace('features.', '').split('.')[1]}.{_frozen_name(cls)}"


def _shapes(kind: Any, found: list[Any]) -> list[str]:
    """What a value of this type may be; bounds are left out. Adds the structs in it to `found`."""
    match kind:
        case kinds.StructType() | kinds.NamedTupleType():
            found.append(kind)
            return [_frozen_name(kind.cls)]
        case kinds.Metadata():
            return _shapes(kind.type, found)
        case kinds.UnionType():
            return [shape for one in kind.types for shape in _shapes(one, found)]
        case kinds.LiteralType():
            return [repr(value) for value in kind.values]
        case kinds.EnumType():
            return [repr(member.value) for member in kind.cls]
        case kinds.CollectionType():
            return [f"[{shape}]" for shape in _shapes(kind.item_type, found)]
        case kinds.TupleType():
            return [f"({at}: {shape})" for at, one in enumerate(kind.item_types) for shape in _shapes(one, found)]
        case kinds.DictType():
            return [f"{{{k}: {v}}}" for k in _shapes(kind.key_type, found) for v in _shapes(kind.value_type, found)]
    return [type(kind).__name__.removesuffix("Type").lower()]


def encoded(*classes: type) -> Iterator[Member]:
    """The fields of these classes and of all inside them. A default is not sent, so it is part of the format."""
    found: list[Any] = list(kinds.multi_type_info(classes))
    seen = set()
    for kind in found:
        if kind.cls in seen:
            continue
        seen.add(kind.cls)
        is_array = getattr(kind, "array_like", True)
        tag = [f"{kind.tag_field}={kind.tag}"] if getattr(kind, "tag", None) else []
        yield _name(kind.cls), "-", ["array" if is_array else "map", *tag]
        for at, field in enumerate(kind.fields):
            default = field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()
            if default is msgspec.NODEFAULT:
                default = "(unset)"
            need = ["required"] if field.required else [OPTIONAL, f"= {msgspec.json.encode(default).decode()}"]
            yield _name(kind.cls), field.encode_name, [*_shapes(field.type, found), *need, *[f"#{at}"] * is_array]


def on_the_wire() -> Iterator[Member]:
    return encoded(*MESSAGES.values(), Token, *_structs_of(lane, wire, frames))


def inside_tasks() -> Iterator[Member]:
    """What a running task's own programs exchange with the cluster: executors, Python actors and `srun`."""
    return encoded(*_structs_of(executors, exec_sessions, questions, frames))


def _structs_of(*modules: ModuleType) -> list[type]:
    classes = (value for module in modules for value in vars(module).values() if isinstance(value, type))
    names = {module.__name__ for module in modules}
    return [cls for cls in classes if issubclass(cls, msgspec.Struct) and cls.__module__ in names]


def on_disk() -> Iterator[Member]:
    return encoded(*RECORDS.values(), *REGISTRY, *JOBS, *CONTAINERS)


# -- what people write ------------------------------------------------------------------------------------------------


def _forms(schema: dict[str, Any]) -> list[str]:
    if choices := schema.get("anyOf") or schema.get("oneOf"):
        return [form for one in choices for form in _forms(one)]
    forms = [repr(value) for value in schema.get("enum", ())] or schema.get("type") or schema.get("$ref", [])
    return [forms] if isinstance(forms, str) else list(forms)


def keys() -> Iterator[Member]:
    """The keys of job files and configuration files."""
    for table, schema in json.loads(job_files.schema_text())["definitions"].items():
        for key, value in schema["properties"].items():
            yield table, key, _forms(value) + [OPTIONAL] * (key not in schema.get("required", ()))
    yield from (("settings", name, [OPTIONAL]) for name in config._READERS)
    yield from ((f"settings.{table}", name, [OPTIONAL]) for table in config._TABLES for name in config._TABLES[table])


def parameters(owner: str, function: Callable[..., object]) -> Iterator[Member]:
    yield owner, "-", ["async" if inspect.iscoroutinefunction(function) else "callable"]
    for at, one in enumerate(inspect.signature(function).parameters.values()):
        if one.kind in (one.VAR_POSITIONAL, one.VAR_KEYWORD):
            yield owner, "*" if one.kind == one.VAR_POSITIONAL else "**", [OPTIONAL]
        elif not one.name.startswith("_") and one.name != "self":
            traits = [f"#{at}"] * (one.kind != one.KEYWORD_ONLY) + ["keyword"] * (one.kind != one.POSITIONAL_ONLY)
            yield owner, one.name, traits + [OPTIONAL] * (one.default is not one.empty)


def python_names() -> Iterator[Member]:
    """What docs/reference/python-api.md lists."""
    for package in python_api.PACKAGES:
        for name in package.__all__:
            owner = f"{package.__name__}.{name}"
            entry = python_api.entry(package, name)
            value = getattr(package, name)
            yield package.__name__, name, [OPTIONAL]
            members = [one.name for one in entry.fields] + [one.name.partition(".")[2] for one in entry.members]
            yield from ((owner, member, [OPTIONAL]) for member in members)
            if inspect.isclass(value):
                bases = (base.__name__ for base in value.__mro__[1:-1])
                yield from ((owner, f"({base})", [OPTIONAL]) for base in bases if base in entry.declaration)
            is_struct = inspect.isclass(value) and issubclass(value, msgspec.Struct | tuple)
            if inspect.isfunction(value) or is_struct or "\n" in entry.declaration:
                yield from parameters(f"{owner}()", value)
            for member in members:
                if inspect.isroutine(method := getattr(value, member, None)):
                    yield from parameters(f"{owner}.{member}()", method)


def _commands(command: Any, path: str) -> Iterator[Member]:
    arguments = [one for one in command.params if one.param_type_name == "argument"]
    yield path, "-", ["command"]
    for at, one in enumerate(arguments):
        yield path, f"#{at}", ["several"] * (one.nargs == -1) + [OPTIONAL] * (not one.required)
    for one in (one for one in command.params if one not in arguments and not one.hidden):
        traits = ["flag" if one.is_flag else "value", *["several"] * one.multiple, *[OPTIONAL] * (not one.required)]
        traits += [f"${one.envvar}"] * bool(one.envvar)
        yield from ((path, word, traits) for word in (*one.opts, *one.secondary_opts))
    for word, inner in getattr(command, "commands", {}).items():
        yield from _commands(inner, f"{path} {word}")


def commands() -> Iterator[Member]:
    yield from _commands(command_tree(), "mesos-actor")
    yield from (("exit status", status.name, [str(status.value), OPTIONAL]) for status in Exit)


IS_PUBLISHED = False
"""Whether any release has been published. Until then nobody depends on the wire, the Python names or the commands."""
ONCE_PUBLISHED = {"wire": on_the_wire, "python": python_names, "commands": commands}
INTERFACES = {"records": on_disk, "keys": keys, "tasks": inside_tasks}
if IS_PUBLISHED:
    INTERFACES |= ONCE_PUBLISHED


def interface(members: Iterator[Member]) -> Interface:
    return {(owner, member): set(traits) for owner, member, traits in members}


def thaw(name: str) -> Interface:
    owners = json.loads((FROZEN / f"{name}.json").read_text())
    return {(owner, member): set(traits) for owner, members in owners.items() for member, traits in members.items()}


def freeze() -> None:
    for name, members in INTERFACES.items():
        owners: dict[str, dict[str, list[str]]] = {}
        for owner, member, traits in members():
            owners.setdefault(owner, {})[member] = traits
        lines = (f"{json.dumps(owner)}: {json.dumps(owners[owner])}" for owner in sorted(owners))
        (FROZEN / f"{name}.json").write_text("{\n" + ",\n".join(lines) + "\n}\n")
    with tempfile.TemporaryDirectory() as temporary:
        for specimen in SPECIMENS:
            (directory := Path(temporary, specimen.name)).mkdir()
            specimen.make(directory)
            if specimen.name == "master's registry":
                records: Any = specimen.read(shutil.copytree(directory, Path(temporary, "read")))
                shutil.rmtree(Path(temporary, "read"))
                (FROZEN / "backup.json").write_bytes(encode_backup(records, 120, 1, 0))
        shutil.make_archive(str(FROZEN / "disk"), "gztar", temporary, owner="root", group="root")


if __name__ == "__main__":
    freeze()
