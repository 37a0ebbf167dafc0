"""Makes a next release out of the checkout's sources, in the way that docs/internals/formats.md asks of a real one.

The job-file key `niceness` is stored in each task's `Command`, and the launcher applies it. The leader sends the new
message `Greet` to every agent that registers, whatever release the agent has.
"""

from __future__ import annotations

import py_compile
import re
import sys
from pathlib import Path
from typing import NamedTuple

from mesos_actor import __version__
from mesos_actor.protocol.releases import THIS
from tests.release.building import UV, build, output_of

NEXT = THIS._replace(minor=THIS.minor + 1)


class Edit(NamedTuple):
    path: str
    """Relative to the package."""
    pattern: str
    """Matches once, at the start of a line."""
    replacement: str


def insert_before(path: str, start: str, *lines: str) -> Edit:
    """Return the edit that puts `lines` before the line that begins with `start`, with that line's indentation."""
    return Edit(path, rf"( *){re.escape(start)}", "".join(rf"\1{line}\n" for line in lines) + r"\g<0>")


EDITS = (
    Edit("_version.py", "__version__ = .*", f'__version__ = "{NEXT}.0"'),
    insert_before(
        "protocol/releases.py", "class Release(", 'ADDITIONS = frozenset(("Shape.niceness", "Command.niceness"))'
    ),
    insert_before(
        "features/jobs/specs/task_shape.py", "umask: str", "niceness: int | msgspec.UnsetType = msgspec.UNSET"
    ),
    insert_before(
        "features/jobs/specs/task_shape.py",
        "umask=",
        "niceness=0 if self.niceness is msgspec.UNSET else self.niceness,",
    ),
    insert_before("protocol/messages/values/commands.py", "oom_kill: ", "niceness: int = 0"),
    insert_before("isolation/pipeline/preparation.py", "umask=", "niceness=command.niceness,"),
    insert_before("isolation/launcher/program.py", "lease: int", "niceness: int = 0"),
    insert_before("isolation/launcher/spawn.py", "os.umask(program.umask)", "os.nice(program.niceness)"),
    insert_before("protocol/messages/agents.py", "class Ping(", "class Greet(Message, frozen=True):", "    term: Term"),
    Edit(
        "actors/master_parts/membership/agents.py",
        r" +self\.cluster\.finished_release,\n +\),\n( +)\)\n",
        r"\g<0>\1from ....protocol.messages.agents import Greet\n\1ctx.send(entry.address, Greet(self.term.number))\n",
    ),
    insert_before("actors/agent.py", "class Agent(", "from ..protocol.messages.agents import Greet"),
    insert_before(
        "actors/agent.py",
        "@handles(AcceptResources,",
        "@handles(Greet, sender=Sender.LEADER)",
        "def on_greet(self, ctx, _sender, _message):",
        '    ctx.log("greeted")',
    ),
)


def edit_sources(package: Path) -> dict[Path, str]:
    """Return the new text of each file that differs in the next release. Writes nothing."""
    texts: dict[Path, str] = {}
    for edit in EDITS:
        path = package / edit.path
        text = texts.get(path) or path.read_text()
        texts[path], count = re.subn(f"(?m)^{edit.pattern}", edit.replacement, text)
        assert count == 1, f"{edit.path} has {count} lines like {edit.pattern}; adapt the edit in {__file__}"
    return texts


def install_releases(directory: Path) -> None:
    """Make the environments `old`, which has the checkout's wheel, and `new`, where that wheel is edited."""
    _, wheel = build(directory / "dist")
    for release, version in (("old", __version__), ("new", f"{NEXT}.0")):
        output_of(*UV, "venv", "--python", sys.executable, directory / release)
        # With links, the edits would reach uv's cache and the other environment.
        output_of(*UV, "pip", "install", "--link-mode=copy", "--compile-bytecode", "-p", directory / release, wheel)
        (directory / release / "version").write_text(version)

    (package,) = directory.glob("new/lib/*/site-packages/mesos_actor")
    for path, text in edit_sources(package).items():
        path.write_text(text)
        py_compile.compile(str(path), doraise=True)
