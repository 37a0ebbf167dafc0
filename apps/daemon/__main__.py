"""Entry point of the daemon: `python -m mesos_actor.apps.daemon OPTIONS`.

`mesos-actor start` replaces itself with this program to free the memory that the CLI uses. OPTIONS is a JSON object of
the command-line options; the environment and the configuration file are also read here.
"""

from __future__ import annotations

import json
import sys
from pathlib import Path

from ...protocol.errors import ConfigError, MesosActorError
from ...runtime.standard_streams import prepare
from .config import load_config
from .process import Daemon


def main() -> int:
    """Run the daemon and return its exit status."""
    prepare()
    options = json.loads(sys.argv[1])
    ready_file = options.pop("ready_file", None)
    try:
        return Daemon(
            load_config(options), Path(ready_file) if ready_file else None, lambda: load_config(options)
        ).run()
    except MesosActorError as error:
        print(f"mesos-actor: {error}", file=sys.stderr)
        return 2 if isinstance(error, ConfigError) else 1


if __name__ == "__main__":
    sys.exit(main())
