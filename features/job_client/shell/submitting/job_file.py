"""Reads the TOML or JSON file of a job, and adds the file and the line to the errors in it.

An error of a spec begins with its key, such as `task[1] (reduce).after: `. `JobFile.located` finds that key's line.
"""

import json
import re
import tomllib
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import reduce
from operator import getitem
from pathlib import Path
from typing import Any

from mesos_actor.features.job_client.shell.sending.local_files import with_local_files
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.input_limits import check_nesting
from mesos_actor.protocol.resources.text import shown
from mesos_actor.runtime.toml_text import explain_lookalike, parse_toml
from mesos_actor.runtime.user_text import name_of, read_argument
lazy from mesos_actor.features.job_client.shell.submitting.file_variables import FileVariables


class JobFile:
    """A parsed TOML or JSON job file, which can locate errors by line. `text` is the content of `path` if that was read
    already; `-` is standard input. Raises InvalidInput if the file cannot be parsed.
    """

    def __init__(self, path: Path, text: str | None = None, variables: FileVariables | None = None) -> None:
        self.path = path
        #: What messages call the file.
        self.name = name_of(path)
        self._text = read_argument(path) if text is None else text
        is_json = path.suffix == ".json" or self._text.lstrip().startswith("{")
        self._parse: Callable[[str], Any] = json.loads if is_json else parse_toml
        try:
            self.written = self._parse(self._text)
            if is_json and "\\u" in self._text:  # only JSON's escapes can stand for half a character
                json.dumps(self.written, ensure_ascii=False).encode()
        except (RecursionError, ValueError) as error:
            raise InvalidInput(self._unreadable(error, path.suffix)) from None
        check_nesting(self.written, self.name)
        with self.located():
            if "var." in self._text:
                self.written = (variables or FileVariables({})).fill(self.written)
            #: The spec, not yet validated, with the local files that it names.
            self.data = with_local_files(self.written, ".")

    def _unreadable(self, error: Exception, suffix: str) -> str:
        lines = self._text.split("\n")
        if isinstance(error, UnicodeEncodeError):
            escape = f"\\u{ord(error.object[error.start]):04x}"
            number = self._text.count("\n", 0, self._text.lower().find(escape)) + 1
            return f"{self.name}:{number}: {escape} is only half of a character; write the character itself"
        place = re.search(r"line (\d+),? column", str(error))
        number = int(place[1]) if place else self._text.rstrip().count("\n") + 1
        start = f"{self.name}:{number}:"
        line = lines[number - 1].strip()
        if self._text.startswith("#!"):
            return f"{start} this is a script, not a job file; a script is run by: mesos-actor submit -- /ITS/PATH"
        if suffix in (".yaml", ".yml") or (self._parse is parse_toml and re.match(r"---|[\w-]+:(\s|$)", line)):
            return f'{start} this looks like YAML, but job files are TOML or JSON; write each key like: name = "web"'
        if lookalike := explain_lookalike(self._text, error):
            return f"{start} {lookalike}"
        bare = re.fullmatch(r"([\w.-]+)\s*=\s*([^\"'\[{#\\]{1,80}?)\s*(#.*)?", line)
        if "Cannot overwrite" in str(error):
            return f"{start} {line.partition('=')[0].strip()}: is set twice; leave one out"
        if bare and isinstance(error, tomllib.TOMLDecodeError):
            if bare[2] in ("True", "False"):
                return f"{start} {bare[1]}: write {bare[2].lower()}, in lower case"
            return f'{start} {bare[1]}: a text needs quotes; write {bare[1]} = "{bare[2]}"'
        return f"{start} cannot be read as TOML or JSON: {error}"

    @contextmanager
    def located(self) -> Iterator[None]:
        """Put the file and the line before the text of an InvalidInput."""
        try:
            yield
        except InvalidInput as error:
            text = re.sub(r"^(batch|service|cron)(\.|: (?!unknown key|needs a list of tables))", "", str(error))
            path = _path_in(self.written, text)
            with suppress(LookupError, TypeError):  # not in a table, or in one without a name
                kind = path[0]
                number = path[1]
                name = self.written[path[0]][path[1]]["name"]
                rest = text.removeprefix(f"{kind}[{number}]").removeprefix(f" ({name})").lstrip(".: ")
                if kind in ("task", "service") and isinstance(name, str):
                    text = f"{kind} {shown(name)}: {rest}"
                inherited = _path_in(self.written.get("defaults"), rest) if kind == "task" else []
                if len(inherited) > len(path) - 2:  # the group does not set that key itself
                    path = ["defaults", *inherited]
            raise InvalidInput(f"{self.name}:{self._line(path)}: {text.removeprefix(': ')}") from None

    def _line(self, path: list[Any]) -> int:
        """Return the line of the last key of `path`. Parsers report no lines, so this appends the line's number to all
        that looks like the key, parses again, and sees which of them is in the key's table.
        """
        value = reduce(getitem, path, self.written)
        if path and isinstance(path[-1], int) and isinstance(value, dict) and value:
            path = [*path, next(iter(value))]
        for depth, key in reversed([(depth, key) for depth, key in enumerate(path) if isinstance(key, str)]):
            found = re.compile(rf"(?<![\w\\-]){re.escape(key)}(?=[\"']?\s*[=:.\]])")
            lines = enumerate(self._text.split("\n"), 1)
            marked = "\n".join(found.sub(rf"\g<0>-line-{number}", line) for number, line in lines)
            with suppress(ValueError, LookupError):  # an unusual key; the line of its table will do
                table = reduce(getitem, path[:depth], self._parse(marked))
                return min(int(name.rpartition("-")[2]) for name in table if name.startswith(f"{key}-line-"))
        return 1


def _path_in(value: Any, text: str) -> list[Any]:
    """Return the keys and indexes at the start of an error's text, as far as `value` has them. Where the error is
    about a whole table, a key of it counts too if the text quotes it or its value."""
    if isinstance(value, list) and (index := re.match(r"\[(\d+)\]", text)) and int(index[1]) < len(value):
        item = value[int(index[1])]
        name = f" ({item.get('name')})" if isinstance(item, dict) else ""
        return [int(index[1]), *_path_in(item, text[index.end() :].removeprefix(name))]
    if not isinstance(value, dict):
        return []
    rest = text.lstrip(".: ")
    if named := [key for key in value if rest.startswith((f"{key}.", f"{key}:", f"{key}["))]:
        key = max(named, key=len)
        return [key, *_path_in(value[key], rest[len(key) :])]
    quoted = [word for word in re.findall(r"['`](\w+)['`]", text) if word in value]
    quoted += (key for key, item in value.items() if isinstance(item, str) and shown(item) in text)
    return quoted[:1] if text.startswith(":") else []
