"""A JSON encoder with Apache Mesos' format: compact, ASCII, fields in .proto order, doubles with a decimal point.

Unset fields with a default are written unless they are deprecated, because clients rely on them.
"""

from __future__ import annotations

import re
from json.encoder import encode_basestring_ascii
from typing import Any

import msgspec

from .structs import struct

_ENCODER = msgspec.json.Encoder()


def write(kind: str, value: dict[str, Any]) -> bytes:
    """Encode `value` as JSON. Raises msgspec.ValidationError if it is not a valid `kind`."""
    written = _ENCODER.encode(msgspec.convert(value, struct(kind, True)))
    if written.isascii():
        return written
    # Some clients count a record's length in characters.
    return re.sub(r"[^\x00-\x7f]+", lambda match: encode_basestring_ascii(match[0])[1:-1], written.decode()).encode()
