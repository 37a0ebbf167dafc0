"""GNU parallel's placeholders, such as `{}` and `{/.}`, which stand for an instance's item of `each`.

No item becomes part of a shell line. The line refers to environment variables instead, so even where this module
misjudges its quotes, the shell does not run an item.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from functools import lru_cache
from urllib.parse import quote

from msgspec.structs import replace

from ....protocol.errors import InvalidInput
from ....protocol.messages.values import Uri
from ....protocol.resources.text import shown
from ....protocol.validation.uris import parse_uri

ITEM = "MESOS_ACTOR_ITEM"
"""The environment variable that holds an instance's item of `each`."""
VARIABLES = {
    "{}": ITEM,
    "{.}": f"{ITEM}_ROOT",
    "{/}": f"{ITEM}_NAME",
    "{//}": f"{ITEM}_DIR",
    "{/.}": f"{ITEM}_STEM",
    "{#}": f"{ITEM}_NUMBER",
}
PLACEHOLDER = re.compile(r"\{(?:\.|//?|/\.)?\}|(?<!\$)\{#\}")
"""`${#}` is the shell's."""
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
    name = item.rpartition("/")[2]
    directory = item.rstrip("/").rpartition("/")[0].rstrip("/") or ("/" if item.startswith("/") else ".")
    return dict(zip(VARIABLES, (item, root, name, directory, root.rpartition("/")[2], str(index + 1)), strict=True))


def fill(text: str, values: Mapping[str, str]) -> str:
    """Return `text` with the placeholders that `values` has replaced."""
    return PLACEHOLDER.sub(lambda found: values.get(found[0], found[0]), text)


def fill_uri(text: str, values: Mapping[str, str]) -> Uri:
    """Return one instance's URI. Only an item that is a whole URL can have options. Raises InvalidInput."""
    if text == "{}" and "://" in values[text]:
        return parse_uri(values[text])
    uri = parse_uri(text.replace("{#}", values["{#}"]))
    in_path = {name: quote(value) for name, value in values.items()} if uri.is_download else values
    return replace(uri, path=fill(uri.path, in_path), output_file=fill(uri.output_file, values))


def check_supported(text: str, field: str) -> None:
    """Raise InvalidInput if `text` has a placeholder that only GNU parallel knows."""
    if found := _UNSUPPORTED.search(text):
        raise InvalidInput(
            f"{field}: GNU parallel's {shown(found[0])} is not supported; write one of {' '.join(VARIABLES)}, or pass "
            "braces that are meant literally in an environment variable"
        )


_TOKEN = re.compile(
    PLACEHOLDER.pattern + r"""|\$\(\(|\$\(|<<<|<<-?[ \t]*(?P<quote>['"\\]?)(?P<word>[\w.-]+)['"]?|.""", re.DOTALL
)
_ARITHMETIC = "$(("
_DOCUMENT = "<<"
_CLOSERS = {"'": "'", '"': '"', "`": "`", "(": ")", "$(": ")", _ARITHMETIC: ")", "#": "\n"}
_REFERENCES = {"'": "'\"${%s}\"'", '"': "${%s}", _DOCUMENT: "${%s}", _ARITHMETIC: "${%s}"}


@lru_cache(maxsize=64)
def shell_line(line: str, context: str = "") -> tuple[str, frozenset[str]]:
    """Return `line` with a reference to a variable for each placeholder, quoted to suit its place; and the placeholders
    within `$(( ))`, where some shells evaluate a variable's text. Raises InvalidInput."""
    parts = list[str]()
    opened = [context]
    at = 0
    computed = set[str]()
    documents = list[re.Match[str]]()
    while found := _TOKEN.match(line, at):
        token = found[0]
        inside = opened[-1]
        is_code = inside in ("", "(", "$(", "`")
        is_literal = inside in ("'", "#")
        if found["word"] and not is_code:
            token = "<"
        elif token == "\\" and not is_literal:
            token = line[at : at + 2]
        starts_word = at == 0 or line[at - 1] in " \t\n;&|("
        at = at + len(token)
        parts.append(_REFERENCES.get(inside, '"${%s}"') % VARIABLES[token] if token in VARIABLES else token)
        if token in VARIABLES and inside == _ARITHMETIC:
            computed.add(token)
        elif token == _CLOSERS.get(inside):
            opened.pop()
        elif token == "(" and inside == _ARITHMETIC:
            opened.append(inside)
        elif token in ("`", "$(", _ARITHMETIC) and not is_literal:
            opened += [token] * (2 if token == _ARITHMETIC else 1)
        elif is_code and token in _CLOSERS and (token != "#" or starts_word):
            opened.append(token)
        elif is_code and found["word"] and not context:
            documents.append(found)
        while documents and token == "\n" and (is_code or inside == "#"):
            body = _here_document(documents.pop(0), at)
            text, more = shell_line(body, _DOCUMENT)
            parts.append(text)
            computed = computed | more
            at = at + len(body)
    return "".join(parts), frozenset(computed)


def _here_document(start: re.Match[str], at: int) -> str:
    end = re.compile(rf"^\t*{re.escape(start['word'])}$\n?", re.MULTILINE).search(start.string, at)
    body = start.string[at : end.end() if end else None]
    if start["quote"] and (found := PLACEHOLDER.search(body)):
        raise InvalidInput(f"{found[0]} cannot be replaced after {start[0]}; write <<{start['word']}, or read ${ITEM}")
    return body
