"""The daemon's first steps: it reads its settings and, as a master, forks the zygote of the jobs' schedulers."""

import gc
import os
import socket
import sys
from pathlib import Path
from typing import Any

from mesos_actor.apps.daemon.config import load_config
from mesos_actor.apps.daemon.process import Daemon
from mesos_actor.apps.daemon.start_config import own_hosts, role_of
from mesos_actor.protocol.errors import ConfigError, MesosActorError
from mesos_actor.transport.codec import build_frame_decoder
lazy from mesos_actor.apps.daemon.schedulers import main


def run(options: dict[str, Any]) -> int:
    """Run the daemon with the options of `start`, the environment and the configuration file. Returns its exit status.
    Call it in a process that has no thread, ZeroMQ context or key."""
    ready_file = options.pop("ready_file", None)
    try:
        config = load_config(options)
        is_agent = config.role_as == "agent" or role_of(config, own_hosts(config.masters)).role == "agent"
        build_frame_decoder()
        zygote = None if is_agent else _fork_zygote()
        return Daemon(config, Path(ready_file) if ready_file else None, lambda: load_config(options), zygote).run()
    except MesosActorError as error:
        print(f"mesos-actor: {error}", file=sys.stderr)
        return 2 if isinstance(error, ConfigError) else 1


def _fork_zygote() -> socket.socket:
    """Return the control socket of the new zygote. It shares what is imported by now with this process, and imports
    the rest beside the master's start."""
    gc.freeze()
    ours, theirs = socket.socketpair()
    if not os.fork():
        ours.close()
        main(theirs)
        sys.exit()
    theirs.close()
    ours.settimeout(0)
    return ours
