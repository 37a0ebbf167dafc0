"""`python -m mesos_actor.apps.daemon OPTIONS` runs the daemon. OPTIONS is a JSON object of the options of `start`."""

import json
import sys

from ...runtime.standard_streams import prepare
from .startup import run

if __name__ == "__main__":
    prepare()
    sys.exit(run(json.loads(sys.argv[1])))
