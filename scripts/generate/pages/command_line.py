"""docs/reference/cli.md: every command's help, with the options that many commands share told once."""

import inspect
import re
from collections.abc import Iterator
from statistics import mode
from typing import Any

import typer

from mesos_actor.apps.cli.app import command_tree
from mesos_actor.apps.cli.exit_status import MEANINGS, Exit

from .source import NOTE

SHARED = {
    "Cluster options": "--key-dir --timeout",
    "Table options": "--sort --watch",
    "Task options": "--cpus --retries",
}
"""Each set is what all commands that have these options have in common, apart from the sets before it."""
type Row = tuple[str, str]


def commands(command: Any, parent: Any = None, name: str = "mesos-actor") -> Iterator[Any]:
    """Yield the context of `command` and of all below it."""
    context = typer.Context(command, parent, name, **command.context_settings)
    yield context
    for word in command.list_commands(context) if hasattr(command, "list_commands") else ():
        yield from commands(command.get_command(context, word), context, word)


def _rows(context: Any) -> list[Row]:
    records = (parameter.get_help_record(context) for parameter in context.command.params)
    return [(name, " ".join(text.split())) for name, text in filter(None, records)]


def _list(rows: list[Row]) -> list[str]:
    said = ((name, text.removesuffix("[required]").strip()) for name, text in rows)
    return [*(f"- `{name}`: {_plain(text)}" for name, text in said if text), ""]


def _plain(text: str) -> str:
    """Help is not Markdown, but for its backquotes."""
    parts = text.split("`")
    escaped = (part.translate({ord(sign): f"\\{sign}" for sign in "*<"}) for part in parts[::2])
    parts[::2] = [re.sub(r"--[\w-]*", r"`\g<0>`", part) for part in escaped]  # or the site makes a dash of it
    return "`".join(parts)


def _help(text: str) -> Iterator[str]:
    for paragraph in inspect.cleandoc(text).split("\n\n"):
        is_verbatim = paragraph.startswith("\b")
        yield f"```text{paragraph[1:]}\n```" if is_verbatim else _plain(" ".join(paragraph.split()))
        yield ""


def page() -> str:
    contexts = list(commands(command_tree()))
    rows = {context.command_path: _rows(context) for context in contexts}
    shared: dict[str, list[Row]] = {}
    for title, marks in SHARED.items():
        having = [
            one for one in rows.values() if set(marks.split()) <= {word for name, _ in one for word in name.split()}
        ]
        before = {name for others in shared.values() for name, _ in others}
        names = [name for name, _ in having[0] if name not in before and all(name in dict(one) for one in having)]
        # A command that has another default or text than most lists that option itself.
        shared[title] = [(name, mode(dict(one)[name] for one in having)) for name in names]
    lines = [NOTE, "# Command line", "", "`mesos-actor COMMAND --help` prints the same for one command."]
    lines += ["[Sizes and durations](job-files.md#sizes-and-durations) are written as in job files.", ""]
    for title, common in shared.items():
        lines += [f"## {title}", "", *_list(common)]
    lines += [
        "## Exit statuses",
        "",
        "Of every command. Otherwise `run` ends with its task's own status, and `exec` and ssh with their command's.",
        "`exec` itself gives 125 in place of 1, and gives 2 only for a command line that it cannot parse.",
        "",
        "| status | |",
        "|---|---|",
    ]
    lines += [
        *(f"| {status.value}{' + N' * (status is Exit.SIGNAL)} | {said} |" for status, said in MEANINGS.items()),
        "",
    ]
    for context in contexts[1:]:
        path, own = context.command_path, rows[context.command_path]
        lines += [f"{'##' if context.parent.parent is None else '###'} {path}", ""]
        pieces = [piece for piece in context.command.collect_usage_pieces(context) if piece != "[OPTIONS]"]
        if pieces and not hasattr(context.command, "list_commands"):
            lines += [f"`{path} {' '.join(pieces)}`", ""]
        lines += _help(context.command.help or "")
        sets = [title for title, common in shared.items() if all(name in dict(own) for name, _ in common)]
        lines += _list([row for row in own if not any(row in shared[title] for title in sets)])
        if sets:
            links = (f"[{title.lower()}](#{title.lower().replace(' ', '-')})" for title in sets)
            lines += [f"Takes the {' and '.join(links)}.", ""]
    return "\n".join(lines).replace("\n\n\n", "\n\n").rstrip() + "\n"
