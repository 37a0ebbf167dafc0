"""docs/reference/python-api.md: the public names of `mesos_actor` and `mesos_actor.testing`, from their source."""

from __future__ import annotations

import ast
import enum
import importlib
import inspect
import re
import sys
import textwrap
from collections.abc import Iterator
from concurrent import futures
from types import ModuleType
from typing import Any, NamedTuple

import mesos_actor
from mesos_actor import testing

from .source import NOTE, Field, assignments, fields_of, table, tree

SUBJECTS = {
    mesos_actor: {
        "Calling functions": "ClusterExecutor WorkerLost",
        "Running commands": (
            "Commands CommandHandle CommandResult CommandState CommandLocation CommandFailed DetachedCommands"
        ),
        "Actors": "Actor Cluster InProcessCluster BaseCluster Ref Answer Group ActorInfo DeadLetter ActorError "
        "SpawnOptions ActorCrashed NotDelivered OutcomeUnknown Rejected",
        "Writing schedulers": "Framework run running Session command_task Offer Demand Launch KnownTask Placement "
        "site_of Instruction OperationResult FrameworkActor",
        "Writing executors": "Executor run_executor executor_task ExecutorInfo ExecutorActor",
        "Describing tasks": "Task Command Uri ContainerSpec Volume GroupVolume PortMapping Check Discovery "
        "NamedPort TaskLimits HugePages RLimit OutputLimit UNLIMITED",
        "States of tasks": "Status TaskState is_terminal is_lost Reason Source CheckStatus Statistics",
        "Resources and volumes": "Resources Resource Attributes ResourceOperation reserve unreserve create_volume "
        "resize_volume destroy_volume VolumeMount mount_of",
        "Errors": "MesosActorError InvalidInput ConfigError Unavailable LocalError PeerError",
        "Ids and the version": "TaskId FrameworkId AgentId ExecutorId OfferId Role __version__",
    },
    testing: {
        "Test clusters": "cluster SimCluster SimFramework SimProgram SimAgent SimMaster Run run_of LocalCluster",
        "Faults in tests": "Faults Plan SeededPlan Chances faults Key Fate NORMAL",
        "Invariants": "ClusterInvariant Watch Invariant InvariantViolation NotReached ActorFailed NondeterminismError",
        "Promises": "BrokenPromise Breach",
        "Random tests": "Trial Shape Machine draw_trial play workload workloads fault_plans ClusterMachine "
        "SIM_SETTINGS",
        "The simulated world": "World Host Event WorldSettings NetworkSettings NodeSettings Timing MemoryLog "
        "MemoryStore SECOND_US START_US",
    },
}
DRIVERS = ("FrameworkActor", "ExecutorActor")
"""Their methods are called by the runtime alone, and are not listed."""
GIVEN = (
    "CommandHandle",
    "Group",
    "Host",
    "Ref",
    "SimAgent",
    "SimFramework",
    "SimMaster",
    "SimProgram",
)
"""Users get these from methods, so their constructors are not shown."""
SECTION = re.compile(r"^(Examples?|Args|Returns|Yields|Raises):\n((?:    .*\n?|\n)+)", re.MULTILINE)
"""A section of a docstring in Google's style: its title, and its indented lines."""
Function = ast.FunctionDef | ast.AsyncFunctionDef


class Entry(NamedTuple):
    """A public name, or a method of one."""

    name: str
    declaration: str
    text: str
    fields: tuple[Field, ...] = ()
    members: tuple[Entry, ...] = ()


def _signature(node: Function, name: str, *, returns: bool = True) -> str:
    parameters = re.sub(r"^(self|cls)\b[^,]*(, /)?(, )?", "", ast.unparse(node.args))
    parameters = re.sub(r", _\w+: [^=]+=\w+$", "", parameters)
    parameters = re.sub(r"(: [^=]+)=", r"\1 = ", parameters)
    result = f" -> {ast.unparse(node.returns)}" if returns and node.returns else ""
    if any(ast.unparse(one).endswith("property") for one in node.decorator_list):
        return name + result.replace(" ->", ":")
    return f"{'async ' * isinstance(node, ast.AsyncFunctionDef)}{name}({parameters}){result}"


def _functions(body: list[ast.stmt]) -> dict[str, Function]:
    """By name. Of overloads, the implementation; of a property, the getter."""
    found = (node for node in body if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef))
    return {node.name: node for node in found if not any(".setter" in ast.unparse(one) for one in node.decorator_list)}


def _class(name: str, kind: type[Any], public: set[int]) -> Entry:
    fields: dict[str, Field] = {}
    members: dict[str, Entry] = {}
    declaration, text = "", inspect.cleandoc(kind.__doc__ or "")
    is_inherited = False
    for base in (base for base in kind.__mro__ if base.__module__.startswith("mesos_actor")):
        module = sys.modules[base.__module__]
        body = next(
            node for node in tree(module).body if isinstance(node, ast.ClassDef) and node.name == base.__name__
        ).body
        functions = _functions(body)
        made = functions.get("__init__")
        if made and not declaration and not issubclass(kind, BaseException) and name not in GIVEN:
            declaration = _signature(made, name, returns=False)
            text += f"\n\n{ast.get_docstring(made) or ''}"
        # What a public base has is listed there.
        if is_inherited := is_inherited or (base is not kind and id(base) in public):
            continue
        for field in assignments(module, body):
            fields.setdefault(field.name, field)
        for field in assignments(module, made.body) if made else ():
            if field.name.startswith("self.") and field.text:
                fields.setdefault(field.name[5:], field._replace(name=field.name[5:], default=""))
        for method, node in functions.items():
            if not method.startswith("_") and name not in DRIVERS:
                said = inspect.getdoc(getattr(kind, method)) or ""
                members.setdefault(method, Entry(f"{name}.{method}", _signature(node, method), said))
    bases = [
        "concurrent.futures.Executor" if base is futures.Executor else base.__name__
        for base in kind.__mro__[1:]
        if id(base) in public or base.__module__.startswith(("builtins", "concurrent"))
    ]
    parent = "StrEnum" if issubclass(kind, enum.Enum) else bases[0]
    heading = f"class {name}" + ("" if parent == "object" else f"({parent})")
    shown = tuple(field for field in fields.values() if not field.name.startswith("_"))
    return Entry(name, "\n".join(filter(None, (heading, declaration))), text.strip(), shown, tuple(members.values()))


def _constant(name: str, module: ModuleType) -> Entry:
    """Follow the imports from `module` to the assignment of `name`."""
    for field in assignments(module, tree(module).body):
        if field.name == name:
            return Entry(name, f"{name}: str" if name == "__version__" else f"{name} = {field.default}", field.text)
    imports = (node for node in ast.walk(tree(module)) if isinstance(node, ast.ImportFrom))
    source = next(node for node in imports if any(alias.name == name for alias in node.names))
    return _constant(name, importlib.import_module("." * source.level + (source.module or ""), module.__package__))


def _module(name: str, module: ModuleType) -> Entry:
    members = []
    for node in tree(module).body:
        if isinstance(node, ast.ClassDef) and not node.name.startswith("_"):
            bases = reversed(getattr(module, node.name).__mro__)
            fields = [field for base in bases for field in fields_of(module).get(base.__name__, ())]
            declared = ", ".join(f"{one.name}: {one.type}{one.default and ' = '}{one.default}" for one in fields)
            members.append(Entry(f"{name}.{node.name}", f"{node.name}({declared})", ast.get_docstring(node) or ""))
        elif isinstance(node, ast.FunctionDef) and not node.name.startswith("_"):
            members.append(Entry(f"{name}.{node.name}", _signature(node, node.name), ast.get_docstring(node) or ""))
    return Entry(name, f"from mesos_actor.testing import {name}", inspect.getdoc(module) or "", members=tuple(members))


def entry(package: ModuleType, name: str) -> Entry:
    """Describe the public `name` of `package`."""
    value = getattr(package, name)
    if inspect.ismodule(value):
        return _module(name, value)
    if inspect.isclass(value):
        return _class(name, value, {id(getattr(one, other)) for one in SUBJECTS for other in one.__all__})
    if inspect.isfunction(value):
        node = _functions(tree(sys.modules[value.__module__]).body)[name]
        return Entry(name, _signature(node, name), ast.get_docstring(node) or "")
    return _constant(name, package)


def parameters(described: Entry) -> list[str]:
    """The names of the parameters that the page shows for a function, a method or a constructor."""
    signature = described.declaration.splitlines()[-1].removeprefix("async ")
    if not re.match(r"\w+\(", signature):
        return []
    (function,) = ast.parse(f"def {re.sub(r', [*][)]', ')', signature)}: ...").body
    assert isinstance(function, ast.FunctionDef)
    arguments = [node for node in ast.iter_child_nodes(function.args) if isinstance(node, ast.arg)]
    return [argument.arg for argument in arguments]


def undescribed(described: Entry) -> list[str]:
    """The parameters that the text neither lists under `Args` nor names as code."""
    listed = re.findall(r"^    \**(\w+):", described.text, re.MULTILINE)
    as_code = re.findall(r"\w+", " ".join(re.findall(r"`([^`]+)`", described.text)))
    return [name for name in parameters(described) if name not in (*listed, *as_code)]


def _markdown(docstring: str) -> Iterator[str]:
    start = 0
    for section in SECTION.finditer(docstring):
        yield from _prose(docstring[start : section.start()])
        yield _docstring_section(section[1], textwrap.dedent(section[2]).strip())
        start = section.end()
    yield from _prose(docstring[start:])


def _docstring_section(title: str, body: str) -> str:
    if title.startswith("Example"):
        return f"```python\n{body}\n```"
    if title in ("Returns", "Yields"):
        return f"{title}: {' '.join(body.split())}"

    rows = []
    for item in re.split(r"\n(?=\S)", body):
        name, _, text = item.partition(":")
        rows.append((f"`{name}`", " ".join(text.split())))
    headings = ("argument", "meaning") if title == "Args" else ("raises", "when")
    return "\n".join(table(headings, *rows)).strip()


def _prose(docstring: str) -> Iterator[str]:
    """Indented lines of a docstring are code, or a table made of blanks."""
    for block in re.split(r"\n\n(?=\S)|\n\n(?= )(?<=[.:]\n\n)", docstring.rstrip()):
        if block.startswith(" ") or re.search(r"\S {3,}\S", block):
            yield f"```text\n{textwrap.dedent(block)}\n```"
        elif block:
            yield block


def _wrapped(declaration: str) -> str:
    """Break long signatures between their parameters."""
    lines = (
        re.sub(r"(?<!,) |, (?![\w*]+[:,)]|\*)", lambda found: found[0].replace(" ", "\0"), line)
        for line in declaration.split("\n")
    )
    return "\n".join(
        textwrap.fill(line, 88, subsequent_indent="    ", break_long_words=False, break_on_hyphens=False)
        for line in lines
    ).replace("\0", " ")


def _section(one: Entry) -> Iterator[str]:
    yield f"### `{one.name}`"
    yield f"```python\n{_wrapped(one.declaration)}\n```"
    yield from _markdown(one.text)
    if one.fields:
        rows = [(f"`{f.name}{f.type and ': '}{f.type}{f.default and ' = '}{f.default}`", f.text) for f in one.fields]
        yield "\n".join(table(("attribute", "meaning"), *rows)).strip()
    for member in one.members:
        name, rest = re.match(r"((?:async )?\w+)(.*)", member.declaration).groups()  # type: ignore[union-attr]
        yield f"- **`{name}`**`{rest}`\n\n" + textwrap.indent("\n\n".join(_markdown(member.text)), "  ")


def page() -> str:
    blocks = [
        NOTE.strip(),
        "# Python API",
        "Every public name. Import it from `mesos_actor`, unless its section says otherwise.",
    ]
    for package, subjects in SUBJECTS.items():
        for subject, names in subjects.items():
            blocks += [f"## {subject}", *([f"From `{package.__name__}`."] if package is testing else [])]
            blocks += (block for name in names.split() for block in _section(entry(package, name)))
    return "\n\n".join(blocks) + "\n"
