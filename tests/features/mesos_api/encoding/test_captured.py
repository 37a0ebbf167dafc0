"""What a real Apache Mesos 1.11.0 sent and took is read, and written again as it was.

captured.txt has it: one message a line, behind its kind.
"""

import json
import re
from pathlib import Path

import pytest

from mesos_actor.features.mesos_api.encoding import codec

CAPTURED = [
    line.split(" ", 1) for line in Path(__file__).with_name("captured.txt").read_text(encoding="utf-8").splitlines()
]


def _same_doubles(text: str) -> str:
    """Mesos writes some doubles with another last digit than Python, and means the same number."""
    return re.sub(r"\d+\.\d{5,}", lambda match: repr(float(match[0])), text)


@pytest.mark.parametrize("kind", sorted({kind for kind, _ in CAPTURED}))
def test_messages_are_read_and_written_again(kind: str) -> None:
    for text in (text for other, text in CAPTURED if other == kind):
        value = codec.read_json(kind, text.encode())

        written = codec.write_json(kind, value).decode()

        if kind.endswith(".Call"):  # written by clients, in their own order and without defaults
            assert codec.read_json(kind, written.encode()).items() >= {"type": value["type"]}.items()
            assert set(json.loads(text)) == set(json.loads(written))
        else:
            assert _same_doubles(written) == _same_doubles(text)
