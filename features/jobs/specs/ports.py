"""The key `ports` of a spec: a count, a list of names, or a table of names and fixed numbers."""

import re
from collections.abc import Sequence
from typing import NamedTuple

from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.resources.text import shown
from mesos_actor.protocol.validation.network import MAX_PORT, MAX_PORTS

Ports = int | tuple[str | int, ...] | dict[str, int | str]
ANY = "any"
"""The value in `ports` that lets the cluster pick a port's number."""
MAX_COUNT = 20
"""The largest count in `ports`. A larger count is more likely meant as a port's number, such as 22 or 80."""
_NAME = re.compile(r"(?!port\d+$)[a-z][a-z0-9_-]{0,31}").fullmatch


class Port(NamedTuple):
    """One network port of a task. `name` may be empty; `number` is 0 if the cluster picks it."""

    name: str
    number: int


def parse_ports(ports: Ports, where: str = "ports") -> tuple[Port, ...]:
    """Return the ports in the order of PORT0, PORT1, ... Raises InvalidInput."""
    if isinstance(ports, int):
        if not 0 <= ports <= MAX_PORTS:
            raise count_error(ports, where)
        return (Port("", 0),) * ports
    if len(ports) > MAX_PORTS:
        raise InvalidInput(f"{where}: {len(ports)} ports are too many; name at most {MAX_PORTS}")
    if isinstance(ports, dict):
        parsed = [_port(name, number, where) for name, number in ports.items()]
    else:
        parsed = [_listed_port(item, where) for item in ports]

    # Names are compared by their variables, in which `a-b` and `a_b` are the same.
    keys = [variable_of(port.name) for port in parsed if port.name]
    keys += [str(port.number) for port in parsed if port.number]
    twice = [key for key in keys if keys.count(key) > 1]
    if twice:
        raise InvalidInput(f"{where}: {twice[0]} is there twice; give each port its own name and number")
    return tuple(parsed)


def _listed_port(item: str | int, where: str) -> Port:
    if isinstance(item, str):
        return _port(item, ANY, where)
    return _port(None, item, where)


def _port(name: str | None, number: int | str, where: str) -> Port:
    if name is not None and not _NAME(name):
        raise InvalidInput(
            f"{where}: {shown(name)} cannot name a port; write a value like 'http', of at most 32 small letters, "
            "digits, '-' and '_'"
        )

    if number == ANY:
        return Port(name or "", 0)
    if not isinstance(number, int) or not 1 <= number <= MAX_PORT:
        raise InvalidInput(f'{where}: {shown(number)} is no port; write a number from 1 to {MAX_PORT}, or "{ANY}"')
    return Port(name or "", number)


def count_error(count: int, where: str) -> InvalidInput:
    """Return the error for a count of ports that is out of range."""
    text = f"{where}: {count} is not a number of ports from 0 to {MAX_COUNT}"
    if count > 0:
        text += f"; for the port with that number, write ports = {{ http = {count} }}"
    return InvalidInput(text)


def variable_of(name: str) -> str:
    """Return the variable that holds the port of this name: `PORT_HTTP`."""
    return f"PORT_{name.upper().replace('-', '_')}"


def port_variables(ports: Sequence[Port], numbers: Sequence[int]) -> dict[str, str]:
    """Return PORT0, PORT1, ... and PORT_NAME for `ports`, which were given `numbers`."""
    named = {variable_of(port.name): str(number) for port, number in zip(ports, numbers, strict=True) if port.name}
    return {f"PORT{index}": str(number) for index, number in enumerate(numbers)} | named
