"""Regular expressions from clients, matched by RE2 in linear time, because they run in masters and gateways."""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache

from ..protocol.errors import InvalidInput

MAX_PATTERN_CHARS = 256
MAX_PROGRAM_SIZE = 300
"""Limit on RE2's instructions, and so on its steps for each byte of text (Mesos: 100)."""
MAX_MEMORY_BYTES = 16 << 10
"""Limit on one compiled expression (Mesos: 4 KiB)."""
MAX_CACHED = 1_000


@lru_cache(MAX_CACHED)
def matcher(pattern: str) -> Callable[[str], bool]:
    """Return a test of whether a whole text matches. Raises InvalidInput if `pattern` is invalid or too large."""
    import re2  # most processes never need it

    if len(pattern) > MAX_PATTERN_CHARS:
        raise InvalidInput(f"pattern longer than {MAX_PATTERN_CHARS} characters")
    options = re2.Options()
    options.max_mem, options.log_errors, options.never_capture = MAX_MEMORY_BYTES, False, True
    try:
        compiled = re2.compile(pattern.encode(errors="replace"), options)
    except re2.error as error:
        raise InvalidInput(error.args[0].decode(errors="replace")) from None
    if compiled.programsize > MAX_PROGRAM_SIZE:
        raise InvalidInput(f"pattern too large: {compiled.programsize} instructions, at most {MAX_PROGRAM_SIZE}")
    return lambda text: compiled.fullmatch(text.encode(errors="replace")) is not None
