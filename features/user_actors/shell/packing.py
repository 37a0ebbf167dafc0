"""Pickles an actor's class for workers: by name if they can import it, and otherwise by value.

If that stores byte code, the class is pickled a second time, for later Pythons; see stored_code.py.
"""

import contextlib
import io
import pickle
import re
import sys
import threading
import zipfile
import zlib
from collections.abc import Iterator
from functools import lru_cache, reduce
from importlib import import_module
from pathlib import Path
from types import CodeType, FunctionType
from typing import Any, NamedTuple

import cloudpickle
import msgspec

from mesos_actor.features.user_actors.api import Actor, Ref
from mesos_actor.features.user_actors.frames import MAX_RECORD_BYTES
from mesos_actor.features.user_actors.shell.evaluators import is_evaluator, with_source
from mesos_actor.features.user_actors.shell.function_sources import SOURCES, NoSource, compile_source, find_source
from mesos_actor.features.user_actors.shell.generated_methods import without_generated
from mesos_actor.features.user_actors.shell.refusals import THIS_PYTHON, has_byte_code, needs_its_python
from mesos_actor.features.user_actors.stored_code import Code, Portable, decode_code, decode_portable
from mesos_actor.features.workers.shell.classes import Attributes, Fill
from mesos_actor.features.workers.shell.lazy_imports import annotations_as_text, late_annotations
from mesos_actor.features.workers.shell.modules import is_installed
from mesos_actor.features.workers.shell.namespace import ABSENT, Script, adopted, own_script, read_place
from mesos_actor.features.workers.shell.parcels import CallPickler, Evaluated, Pickling, as_variable, pickled, prelude
from mesos_actor.features.workers.shell.program import Program, enter, entered
from mesos_actor.features.workers.shell.script import running_top
from mesos_actor.features.workers.shell.variables import Variables
from mesos_actor.features.workers.values import Manifest, Parcel, size_of
from mesos_actor.protocol.errors import InvalidInput

_NAMES = re.compile(r"[^\W\d]\w*").findall
_REGISTRY_LOCK = threading.Lock()


class _Pickler(CallPickler):
    """Collects the names in postponed annotations. cloudpickle leaves them out, because no code refers to them."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.annotated: list[tuple[Any, dict[str, Any]]] = []

    def reducer_override(self, obj: Any) -> Any:
        if isinstance(obj, Ref):  # its calls would bypass the turn's commit
            raise TypeError(f"{obj!r} cannot be pickled")
        is_named = self.script.name_of(obj).partition(".")[0] not in ("", *self.defining)
        if isinstance(obj, type | FunctionType) and _is_by_value(obj.__module__) and not is_named:
            if isinstance(obj, type) and issubclass(obj, msgspec.Struct):
                fix = "define it in a module beside the script, or make it a dataclass"
                raise TypeError(f"{obj.__name__}: a msgspec.Struct of {obj.__module__} cannot be sent; {fix}")
            self._note_annotations(obj)
        return super().reducer_override(obj)

    def _note_annotations(self, obj: Any) -> None:
        # Code from `exec` has globals that are not those of the module that it names.
        module = sys.modules.get(obj.__module__)
        scope = obj.__globals__ if isinstance(obj, FunctionType) else getattr(module, "__dict__", {})
        evaluator = late_annotations(obj)  # reading such annotations may resolve a lazy import
        annotations = annotations_as_text(evaluator) if evaluator else obj.__annotations__
        words = _NAMES(" ".join(map(str, annotations.values())))
        names = {word: scope[word] for word in words if word in scope and word != "__main__"}
        if scope is self.script.globals:
            self.names.update(names)
        elif names:
            self.annotated.append((obj, names))


class _PortablePickler(_Pickler):
    """Puts the digest of a function's source in the place of its byte code. Raises NoSource."""

    def reducer_override(self, obj: Any) -> Any:
        if isinstance(obj, FunctionType) and is_evaluator(obj):
            with _as_missing_source(obj):
                obj = with_source(obj)
        reduced = super().reducer_override(obj)
        if reduced is NotImplemented:
            return reduced
        with _as_missing_source(obj):
            return self._without_byte_code(obj, reduced)

    def _without_byte_code(self, obj: Any, reduced: tuple[Any, ...]) -> tuple[Any, ...]:
        make, arguments, *rest = reduced
        if isinstance(obj, FunctionType) and arguments and isinstance(arguments[0], CodeType):
            _, scope, *others = arguments
            if module := _module_with_globals_of(obj):
                # A worker with the program's Python keeps a module's own lambda, whose pickle it recognises.
                scope = Evaluated(vars, Evaluated(import_module, module))
                rest[0][1]["__globals__"] = {}
            arguments = (Evaluated(compile_source, find_source(obj)), scope, *others)
        return make, arguments, *rest

    def stages_of(self, kind: type, fill: Fill, attributes: Attributes) -> list[tuple[Fill, Any]]:
        with _as_missing_source(kind):
            return without_generated(kind, fill, attributes)


@contextlib.contextmanager
def _as_missing_source(obj: Any) -> Iterator[None]:
    """Any other error would only leave a variable out, and the actor would lack it years later."""
    try:
        yield
    except NoSource:
        raise
    except Exception as error:  # the user's classes and annotations may be made in any way
        raise NoSource(f"{obj!r:.100} cannot be rebuilt from a source ({error!r})") from error


def _is_by_value(module: str) -> bool:
    return module == "__main__" or module in cloudpickle.list_registry_pickle_by_value() or module not in sys.modules


def _module_with_globals_of(function: FunctionType) -> str:
    """Return the name of a module that workers import, and that has the function's globals; empty if there is none."""
    name = function.__globals__.get("__name__")
    is_imported = isinstance(name, str) and not _is_by_value(name) and vars(sys.modules[name]) is function.__globals__
    return str(name) if is_imported else ""


class PackedClass(NamedTuple):
    """An encoded `Code`."""

    code: bytes
    why_bound: str
    """Why the code starts only on this version of Python; empty if it starts on later ones too."""


def pack(kind: type[Actor], archive: bytes, program: bytes, *, has_top: bool = False) -> PackedClass:
    """Pack a class for workers that have the modules in the zip file `archive`, and take over the state of the encoded
    `program`. Raises InvalidInput."""
    files = zipfile.ZipFile(io.BytesIO(archive)).namelist() if archive else []
    return _pack(kind, files, program, None, has_top=has_top)


def pack_child(kind: type[Actor], parent: bytes, modules: Path | None) -> bytes:
    """Return an encoded `Code`, in the worker of the `parent`'s code, which has the directory `modules`."""
    files = [str(path.relative_to(modules)) for path in modules.rglob("*.py")] if modules else []
    program = entered()
    has_top = running_top() is not None
    return _pack(kind, files, program.encoded if program else b"", decode_code(parent), has_top=has_top).code


def _pack(kind: type[Actor], files: list[str], program: bytes, parent: Code | None, *, has_top: bool) -> PackedClass:
    module = sys.modules.get(kind.__module__)
    with _REGISTRY_LOCK, contextlib.ExitStack() as registered:
        if module is not None and not _is_by_value(kind.__module__) and not _is_importable(module, files):
            cloudpickle.register_pickle_by_value(module)
            registered.callback(cloudpickle.unregister_pickle_by_value, module)

        code = _code_of(kind, program, parent.cwd if parent else b"", has_top=has_top)
        why_bound = ""
        if needs_its_python(code):
            try:
                code = _with_portable(code, kind, program, parent, has_top=has_top)
            except (InvalidInput, pickle.PicklingError, TypeError) as error:
                why_bound = str(error)
    return PackedClass(msgspec.msgpack.encode(code), why_bound)


def _code_of(kind: type[Actor], program: bytes, cwd: bytes, *, has_top: bool) -> Code:
    try:
        parcel = _pickled(kind, _Pickler, has_top=has_top)
    except (pickle.PicklingError, TypeError) as error:
        fix = "pass references as arguments, and create locks, files and connections in the actor"
        raise InvalidInput(f"{kind.__name__}: uses a global that cannot be sent ({error}); {fix}") from None

    pickles = (prelude(enter, program) if program else b"") + parcel.manifest.inline
    code = Code(THIS_PYTHON, b"", pickles, cwd)
    size_bytes = len(msgspec.msgpack.encode(code)) + size_of(parcel.manifest.parts)
    if parcel.blocks or size_bytes > MAX_RECORD_BYTES:
        raise InvalidInput(
            f"{kind.__name__}: has {size_bytes} bytes with its globals, and at most "
            f"{MAX_RECORD_BYTES} are stored; define the class in a module beside the script, or load data in the actor"
        )
    return code


def _with_portable(code: Code, kind: type[Actor], program: bytes, parent: Code | None, *, has_top: bool) -> Code:
    """Raises InvalidInput and pickling errors if the class can have no portable form."""
    inherited = parent and decode_portable(parent)
    if inherited:
        SOURCES.update(inherited.sources)
    program = inherited.program if inherited else _portable_program(program)
    parcel = _pickled(kind, _PortablePickler, has_top=has_top)

    pickles = parcel.manifest.inline
    everything = pickles + (program and zlib.decompress(program))
    if has_byte_code(everything):
        raise NoSource("one of its globals holds byte code outside a function")
    sources = {digest: source for digest, source in SOURCES.items() if digest.encode() in everything}

    code = msgspec.structs.replace(code, portable=Portable(program, pickles, sources).encode())
    if parcel.blocks or len(msgspec.msgpack.encode(code)) > MAX_RECORD_BYTES:
        raise InvalidInput(f"it would have more than {MAX_RECORD_BYTES} bytes with a second copy of its globals")
    return code


@lru_cache(16)
def _portable_program(encoded: bytes) -> bytes:
    """Return a program's state, whose values with byte code are pickled again. Raises as `_with_portable`."""
    state = encoded and zlib.decompress(encoded)
    if not has_byte_code(state):
        return encoded

    program: Program = pickle.loads(state)  # noqa: S301 - this process's own
    script = _script()
    settings = []
    for setting in program.module_settings:
        scope = getattr(sys.modules.get(setting.module), "__dict__", {})
        settings.append(setting._replace(pickled=_pickled_again(setting.pickled, scope, setting.place)))

    plan = program.plan
    if plan is not None:
        stand_ins = {name: _pickled_again(data, script.globals, (name,)) for name, data in plan.stand_ins.items()}
        plan = plan._replace(stand_ins=stand_ins)
    return program._replace(module_settings=settings, plan=plan).encode()


def _pickled_again(data: bytes, scope: dict[str, Any], place: tuple[str, ...]) -> bytes:
    if not has_byte_code(data):
        return data
    value = reduce(read_place, place, scope)
    if value is not ABSENT:
        how = Pickling(_script(), is_variable=True, pickler_class=_PortablePickler, inline_bytes=MAX_RECORD_BYTES)
        parcel = pickled(as_variable(value), how)
        if not parcel.blocks:
            return parcel.manifest.inline
    raise NoSource(f"{'.'.join(place)} holds functions, and has changed since the program's first spawn")


def _script() -> Script:
    """A child's worker may be a sibling's, so the child belongs to the same script as its parent."""
    namespace = adopted()
    return namespace.script if namespace else own_script()


def _pickled(kind: type[Actor], pickler_class: type[_Pickler], *, has_top: bool) -> Parcel:
    file = io.BytesIO()
    pickler = pickler_class(file, protocol=5)
    pickler.script = _script()
    pickler.dump(kind)
    while pickler.annotated:
        annotated, pickler.annotated = pickler.annotated, []
        pickler.dump(annotated)
    pickler.dump([])

    how = Pickling(pickler.script, pickler_class=pickler_class, inline_bytes=MAX_RECORD_BYTES)
    variables = Variables(pickler.names, how)
    if not has_top:
        variables.check()
    return variables.added_to(Parcel(Manifest(file.getvalue())), MAX_RECORD_BYTES, only_new=adopted() is not None)


def _is_importable(module: Any, files: list[str]) -> bool:
    """Whether the module is among the sent `files`, or installed here and thus presumably on the agents."""
    if module.__name__ == "builtins" or is_installed(getattr(module, "__file__", None) or ""):
        return True
    stem = module.__name__.replace(".", "/")
    return f"{stem}.py" in files or f"{stem}/__init__.py" in files
