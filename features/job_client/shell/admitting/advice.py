"""Warns the user at submission of what will keep a job from running: a task that no host can hold, a file that was not
sent.
"""

import contextlib
import os
import re
import shlex
from collections.abc import Iterable
from pathlib import Path

from mesos_actor.features.jobs.specs.jobs import BatchSpec
from mesos_actor.features.jobs.specs.sidecars import GroupShape
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.variables import unescaped
from mesos_actor.runtime.client import Client
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.progress import tell

MAX_ASKED = 20
"""The most groups of a batch that are compared with the hosts."""
MAX_SHOWN = 5
"""The most instances of each group that a dry run prints."""
MAX_WORDS = 20
"""The most words of a command that are looked up as files."""
MAX_HEAD_BYTES = 16 << 10
"""How much of a script's beginning is searched for `#SBATCH` lines."""
_IS_INTERPRETER = re.compile(
    r"(.*/)?((ba|da|k|z|t?c)?sh|python[\d.]*|perl|Rscript|julia|env|exec|source|\.)|-.*"
).fullmatch


def obstacle(cluster: Connection, role: str, shapes: Iterable[GroupShape]) -> str:
    """Return why the cluster cannot start one of these tasks, and what would help; or an empty text. Raises
    Unavailable."""

    async def ask(client: Client) -> str:
        for needs in list(dict.fromkeys(shape.needs(role) for shape in shapes))[:MAX_ASKED]:
            for row in await client.query("fit", needs.match()):
                return str(row["text"])
        return ""

    return cluster.ask(ask)


def unsent_file(shape: GroupShape, by_options: bool) -> str:
    """Return advice if the command names a file of this directory that the task will not have; or an empty text."""
    if shape.cwd or shape.workdir or (shape.container is not None and shape.container.image):
        return ""
    sent = {*(file.name for file in shape.files), *(Path(uri.partition("#")[0]).name for uri in shape.uris)}
    for word in (shape.command or shape.shell.partition(">")[0].split())[:MAX_WORDS]:
        top = next(iter(Path(word).parts), "/")
        if top not in (*sent, "/", "..", "done", "fi", "esac") and os.path.isfile(word):  # noqa: PTH113 - also takes overlong words
            send = f"--uri {shlex.quote(top)}" if by_options else f'uris = ["{top}"]'
            stay = '--cwd "$PWD"' if by_options else f'cwd = "{Path.cwd()}"'
            return (
                f"{word} is a file here, but a task starts in an empty directory; send it along with {send}, or use "
                f"{stay} if the hosts share this directory"
            )
    return ""


def refuse_directives(name: str, text: bytes) -> None:
    """Raise InvalidInput if a script has `#SBATCH` lines, which only `sbatch` reads."""
    if re.search(rb"^#SBATCH[\s-]", text, re.MULTILINE):
        raise InvalidInput(
            f"{name} has #SBATCH lines, which would be ignored here; install Slurm's commands with `mesos-actor slurm "
            "install ~/.local/bin`, and submit it with sbatch (docs/start/from-slurm.md)"
        )


def refuse_slurm_scripts(shapes: Iterable[GroupShape]) -> None:
    """Like `refuse_directives`, for the scripts that tasks run: files that are sent along, or that are on this host."""
    seen = set[str]()
    for shape in shapes:
        words = (word for word in shape.command or shape.shell.split() if not _IS_INTERPRETER(word))
        if (word := next(words, "")) in seen:
            continue
        seen.add(word)
        for file in (file for file in shape.files if file.name == word.removeprefix("./")):
            refuse_directives(word, file.data[:MAX_HEAD_BYTES])
        if os.path.isfile(path := Path(shape.workdir, shape.cwd, word)):  # noqa: PTH113 - also takes overlong words
            with contextlib.suppress(OSError), path.open("rb") as script:
                refuse_directives(word, script.read(MAX_HEAD_BYTES))


def warn(cluster: Connection, name: str, role: str, shapes: Iterable[GroupShape], by_options: bool = False) -> None:
    """Tell the user what is known against a job that is about to be submitted. Raises Unavailable."""
    shapes = list(shapes)
    if text := obstacle(cluster, role, shapes):
        tell(f"{name} cannot start yet: {text}")
    if text := next(filter(None, (unsent_file(shape, by_options) for shape in shapes)), ""):
        tell(text)


def preview(cluster: Connection, spec: BatchSpec, by_options: bool) -> tuple[list[str], bool]:
    """Return lines with each group's first commands, and whether the hosts could run all groups if they were idle.
    Raises Unavailable."""
    lines = []
    fits = True
    has_hosts = cluster.query("agents/kinds") or cluster.query("pools/list")
    no_hosts = "" if has_hosts else "the cluster has no hosts; see: mesos-actor status"
    for group in (group for group in spec.task if group.chosen()):
        text = obstacle(cluster, spec.role, [group]) or no_hosts
        indexes = sorted(group.chosen())
        fits &= not text
        verdict = f"cannot start: {text}" if text else "the hosts can run the tasks"
        noun = "instance" if len(indexes) == 1 else "instances"
        lines.append(f"{group.name}: {len(indexes)} {noun}; {verdict}")
        for index in indexes[:MAX_SHOWN]:
            words = group.with_item(group.to_command(), index).argv
            line = unescaped(group.shell) or shlex.join(map(unescaped, words))
            lines.append(f"  {index}{group.which(index)}: {line}")
        if len(indexes) > MAX_SHOWN:
            lines.append(f"  and {len(indexes) - MAX_SHOWN} more, up to {indexes[-1]}")
        if text := unsent_file(group, by_options):
            tell(text)
    return lines, fits
