"""The names of a pool's hosts, such as `spot-2-5f1c09ab77e3`: the pool, a slot, and twelve hex digits.

Six digits are random, so a name is not used twice. The others are a checksum with the cluster's id, so a cluster knows
its own hosts without any record, even if a provider lists those of others.
"""

import hashlib
import re

RANDOM_BITS = 24
"""The number of random bits in a host's name."""


def make_name(cluster_id: str, pool: str, slot: int, random_bits: int) -> str:
    """Return the name of a new host."""
    stem = f"{pool}-{slot}-{random_bits:06x}"
    return stem + hashlib.blake2b(f"{cluster_id} {stem}".encode(), digest_size=3).hexdigest()


def is_own(cluster_id: str, pool: str, name: str) -> bool:
    """Whether this cluster has made the name for this pool."""
    found = re.fullmatch(r".+-([0-9]{1,4})-([0-9a-f]{6})[0-9a-f]{6}", name)
    return found is not None and name == make_name(cluster_id, pool, int(found[1]), int(found[2], 16))


def slot_of(name: str) -> int:
    """Return the host's number, from 0. No two hosts of a pool are given the same at one time."""
    return int(name.split("-")[-2])
