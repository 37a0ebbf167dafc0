"""Counting the values of encoded messages."""

from __future__ import annotations

import msgpack
from hypothesis import example, given
from hypothesis import strategies as st

from mesos_actor.transport.density import count_values

SIZES = (0, 1, 2, 4, 8, 16, 31, 32, 300, 70_000)
BLOBS = [one for size in SIZES for one in (b"\x90" * size, "x" * size, msgpack.ExtType(1, b"\x90" * size))]
NUMBERS = [sign * (1 << bits) for sign in (1, -1) for bits in (0, 7, 8, 16, 32)]
SCALARS = st.sampled_from([None, True, 0.5, *NUMBERS, *BLOBS])
VALUES = st.recursive(SCALARS, lambda inner: st.lists(inner) | st.dictionaries(st.text(), inner), max_leaves=10)


def values_in(value: object) -> int:
    if isinstance(value, dict):
        return len(value) + values_in(list(value.values()))
    return 1 + sum(map(values_in, value)) if isinstance(value, list) else 1


@given(VALUES)
@example([*BLOBS, *NUMBERS, [0] * 70_000, dict.fromkeys(map(str, range(20)))])
def test_every_value_counts_once_whatever_its_size(value: object) -> None:
    data, count = memoryview(msgpack.Packer().pack(value)), values_in(value)

    assert (count_values(data, count + 5), count_values(data, count - 1)) == (count, count - 1)


@given(st.binary())
def test_any_bytes_have_a_count(data: bytes) -> None:
    assert count_values(memoryview(data), 1_000) <= len(data)
