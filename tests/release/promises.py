"""What docs/reference/compatibility.md promises, as it is in this checkout.

    python -m tests.release.promises      freezes it in tests/release/.frozen/MAJOR.MINOR, for a release

What the user docs show, what is stored, and what the previous release needs on the wire stays. A name or an optional
field that none of these covers may simply go.

An interface is a table: for each member of each owner, such as a field of a message, its traits. A later release keeps
every member with all its traits, and may add owners, traits, and members that are `optional`. `still_needed` has the
exceptions, and additions.py has the further rules for what is added.
"""

import inspect
import json
import pkgutil
from collections.abc import Callable, Collection, Iterable, Iterator
from functools import partial
from pathlib import Path
from types import ModuleType, UnionType
from typing import Annotated, Any, Literal, TypeAliasType, Union, get_args, get_origin, get_type_hints, is_typeddict

import msgspec
from msgspec import inspect as kinds

import mesos_actor
from mesos_actor.actors import endpoint_list
from mesos_actor.actors.master_parts.problems.problem import Problem
from mesos_actor.apps.cli.app import command_tree
from mesos_actor.apps.cli.exit_status import Exit
from mesos_actor.apps.daemon import config
from mesos_actor.features.calls import lane, wire
from mesos_actor.features.calls.shell import pickling, results
from mesos_actor.features.history import job_rows
from mesos_actor.features.job_client.shell.outputs.output_plan import OutputPlan
from mesos_actor.features.jobs.batch.attempts import InstanceRecord
from mesos_actor.features.jobs.batch.mounts import VolumeHomes
from mesos_actor.features.jobs.batch.records import Leftover
from mesos_actor.features.jobs.cron_owed import Arrears
from mesos_actor.features.jobs.cron_runs import Run
from mesos_actor.features.jobs.cron_state import Cursor
from mesos_actor.features.jobs.cron_times import FinishedRecord
from mesos_actor.features.jobs.deployed import DeployedRecord
from mesos_actor.features.jobs.hosting.condensed import CondensedLog
from mesos_actor.features.jobs.hosting.submission import Submission
from mesos_actor.features.jobs.report.sums import TaskSums
from mesos_actor.features.jobs.service import autoscaler, probe_task
from mesos_actor.features.jobs.service.desired import Revision
from mesos_actor.features.jobs.service.instances import Desired, Former, ServiceInstance, Trial
from mesos_actor.features.jobs.service.scheduler import _SlowStop
from mesos_actor.features.jobs.specs.cron import CronTiming
from mesos_actor.features.jobs.specs.jobs import BatchSpec
from mesos_actor.features.pmi.shell import link
from mesos_actor.features.pools.spec import PoolFile
from mesos_actor.features.results import leftovers, saver, unfetched, upload
from mesos_actor.features.slurm import listing
from mesos_actor.features.slurm.request import Request as SlurmRequest
from mesos_actor.features.slurm.shell.main import INTERNAL
from mesos_actor.features.slurm.step_log import StepRecord
from mesos_actor.features.user_actors import frames, stored_code
from mesos_actor.features.user_actors.directory import Entry
from mesos_actor.features.user_actors.shell import function_sources, generated_methods
from mesos_actor.features.user_actors.shell.cluster import _Portable
from mesos_actor.features.user_actors.state import _Receipts
from mesos_actor.features.user_actors.supervisor import NamespaceSpec
from mesos_actor.features.workers import values
from mesos_actor.features.workers.shell import (
    arrays,
    code_pickler,
    deferred,
    environment_variables,
    folder,
    module_settings,
    namespace,
    process_settings,
    program,
    script,
    top,
    unpickling,
)
from mesos_actor.isolation.devices.selection import _Bindings
from mesos_actor.isolation.disk.isolator import DiskRecord
from mesos_actor.isolation.images import store
from mesos_actor.isolation.network.plan import Endpoint
from mesos_actor.isolation.output.files import Layout
from mesos_actor.isolation.pipeline.peaks import Peak
from mesos_actor.isolation.pipeline.records import Assigned, ExecContext
from mesos_actor.isolation.retention.ages import Stamp
from mesos_actor.isolation.transfer import records as transfers
from mesos_actor.protocol import errors, instructions, releases, rows
from mesos_actor.protocol.curves import Curve
from mesos_actor.protocol.messages import (
    MESSAGES,
    RECORDS,
    clients,
    exec_sessions,
    executors,
    history,
    jobs,
    questions,
    scheduler,
)
from mesos_actor.raft.backup import Backup
from mesos_actor.raft.log import Identity
from mesos_actor.raft.segment import EntryRecord, Header, VoteRecord
from mesos_actor.raft.snapshot import Snapshot
from mesos_actor.raft.state_machine import Image, Proposal
from mesos_actor.transport.invitations import Token
from scripts.generate.pages import job_files, json_rows
from tests import python_api
from tests.release import registry_cases
from tests.release.answers import sample_answers

FROZEN = Path(__file__).with_name(".frozen")
"""A folder of samples for each release. Hidden, or else it would travel with every actor and
function that a test sends to a cluster."""
CHANGED_DEFAULTS: dict[tuple[str, str], tuple[str, str]] = {}
"""Encoded fields whose default this release changes on purpose, as `("jobs.TaskSpec", "kill_grace"): ("= 3", "= 30")`.
The compatibility page names each."""
UNREAD_FIELDS = {
    ("calls.WorkerSettings", "cwd"): "always empty, and last set by 0.7",
    ("jobs.Submission", "has_new_defaults"): "always true, and last read by 0.6",
    ("protocol.AdmitAgent", "inherits_cordon"): "always true, and last read by 0.6",
    ("protocol.ForgetAgents", "retires_keys"): "always true, and last read by 0.6",
}
"""The optional fields that the samples have and this release lacks, each with why neither the previous release nor
stored data needs it. A sample cannot show whether a field is read, so an unlisted field has gone by mistake."""
UNNAMED_MODULES = {"mesos_actor.features.calls.shell.unpickling": "only the calls of 0.7 named it"}
"""The modules that the previous release has and this one lacks, each with why no pickle of that release names it."""
OPTIONAL = "optional"
Interface = dict[tuple[str, str], set[str]]
Member = tuple[str, str, list[str]]

REGISTRY = (Identity, Header, EntryRecord, VoteRecord, Snapshot, Image, Proposal, Backup)
JOBS = (
    Submission,
    InstanceRecord,
    Cursor,
    Run,
    FinishedRecord,
    Arrears,
    DeployedRecord,
    ServiceInstance,
    Desired,
    Former,
    Trial,
    Revision,
    SlurmRequest,
    Entry,
    BatchSpec,
    CronTiming,
    PoolFile,
    NamespaceSpec,
    OutputPlan,
    VolumeHomes,
    Leftover,
    jobs.ScaleDecision,
    scheduler.Identity,
    probe_task._Record,
    _SlowStop,
    _Receipts,
)
CONTAINERS = (ExecContext, Assigned, DiskRecord, Endpoint, Layout, Peak, Stamp, Curve, StepRecord, _Bindings)
IMAGES = (store.StoredImage, store._LayerRecord, store._Name)
HISTORY = (history.HistoryRows, history.AccountingState, job_rows._Header, CondensedLog)
RESULTS = (upload.Sandbox, saver._Saved, saver._Progress, leftovers.LeftoverSandbox, unfetched.LostResults)
STORED = (*RECORDS.values(), *REGISTRY, *JOBS, *CONTAINERS, *IMAGES, *HISTORY, *RESULTS)
PAYLOADS = (clients.Needs, clients.TimeRequest, jobs.JobPage, autoscaler.Reading, values.Manifest, Token)
"""What travels as text or bytes, so that no message declares its type."""
PICKLED = (
    *(unpickling.resolve_handle, unpickling.resolve_call, unpickling.resolve_input),
    pickling.apply_to_chunk,
    arrays._make_storage,
    arrays._make_typed_storage,
    results._rebuilt,
    _Portable,
    # The code of a detached actor is stored, so these stay for good.
    *(namespace.bind, namespace.find, namespace.script_globals, namespace.fill_class, program.enter),
    *(namespace.make_class, environment_variables.SentVariables),
    *(program.Program, folder.Folder, top.Plan, script.Top, module_settings.Setting, process_settings._Handler),
    *(code_pickler.find_export, code_pickler._cache_again, code_pickler._dispatch_again, code_pickler._new_lock),
    *(deferred._itself, deferred._forward_reference, deferred._type_parameter, deferred._sentinel),
    *(deferred._alias, deferred._fill_alias),
    *(function_sources.compile_source, generated_methods.fill_dataclass, generated_methods.fill_named_tuple),
    *(generated_methods.get_field_values, generated_methods.set_field_values),
)
"""The private names that the library puts into pickles."""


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


def owner_of(cls: type) -> str:
    """With the source folder or the feature, since several have a `Request`."""
    if cls.__module__ == instructions.__name__:
        return f"instructions.{cls.__name__}"
    return f"{cls.__module__.replace('features.', '').split('.')[1]}.{cls.__name__}"


def _shapes(kind: Any, found: list[Any]) -> list[str]:
    """What a value of this type may be; bounds are left out. Adds the structs in it to `found`."""
    match kind:
        case kinds.StructType() | kinds.NamedTupleType():
            found.append(kind)
            return [kind.cls.__name__]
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


def reachable(*types: Any) -> list[Any]:
    """msgspec's descriptions of the classes in these types, and of all inside them."""
    found: list[Any] = []
    for kind in kinds.multi_type_info(types):
        _shapes(kind, found)

    by_owner: dict[str, Any] = {}
    for kind in found:
        owner = owner_of(kind.cls)
        if owner not in by_owner:
            by_owner[owner] = kind
            for field in kind.fields:
                _shapes(field.type, found)
        assert by_owner[owner].cls is kind.cls, f"{kind.cls} and {by_owner[owner].cls} need different names"
    return list(by_owner.values())


def encoded(*types: Any) -> Iterator[Member]:
    """The fields of these classes and of all inside them. A default is not sent, so it is part of the format."""
    for kind in reachable(*types):
        is_array = getattr(kind, "array_like", True)
        tag = [f"{kind.tag_field}={kind.tag}"] if getattr(kind, "tag", None) else []
        yield owner_of(kind.cls), "-", ["array" if is_array else "map", *tag]
        for at, field in enumerate(kind.fields):
            default = field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()
            if default is msgspec.NODEFAULT:
                default = "(unset)"
            need = ["required"] if field.required else [OPTIONAL, f"= {msgspec.json.encode(default).decode()}"]
            yield owner_of(kind.cls), field.encode_name, [*_shapes(field.type, []), *need, *[f"#{at}"] * is_array]


def still_needed(frozen: Interface, types: Iterable[Any], unread: Collection[tuple[str, str]]) -> Interface:
    """Return `frozen` without what these classes can give up while both releases still decode each other's values."""
    needed = {key: traits for key, traits in frozen.items() if key[0] not in UNNAMED_MODULES}
    for kind in reachable(*types):
        if not isinstance(kind, kinds.StructType):
            continue
        owner = owner_of(kind.cls)

        # In an array, the later fields would move up.
        if not (kind.array_like or kind.forbid_unknown_fields):
            for key in unread:
                if key[0] == owner and OPTIONAL in frozen.get(key, ()):
                    del needed[key]

        # A required field may get a default while it is still written. The release after that can then drop the field.
        for field in kind.fields:
            key = owner, field.encode_name
            if key in needed and _is_always_written(kind.cls, field):
                needed[key] = needed[key] - {"required"}
    return needed


def _is_always_written(cls: Any, field: kinds.Field) -> bool:
    # msgspec describes a field whose default is UNSET as having no default.
    has_default = field.default is not msgspec.NODEFAULT or field.default_factory is not msgspec.NODEFAULT
    return has_default and not cls.__struct_config__.omit_defaults


def without_defaults(frozen: Interface) -> Interface:
    """Return the samples of an older release without their defaults. Each release is compared with the defaults of the
    one before it, and may have changed one on purpose; see CHANGED_DEFAULTS."""
    return {key: {trait for trait in traits if not trait.startswith("= ")} for key, traits in frozen.items()}


def _structs_of(*modules: ModuleType) -> list[type]:
    classes = (value for module in modules for value in vars(module).values() if isinstance(value, type))
    names = {module.__name__ for module in modules}
    return [cls for cls in classes if issubclass(cls, msgspec.Struct) and cls.__module__ in names]


ON_THE_WIRE = (
    *MESSAGES.values(),
    *PAYLOADS,
    link._DECODER.type,
    *_structs_of(lane, wire, frames, stored_code, instructions, transfers),
)
INSIDE_TASKS = tuple(_structs_of(executors, exec_sessions, questions, frames, stored_code))
"""What a running task's own programs exchange with the cluster: executors, Python actors and `srun`."""
ENCODED = {"records": STORED, "wire": ON_THE_WIRE, "tasks": INSIDE_TASKS}


def _row_shapes(kind: Any, found: list[Any]) -> list[str]:
    """Like `_shapes`, for an annotation: msgspec cannot describe a union of several kinds of rows."""
    origin = get_origin(kind)
    if isinstance(origin, TypeAliasType):
        return _row_shapes(origin.__value__[get_args(kind)], found)
    if isinstance(kind, TypeAliasType):
        return _row_shapes(kind.__value__, found)
    if origin is Annotated:
        return _row_shapes(get_args(kind)[0], found)
    if origin is Literal:
        return [repr(value) for value in get_args(kind)]
    if origin:
        inner = [shape for part in get_args(kind) if part is not ... for shape in _row_shapes(part, found)]
        return inner if origin in (Union, UnionType) else [f"{origin.__name__} of {shape}" for shape in inner]

    if (is_typeddict(kind) or hasattr(kind, "__struct_fields__")) and kind not in found:
        found.append(kind)
    return [getattr(kind, "__supertype__", kind).__name__]


def declared_rows() -> Iterator[Member]:
    """The declared rows of queries and of `--json`. Their readers ignore a new key, but do not expect a new null."""
    declared: list[Any] = [Problem, TaskSums, endpoint_list.Endpoint, listing._Row, listing.Place]
    for module in pkgutil.iter_modules(rows.__path__, f"{rows.__name__}."):
        declared += filter(is_typeddict, vars(pkgutil.resolve_name(module.name)).values())

    for command, printed in json_rows.PRINTED.items():
        yield "--json", command, [*_row_shapes(printed, declared), OPTIONAL]
    for row in declared:
        for key, kind in get_type_hints(row).items():
            shapes = _row_shapes(kind, declared)
            presence = ["always"] * (key not in getattr(row, "__optional_keys__", ()))
            yield owner_of(row), key, [*shapes, *presence, *["not null"] * ("NoneType" not in shapes), OPTIONAL]


def _paths(value: Any, path: str) -> Iterator[tuple[str, str]]:
    if value is not None:
        yield path, "number" if type(value) in (int, float) else type(value).__name__
    if isinstance(value, dict):
        for key, inner in value.items():
            yield from _paths(inner, f"{path}.{key}")
    elif isinstance(value, list):
        for inner in value:
            yield from _paths(inner, f"{path}[]")


def answers() -> Iterator[Member]:
    """The names of the queries, and the keys in real answers, of which many have no declaration."""
    for question, answer in sample_answers().items():
        types: dict[str, set[str]] = {}
        for path, name in _paths(answer, "$"):
            types.setdefault(path, {OPTIONAL}).add(name)
        yield from ((question, path, sorted(names)) for path, names in types.items())


def library_names() -> Iterator[Member]:
    """What a pickle or a task's command line names, and the library of another release then has to find."""
    public = [getattr(mesos_actor, name) for name in mesos_actor.__all__]
    classes = filter(inspect.isclass, (*vars(errors).values(), *vars(results).values()))
    raised = [cls for cls in classes if issubclass(cls, BaseException)]
    for value in (*public, *raised, *PICKLED):
        if (inspect.isclass(value) or inspect.isfunction(value)) and value.__module__.startswith("mesos_actor"):
            yield value.__module__, value.__qualname__, [OPTIONAL]
    for value in PICKLED:
        yield from parameters(f"{value.__qualname__}()", value)

    for module in pkgutil.iter_modules(mesos_actor.__path__):
        if not (module.ispkg or module.name.startswith("_")):
            yield "modules", module.name, [OPTIONAL]
    yield from (("python -m mesos_actor.slurm", word, [OPTIONAL]) for word in INTERNAL)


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
    for table in config._TABLES:
        yield from ((f"settings.{table}", name, [OPTIONAL]) for name in config._TABLES[table])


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


INTERFACES = {
    "records": partial(encoded, *STORED),
    "keys": keys,
    "tasks": partial(encoded, *INSIDE_TASKS),
    "wire": partial(encoded, *ON_THE_WIRE),
    "rows": declared_rows,
    "answers": answers,
    "library": library_names,
    "python": python_names,
    "commands": commands,
}
BETWEEN_PROGRAMS = ("wire", "tasks", "answers", "library")
"""The interfaces that only neighbouring releases share. The others are stored or documented, and hold for good."""


def interface(members: Iterator[Member]) -> Interface:
    return {(owner, member): set(traits) for owner, member, traits in members}


def thaw(samples: Path, name: str) -> Interface:
    owners = json.loads((samples / f"{name}.json").read_text())
    frozen = {(owner, member): set(traits) for owner, members in owners.items() for member, traits in members.items()}
    for key, (former, present) in CHANGED_DEFAULTS.items():
        if former in frozen.get(key, ()):
            frozen[key] = frozen[key] - {former} | {present}
    return frozen


def freeze(samples: Path) -> None:
    samples.mkdir(exist_ok=True)
    for name, members in INTERFACES.items():
        owners: dict[str, dict[str, list[str]]] = {}
        for owner, member, traits in members():
            owners.setdefault(owner, {})[member] = traits
        lines = (f"{json.dumps(owner)}: {json.dumps(owners[owner])}" for owner in sorted(owners))
        (samples / f"{name}.json").write_text("{\n" + ",\n".join(lines) + "\n}\n")
    registry_cases.record(samples)


if __name__ == "__main__":
    if mesos_actor.__version__.removesuffix(".dev0") != f"{releases.THIS}.0":
        raise SystemExit(f"{mesos_actor.__version__} is a patch release, which keeps the samples of {releases.THIS}.0")
    freeze(FROZEN / str(releases.THIS))
