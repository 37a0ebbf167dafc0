"""The file of `srun --multi-prog`."""

import pytest

from mesos_actor.features.slurm.multi_prog import parse_programs
from mesos_actor.protocol.errors import InvalidInput


def test_each_rank_gets_its_command() -> None:
    programs = parse_programs("# comment\n1-2 a %t:%o\n* b 'c %t'\n", 3, ["d"])

    assert programs == [["b", "c %t", "d"], ["a", "1:0", "d"], ["a", "2:1", "d"]]


@pytest.mark.parametrize("text", ["0 a", "0-2 a", "0-1", "x a", "1-0 a", "* a\n0 b"])
def test_each_rank_needs_exactly_one_command(text: str) -> None:
    with pytest.raises(InvalidInput, match="--multi-prog"):
        parse_programs(text, 2, [])
