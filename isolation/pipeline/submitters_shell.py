"""Makes a typed command's task like its submitter's shell: the locale, the time zone, the limits and PATH."""

import ctypes
import re
from collections.abc import Iterable, Mapping
from functools import lru_cache

from mesos_actor.isolation.launcher.limits import amount
from mesos_actor.isolation.pipeline.time_zones import zone_files
from mesos_actor.protocol.passed_variables import Shell, names_locale
from mesos_actor.runtime import own_process

STUBS = "MESOS_STUBS"
"""The variable in which a contribution names the directory of stubs.py. The task does not get it."""
DEFAULT_LOCALE = "C.UTF-8"
"""The locale of a task that names none, or one that its host lacks."""
_IS_LOCALE = re.compile(r"\w[\w.@-]{0,100}", re.ASCII).fullmatch
_LC_CTYPE_MASK = 1


def as_at_home(env: Mapping[str, str], shell: Shell, directory: str) -> dict[str, str]:
    """Return the variables of a task that sees the copy of its workdir at `directory`."""
    result = dict(env) | dict.fromkeys(missing_locales(env), DEFAULT_LOCALE) | zone_files(env.get("TZ", ""))
    stubs = [result.pop(STUBS)] if STUBS in result else []
    folders = re.compile(rf"(?<![^\s:=,])(?:{'|'.join(map(re.escape, shell.folders)) or '(?!)'})(?![^\s:/,])")

    def with_copies(paths: Iterable[str]) -> Iterable[str]:
        """The original stays, since a host may see a virtual environment that git ignores."""
        return dict.fromkeys(path for own in paths for path in (folders.sub(lambda _: directory, own), own))

    if shell.first or shell.last:
        result["PATH"] = ":".join([*with_copies(shell.first), *stubs, env["PATH"], *with_copies(shell.last)])
    result |= {name: folders.sub(lambda _: directory, env[name]) for name in shell.moved if name in env}
    return result


def missing_locales(env: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that name a locale which this host lacks. The C library would silently take none."""
    return {name: value for name, value in env.items() if names_locale(name) and value and not _has_locale(value)}


@lru_cache(100)
def _has_locale(name: str) -> bool:
    """Unlike `setlocale`, this changes nothing for other threads."""
    library = ctypes.CDLL(None)
    library.newlocale.restype = ctypes.c_void_p
    found = _IS_LOCALE(name) and library.newlocale(_LC_CTYPE_MASK, name.encode(), None)
    if found:
        library.freelocale(ctypes.c_void_p(found))
    return bool(found)


def raised_limits(shell: Shell) -> dict[str, tuple[int, int]]:
    """Return the limits in which the submitter's are higher than a task's, as far as the hard ones allow. A laptop's
    low limits are not meant for the cluster's work."""
    return _raised_limits(tuple(map(shell.limits.get, own_process.LIMITS)))


@lru_cache(32)
def _raised_limits(submitters: tuple[int | None, ...]) -> dict[str, tuple[int, int]]:
    """Each task of a sweep has the same."""
    raised = {}
    for name, wanted in zip(own_process.LIMITS, submitters, strict=True):
        if wanted is None:
            continue
        soft, hard = own_process.limit(name)
        allowed = min(hard, wanted, key=amount)
        if amount(allowed) > amount(soft):
            raised[name.lower()] = (allowed, hard)
    return raised
