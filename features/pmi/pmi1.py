"""The wire protocol PMI-1, which MPICH and its relatives speak: lines of `name=value` words, and a key-value space.

Specification: Flux RFC 13, "Simple Process Manager Interface v1".
"""

import json
import re
from itertools import groupby

from mesos_actor.features.pmi.world import World

PROTOCOL = "PMI-1"
"""The name that marks a fence of PMI-1."""
MAX_VALUE_BYTES = 1024
"""The longest value that ranks are told they may publish."""
MAX_KEYS = 1_000_000
"""Limit on the keys that the ranks publish."""
_NAME_SERVICE = {
    "publish_name": "publish_result",
    "unpublish_name": "unpublish_result",
    "lookup_name": "lookup_result",
}


def parse_request(line: str) -> dict[str, str]:
    """Return the fields of a line. `value` is the last, and may contain spaces."""
    head, has_value, value = line.removesuffix("\n").partition(" value=")
    fields = dict(re.findall(r"([^\s=]+)=(\S*)", head))
    if has_value:
        fields["value"] = value
    return fields


def process_mapping(rank_counts: list[int]) -> str:
    """Return which ranks share a node, as blocks of (first node, nodes, ranks on each); empty if that is too long."""
    blocks = []
    first_node = 0
    for rank_count, run in groupby(rank_counts):
        node_count = len(list(run))
        blocks.append(f"({first_node},{node_count},{rank_count})")
        first_node += node_count

    mapping = f"(vector,{','.join(blocks)})"
    return mapping if len(mapping) < MAX_VALUE_BYTES else ""


class KeyValueSpace:
    """One node's copy of the keys and values that MPI ranks have published through PMI-1."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._values = {"PMI_process_mapping": process_mapping(world.rank_counts)}
        self._unshared: dict[str, str] = {}

    def answer(self, request: dict[str, str]) -> str | None:
        """Return the answer to a request that needs no other rank; None if it is not supported."""
        match request:
            case {"cmd": "get_maxes"}:
                return f"cmd=maxes rc=0 kvsname_max=256 keylen_max=64 vallen_max={MAX_VALUE_BYTES}"
            case {"cmd": "get_appnum"}:
                return "cmd=appnum rc=0 appnum=0"
            case {"cmd": "get_universe_size"}:
                return f"cmd=universe_size rc=0 size={self._world.size}"
            case {"cmd": "get_my_kvsname"}:
                # Libraries name files in /dev/shm after this, so it must not give the whole secret away.
                return f"cmd=my_kvsname rc=0 kvsname=kvs_{self._world.name[-8:]}"
            case {"cmd": "put", "key": key, "value": value}:
                return self._put(key, value)
            case {"cmd": "get", "key": key} if key in self._values:
                return f"cmd=get_result rc=0 value={self._values[key]}"
            case {"cmd": "get"}:
                return "cmd=get_result rc=1 msg=key_not_found"
            case {"cmd": command} if command in _NAME_SERVICE:
                return f"cmd={_NAME_SERVICE[command]} rc=1 msg=not_supported"
            case _:
                return None

    def _put(self, key: str, value: str) -> str:
        if len(self._values) >= MAX_KEYS:
            return "cmd=put_result rc=1 msg=too_many_keys"

        self._values[key] = value
        self._unshared[key] = value
        return "cmd=put_result rc=0"

    def take_unshared(self) -> bytes:
        """Return this node's contribution to a fence."""
        line = json.dumps(self._unshared) + "\n"
        self._unshared = {}
        return line.encode()

    def merge(self, contributions: bytes) -> None:
        """Add the result of a fence."""
        for line in contributions.splitlines():
            self._values.update(json.loads(line))
