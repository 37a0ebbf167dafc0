"""Makes a worker's process like the program's own, once, before its first call; see docs/internals/workers.md."""

import builtins
import os
import pickle
import sys
import zlib
from pathlib import Path
from types import ModuleType
from typing import Any, NamedTuple

from mesos_actor.features.workers.shell import script, top
from mesos_actor.features.workers.shell.environment_variables import SentVariables, describe_variables, take_variables
from mesos_actor.features.workers.shell.folder import (
    Folder,
    FolderMissing,
    check_folder,
    describe_folder,
    enter_folder,
    forget_misses,
)
from mesos_actor.features.workers.shell.module_settings import (
    ModuleSettings,
    Setting,
    read_module_settings,
    read_source,
    source_of,
    used_modules,
)
from mesos_actor.features.workers.shell.modules import declared_sources
from mesos_actor.features.workers.shell.namespace import PROGRAM_ID, Namespace, Script, adopt, own_script
from mesos_actor.features.workers.shell.parcels import short_pickle
from mesos_actor.features.workers.shell.process_settings import apply_settings, read_settings
from mesos_actor.features.workers.shell.versions import OtherVersion, VersionCheck, describe_versions


class Program(NamedTuple):
    """What a worker takes over from the program."""

    program_id: str
    main: dict[str, Any]
    """The special attributes of the module `__main__`."""
    argv: list[str]
    folder: Folder
    versions: dict[str, str]
    variables: SentVariables
    plan: top.Plan | None
    settings: dict[str, Any]
    module_settings: list[Setting]

    def encode(self) -> bytes:
        """Return the argument of `enter`."""
        return zlib.compress(pickle.dumps(self, 5))


def describe_program(
    cwd: str,
    own_variables: set[str],
    requirements: str | None,
    *,
    runs_top: bool,
    has_settings: bool = True,
    stand_in_bytes: int = top.LARGE_BYTES,
) -> Program:
    """Describe this process for workers that run in `cwd`, or else in its own directory. Raises OSError.

    The user has set `own_variables` for the workers. `requirements` are those of their environment; None if the user
    has chosen an interpreter or an image, whatever its versions are. `stand_in_bytes` is as for `top.plan`.
    """
    main = own_script().globals
    modules = used_modules()
    declared = declared_sources().values()
    files = [*(Path(module.__file__ or "") for module in modules), *declared]
    sources = [*map(source_of, modules), *map(read_source, declared)]
    found = script.running_top() if runs_top else None
    return Program(
        PROGRAM_ID,
        {name: main[name] for name in ("__file__", "__package__") if isinstance(main.get(name), str)},
        list(map(str, sys.argv)),
        describe_folder(cwd, files),
        {} if requirements is None else describe_versions(requirements),
        describe_variables(script.running_source(), found, sources, own_variables),
        found and top.plan(found, stand_in_bytes),
        read_settings() if has_settings else read_settings(["zone"]),
        read_module_settings(modules) if has_settings else [],
    )


class Entered:
    """A worker's process after it has taken over a program's state. Raises whatever that state's pickles raise."""

    def __init__(self, encoded: bytes, sandbox: Path) -> None:
        program: Program = pickle.loads(zlib.decompress(encoded))  # noqa: S301 - from the program that sends the calls
        self.encoded = encoded
        self._versions = VersionCheck(program.versions)
        sys.argv = program.argv
        after_top = take_variables(program.variables)
        enter_folder(program.folder, sandbox)

        self.namespace = _become_main(program)
        if program.plan is not None:
            script.inherited[:] = [program.plan.top]
            top.run(program.plan, self.namespace, sandbox)
            after_top()
            forget_misses()
            self._versions.refusal = ""
        apply_settings(program.settings)
        self._module_settings = ModuleSettings(program.module_settings, self.namespace.script)
        self._module_settings.apply()

    def prepare(self) -> None:
        """Call this after the user's code has been unpickled, which may import modules."""
        self._module_settings.apply()

    def check(self) -> None:
        """Raise OtherVersion or FolderMissing if the result of the user's code may differ from that at home."""
        self._versions.check()
        check_folder()

    def cause_of(self, error: BaseException) -> BaseException:
        """Return the error to report: that of `check`, of which `error` may be only a consequence, or else `error`."""
        try:
            self.check()
        except (OtherVersion, FolderMissing) as cause:
            if type(cause) is not type(error):
                cause.__cause__ = error
                return cause
        return error


def _become_main(program: Program) -> Namespace:
    own = sys.modules["__main__"]
    main = ModuleType("__main__")
    # With our spec, the children of `multiprocessing` import our module, and not a script that the host may lack.
    vars(main).update(program.main, __spec__=own.__spec__, __builtins__=builtins)
    sys.modules["__mesos_actor_main__"] = own  # a module's globals are cleared with its last reference
    sys.modules["__main__"] = sys.modules["__mp_main__"] = main
    return adopt(Namespace(Script(program.program_id, vars(main)), short_pickle))


_entered: list[Entered | Exception] = []


def enter(encoded: bytes, sandbox: Path | None = None) -> Entered:
    """Take over a program's state, unless this process has done so. A failure is raised again for each call."""
    if not _entered:
        try:
            _entered.append(Entered(encoded, sandbox or Path(os.environ.get("MESOS_SANDBOX", ".")).absolute()))
        except Exception as error:  # noqa: BLE001 - raised below
            _entered.append(error)
    if isinstance(_entered[0], Exception):
        raise _entered[0]
    return _entered[0]


def entered() -> Entered | None:
    """Return the program's state that this process has taken over, if any."""
    return _entered[0] if _entered and isinstance(_entered[0], Entered) else None
