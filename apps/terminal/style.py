"""A terminal's capabilities: its width, colours and bars. Colour only repeats what the text says."""

import os
import re
import sys
from typing import IO, NamedTuple
lazy import unicodedata

BOLD = "1"
"""The ANSI code for bold text."""
DIM = "2"
"""The ANSI code for dim text."""
RED = "31"
"""The ANSI code for red text."""
GREEN = "32"
"""The ANSI code for green text."""
YELLOW = "33"
"""The ANSI code for yellow text."""
_WORDS = {
    RED: "failed error lost dropped unreachable unhealthy down stopped refused denied silent critical",
    YELLOW: "disconnected recovering staging starting killing pending waiting cordoned draining drained scheduled "
    "suspended removing candidate degraded updating warning needs overridden",
    GREEN: "active running leader follower ready healthy ok applied",
    DIM: "finished cancelled removed killed gone gone_by_operator",
}
COLOUR_OF = {word: colour for colour, words in _WORDS.items() for word in words.split()}
"""The colour of each word for a state."""

_WORD = r"\S*mesos-actor\s[a-z](?:'[^']*'|[^;`)\n])*?(?:[;`)]\S*|[,.:](?=\s)|$)|\S+"
"""A word, or one of our commands up to the next punctuation mark."""


class Style(NamedTuple):
    """The drawing style of an output stream: its width, and whether it gets colours and bars. The default is for a
    pipe: unlimited width, no colours and no bars.
    """

    width: int = 0
    """Columns of the terminal; 0 is unlimited."""
    colours: bool = False
    unicode: bool = True

    @classmethod
    def of(cls, stream: IO[str]) -> Style:
        """Return the style of a stream. `COLUMNS` sets the width, also of a pipe. `NO_COLOR` turns colours off."""
        is_terminal = stream.isatty()
        columns = os.environ.get("COLUMNS", "")
        width = int(columns) if columns.isdecimal() else 0
        if is_terminal and not width:
            width = os.get_terminal_size(stream.fileno()).columns or 80
        colours = is_terminal and not os.environ.get("NO_COLOR") and os.environ.get("TERM") != "dumb"
        return cls(width, colours, (getattr(sys.stdout, "encoding", "") or "").lower().startswith("utf"))

    def paint(self, text: str, colour: str) -> str:
        """Return the text in a colour, if colours are on."""
        return f"\x1b[{colour}m{text}\x1b[0m" if self.colours and colour and text else text

    def bar(self, fraction: float, length: int) -> str:
        """Return a bar of `length` characters. It is empty only at 0 and full only from 1."""
        if fraction >= 1:
            full = length
        elif fraction <= 0:
            full = 0
        else:  # a part must look neither empty nor full
            full = min(length - 1, max(1, round(fraction * length)))
        on, off = "█░" if self.unicode else "#."
        return self.paint(on * full, YELLOW if fraction >= 0.9 else GREEN) + self.paint(off * (length - full), DIM)

    def wrap(self, text: str, indent: int = 0) -> list[str]:
        """Split text at spaces into lines that fit after `indent` columns. Ids, paths and our commands stay whole,
        so that they can be pasted."""
        if not self.width or indent + text_width(text) <= self.width:
            return [text]
        lines = [""]
        for word in re.findall(_WORD, text):
            longer = f"{lines[-1]} {word}".lstrip()
            lines[-1:] = [longer] if not lines[-1] or indent + text_width(longer) <= self.width else [lines[-1], word]
        return lines


PLAIN = Style()
"""The style for a pipe: unlimited width, no colours and no bars."""


def colour_of(state: str) -> str:
    """Return the colour of the most serious word in a state such as `active,draining`; empty if it has none."""
    found = {COLOUR_OF.get(word.strip(":")) for word in state.lower().replace(",", " ").split()[:2]}
    return next((colour for colour in _WORDS if colour in found), "")


def text_width(text: str) -> int:
    """Return the terminal columns that a text takes: two for most Chinese characters, none for an accent."""
    if text.isascii():
        return len(text)
    spacing = (character for character in text if unicodedata.category(character) not in ("Mn", "Me", "Cf"))
    return sum(2 if unicodedata.east_asian_width(character) in ("W", "F") else 1 for character in spacing)
