"""How long a provider may take to list a new instance. Before that, a list that lacks the instance proves nothing."""

import msgspec

from mesos_actor.protocol.messages.hosts import Pool

CLOUD_DELAY_MS = 300_000
"""The default for EC2, and for commands, which may ask any cloud. AWS says to allow up to five minutes ("Eventual
consistency in the Amazon EC2 API").
"""
SLURM_DELAY_MS = 10_000
"""The default for Slurm, where the controller that takes a job also lists it."""


class _File(msgspec.Struct):
    list_delay: str = ""


def default_list_delay_ms(provider: str) -> int:
    """The `list_delay` of a pool whose file has none. `provider` is as in `Pool`."""
    return SLURM_DELAY_MS if provider.partition(" ")[0] == "slurm" else CLOUD_DELAY_MS


def list_delay_us(pool: Pool) -> int:
    """The delay that holds for a stored pool. Only the operator's own value counts: a default that was stored with the
    pool may be too short.
    """
    is_chosen = bool(msgspec.json.decode(pool.file or "{}", type=_File).list_delay)
    return 1_000 * (pool.list_delay_ms if is_chosen else default_list_delay_ms(pool.provider))
