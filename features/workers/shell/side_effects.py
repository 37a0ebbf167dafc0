"""Stops a statement of the script's top before it acts outside its process. It has done so once already, at home.

Python's audit hooks announce such acts. Libraries that write from C announce nothing, so `acts_unannounced` knows their
usual names. This protects from accidents, and is no sandbox: the script is the user's own.
"""

import ast
import contextlib
import os
import re
import sys
import tempfile
import threading
from collections.abc import Iterator, Mapping
from pathlib import Path
from types import FrameType
from typing import Any

from mesos_actor.features.workers.shell.modules import is_own_code

WRITING_FLAGS = os.O_WRONLY | os.O_RDWR | os.O_CREAT | os.O_TRUNC
"""The flags with which `open` may change a file."""
_ACTS = {
    **dict.fromkeys(("open", "os.truncate", "os.chmod", "os.chown", "os.utime", "sqlite3.connect"), "writes a file"),
    **dict.fromkeys(("os.mkdir", "os.link", "os.symlink", "os.rename", "shutil.move"), "changes a folder"),
    **dict.fromkeys(("os.remove", "os.rmdir", "shutil.rmtree"), "deletes files"),
    **dict.fromkeys(("subprocess.Popen", "os.system", "os.exec", "os.posix_spawn", "os.fork"), "starts a program"),
    **dict.fromkeys(("os.forkpty", "webbrowser.open"), "starts a program"),
    **dict.fromkeys(("_thread.start_new_thread", "_thread.start_joinable_thread"), "starts a thread"),
    **dict.fromkeys(("os.kill", "os.killpg"), "sends a signal"),
    **dict.fromkeys(("socket.connect", "socket.bind", "socket.sendto", "socket.sendmsg"), "uses the network"),
    **dict.fromkeys(("os.putenv", "os.unsetenv"), "changes a variable that the cluster sets"),
    "os.chdir": "changes the working directory",
    "mesos_actor.connect": "uses the cluster",
}
_OF_THE_CLUSTER = re.compile(rb"MESOS_.*|\w+_VISIBLE_DEVICES").fullmatch
_WRITERS = re.compile(
    r"(im)?write_\w+|imwrite|save(_model|_pretrained|_weights|_file)?|to_(hdf|netcdf|parquet|sql|zarr)|connect"
).fullmatch
_DATABASES = ("shelve", "dbm")
_OPENERS = frozenset({"File", "Dataset", "HDFStore", "open_file"})


class Stopped(BaseException):
    """Ends a statement that was about to act; the message says how. No `except Exception` of the script goes on."""

    def __init__(self, act: str, *, is_inside_own_code: bool = False) -> None:
        super().__init__(act)
        self.is_inside_own_code = is_inside_own_code
        """Whether a function or module of the program has acted, whose other work is then not done."""


def acts_unannounced(statement: ast.stmt, functions: Mapping[str, ast.stmt]) -> bool:
    """Whether a statement, or one of the script's `functions` that it calls, has a call that is known to write from C,
    or to act at the end of the process."""
    is_definition = isinstance(statement, ast.FunctionDef | ast.ClassDef)
    waiting: list[ast.AST] = [*statement.decorator_list] if is_definition else [statement]  # type: ignore[attr-defined]
    called = set()
    while waiting:
        for node in ast.walk(waiting.pop()):
            match node:
                case ast.Attribute(ast.Name("atexit")):
                    return True
                case ast.Call(ast.Attribute(module, "open"), arguments) if ast.unparse(module).startswith(_DATABASES):
                    if "'r'" not in map(ast.unparse, arguments):
                        return True
                case ast.Call(ast.Name(name)) if name in functions:
                    waiting += [] if name in called else [functions[name]]
                    called.add(name)
                case ast.Call(ast.Name(name) | ast.Attribute(attr=name)) if _writes(name, node):
                    return True
    return False


def _writes(name: str, call: ast.Call) -> bool:
    arguments = [*call.args, *(keyword.value for keyword in call.keywords)]
    texts = {node.value for node in arguments if isinstance(node, ast.Constant)}
    if name in _OPENERS:
        return not texts.isdisjoint(("w", "w-", "a", "r+", "x")) or (name == "HDFStore" and "r" not in texts)
    return bool(_WRITERS(name) and arguments and ":memory:" not in texts)


class Guard:
    """The audit hook of a process that runs a top. `sandbox` is the worker's own directory."""

    def __init__(self, sandbox: Path) -> None:
        self._sandbox = sandbox
        self._thread: int | None = None
        tempfile.gettempdir()  # which writes a file to try the directory, once
        sys.addaudithook(self._on_event)

    @contextlib.contextmanager
    def watching(self) -> Iterator[None]:
        """Raise Stopped in this thread wherever the block would act."""
        self._thread = threading.get_ident()
        try:
            yield
        finally:
            self._thread = None

    def _on_event(self, event: str, arguments: tuple[Any, ...]) -> None:
        if self._thread is None or event not in _ACTS or self._thread != threading.get_ident():
            return
        self._thread = None  # judging the event raises further ones
        try:
            self._judge(event, arguments, list(_frames_up_to_module(sys._getframe(1))))  # noqa: SLF001 - documented
        finally:
            self._thread = threading.get_ident()

    def _judge(self, event: str, arguments: tuple[Any, ...], frames: list[FrameType]) -> None:
        if event == "open" and not arguments[2] & WRITING_FLAGS:
            return
        # An import writes byte code, and a library may fill its caches while it is imported.
        if frames[0].f_code.co_filename.startswith("<frozen importlib") or not is_own_code(frames[-1].f_globals):
            return
        is_in_script = frames[-1].f_globals.get("__name__") == "__main__"
        if not self._is_harmless(event, arguments, frames, is_in_script=is_in_script):
            is_inside = not is_in_script or any(is_own_code(frame.f_globals) for frame in frames[:-1])
            raise Stopped(_ACTS[event], is_inside_own_code=is_inside)

    def _is_harmless(
        self, event: str, arguments: tuple[Any, ...], frames: list[FrameType], *, is_in_script: bool
    ) -> bool:
        target = arguments[0] if arguments else None
        match event:
            case "open" if isinstance(target, int) or target == os.devnull:
                return True
            case "open":  # `logging` is disabled meanwhile, so a log that is only appended to stays as it is
                is_log = frames[0].f_globals.get("__name__") == "logging" and arguments[2] & os.O_APPEND
                return bool(is_log) and self._makes_nothing_new(target)
            case "os.mkdir":  # a module may need its folder on each host
                return not is_in_script or self._makes_nothing_new(target)
            case "sqlite3.connect":
                return target in (":memory:", "") or "mode=ro" in str(target)
            case "os.putenv" | "os.unsetenv":
                return not _OF_THE_CLUSTER(os.fsencode(arguments[0]))
        return False

    def _makes_nothing_new(self, target: Any) -> bool:
        path = Path(os.fsdecode(target)).absolute()
        return path.is_relative_to(self._sandbox) or os.access(path, os.F_OK)


def _frames_up_to_module(frame: FrameType | None) -> Iterator[FrameType]:
    while frame is not None:
        yield frame
        if frame.f_code.co_name == "<module>" and "__file__" in frame.f_globals:
            return
        frame = frame.f_back
