"""The resident's process, as `start.start` runs it. Its argument is the directory of the front's `mesos_actor`."""

import os
import socket
import sys
import time
from pathlib import Path

lazy from mesos_actor.apps.resident import address
lazy from mesos_actor.apps.resident.server import Resident
lazy from mesos_actor.apps.resident.start import LISTENER
lazy from mesos_actor.apps.resident.worker import work


def main() -> None:
    started_ns = time.time_ns()
    os.chdir("/")  # the front's directory may be unmounted

    if not Path(sys.argv[1]).samefile(address.PACKAGE):
        sys.exit("the front belongs to another installation")

    os.set_inheritable(LISTENER, False)
    resident = Resident(socket.socket(fileno=LISTENER), started_ns)
    link = resident.serve()
    if link is not None:
        work(link, resident.circumstances)


if __name__ == "__main__":
    main()
