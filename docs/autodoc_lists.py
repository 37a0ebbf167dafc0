"""A Sphinx extension that has autodoc describe the names which docs/reference/python-api.md lists.

The page itself holds no directives, so that it can be read in the repository too.
"""

import importlib
import inspect
import re
import sys
from typing import Any

NAME_LIST = re.compile(r"^From `(?P<package>[\w.]+)`:(?P<names>[\s\w`,]+)\.$", re.MULTILINE)
OPAQUE = ("LaunchContainer", "LocalMember", "Log", "Play", "Process", "Promise")
"""Of these classes, only what the docstring names is public."""
GIVEN = (
    *("CommandHandle", "CommandOutput", "Group", "Job", "Ref", "Session"),
    *("LaunchContainer", "LocalMember", "Play", "Process", "Promise"),
    *("Host", "SimAgent", "SimCluster", "SimFramework", "SimMaster", "SimProgram"),
)
"""Users get these objects from methods, so the constructors are not public."""
HIDDEN = {
    "ClusterInvariant": ("leader_on", "schedulers"),
    "Host": ("actor", "open_files", "port", "when_stuck"),
    "LocalCluster": ("all_processes",),
    "NodeSettings": ("with_master",),
    "Run": ("image",),
    "SimAgent": ("accountant", "actor", "arrivals", "http", "space", "stops", "volumes"),
    "SimCluster": ("asked", "guests", "leader", "leading", "read_record"),
    "SimFramework": ("driver",),
    "SimMaster": (
        *("actor", "running", "registry", "replica"),
        *("export", "restore", "restores", "keep_history", "keep_results"),
    ),
}
"""Class -> its members that have internal types, and so are not public."""
BEFORE_NAPOLEON = 400
"""Sphinx calls listeners with a lower priority first; the default is 500."""


def names_in(name_list: re.Match[str]) -> list[str]:
    """Return the names of a match of NAME_LIST."""
    return re.findall(r"\w+", name_list["names"])


def _find_assignment(name: str, value: object) -> str:
    """Return the module that assigns a constant. autodoc finds the constant's text only there."""
    for module_name, module in sys.modules.items():
        has_value = module_name.startswith("mesos_actor") and vars(module).get(name) is value
        if has_value and re.search(rf"^{name}(:| =)", inspect.getsource(module), re.MULTILINE):
            return module_name
    raise LookupError(f"no module of mesos_actor assigns {name}")


def _make_directive(package: str, name: str) -> str:
    value = getattr(importlib.import_module(package), name)
    if inspect.ismodule(value):
        return f".. rubric:: The module `{name}`\n\n.. automodule:: {value.__name__}\n   :members:\n   :no-index:"
    if inspect.isfunction(value):
        return f".. autofunction:: {package}.{name}"
    if not inspect.isclass(value):
        option = "" if isinstance(value, int | str | tuple) else ":no-value:"
        return f".. autodata:: {_find_assignment(name, value)}.{name}\n   {option}"

    signature = "()" if name in GIVEN else ""
    if name in OPAQUE:
        return f".. autoclass:: {package}.{name}{signature}"

    foreign_bases = ", ".join(base.__name__ for base in value.__mro__ if not base.__module__.startswith("mesos_actor"))
    options = f"   :members:\n   :show-inheritance:\n   :inherited-members: {foreign_bases}"
    if name in HIDDEN:
        options += f"\n   :exclude-members: {', '.join(HIDDEN[name])}"
    return f".. autoclass:: {package}.{name}{signature}\n{options}"


def _expand_list(name_list: re.Match[str]) -> str:
    directives = "\n\n".join(_make_directive(name_list["package"], name) for name in names_in(name_list))
    return f"{name_list[0]}\n\n```{{eval-rst}}\n{directives}\n```"


def _add_directives(_app: Any, page: str, source: list[str]) -> None:
    if page == "docs/reference/python-api":
        source[0] = NAME_LIST.sub(_expand_list, source[0])


def _adapt_docstring(_app: Any, kind: str, _name: str, _value: object, _options: Any, lines: list[str]) -> None:
    """In our docstrings, an example and an indented block after a paragraph are code."""
    text = "\n".join(lines)
    text = re.sub(r"^(\S.*)\n\n(?=  )", r"\1\n\n::\n\n", text, flags=re.MULTILINE)
    text = re.sub(r"^(Examples?):$", r"\1::\n", text, flags=re.MULTILINE)
    if text and kind in ("attribute", "data", "property"):
        # Napoleon would read the words before a colon in the first line as a type, so that line is an empty comment.
        text = f"..\n\n{text}"
    lines[:] = text.split("\n")


def setup(app: Any) -> None:
    """Register the extension."""
    app.connect("source-read", _add_directives)
    app.connect("autodoc-process-docstring", _adapt_docstring, priority=BEFORE_NAPOLEON)
