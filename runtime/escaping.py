"""Makes another user's text safe for a terminal, which would otherwise obey its control sequences.

All text that a command prints passes `escaped`; see `standard_streams.guard_terminals`. A task's output is written as
bytes, and passes an `Escaper` if the task is somebody else's.
"""

import codecs
import re

MAX_PARAMETER_CHARS = 64
"""The most characters of parameters in a colour sequence that is let through."""
_BEGINNING = rf"\x1b\[[0-9;:]{{0,{MAX_PARAMETER_CHARS}}}"
_CONTROL = re.compile(rf"({_BEGINNING}m|\x1b\[K)|[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f]")
_UNFINISHED = re.compile(rf"({_BEGINNING}|\x1b)\Z")
_LONE_RETURN = re.compile(r"\r(?!\n)")
RESET = b"\x1b[0m"
"""The terminal sequence that ends all colours."""


def escaped(text: str) -> str:
    """Return what `Escaper` makes of a whole text. A colour ends with the text, and a carriage return is escaped too,
    because the rest of a row could overwrite its beginning."""
    text = _CONTROL.sub(lambda found: found[1] or _spelled(found), _LONE_RETURN.sub(_spelled, text))
    last_style = text.rfind("\x1b")
    reset = RESET.decode()
    return text if last_style < 0 or text.startswith(reset, last_style) else text + reset


def _spelled(found: re.Match[str]) -> str:
    return f"\\x{ord(found[0]):02x}"


class Escaper:
    """A filter that escapes the terminal control sequences in one stream of output. Text, tabs, line ends, colours and
    the erasing of a line's rest pass. Other control characters, and bytes that are not text in `encoding`, are written
    as `\\x1b`.
    """

    def __init__(self, encoding: str) -> None:
        self._encoding = encoding
        self._decoder = codecs.getincrementaldecoder(encoding)("backslashreplace")
        self._held = ""
        self._is_styled = False

    def filter(self, data: bytes) -> bytes:
        """Return what to write for `data`. An unfinished character or colour is held back until the next call."""
        text = self._held + self._decoder.decode(data)
        unfinished = _UNFINISHED.search(text)
        self._held = unfinished[0] if unfinished else ""
        return self._escaped(text.removesuffix(self._held))

    def finish(self) -> bytes:
        """Return what was held back, and then the end of any colour, which could make later output invisible."""
        rest = self._held + self._decoder.decode(b"", final=True)
        self._held = ""
        return self._escaped(rest) + (RESET if self._is_styled else b"")

    def _escaped(self, text: str) -> bytes:
        return _CONTROL.sub(self._replacement, text).encode(self._encoding)

    def _replacement(self, found: re.Match[str]) -> str:
        self._is_styled = self._is_styled or bool(found[1])
        return found[1] or _spelled(found)
