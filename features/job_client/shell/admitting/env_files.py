"""Reads the files of `env_file`, and expands their references to earlier lines.

A line means what a shell would read. python-dotenv parses the lines, and Docker Compose reads such files too, but the
three differ on blanks, backslashes, quotes within a value, and more. A line on which they differ is refused.

python-dotenv's own expansion would read the submitter's variables, turn an unknown name into nothing, and pass over
`$NAME` and single quotes. So a reference either has the one meaning that the file itself gives it, or is refused.
"""

import io
import os
import re
from collections.abc import Iterable, Mapping

lazy from dotenv.parser import parse_stream

from mesos_actor.features.jobs.specs.fields import check_text
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.bounds import MAX_TEXT_CHARS
from mesos_actor.runtime.user_text import read_text

MAX_EXPANDED_CHARS = 2 << 20
"""The most characters that references may add to the variables of a task. No command can take more."""

_REFERENCE = re.compile(
    r"""(?<!\\)\$ (?: (?P<plain>[A-Za-z_]\w*) | \{ (?P<braced>[A-Za-z_]\w*) (?: :- (?P<default>[^${}\\'"]*) )? \} )
    | \\\$ | \$[{(\[$\d@*\#?!-]  # the rest of a shell's syntax""",
    re.VERBOSE | re.ASCII,
)
_ASSIGNMENT = re.compile(r"[ \t\n]*(?:export[ \t]+)?[A-Za-z_][A-Za-z0-9_]*=")
_COMMON_VALUE = re.compile(
    r"""(?: ' (?: [^'\\] | \\[^'\\] )*+ '  # only python-dotenv has escapes here
        | " (?: [^"\\`] | \\[^abcfnrtv0`'\n] )*+ "  # only a shell keeps \n, and only the others keep `
        | (?!~) (?: (?!:-?~) [^\s'"\\`;&|<>()] )*+  # a shell would end the value at these, or expand them
    ) (?: [ \t]+ (?: \#.* )? )? \n?""",
    re.VERBOSE,
)
"""The pattern of the rest of a line that all readers take in the same way, apart from its references."""
_TO_KEEP = "to keep a $, put the value in single quotes"


def read_short_text(path: str, where: str) -> str:
    """Return the text of a file that becomes a part of a job. Raises InvalidInput, which begins with `where`."""
    check_text(path, where)
    try:
        text = read_text(path)
    except InvalidInput as error:
        raise InvalidInput(f"{where}: {error}") from None
    if len(text) > MAX_TEXT_CHARS:
        raise InvalidInput(f"{where}: {path!r} has more than {MAX_TEXT_CHARS} characters; split it")
    return text


def read_env_files(paths: Iterable[str]) -> dict[str, str]:
    """Return the variables of the files. A later line overrides an earlier one. Raises InvalidInput."""
    variables: dict[str, str] = {}
    chars_left = MAX_EXPANDED_CHARS
    for path in paths:
        for line in parse_stream(io.StringIO(read_short_text(path, "env_file"))):
            if line.key is None and not line.error:
                continue

            # The parser counts the blank lines before a variable as a part of it.
            written = line.original.string
            number = line.original.line + written.removesuffix(written.lstrip()).count("\n")
            where = f"env_file: {path}:{number}"
            if line.key is None or line.value is None:
                raise InvalidInput(f"{where}: write NAME=value, and close each quote")

            value = line.value
            rest = _common_value(written, where, line.key)
            if rest[:1].isspace():  # python-dotenv 1.2.1 takes the comment of `NAME= # text` for its value
                value = ""
            elif not rest.startswith("'"):
                value = _expand(value, variables, chars_left, f"{where}: {line.key}")
                chars_left -= len(value) - len(line.value)
            variables[line.key] = value
    return variables


def _common_value(written: str, where: str, name: str) -> str:
    """Return what follows the `=` of a line. Raises InvalidInput, which shows no value, if its readers differ on it."""
    assignment = _ASSIGNMENT.match(written)
    if not assignment:
        raise InvalidInput(
            f"{where}: a shell would set no variable here; write NAME=value, with no blank before the =, and only "
            "letters, digits and _ in the name; set other names in `env`"
        )

    rest = written[assignment.end() :]
    if _COMMON_VALUE.fullmatch(rest):
        return rest

    advice = "put the whole value in single quotes, directly after the ="
    if rest.startswith(("'", '"')) and "\\" in rest:
        advice = r"in double quotes, write \\ for each backslash, and a real line break for a newline"
    raise InvalidInput(f"{where}: {name}: a shell and other readers of such files differ on this value; {advice}")


def _expand(value: str, earlier: Mapping[str, str], max_added_chars: int, where: str) -> str:
    # Lines like A=$A$A double a value each, so the length is checked before the value is built.
    added_chars = sum(len(_resolve(found, earlier, where)) for found in _REFERENCE.finditer(value))
    if added_chars > max_added_chars:
        raise InvalidInput(f"{where}: the references add more than {MAX_EXPANDED_CHARS:,} characters; use fewer")
    return _REFERENCE.sub(lambda found: _resolve(found, earlier, where), value)


def _resolve(reference: re.Match[str], earlier: Mapping[str, str], where: str) -> str:
    """Return what a reference stands for. No error shows the reference, which may be a piece of a password."""
    name = reference["plain"] or reference["braced"]
    default = reference["default"]
    if name is None:
        raise InvalidInput(f"{where}: only $NAME, ${{NAME}} and ${{NAME:-default}} are expanded; {_TO_KEEP}")
    if name in earlier:
        return earlier[name] or default or ""

    # A shell that has the variable would take its value, and not the default.
    if default is None or os.environ.get(name):
        raise InvalidInput(
            f"{where}: refers to a variable that no earlier line sets, and your shell's variables are not read; set it "
            f"in the file, or, {_TO_KEEP}"
        )
    return default
