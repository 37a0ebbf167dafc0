"""`python -m mesos_actor.apps.daemon OPTIONS` runs the daemon. OPTIONS is a JSON object of the options of `start`."""

import json
import sys

from mesos_actor.apps.daemon.startup import run
from mesos_actor.runtime.standard_streams import prepare

if __name__ == "__main__":
    prepare()
    sys.exit(run(json.loads(sys.argv[1])))
