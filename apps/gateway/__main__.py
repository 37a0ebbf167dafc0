"""The entry point of a gateway's process: `python -m mesos_actor.apps.gateway CONFIG`."""

import sys

from mesos_actor.apps.gateway.process import main

sys.exit(main())
