"""The lab's teams and hosts."""

from __future__ import annotations

from tests.rig.premises import Layout, Team

TEAMS = (Team("ads", "nobody", ("ada", "ben", "cy")), Team("bio", "daemon", ("dee", "eve", "finn")))
LAYOUT = Layout(agents=5, teams=TEAMS)
STEADY_HOST = "a1"
"""It has Spark's drivers, and the job with the ssh session."""
DRAINED_HOST = "a4"
VANISHING_HOST = "a5"
