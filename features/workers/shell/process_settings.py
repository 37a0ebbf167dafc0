"""The settings of the standard library that hold for a whole process. They are read at home, and set in each worker."""

import locale
import logging
import os
import sys
import time
import warnings
from collections.abc import Callable, Iterable
from importlib import import_module
from importlib.util import find_spec
from operator import methodcaller
from pathlib import Path
from typing import Any, NamedTuple
lazy import fcntl

from mesos_actor.runtime.own_process import time_zone

_LOCAL_ZONE = Path("/etc/localtime")
_CATEGORIES = ("LC_COLLATE", "LC_MONETARY", "LC_NUMERIC", "LC_TIME")


def interpreter_variables() -> dict[str, str]:
    """Return the variables that make a new interpreter start like this one."""
    flags = {"PYTHONOPTIMIZE": sys.flags.optimize, "PYTHONDEVMODE": int(sys.flags.dev_mode)}
    variables = {"LANG": "", "LC_ALL": "", "TZ": time_zone()}  # or else the host's would hold
    for name, value in os.environ.items():
        if name in ("PYTHONHASHSEED", "LANG", "LANGUAGE") or name.startswith("LC_"):
            variables[name] = value

    variables["PYTHONUTF8"] = str(sys.flags.utf8_mode)  # also a 0, because this mode is on by default
    return variables | {name: str(value) for name, value in flags.items() if value}


# -- settings that take more than one call -----------------------------------------------------------------------------


def _get_zone(_module: Any) -> tuple[Any, bytes]:
    file = Path("/usr/share/zoneinfo", os.environ["TZ"].lstrip(":")) if "TZ" in os.environ else _LOCAL_ZONE
    return (time.tzname, time.timezone), file.read_bytes() if file.is_file() and time.tzname[0] != "UTC" else b""


def _set_zone(_module: Any, zone: tuple[Any, bytes]) -> None:
    """The C library silently takes UTC for a zone that the host has no file for."""
    offsets, rules = zone
    if rules and offsets != (time.tzname, time.timezone):
        file = Path(os.environ.get("MESOS_SANDBOX", "/tmp"), f".zone-{os.getpid()}")
        file.write_bytes(rules)
        os.environ["TZ"] = f":{file}"
        time.tzset()


def _get_locale(_module: Any) -> dict[str, str]:
    return {name: locale.setlocale(getattr(locale, name)) for name in _CATEGORIES}


def _set_locale(_module: Any, categories: dict[str, str]) -> None:
    for name, value in categories.items():
        try:
            locale.setlocale(getattr(locale, name), value)
        except locale.Error:
            host = os.uname().nodename
            raise locale.Error(f"your program has set the locale {value}, which {host} lacks; install it") from None


def _get_filters(_module: Any) -> list[tuple[Any, ...]]:
    """A category goes by its name, so that a worker imports no library only to ignore its warnings."""
    filters: Any = warnings.filters
    return [(action, text, kind.__module__, kind.__name__, *rest) for action, text, kind, *rest in filters]


def _set_filters(_module: Any, filters: list[tuple[Any, ...]]) -> None:
    found = []
    for action, text, module, name, *rest in filters:
        if module not in sys.modules and action == "error" and find_spec(module.partition(".")[0]):
            import_module(module)
        if isinstance(kind := getattr(sys.modules.get(module), name, None), type):
            found.append((action, text, kind, *rest))
    warnings.resetwarnings()
    warnings.filters.extend(found)  # type: ignore[attr-defined]


class _Handler(NamedTuple):
    class_name: str
    level: int
    format: tuple[str | None, str | None, str]
    target: str
    """`stdout`, `stderr`, a file's path, or empty for a handler that discards."""


def _describe_handler(handler: logging.Handler) -> _Handler:
    target = "stdout" if getattr(handler, "stream", None) is sys.stdout else "stderr"
    if isinstance(handler, logging.FileHandler):
        target = handler.baseFilename
    elif isinstance(handler, logging.NullHandler):
        target = ""

    style = getattr(handler.formatter, "_style", None)
    sign = {logging.StrFormatStyle: "{", logging.StringTemplateStyle: "$"}.get(type(style), "%")  # type: ignore[arg-type]
    is_plain = type(handler.formatter) is logging.Formatter  # a subclass may have fields of its own
    format_ = (getattr(style, "_fmt", None), getattr(handler.formatter, "datefmt", None), sign)
    return _Handler(type(handler).__name__, handler.level, format_ if is_plain else (None, None, "%"), target)


def _make_handler(described: _Handler) -> logging.Handler:
    """What the program writes to a file that this host lacks, or sends elsewhere, appears on its standard error."""
    handler: logging.Handler
    if not described.target:
        return logging.NullHandler()
    if described.target.startswith("/") and os.access(described.target, os.W_OK):
        handler = logging.FileHandler(described.target, delay=True)
    else:
        handler = logging.StreamHandler(sys.stdout if described.target == "stdout" else sys.stderr)
    handler.setFormatter(logging.Formatter(*described.format))  # type: ignore[arg-type]
    return handler


def _append_only(handler: logging.Handler) -> None:
    """A handler with the mode "w" would write over what the workers append to its file."""
    if isinstance(handler, logging.FileHandler) and handler.stream and not handler.stream.closed and os.name == "posix":
        fcntl.fcntl(handler.stream, fcntl.F_SETFL, fcntl.fcntl(handler.stream, fcntl.F_GETFL) | os.O_APPEND)


def _get_loggers(_module: Any) -> tuple[int, dict[str, tuple[Any, ...]]]:
    loggers = {"": logging.root} | dict(logging.root.manager.loggerDict)
    for logger in loggers.values():
        for handler in getattr(logger, "handlers", ()):
            _append_only(handler)
    described = {
        name: (logger.level, logger.propagate, logger.disabled, list(map(_describe_handler, logger.handlers)))
        for name, logger in loggers.items()
        if isinstance(logger, logging.Logger) and name.partition(".")[0] != "mesos_actor"
    }
    is_set = {name: state for name, state in described.items() if state != (logging.NOTSET, True, False, [])}
    return logging.root.manager.disable, is_set


def _set_loggers(_module: Any, settings: tuple[int, dict[str, tuple[Any, ...]]]) -> None:
    disabled_level, loggers = settings
    logging.disable(disabled_level)
    for name, (level, propagates, is_disabled, handlers) in loggers.items():
        logger = logging.getLogger(name)
        logger.setLevel(level)
        logger.propagate = propagates
        logger.disabled = is_disabled
        # A library adds its own handlers when it is imported, and the top may have made the same ones already.
        is_configured = not name or name == "__main__" or logger.handlers or not _is_library(name)
        own = [_describe_handler(handler)._replace(level=0) for handler in logger.handlers]
        if is_configured and own != [described._replace(level=0) for described in handlers]:
            logger.handlers = list(map(_make_handler, handlers))
        for handler, described in zip(logger.handlers, handlers, strict=False):
            handler.setLevel(described.level)
            if isinstance(handler, logging.FileHandler):
                handler.mode = "a"  # one with `delay` has not opened its file yet, and would empty it


def _is_library(logger_name: str) -> bool:
    package = logger_name.partition(".")[0]
    return package.isidentifier() and package not in sys.modules and find_spec(package) is not None


class _Setting(NamedTuple):
    module: str
    get: Callable[[Any], Any]
    set: Callable[[Any, Any], object]
    default: Any = None
    """A worker need not import the module for this value."""


def _simple(module: str, getter: str, setter: str, default: Any = None) -> _Setting:
    return _Setting(module, methodcaller(getter), lambda found, value: getattr(found, setter)(value), default)


def _get_decimal(decimal: Any) -> Any:
    context = decimal.getcontext().copy()
    context.clear_flags()
    return None if repr(context) == repr(decimal.Context()) else context


_SETTINGS = {
    "recursion": _simple("sys", "getrecursionlimit", "setrecursionlimit"),
    "digits": _simple("sys", "get_int_max_str_digits", "set_int_max_str_digits"),
    "csv": _simple("csv", "field_size_limit", "field_size_limit", 131_072),
    "decimal": _Setting("decimal", _get_decimal, lambda decimal, context: decimal.setcontext(context)),
    "sockets": _simple("socket", "getdefaulttimeout", "setdefaulttimeout"),
    "calendar": _simple("calendar", "firstweekday", "setfirstweekday", 0),
    "zone": _Setting("time", _get_zone, _set_zone),
    "locale": _Setting("locale", _get_locale, _set_locale),
    "warnings": _Setting("warnings", _get_filters, _set_filters),
    "logging": _Setting("logging", _get_loggers, _set_loggers),
}


def read_settings(names: Iterable[str] = _SETTINGS) -> dict[str, Any]:
    """Return this process's settings of the modules that it has imported."""
    settings = ((name, _SETTINGS[name]) for name in names)
    values = {name: get(sys.modules[module]) for name, (module, get, *_) in settings if module in sys.modules}
    return {name: value for name, value in values.items() if value != _SETTINGS[name].default}


def apply_settings(values: dict[str, Any]) -> None:
    """Give this process the settings that `read_settings` has returned. Raises locale.Error and OSError."""
    for name, value in values.items():
        _SETTINGS[name].set(import_module(_SETTINGS[name].module), value)
