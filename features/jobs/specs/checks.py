"""Validation shared by batch and service specs: names, roles, instance counts, texts."""

from __future__ import annotations

import difflib

from ....protocol.errors import InvalidInput
from ....protocol.ids import Role, id_error, is_plain, plain_name, role_error
from ....protocol.resources.text import shown

MAX_INSTANCES = 100_000
"""The most tasks one batch or service may have."""


def check_name(name: str, where: str) -> None:
    """Refuse a name that cannot be part of an id."""
    problem = id_error(name) or (f"{name!r} is longer than 64 characters" if len(name) > 64 else None)
    if problem:
        raise InvalidInput(f"{where}.name: {problem}")


def check_plain(name: str, where: str) -> None:
    """Refuse a name that would need quotes in a shell."""
    if not is_plain(name):
        text = f"{where}.name: {name!r} is part of its tasks' ids, which would need quotes in a shell"
        raise InvalidInput(
            f"{text}; call it {plain_name(name, 'work')!r}, or anything of letters, digits, '_', '.', '-'"
        )


def check_instances(instances: int, where: str, least: int = 1) -> None:
    """Refuse a number of instances that is too small or too large."""
    if not least <= instances <= MAX_INSTANCES:
        raise InvalidInput(f"{where}.instances: {instances} is not from {least} to {MAX_INSTANCES}")


def check_role(role: str) -> None:
    """Refuse an invalid role name."""
    check_text(role, "role")
    problem = role_error(Role(role))
    if problem:
        raise InvalidInput(f"role: {problem}")


def nearest(word: str, known: list[str]) -> str:
    """A suffix for an error text that suggests the closest known word; empty if there is none."""
    close = difflib.get_close_matches(word, known, n=1)
    return f"; did you mean {close[0]!r}?" if close else ""


def check_text(text: str, field: str) -> None:
    """Refuse a text that cannot be sent in a message or passed to a program."""
    if "\0" in text:
        raise InvalidInput(f"{field}: {shown(text)} has a NUL character in it; leave that out")
    try:
        text.encode()
    except UnicodeEncodeError:
        raise InvalidInput(f"{field}: {shown(text)} is not valid Unicode text; write it in UTF-8") from None
