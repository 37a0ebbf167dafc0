"""Pickles an actor's class for workers: by name if they can import it, and otherwise by value."""

import contextlib
import io
import pickle
import re
import sys
import threading
import zipfile
from pathlib import Path
from types import FunctionType
from typing import Any

import cloudpickle
import msgspec

from mesos_actor.features.user_actors.api import Actor, Ref
from mesos_actor.features.user_actors.frames import MAX_RECORD_BYTES, Code
from mesos_actor.features.workers.shell.modules import is_installed
from mesos_actor.features.workers.shell.namespace import adopted, own_script
from mesos_actor.features.workers.shell.parcels import CallPickler, Pickling, prelude
from mesos_actor.features.workers.shell.program import enter, entered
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
        is_named = self.script is not None and self.script.name_of(obj).partition(".")[0] not in ("", *self.defining)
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
        words = _NAMES(" ".join(map(str, getattr(obj, "__annotations__", {}).values())))
        names = {word: scope[word] for word in words if word in scope and word != "__main__"}
        if self.script is not None and scope is self.script.globals:
            self.names.update(names)
        elif names:
            self.annotated.append((obj, names))


def _is_by_value(module: str) -> bool:
    return module == "__main__" or module in cloudpickle.list_registry_pickle_by_value() or module not in sys.modules


def pack(kind: type[Actor], archive: bytes, program: bytes, *, has_top: bool = False) -> bytes:
    """Return an encoded `Code`, for workers that have the modules in the zip file `archive`, and take over the state of
    the encoded `program`. Raises InvalidInput."""
    files = zipfile.ZipFile(io.BytesIO(archive)).namelist() if archive else []
    return _code(kind, files, program, b"", has_top=has_top)


def pack_child(kind: type[Actor], parent: bytes, modules: Path | None) -> bytes:
    """Like `pack`, in the worker of the `parent`'s code, which has the directory `modules`."""
    code = msgspec.msgpack.decode(parent, type=Code)
    files = [str(path.relative_to(modules)) for path in modules.rglob("*.py")] if modules else []
    program = entered()
    return _code(kind, files, program.encoded if program else b"", code.cwd, has_top=running_top() is not None)


def _code(kind: type[Actor], files: list[str], program: bytes, cwd: bytes, *, has_top: bool) -> bytes:
    module = sys.modules.get(kind.__module__)
    with _REGISTRY_LOCK, contextlib.ExitStack() as registered:
        if module is not None and not _is_by_value(kind.__module__) and not _is_importable(module, files):
            cloudpickle.register_pickle_by_value(module)
            registered.callback(cloudpickle.unregister_pickle_by_value, module)
        try:
            parcel = _pickled(kind, has_top=has_top)
        except (pickle.PicklingError, TypeError) as error:
            fix = "pass references as arguments, and create locks, files and connections in the actor"
            raise InvalidInput(f"{kind.__name__}: uses a global that cannot be sent ({error}); {fix}") from None

    pickles = (prelude(enter, program) if program else b"") + parcel.manifest.inline
    code = msgspec.msgpack.encode(Code((sys.version_info[0], sys.version_info[1]), b"", pickles, cwd))
    if parcel.blocks or len(code) > MAX_RECORD_BYTES:
        raise InvalidInput(
            f"{kind.__name__}: has {len(code) + size_of(parcel.manifest.parts)} bytes with its globals, and at most "
            f"{MAX_RECORD_BYTES} are stored; define the class in a module beside the script, or load data in the actor"
        )
    return code


def _pickled(kind: type[Actor], *, has_top: bool) -> Parcel:
    # A child's worker may be a sibling's, so the child belongs to the same script as its parent.
    namespace = adopted()
    script = namespace.script if namespace else own_script()
    file = io.BytesIO()
    pickler = _Pickler(file, protocol=5)
    pickler.script = script
    pickler.dump(kind)
    while pickler.annotated:
        annotated, pickler.annotated = pickler.annotated, []
        pickler.dump(annotated)
    pickler.dump([])

    variables = Variables(pickler.names, Pickling(script, pickler_class=_Pickler, inline_bytes=MAX_RECORD_BYTES))
    if not has_top:
        variables.check()
    return variables.added_to(Parcel(Manifest(file.getvalue())), MAX_RECORD_BYTES, only_new=namespace is not None)


def _is_importable(module: Any, files: list[str]) -> bool:
    """Whether the module is among the sent `files`, or installed here and thus presumably on the agents."""
    if module.__name__ == "builtins" or is_installed(getattr(module, "__file__", None) or ""):
        return True
    stem = module.__name__.replace(".", "/")
    return f"{stem}.py" in files or f"{stem}/__init__.py" in files
