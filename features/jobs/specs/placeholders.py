"""GNU parallel's placeholders, such as `{}` and `{/.}`, which stand for an instance's item of `each`; and `{NAME}`,
which stands for a cell in the instance's row of `table`.

No item becomes part of a shell line. The line refers to environment variables instead, so even where this module
misjudges its quotes, the shell does not run an item.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache
from typing import NamedTuple
from urllib.parse import quote

from msgspec.structs import replace

from mesos_actor.features.jobs.specs.fields import MAX_EXPANDED_BYTES, nearest, size_of
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.values import Uri
from mesos_actor.protocol.resources.text import shown
from mesos_actor.protocol.validation.uris import parse_uri

type Item = str | dict[str, str]
"""What tells the instances of a sweep apart: an item of `each`, or a row of `table`."""

ITEM = "MESOS_ACTOR_ITEM"
"""The environment variable that holds an instance's item of `each`."""
RUN_ITEM = f'exec /bin/sh -c "${ITEM}"'
"""The shell line of a batch whose items are commands."""
VARIABLES = {
    "{}": ITEM,
    "{.}": f"{ITEM}_ROOT",
    "{/}": f"{ITEM}_NAME",
    "{//}": f"{ITEM}_DIR",
    "{/.}": f"{ITEM}_STEM",
    "{#}": f"{ITEM}_NUMBER",
}
"""The environment variable that holds the value of each placeholder."""
PLACEHOLDER = re.compile(r"\{(?:\.|//?|/\.)?\}|(?<!\$)\{#\}")
"""The pattern of a supported placeholder. It leaves out `${#}`, which is the shell's."""
COLUMN_NAME = r'[^{}"\s][^{}"\n]*'
"""The pattern of a column's name. It leaves out the braces of JSON and of a shell's `{ …; }`."""
COLUMN = re.compile(rf'(?<![${{])(?<!"\$" \}}\}})\{{{COLUMN_NAME}\}}')
"""The pattern of what may name a column. It leaves out `${NAME}`, also with an escaped `$`, and `{{NAME}}`."""
ANY_PLACEHOLDER = re.compile(f"{PLACEHOLDER.pattern}|{COLUMN.pattern}")
"""The pattern of all that `fill` replaces if it has a value for it."""
_PARTS = ("{}", "{.}", "{/}", "{//}", "{/.}")
"""The placeholders for a text and its parts. A column's name goes after the opening brace: `{file/.}`."""
_LIKE_A_COLUMN = re.compile(r"\{[^\W\d][\w ./%()\[\]-]*\}").fullmatch
_UNSUPPORTED = re.compile(
    r"""(?<![$\\])\{(?:
        % | -?\d+(?:\.|//?|/\.|[#%])? | (?:-?\d+)?=.{0,500}?=  # the slot, several lists, Perl
        | \#\# | /?\.{2,3} | \+(?:/|\.{1,3}) | (?:%%?|\#\#?|:-?)[\w.:-]+ | //?[\w.]+/[\w.]*  # those of --plus
    )\}""",
    re.VERBOSE,
)
_EXTENSION = re.compile(r"\.[^/.]*\Z")


def values_of(item: Item, index: int) -> dict[str, str]:
    """Return what each placeholder stands for in the instance `index`."""
    if isinstance(item, str):
        return _parts_of(item) | {"{#}": str(index + 1)}

    values = {_of_column(name, part): text for name, cell in item.items() for part, text in _parts_of(cell).items()}
    whole_cells = {_of_column(name): cell for name, cell in item.items()}  # a name may end with a point itself
    return values | whole_cells | {"{#}": str(index + 1)}


def _parts_of(item: str) -> dict[str, str]:
    root = _EXTENSION.sub("", item)
    directory = item.rstrip("/").rpartition("/")[0].rstrip("/")
    if not directory:  # as dirname(1) has it
        directory = "/" if item.startswith("/") else "."
    return dict(zip(_PARTS, (item, root, item.rpartition("/")[2], directory, root.rpartition("/")[2]), strict=True))


def _of_column(name: str, part: str = "{}") -> str:
    return f"{{{name}{part[1:]}"


@lru_cache(maxsize=64)
def variables_of(columns: tuple[str, ...]) -> Mapping[str, str]:
    """Return the placeholders of a table with these columns, or else those of `each`, and the variable that holds each
    one's value for a shell."""
    if not columns:
        return VARIABLES
    placeholders = values_of(dict.fromkeys(columns, ""), 0)
    return {name: VARIABLES.get(name) or f"{ITEM}_{number}" for number, name in enumerate(placeholders)}


def item_text(item: Item) -> str:
    """Return an item as reports show it, and as ITEM holds it. A row reads like `rate=0.1 seed=7`."""
    return item if isinstance(item, str) else " ".join(f"{name}={cell}" for name, cell in item.items())


def placeholders_in(text: str, columns: tuple[str, ...] = ()) -> list[str]:
    """Return the placeholders of `text` that a table with these columns replaces, or else `each`."""
    known = variables_of(columns)
    return [found for found in ANY_PLACEHOLDER.findall(text) if found in known]


def fill(text: str, values: Mapping[str, str]) -> str:
    """Return `text` with the placeholders that `values` has replaced."""
    return ANY_PLACEHOLDER.sub(lambda match: values.get(match[0], match[0]), text)


def fill_uri(text: str, values: Mapping[str, str]) -> Uri:
    """Return one instance's URI. Only an item that is a whole URL can have options. Raises InvalidInput."""
    if "://" in values.get(text, ""):
        return parse_uri(values[text])
    uri = parse_uri(text.replace("{#}", values["{#}"]))
    in_path = values
    if uri.is_download:
        in_path = {name: quote(value) for name, value in values.items()}
    return replace(uri, path=fill(uri.path, in_path), output_file=fill(uri.output_file, values))


def check_supported(text: str, field: str, columns: tuple[str, ...] = ()) -> None:
    """Raise InvalidInput if `text` has a placeholder that only GNU parallel knows, and that names none of `columns`."""
    known = variables_of(columns)
    match = next((match for match in _UNSUPPORTED.finditer(text) if match[0] not in known), None)
    if match:
        raise InvalidInput(
            f"{field}: GNU parallel's {shown(match[0])} is not supported; write one of {' '.join(VARIABLES)}, or pass "
            "braces that are meant literally in an environment variable"
        )


def check_columns(texts: Iterable[str], columns: tuple[str, ...], field: str) -> None:
    """Raise InvalidInput if one of the texts seems to name a column that the table does not have."""
    known = variables_of(columns)
    names = {name.casefold(): name for name in columns}
    for found in dict.fromkeys(found for text in texts for found in ANY_PLACEHOLDER.findall(text)):
        if found in known:
            continue
        if found in VARIABLES or _LIKE_A_COLUMN(found) or nearest(found[1:-1].casefold(), list(names)):
            raise InvalidInput(
                f"{field}: {found} is no column of the table, whose first line has {shown(', '.join(columns))}; "
                "for braces that are meant literally, put a blank after the first, as in { print }"
            )


_TOKEN = re.compile(
    ANY_PLACEHOLDER.pattern + r"""|\$\(\(|\$\(|<<<|<<-?[ \t]*(?P<quote>['"\\]?)(?P<word>[\w.-]+)['"]?|.""", re.DOTALL
)
_ARITHMETIC = "$(("
_DOCUMENT = "<<"
_QUOTED_DOCUMENT = "<<'"
_CLOSERS = {"'": "'", '"': '"', "`": "`", "(": ")", "$(": ")", _ARITHMETIC: ")", "#": "\n"}
"""What opens a context, such as a quotation or a comment, and what closes it."""
_CODE = ("", "(", "$(", "`")
"""The contexts in which the shell reads commands."""
_LITERAL = ("'", "#", _QUOTED_DOCUMENT)
"""The contexts in which the shell expands nothing."""
_REFERENCES = {"'": "'\"${%s}\"'", '"': "${%s}", _DOCUMENT: "${%s}", _ARITHMETIC: "${%s}"}
"""How a variable is written, in the contexts where that is not `"${NAME}"`."""


class _Token(NamedTuple):
    """A piece of a shell line, and the innermost context that it is in."""

    text: str
    context: str


@lru_cache(maxsize=64)
def shell_line(line: str, columns: tuple[str, ...] = ()) -> tuple[str, frozenset[str]]:
    """Return `line` with a reference to a variable for each placeholder, quoted to suit its place; and the placeholders
    within `$(( ))`, where some shells evaluate a variable's text. Raises InvalidInput."""
    variables = variables_of(columns)
    parts: list[str] = []
    in_arithmetic: set[str] = set()
    for text, context in _tokens(line, variables):
        if text not in variables:
            parts.append(text)
            continue

        if context == _QUOTED_DOCUMENT:
            raise InvalidInput(
                f"{text} cannot be replaced in a here-document whose word is in quotes; write <<WORD without them, or "
                f"read ${ITEM}"
            )
        if context == _ARITHMETIC:
            in_arithmetic.add(text)
        parts.append(_REFERENCES.get(context, '"${%s}"') % variables[text])
    return "".join(parts), frozenset(in_arithmetic)


def mark_unquoted(line: str) -> list[bool]:
    """Return, for each character of a shell line, whether it is outside of quotes, arithmetic and here-documents."""
    return [context in _CODE for text, context in _tokens(line, {}) for _ in text]


def _tokens(line: str, variables: Mapping[str, str], context: str = "") -> Iterator[_Token]:
    """Yield the pieces of a line. Each placeholder of `variables` is one piece."""
    contexts = [context]
    pending_documents: list[re.Match[str]] = []
    position = 0

    while match := _TOKEN.match(line, position):
        inside = contexts[-1]
        token = match[0] if match[0] in variables else _token_text(match, inside)
        starts_word = position == 0 or line[position - 1] in " \t\n;&|("
        position += len(token)

        yield _Token(token, inside)
        _update_contexts(contexts, token, starts_word)
        if match["word"] and inside in _CODE and not context:
            pending_documents.append(match)

        # The body of a here-document begins after the line that has its `<<`.
        ends_line = token == "\n" and inside in (*_CODE, "#")
        while ends_line and pending_documents:
            start = pending_documents.pop(0)
            body = _here_document(start, position)
            yield from _tokens(body, variables, _QUOTED_DOCUMENT if start["quote"] else _DOCUMENT)
            position += len(body)


def _token_text(match: re.Match[str], inside: str) -> str:
    """Return the token that begins at a match of `_TOKEN`, which knows neither contexts nor columns."""
    if match[0].startswith("{"):
        return "{"  # these braces are the shell's
    if match["word"] and inside not in _CODE:
        return "<"  # here `<<WORD` begins no here-document
    if match[0] == "\\" and inside not in _LITERAL:
        return match.string[match.start() : match.start() + 2]  # with the character that it escapes
    return match[0]


def _update_contexts(contexts: list[str], token: str, starts_word: bool) -> None:
    """Push the context that the token opens, or pop the one that it closes."""
    inside = contexts[-1]
    if token == _CLOSERS.get(inside):
        contexts.pop()
    elif inside in _LITERAL or (token == "#" and not starts_word):
        return
    elif token == _ARITHMETIC:
        contexts += [_ARITHMETIC, _ARITHMETIC]  # one for each closing parenthesis
    elif token == "(" and inside == _ARITHMETIC:
        contexts.append(_ARITHMETIC)
    elif token in ("`", "$(") or (inside in _CODE and token in _CLOSERS):
        contexts.append(token)


def _here_document(start: re.Match[str], position: int) -> str:
    """Return the body of the here-document that `start` has announced, with its closing line."""
    closing = re.compile(rf"^\t*{re.escape(start['word'])}$\n?", re.MULTILINE).search(start.string, position)
    end = closing.end() if closing else len(start.string)
    return start.string[position:end]


def check_filled_size(texts: Iterable[str], items: Iterable[Item], key: str) -> None:
    """Raise InvalidInput if one of the items would add too much in place of the placeholders of the texts."""
    uses = sum(len(ANY_PLACEHOLDER.findall(text)) for text in texts)
    if uses and uses * max(map(size_of, items), default=0) > MAX_EXPANDED_BYTES:
        raise InvalidInput(f"{key}: {uses:,} placeholders would make a task too large; use fewer, or shorter items")
