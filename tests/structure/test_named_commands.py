"""Every command that a page, an example or a message names exists, is listed by `--help`, and has its options."""

import ast
import os
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from mesos_actor.apps.cli.commands import COMMANDS
from tests.structure.named_commands import REMOVED_GROUPS, bare_commands, full_commands, problem_of
from tests.structure.sources import PRODUCT, ROOT, nodes

FOLDERS = (*PRODUCT, "mesos_actor", "docs", "examples", "deploy", "benchmarks", "integrations", "scripts", "findings")
NOT_WRITTEN_HERE = ("__pycache__", "build", "_build", "vendor")
NOT_TEXT = (".png", ".pyc", ".gz")
HISTORY = "CHANGELOG.md"
"""The changelog must name the commands that were removed."""
NOT_COMMANDS = {
    # The worked example adds this command.
    ("docs/internals/recipes.md", "contact"),
    # The project's name is a word of a sentence.
    ("benchmarks/peers/__init__.py", "against"),
    ("integrations/parsl/src/mesos_actor_parsl/provider.py", "task"),
    ("integrations/snakemake/src/snakemake_executor_plugin_mesos_actor/executor.py", "task"),
    ("integrations/snakemake/tests/test_executor.py", "task"),
    ("scripts/checks/images", "unpacks"),
    ("scripts/release/deb", "master"),
    # The words belong to another program's command line.
    ("benchmarks/peers/against_peers.py", "xargs"),
    ("docs/python/integrations/snakemake.md", "--jobs"),
    ("docs/reference/migration.md", "task"),
    ("examples/etcd/try.sh", "etcd"),
    ("scripts/release/deb", "-delete"),
}
"""What only looks like one of our commands: the file, and the first word."""
MAY_NAME_A_COMMAND = re.compile(rf"mesos-actor |\bcommand\(|`({'|'.join([*COMMANDS, *REMOVED_GROUPS])})[\s\"]")
"""Parsing is most of this test's time, so a module without a match is not parsed."""


def _files() -> Iterator[Path]:
    yield from (page for page in sorted(ROOT.glob("*.md")) if page.name != HISTORY)
    for folder in FOLDERS:
        for directory, inner, names in os.walk(ROOT / folder):
            inner[:] = [name for name in inner if name not in NOT_WRITTEN_HERE and "." not in name]
            yield from (Path(directory, name) for name in sorted(names) if not name.endswith(NOT_TEXT))


def _commands_of_page(text: str) -> Iterator[list[str]]:
    """In a page, only code counts: the sentences speak of mesos-actor all the time."""
    parts = re.split(r"^ *```.*\n", text, flags=re.MULTILINE)
    for block in parts[1::2]:
        yield from full_commands(block)
    for prose in parts[::2]:
        yield from bare_commands(prose)
        for piece in re.findall(r"`([^`]*)`", prose):
            yield from full_commands(" ".join(piece.split()))


def _strings(path: Path) -> Iterator[str]:
    """Yield the strings and docstrings of a module, with VALUE in place of what an f-string inserts."""
    pieces: set[ast.AST] = set()
    for node in nodes(path):
        if isinstance(node, ast.JoinedStr):
            pieces.update(node.values)
            yield "".join(str(part.value) if isinstance(part, ast.Constant) else "VALUE" for part in node.values)
        elif isinstance(node, ast.Constant) and isinstance(node.value, str) and node not in pieces:
            yield node.value
        elif isinstance(node, ast.Call) and getattr(node.func, "id", "") == "command" and _is_text(node.args[:1]):
            yield " ".join(["mesos-actor", *(word.value if _is_text([word]) else "VALUE" for word in node.args)])


def _is_text(arguments: list[ast.expr]) -> bool:
    return any(isinstance(argument, ast.Constant) and isinstance(argument.value, str) for argument in arguments)


def _commands_of_module(path: Path) -> Iterator[list[str]]:
    for text in _strings(path):
        if "mesos-actor" in text:
            yield from full_commands(text)
        if "`" in text:
            yield from bare_commands(text)


def _commands_of_web_page(text: str) -> Iterator[list[str]]:
    """The page builds commands from lists of words: `commandLine("logs", …)`, or `words: () => ["cron", verb, name]`,
    where `verb` is the first argument of each call of `one` in the same function."""
    for function in text.split("\nfunction "):
        verbs = re.findall(r'\bone\("([a-z]+)"', function)
        for arguments in re.findall(r'(?:commandLine\(|words: \([^)]*\) => \[)((?:"[a-z]|verb).*)', function):
            # An option behind a condition is only for some of the verbs.
            unconditional = arguments.partition("...(")[0]
            options = re.findall(r'"(--[a-z-]+)"', unconditional)
            for verb in verbs if "verb," in arguments else [""]:
                filled = arguments.replace("verb,", f'"{verb}",')
                names = re.split(r'(?<="), (?!"[a-z])', filled)[0]
                yield [*re.findall(r'"([a-z-]+)"', names), *options]


def _commands_of(path: Path) -> Iterator[list[str]]:
    text = path.read_text()
    if path.suffix == ".md":
        yield from _commands_of_page(text)
    elif path.suffix != ".py":
        yield from full_commands(text)
    elif MAY_NAME_A_COMMAND.search(text):
        yield from _commands_of_module(path)

    if path.suffix == ".js":
        yield from _commands_of_web_page(text)


def test_every_named_command_is_in_the_tree() -> None:
    named = [(path, words) for path in _files() for words in _commands_of(path)]
    wrong = []
    excused = set()
    for path, words in named:
        name = str(path.relative_to(ROOT))
        if (name, words[0]) in NOT_COMMANDS:
            excused.add((name, words[0]))
        elif problem := problem_of(words):
            wrong.append(f"{name}: {' '.join(words)}: {problem}")

    assert wrong == [], "\n".join(wrong)
    assert excused == NOT_COMMANDS
    # A pattern that finds nothing any more must not pass for a success.
    for suffix, least in {".md": 500, ".py": 300, ".js": 15, ".sh": 10, ".yml": 1, ".service": 2}.items():
        assert sum(path.suffix == suffix for path, _ in named) >= least, suffix


@pytest.mark.parametrize(
    ("page", "problem"),
    [
        ("Type `mesos-actor host drain HOST`.", "there is no command 'host'"),
        ("Type `host drain`.", "there is no command 'host'"),
        ("Type `service\nlogs web`.", "there is no command 'logs'"),
        ("Type `drain HOST --quickly`.", "there is no option --quickly"),
        ("```sh\nmesos-actor apply 'a b.toml' \\\n  -f\n```\n", "there is no option -f"),
        ("```sh\nid=$(mesos-actor run --cpus 1 --bogus ls)\n```\n", "there is no option --bogus"),
        ("```sh\nmesos-actor run --cpus 1 ls --color\n```\n", ""),
        ("Type `mesos-actor hosts --sort -cpus | head --lines 1`.", ""),
    ],
)
def test_a_mistake_in_a_page_is_found(page: str, problem: str) -> None:
    assert [problem_of(words) for words in _commands_of_page(page)] == [problem]


def test_a_mistake_in_a_message_is_found(tmp_path: Path) -> None:
    module = tmp_path / "module.py"
    module.write_text('fail(f"{name} is gone; see: mesos-actor service " f"history {name} --all")')

    assert [problem_of(words) for words in _commands_of(module)] == ["there is no option --all"]


def test_the_commands_that_the_web_page_builds_are_found() -> None:
    script = 'const one = (verb) => ({ words: () => ["cron", verb, name, "--now"] });\none("trigger"); one("stop");'

    assert list(_commands_of_web_page(script)) == [["cron", "trigger", "--now"], ["cron", "stop", "--now"]]
