"""PMI-1's lines and its key-value space."""

from mesos_actor.features.pmi.pmi1 import KeyValueSpace, parse_request, process_mapping
from mesos_actor.features.pmi.world import World


def test_the_mapping_has_a_block_for_each_run_of_equal_nodes_and_is_never_cut() -> None:
    assert process_mapping([3, 3, 2]) == "(vector,(0,2,3),(2,1,2))"
    assert process_mapping([1, 2] * 250) == ""


def test_a_value_reaches_another_node_unchanged_and_travels_once() -> None:
    world = World("name", "key", ["a", "b"], [1, 1])
    here = KeyValueSpace(world)
    there = KeyValueSpace(world)
    question = parse_request("cmd=get kvsname=x key=card\n")

    here.answer(parse_request("cmd=put kvsname=x key=card value=a key=b \n"))
    assert there.answer(question) == "cmd=get_result rc=1 msg=key_not_found"

    there.merge(here.take_unshared() + there.take_unshared())
    assert there.answer(question) == "cmd=get_result rc=0 value=a key=b "
    assert here.take_unshared() == b"{}\n"
