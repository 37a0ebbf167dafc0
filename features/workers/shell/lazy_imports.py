"""An unresolved lazy import is a **declaration**. It travels as its statement, and nothing resolves it on the way.

So the import happens where and when the user's code first uses the name: after an initializer has set the variables
that the library reads, and never on a host that does not need the library.

Python resolves a lazy import when code loads a global or an attribute of a module. Reading a namespace as a dict does
not, and neither does passing the import around in locals and containers.
"""

import gc
import sys
from collections.abc import Iterable, Iterator
from enum import Enum
from itertools import takewhile
from logging import Logger
from types import BuiltinFunctionType, CellType, CodeType, FunctionType, LazyImportType, ModuleType
from typing import Any, Literal, NamedTuple
lazy import annotationlib

from mesos_actor.features.workers.values import SCALARS

_BY_NAME = (type, ModuleType, FunctionType, BuiltinFunctionType, CodeType, Logger, Enum, LazyImportType)


class Declaration(NamedTuple):
    """The statement of a lazy import. It is unpickled as a new lazy import."""

    imported: str
    """The absolute name, such as `a.b`."""
    binds: Literal["top", "module", "attribute"] = "top"
    """Tells `import a.b`, `import a.b as c` and `from a import b` apart."""

    @property
    def target(self) -> str:
        """The full name of what the statement binds."""
        return self.imported.partition(".")[0] if self.binds == "top" else self.imported

    def __reduce__(self) -> tuple[Any, ...]:
        module, _, attribute = self.imported.rpartition(".")
        match self.binds:
            case "top":
                return reduce_statement(f"lazy import {self.imported}", f"globals()[{self.target!r}]")
            case "module":
                return reduce_statement(f"lazy import {self.imported} as value", "globals()['value']")
            case "attribute":
                return reduce_statement(f"lazy from {module} import {attribute} as value", "globals()['value']")


def reduce_statement(statement: str, result: str, **names: Any) -> tuple[Any, ...]:
    """Reduce what only a statement can make: the expression `result`, after the statement has run among `names`.

    The pickle names no function of ours, so the workers of any release can read it.
    """
    return eval, (f"exec({statement!r}, globals()) or {result}", {"__name__": "__main__", **names})


def declaration_of(value: LazyImportType) -> Declaration:
    """Return the statement that has made a lazy import."""
    imported = repr(value).split("'")[1]

    # The type has no attributes. It refers to its module's name, or to the import from which it takes a name. The first
    # import of such a chain also refers to the tuple of a `from` statement's names.
    first = value
    while earlier := [part for part in gc.get_referents(first) if type(part) is LazyImportType]:
        (first,) = earlier
    if sum(type(part) in (str, tuple) for part in gc.get_referents(first)) > 1:
        return Declaration(imported, "attribute")
    return Declaration(imported, "top" if first is value else "module")


def declarations_among(values: Iterable[Any]) -> list[Declaration]:
    """Return the statements of the values that are unresolved imports."""
    return [declaration_of(value) for value in values if type(value) is LazyImportType]


def submodules_for(code: CodeType, values: Iterable[Any]) -> list[Declaration]:
    """Return the declarations by which `code` finds the submodules of the packages among `values`.

    After `lazy import a.b` and `lazy import a.c`, the global `a` shows only the last statement, and once it is resolved
    it shows neither. Python keeps them for the whole process, until the submodule is imported.
    """
    values = list(values)
    unresolved = tuple(f"{declaration.target}." for declaration in declarations_among(values))
    imported = (value for value in values if type(value) is ModuleType and "__path__" in vars(value))
    packages = (*unresolved, *(f"{package.__name__}." for package in imported))
    if not packages:
        return []

    known = [name for name in list(sys.lazy_modules) if name.startswith(packages)]
    if unresolved:  # cloudpickle itself sends the imported submodules of an imported package
        known += (name for name in list(sys.modules) if name.startswith(unresolved))

    names = set(_names_in(code))
    found = set()
    for package in packages:
        for name in (name for name in known if name.startswith(package)):
            if used := ".".join(takewhile(names.__contains__, name.removeprefix(package).split("."))):
                found.add(package + used)
    return [Declaration(name) for name in sorted(found)]


def late_annotations(owner: type | FunctionType) -> FunctionType | None:
    """Return the evaluator of annotations that must not be evaluated, or cannot be. None if they may be read."""
    evaluator = owner.__annotate__
    if type(evaluator) is not FunctionType:
        return None
    if is_late(evaluator):
        return evaluator

    try:
        owner.__annotations__  # noqa: B018 - evaluates them
    except Exception:  # noqa: BLE001 - an annotation is the user's code, and raises again for whoever reads it
        return evaluator
    return None


def annotations_as_text(evaluator: FunctionType) -> dict[str, str]:
    """Return annotations as they were written. `annotationlib` first tries to evaluate them, so it gets no globals."""
    if is_late(evaluator):
        evaluator = FunctionType(evaluator.__code__, {}, closure=evaluator.__closure__)
    return annotationlib.call_annotate_function(evaluator, annotationlib.Format.STRING)


def is_late(evaluator: Any) -> bool:
    """Whether the evaluator of annotations, of an alias or of a bound may resolve a lazy import."""
    if type(evaluator) is not FunctionType:
        return False
    if getattr(evaluator, "__generated_by_dataclasses__", False):  # it reads the annotations of all base classes
        kind = cells_of(evaluator)["__class__"].cell_contents
        return any(is_late(vars(base).get("__annotate_func__")) for base in kind.__mro__)
    if evaluator.__code__.co_names == ("__slot__",):  # in a worker, it only calls the evaluator that has travelled
        return any(map(is_late, evaluator.__globals__["__slot__"]))
    # The evaluators that `typing` makes only name its own imports, and hold classes that cannot be pickled.
    return evaluator.__globals__.get("__name__") != "typing" and _may_resolve(evaluator)


def cells_of(function: FunctionType) -> dict[str, CellType]:
    """Return the cells of a closure by their names."""
    return dict(zip(function.__code__.co_freevars, function.__closure__ or (), strict=True))


def _may_resolve(function: FunctionType) -> bool:
    """Whether a function names an unresolved import: as a global, or as an attribute of a module."""
    names = set(_names_in(function.__code__))
    values = [function.__globals__.get(name) for name in names]
    modules: list[ModuleType] = []
    for value in values:  # the list grows
        if type(value) is LazyImportType:
            return True
        if type(value) is ModuleType and value not in modules:
            modules.append(value)
            values += map(vars(value).get, names)
    return bool(submodules_for(function.__code__, modules))


def _names_in(code: CodeType) -> Iterator[str]:
    yield from code.co_names
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _names_in(constant)


def is_copied(value: Any) -> bool:
    """Whether a pickle makes a second object of a value, and the difference can matter."""
    return type(value) not in SCALARS and not isinstance(value, _BY_NAME)


def catch_up(own: Any, sent: Any) -> Any:
    """Return a worker's `own` value of a variable, resolved if the program has resolved it to an object.

    After `lazy from state import CACHE`, the name must mean that module's own `CACHE`, and not a copy of it.
    """
    if type(own) is not LazyImportType or not is_copied(sent):
        return own
    try:
        return own.resolve()
    except ImportError:  # this host lacks the module, so the copy is the only such object here
        return own
