"""Ray, kept from the network around the benchmark.

    python -m benchmarks.peers.quiet_ray start ...      as `ray start ...`

Ray's dashboard process asks for a cloud's metadata, whatever the settings say. So that process is never started, and
Ray runs only in a network namespace without a way out.
"""

import os
import subprocess
import sys
from importlib import import_module
from typing import Any

OWN_NETWORK = ("unshare", "--net", "--map-root-user", "sh", "-c", 'ip link set lo up && exec "$@"', "-")
"""The start of a command that has only a loopback interface."""


def import_ray() -> Any:
    """Return the module `ray`. Exits if this process's network has a default route."""
    if any(subprocess.check_output(["ip", family, "route", "show", "default"]) for family in ("-4", "-6")):
        sys.exit("Ray runs only in a network namespace of its own")

    os.environ |= {"RAY_USAGE_STATS_ENABLED": "0", "RAY_AUTH_MODE": "disabled"}
    import_module("ray._private.node").Node.start_api_server = lambda *_, **__: None
    return import_module("ray")


if __name__ == "__main__":
    import_ray()
    import_module("ray.scripts.scripts").main()
