"""The parts that features add to a master. The daemon and the simulator use the same list."""

from __future__ import annotations

from .history.recorder import Recorder
from .jobs.hosting.pools import SchedulerPools
from .jobs.hosting.requests import Jobs
from .slurm.query import JobQuery

MASTER_EXTENSIONS = (SchedulerPools, Jobs, Recorder, JobQuery)
"""For `Master(extensions=)`. A part may use those before it."""
