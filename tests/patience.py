"""How long tests wait in real time."""

import os

PATIENCE_S = 600 if os.environ.get("MESOS_ACTOR_IN_VM") == "1" else 60
"""The limit of every wait for something that must happen. Only a failing test reaches it, so it can be far longer than
any stall of a busy host. The emulated machine of scripts/vm is ten times slower."""

UNTIL_REFUSED = ("--timeout", "3")
"""For a command that is refused until its timeout, and then tells the reason. It must have heard one by then."""
