"""Expansion of placeholders in commands, such as `{{ port.http }}`, and the services that commands and templates name.
Pure.
"""

import re
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from msgspec.structs import replace

from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.values import Command, Task
lazy from mesos_actor.protocol.suggestions import command

VARIABLE = re.compile(r'\{\{ *("\{\{"|"\$"|copy|(?:port|host|service)\.[^{}]{0,300}?) *+\}\}')
"""The pattern of a placeholder in a command. Other text in braces is not ours: `{}`, `awk '{print}'`, `{{.Name}}`."""
ESCAPE = '{{ "{{" }}'
"""The placeholder that expands to a literal `{{`."""
ADVICE = f"write port.NAME, port.0, host.ip, host.name, copy or service.NAME.address; or {ESCAPE} for a plain {{{{"
"""The advice in the error for an unknown placeholder."""
MAX_SERVICES = 32
"""The most services that one command and its templates may name."""

_PORT = re.compile(r"PORT(?:(\d+)|_(\w+))", re.ASCII).fullmatch
_OF_SERVICE = re.compile(r"service\.([\w.-]+?)\.(host|port|address|ports\.[\w-]+)").fullmatch
_TAG = re.compile(r"\{[{%](?:(?!\{[{%]|[}%]\}).)*+", re.DOTALL)
_IN_TAG = re.compile(
    r"""(?<![\w.])service(?:\.(\w{1,255})|\[["']([^"']{1,255})["']\])(\.(?:host|ports?|address)\b|\[0\])?"""
)


def facts_of(env: Mapping[str, str], host_ip: str, host_name: str) -> dict[str, Any]:
    """Return `port`, `host` and `copy` for a command with these environment variables."""
    ports = ((_PORT(name), value) for name, value in env.items())
    return {
        "port": {(found[1] or found[2]).lower(): value for found, value in ports if found},
        "host": {"ip": host_ip, "name": host_name},
        "copy": int(index) if re.fullmatch(r"[0-9]{1,18}", index := env.get("MESOS_ACTOR_INDEX", "")) else 0,
    }


def value_of(name: str, facts: Mapping[str, Any]) -> str:
    """Return the text for a match of VARIABLE. `facts["service"]` has the chosen endpoint of each service; without it,
    they are left empty. Raises InvalidInput for an unknown name."""
    if name.startswith('"'):
        return name.strip('"')
    if name == "copy":
        return str(facts[name])
    kind, _, key = name.partition(".")
    if found := _OF_SERVICE(name):
        if "service" not in facts:
            return ""
        endpoint = facts["service"][found[1]]
        (key, _, port) = found[2].partition(".")
        if (value := endpoint["ports"].get(port) if port else endpoint.get(key)) is None:
            raise InvalidInput(f"{{{{ {name} }}}}: {found[1]} has no such port; see: {command('endpoints', found[1])}")
        return str(value)
    if kind != "service" and (value := facts[kind].get(key.replace("-", "_"))) is not None:
        return str(value)
    advice = f"the task's ports are: {', '.join(facts['port']) or 'none'}; see `ports`" if kind == "port" else ADVICE
    raise InvalidInput(f"{{{{ {name} }}}} is unknown; {advice}")


def expand(text: str, facts: Mapping[str, Any]) -> str:
    """Return `text` with its variables replaced. Raises InvalidInput."""
    return VARIABLE.sub(lambda found: value_of(found[1], facts), text)


def escaped(text: str) -> str:
    """Escape a text that was not written with placeholders in mind, so that `expand` returns it unchanged."""
    return re.sub(r"\{\{|\$", r'{{ "\g<0>" }}', text)


def as_typed(text: str) -> str:
    """Like `escaped`, for a whole text that people still read: it changes only what could begin a placeholder."""
    return re.sub(r"\{\{(?!\})", ESCAPE, text)


def unescaped(text: str) -> str:
    """Undo `escaped` and `as_typed`, to show a text."""
    return re.sub(r'\{\{ "(\{\{|\$)" \}\}', r"\1", text)


def with_texts(task: Task, change: Callable[[str], str]) -> Task:
    """Return the command task with `change` applied to its arguments, its variables and the commands of its checks."""
    assert task.command is not None
    env = {name: change(value) for name, value in task.command.env.items()}
    checks = {purpose: replace(check, argv=tuple(map(change, check.argv))) for purpose, check in task.checks().items()}
    return replace(task, command=replace(task.command, argv=tuple(map(change, task.command.argv)), env=env), **checks)


def texts_of(task: Task) -> Iterator[str]:
    """Yield a task's texts that may hold placeholders: those that `with_texts` changes."""
    assert task.command is not None
    yield from (*task.command.argv, *task.command.env.values())
    for check in task.checks().values():
        yield from check.argv


def services_in_variables(text: str) -> list[str]:
    """The services that the variables of `text` name."""
    return [found[1] for name in VARIABLE.findall(text) if (found := _OF_SERVICE(name))]


def services_in_templates(command: Command) -> dict[str, bool]:
    """The services that the templates name, each with whether they need a ready instance of it."""
    services: dict[str, bool] = {}
    for template in command.templates:
        for name, quoted, attribute in _IN_TAG.findall(" ".join(_TAG.findall(template.text))):
            services[name or quoted] = services.get(name or quoted, False) or bool(attribute)
    return services
