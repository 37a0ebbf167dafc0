"""Reads a task's `env_file` and the sources of its templates, and refuses text that only looks like a variable.

These checks run where a job is written. A job that the cluster has already keeps running as it is.
"""

import re
from collections.abc import Sequence
from typing import Any

lazy from jinja2 import TemplateSyntaxError, meta

from mesos_actor.features.jobs.specs.notify import without_blanks
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.variables import ADVICE, VARIABLE, as_typed, escaped
lazy from mesos_actor.features.job_client.shell.admitting.env_files import read_env_files, read_short_text
lazy from mesos_actor.isolation.pipeline.template_process import NAMES, environment

_UNKNOWN = re.compile(r"\{\{ *(?:(?:port|host|service|copy)\b[^{}]{0,300}|[A-Za-z_][\w.-]*+ *)\}\}")
_OF_A_SHELL = re.compile(r"\$[{(]?(?:PORT(\d+)|PORT_([A-Z0-9_]+)|(PORT|HOST|MESOS_ACTOR_INDEX))\b[})]?")
_INSTEAD = {"PORT": "port.0", "HOST": "host.ip", "MESOS_ACTOR_INDEX": "copy"}
_EARLIEST_START_S = 10**8
"""A smaller `start_at`, such as 2200 or 20300131, is meant as something else than a Unix time."""
_ONE_OF_ENV = re.compile(r"""\benv(?:\.get\(["']|\[["']|\.)(\w+)""").findall
_ALL_OF_ENV = re.compile(r"\{[{%][^{}]{0,300}?\benv\b(?!\[[\"']|\.(?!items\b|keys\b|values\b))").search
_IS_SHELL = re.compile(r"(.*/)?([a-z]{0,3}sh|su|runuser|flock)").fullmatch
_BEFORE_A_SCRIPT = re.compile(r"-[a-z]*c[a-z]*").fullmatch


def with_configuration(table: dict[str, Any]) -> dict[str, Any]:
    """Return an unvalidated table of a task, with the variables of its `env_file` in `env` and their names in
    `hidden_env`, and each template's `source` as `text`. Raises InvalidInput, which begins with the key."""
    done = dict(table)
    _check_start_at(done.get("start_at"))
    if isinstance(done.get("notify"), str):
        done["notify"] = without_blanks(done["notify"])
    paths = [done["env_file"]] if isinstance(done.get("env_file"), str) else done.get("env_file")
    has_valid_env = isinstance(done.get("env", {}), dict)
    if has_valid_env and isinstance(paths, list) and all(isinstance(path, str) for path in paths):
        done = with_env_files(done, paths)
    if isinstance(templates := done.get("template"), list):
        hidden = done["hidden_env"] if paths and isinstance(done.get("hidden_env"), list) else []
        done["template"] = [_template(table, f"template[{number}]", hidden) for number, table in enumerate(templates)]
    _check_variables(table, "")
    for key in ("health_check", "readiness_check"):
        if isinstance(done.get(key), dict):
            _check_variables(done[key], f"{key}.")
    return done


def with_env_files(table: dict[str, Any], paths: list[str]) -> dict[str, Any]:
    """Return a task's table with the variables of the files at `paths`. Raises InvalidInput."""
    own = table.get("env", {})
    read = {name: value for name, value in read_env_files(paths).items() if name not in own}
    for name, value in read.items():
        if VARIABLE.search(value):
            raise InvalidInput(
                f"env_file: the value of {name} is a secret, in which no {{{{ … }}}} is replaced; set it in `env`"
            )
    if not read:
        return {key: value for key, value in table.items() if key not in ("env_file", "hidden_env")}
    return table | {"env": read | own, "hidden_env": sorted(read)}


def _check_start_at(value: object) -> None:
    if type(value) is int and 0 < value < _EARLIEST_START_S:
        raise InvalidInput(f"start_at: {value} is a Unix time long ago; for a date or a delay, use `submit --start-at`")


def _template(table: Any, where: str, hidden: Sequence[str]) -> Any:
    if not isinstance(table, dict):
        return table
    key = "text"
    if isinstance(path := table.get("source"), str) and key not in table:
        key = "source"
        table = {**table, "source": "", "text": read_short_text(path, f"{where}.source")}
    if isinstance(text := table.get("text"), str):
        try:
            used = meta.find_undeclared_variables(environment().parse(text))
        except TemplateSyntaxError as error:
            raise InvalidInput(f"{where}.{key}: line {error.lineno} of the template: {error.message}") from None
        if unknown := used - set(NAMES):
            advice = f"a template sees {', '.join(NAMES)}; put other text between {{% raw %}} and {{% endraw %}}"
            raise InvalidInput(f"{where}.{key}: {min(unknown)!r} is unknown; {advice}")
        if "env" in used and (name := min(read_by_template(text, hidden), default="")):
            raise InvalidInput(
                f"{where}.{key}: a template sees no secret, and so not {name} of env_file; set it in `env`"
            )
    return table


def read_by_template(template: str, names: Sequence[str]) -> set[str]:
    """Return those of the variables `names` that the template would read."""
    return set(names) if _ALL_OF_ENV(template) else set(_ONE_OF_ENV(template)).intersection(names)


def _check_variables(table: dict[str, Any], where: str) -> None:
    #: (key, text, whether a shell may read it)
    texts: list[tuple[str, Any, bool]] = [("shell", table.get("shell"), True)]
    if isinstance(words := table.get("command"), list):
        script = start_of_script(words)
        texts += [("command", word, at >= script) for at, word in enumerate(words)]
    if isinstance(env := table.get("env"), dict):
        texts += [(f"env.{name}", value, False) for name, value in env.items()]
    for key, text, has_shell in texts:
        rest = VARIABLE.sub("\0", text) if isinstance(text, str) else ""
        if found := _UNKNOWN.search(rest):
            raise InvalidInput(f"{where}{key}: {found[0]} is unknown; {ADVICE}")
        if not has_shell and (found := _OF_A_SHELL.search(rest)):
            name = _INSTEAD.get(found[3]) or f"port.{(found[1] or found[2]).lower()}"
            raise InvalidInput(
                f"{where}{key}: no shell reads this, so the program would get {found[0]} as it stands; write "
                f'{{{{ {name} }}}}, or {{{{ "$" }}}} for a plain $'
            )


def literal_words(words: Sequence[str]) -> list[str]:
    """Return the `command` that gives a program exactly these words."""
    script = start_of_script(words)
    plain = [as_typed(word) for word in words]
    without_shell = [_OF_A_SHELL.sub(lambda found: escaped("$") + found[0][1:], word) for word in plain[:script]]
    return without_shell + plain[script:]


def start_of_script(words: Sequence[Any]) -> int:
    """Return the position of the first word that a shell reads; behind the end if there is none."""
    shell = next((at for at, word in enumerate(words) if _IS_SHELL(str(word))), len(words))
    options = (at for at in range(shell + 1, len(words)) if _BEFORE_A_SCRIPT(str(words[at])))
    return next(options, len(words)) + 1
