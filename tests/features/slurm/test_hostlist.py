"""Lists of hosts."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesos_actor.features.slurm.hostlist import compress, expand
from mesos_actor.protocol.errors import InvalidInput


@pytest.mark.parametrize(
    ("text", "names"),
    [
        ("n[1-3,7],gpu01", "n1 n2 n3 n7 gpu01"),
        ("n[08-10]", "n08 n09 n10"),
        ("n[9-10]", "n9 n10"),
        ("10.0.0.1,10.0.0.2", "10.0.0.1 10.0.0.2"),
        ("a,a", "a a"),
    ],
)
def test_a_list_is_written_as_slurm_writes_it(text: str, names: str) -> None:
    assert names.split() == expand(text)
    assert text == compress(names.split())


@given(st.lists(st.sampled_from("a b- a0 a1 a2 a9 a10 a01 a02 a09 a010 b1 b-1 b-2".split()), max_size=8))  # noqa: SIM905
def test_names_come_back_in_their_order(names: list[str]) -> None:
    assert names == expand(compress(names))


@pytest.mark.parametrize("text", ["n[3-1]", "n[1", "n[a]", "n[]", "n[1-99999999]", "n[1-300][1-300]"])
def test_a_bad_or_huge_list_is_refused(text: str) -> None:
    with pytest.raises(InvalidInput, match="write one like"):
        expand(text)
