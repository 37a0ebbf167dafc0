"""Validation of a command's templates."""

from collections.abc import Sequence

from mesos_actor.protocol.messages.values import Template
from mesos_actor.protocol.resources.text import shown

MAX_TEMPLATES = 16
"""The most templates of one command."""
MAX_SIGNAL = 64
"""The highest signal number that a template may name."""


def templates_error(templates: Sequence[Template]) -> str | None:
    """Why a command cannot have these templates, or None."""
    if len(templates) > MAX_TEMPLATES or len({template.path for template in templates}) < len(templates):
        return f"give at most {MAX_TEMPLATES} templates, each with a path of its own"
    for template in templates:
        parts = template.path.split("/")
        if {"", ".", ".."} & set(parts) or not template.path.isprintable() or parts[0] in ("stdin", "stdout", "stderr"):
            return (
                f"{shown(template.path)} cannot be a file in the sandbox; give a relative path such as 'conf/app.ini'"
            )
        if not 0 <= template.signal <= MAX_SIGNAL:
            return f"{template.signal} is no signal; use 1 to {MAX_SIGNAL}"
    return None
