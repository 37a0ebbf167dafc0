"""Reads the public names from their source, for the checks of their docstrings and of their compatibility."""

import ast
import enum
import importlib
import inspect
import re
import sys
from concurrent import futures
from types import ModuleType
from typing import Any, NamedTuple

import mesos_actor
from docs.autodoc_lists import GIVEN, HIDDEN, OPAQUE
from mesos_actor import testing
from scripts.generate.pages.source import Field, assignments, fields_of, tree

PACKAGES = (mesos_actor, testing)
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


def _is_public(owner: str, member: str) -> bool:
    return not (member.startswith("_") or owner in OPAQUE or member in HIDDEN.get(owner, ()))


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
            if _is_public(name, method):
                said = inspect.getdoc(getattr(kind, method)) or ""
                members.setdefault(method, Entry(f"{name}.{method}", _signature(node, method), said))
    bases = [
        "concurrent.futures.Executor" if base is futures.Executor else base.__name__
        for base in kind.__mro__[1:]
        if id(base) in public or base.__module__.startswith(("builtins", "concurrent"))
    ]
    parent = "StrEnum" if issubclass(kind, enum.Enum) else bases[0]
    heading = f"class {name}" + ("" if parent == "object" else f"({parent})")
    shown = tuple(field for field in fields.values() if _is_public(name, field.name))
    return Entry(name, "\n".join(filter(None, (heading, declaration))), text.strip(), shown, tuple(members.values()))


def _constant(name: str, module: ModuleType) -> Entry:
    """Follow the imports from `module` to the assignment of `name`."""
    for field in assignments(module, tree(module).body):
        if field.name == name:
            return Entry(name, f"{name}: str" if name == "__version__" else f"{name} = {field.default}", field.text)
    imports = (node for node in ast.walk(tree(module)) if isinstance(node, ast.ImportFrom))
    source = next(node for node in imports if any(alias.name == name for alias in node.names))
    return _constant(name, importlib.import_module(source.module or ""))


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
        return _class(name, value, {id(getattr(one, other)) for one in PACKAGES for other in one.__all__})
    if inspect.isfunction(value):
        node = _functions(tree(sys.modules[value.__module__]).body)[name]
        return Entry(name, _signature(node, name), ast.get_docstring(node) or "")
    return _constant(name, package)


def parameters(described: Entry) -> list[str]:
    """The names of the public parameters of a function, a method or a constructor."""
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
