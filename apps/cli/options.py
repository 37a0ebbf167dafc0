"""Parsers of options, and the options that many commands share.

A command that talks to a cluster has the parameter `cluster: Connection = CLUSTER`, which its user sees as --masters,
--key-dir, --insecure and --timeout.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps
from inspect import Parameter, Signature, signature
from typing import Annotated, Any

import typer

from ...runtime.connection import Connection

MAX_SECONDS = 100 * 365 * 24 * 3_600
"""Longer durations are rejected, as in the master, because they could overflow a clock."""


def seconds(least: float) -> Callable[[str], float]:
    """Return a parser for a number of seconds. Its errors quote the input."""

    def read(text: str) -> float:
        try:
            value = float(text)
        except ValueError:
            value = float("nan")
        if not least <= value < float("inf"):
            raise typer.BadParameter(f"{text!r} is not a number of seconds; write one of at least {least:g}")
        if value > MAX_SECONDS:
            raise typer.BadParameter(f"{text!r} seconds are longer than 100 years; write at most {MAX_SECONDS}")
        return value

    return read


def whole(least: int, most: int = 1_000_000_000) -> Callable[[str], int]:
    """Return a parser for an integer. Its errors quote the input."""

    def read(text: str) -> int:
        try:
            value = int(text)
        except ValueError:
            value = least - 1
        if not least <= value <= most:
            raise typer.BadParameter(f"{text!r} is not a whole number from {least} to {most}")
        return value

    return read


def choice(*words: str) -> Callable[[str], str]:
    """Return a case-insensitive parser that accepts one of `words`, or an empty string."""

    def read(text: str) -> str:
        if not text:
            return ""
        for word in words:
            if word.lower() == text.strip().lower():
                return word
        raise typer.BadParameter(f"{text!r} is not one of {', '.join(words)}")

    return read


Masters = Annotated[
    str,
    typer.Option(
        "--masters",
        metavar="HOST:PORT[,…]",
        envvar="MESOS_ACTOR_MASTERS",
        help="Where masters may be found. Without it: this user's one-host cluster, 127.0.0.1:5050.",
    ),
]
KeyDir = Annotated[
    str,
    typer.Option(
        "--key-dir",
        metavar="DIR",
        envvar="MESOS_ACTOR_KEY_DIR",
        help="The directory with this cluster's keys. Without it: ~/.config/mesos-actor/keys.",
    ),
]
Insecure = Annotated[
    bool,
    typer.Option("--insecure", envvar="MESOS_ACTOR_INSECURE", help="Talk without encryption to a cluster started so."),
]
Timeout = Annotated[
    float,
    typer.Option(
        "--timeout", metavar="SECONDS", help="Give up when no master answers for so long.", parser=seconds(0.1)
    ),
]
SecureConnection = Annotated[Connection, "without --insecure"]
"""The parameter `cluster` of a command that makes no sense without keys."""

CLUSTER = Connection()
SLOW_CLUSTER = Connection(timeout_s=10.0)
SLOWEST_CLUSTER = Connection(timeout_s=30.0)
"""Defaults for the parameter `cluster`; they differ in the default of --timeout."""


def with_connection_options(command: Callable[..., None]) -> Callable[..., None]:
    """Return `command` as Typer needs it: with the four options in place of its parameter `cluster`, if it has one, and
    with evaluated annotations, which Typer would evaluate several times."""
    parameters: list[Parameter] = []
    fields: dict[str, tuple[object, object]] = {}
    for parameter in signature(command, eval_str=True).parameters.values():
        if parameter.name != "cluster":
            parameters.append(parameter)
            continue
        fields = {"masters": (Masters, ""), "key_dir": (KeyDir, ""), "insecure": (Insecure, False)}
        fields["timeout_s"] = (Timeout, parameter.default.timeout_s)
        if parameter.annotation == SecureConnection:
            del fields["insecure"]
        parameters += (
            parameter.replace(name=name, annotation=kind, default=one) for name, (kind, one) in fields.items()
        )

    @wraps(command)
    def call(**given: Any) -> None:
        if fields:
            given["cluster"] = Connection(**{name: given.pop(name) for name in fields})
        command(**given)

    vars(call)["__signature__"] = Signature(parameters)
    call.__annotations__ = {one.name: one.annotation for one in parameters}
    return call


AsJson = Annotated[bool, typer.Option("--json", help="Print JSON for programs instead of a table.")]
