"""Makes a pool's provider as the master's port does."""

from typing import Any

import msgspec

from mesos_actor.features.pools.shell.calls import make_provider
from mesos_actor.features.pools.shell.provider import PoolFacts, Provider
from mesos_actor.features.pools.spec import PoolFile, read_pool

FILE = {"name": "spot", "resources": "cpus:1.5;mem:1024;gpus:2", "max": 3, "lifetime": "90s"}
EC2 = {"region": "eu-west-1", "launch_template": "workers"}


def provider(**keys: Any) -> Provider:
    pool = read_pool(FILE | keys)
    return make_provider(msgspec.json.decode(pool.file, type=PoolFile), PoolFacts("c1", "spot", pool.resources, 90, 60))
