"""GNU parallel's placeholders, such as `{}` and `{/.}`, which stand for an instance's item of `each`.

No item becomes part of a shell line. The line refers to environment variables instead, so even where this module
misjudges its quotes, the shell does not run an item.
"""

import re
from collections.abc import Mapping
from functools import lru_cache
from urllib.parse import quote

from msgspec.structs import replace

from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.values import Uri
from mesos_actor.protocol.resources.text import shown
from mesos_actor.protocol.validation.uris import parse_uri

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
_UNSUPPORTED = re.compile(
    r"""(?<![$\\])\{(?:
        % | -?\d+(?:\.|//?|/\.|[#%])? | (?:-?\d+)?=.{0,500}?=  # the slot, several lists, Perl
        | \#\# | /?\.{2,3} | \+(?:/|\.{1,3}) | (?:%%?|\#\#?|:-?)[\w.:-]+ | //?[\w.]+/[\w.]*  # those of --plus
    )\}""",
    re.VERBOSE,
)
_EXTENSION = re.compile(r"\.[^/.]*\Z")


def values_of(item: str, index: int) -> dict[str, str]:
    """Return what each placeholder stands for in the instance `index`."""
    root = _EXTENSION.sub("", item)
    directory = item.rstrip("/").rpartition("/")[0].rstrip("/")
    if not directory:  # as dirname(1) has it
        directory = "/" if item.startswith("/") else "."

    return {
        "{}": item,
        "{.}": root,
        "{/}": item.rpartition("/")[2],
        "{//}": directory,
        "{/.}": root.rpartition("/")[2],
        "{#}": str(index + 1),
    }


def fill(text: str, values: Mapping[str, str]) -> str:
    """Return `text` with the placeholders that `values` has replaced."""
    return PLACEHOLDER.sub(lambda match: values.get(match[0], match[0]), text)


def fill_uri(text: str, values: Mapping[str, str]) -> Uri:
    """Return one instance's URI. Only an item that is a whole URL can have options. Raises InvalidInput."""
    if text == "{}" and "://" in values[text]:
        return parse_uri(values[text])
    uri = parse_uri(text.replace("{#}", values["{#}"]))
    in_path = values
    if uri.is_download:
        in_path = {name: quote(value) for name, value in values.items()}
    return replace(uri, path=fill(uri.path, in_path), output_file=fill(uri.output_file, values))


def check_supported(text: str, field: str) -> None:
    """Raise InvalidInput if `text` has a placeholder that only GNU parallel knows."""
    match = _UNSUPPORTED.search(text)
    if match:
        raise InvalidInput(
            f"{field}: GNU parallel's {shown(match[0])} is not supported; write one of {' '.join(VARIABLES)}, or pass "
            "braces that are meant literally in an environment variable"
        )


_TOKEN = re.compile(
    PLACEHOLDER.pattern + r"""|\$\(\(|\$\(|<<<|<<-?[ \t]*(?P<quote>['"\\]?)(?P<word>[\w.-]+)['"]?|.""", re.DOTALL
)
_ARITHMETIC = "$(("
_DOCUMENT = "<<"
_CLOSERS = {"'": "'", '"': '"', "`": "`", "(": ")", "$(": ")", _ARITHMETIC: ")", "#": "\n"}
"""What opens a context, such as a quotation or a comment, and what closes it."""
_CODE = ("", "(", "$(", "`")
"""The contexts in which the shell reads commands."""
_LITERAL = ("'", "#")
"""The contexts in which the shell expands nothing."""
_REFERENCES = {"'": "'\"${%s}\"'", '"': "${%s}", _DOCUMENT: "${%s}", _ARITHMETIC: "${%s}"}
"""How a variable is written, in the contexts where that is not `"${NAME}"`."""


@lru_cache(maxsize=64)
def shell_line(line: str, context: str = "") -> tuple[str, frozenset[str]]:
    """Return `line` with a reference to a variable for each placeholder, quoted to suit its place; and the placeholders
    within `$(( ))`, where some shells evaluate a variable's text. Raises InvalidInput."""
    parts: list[str] = []
    contexts = [context]
    in_arithmetic: set[str] = set()
    pending_documents: list[re.Match[str]] = []
    position = 0

    while match := _TOKEN.match(line, position):
        inside = contexts[-1]
        token = _token_text(match, inside)
        starts_word = position == 0 or line[position - 1] in " \t\n;&|("
        position += len(token)

        if token in VARIABLES:
            reference = _REFERENCES.get(inside, '"${%s}"')
            parts.append(reference % VARIABLES[token])
            if inside == _ARITHMETIC:
                in_arithmetic.add(token)
            continue

        parts.append(token)
        _update_contexts(contexts, token, starts_word)
        if match["word"] and inside in _CODE and not context:
            pending_documents.append(match)

        # The body of a here-document begins after the line that has its `<<`.
        ends_line = token == "\n" and inside in (*_CODE, "#")
        while ends_line and pending_documents:
            body = _here_document(pending_documents.pop(0), position)
            text, in_its_arithmetic = shell_line(body, _DOCUMENT)
            parts.append(text)
            in_arithmetic |= in_its_arithmetic
            position += len(body)
    return "".join(parts), frozenset(in_arithmetic)


def _token_text(match: re.Match[str], inside: str) -> str:
    """Return the token that begins at a match of `_TOKEN`, which knows no contexts."""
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
    body = start.string[position:end]

    # After a quoted word the shell expands no variables.
    match = PLACEHOLDER.search(body)
    if start["quote"] and match:
        raise InvalidInput(f"{match[0]} cannot be replaced after {start[0]}; write <<{start['word']}, or read ${ITEM}")
    return body
