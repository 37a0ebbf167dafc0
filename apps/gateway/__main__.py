"""`python -m mesos_actor.apps.gateway CONFIG`."""

import sys

from .process import main

sys.exit(main())
