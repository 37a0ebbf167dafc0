"""The parts that features add to an agent. The daemon and the simulator use the same list."""

from mesos_actor.features.curves.sampler import CurveSampler
from mesos_actor.features.history.accountant import Accountant
from mesos_actor.features.results.saver import Saver
from mesos_actor.features.results.unfetched import UnfetchedResults
from mesos_actor.features.results.workdirs import WorkdirRelay

AGENT_EXTENSIONS: tuple[type, ...] = (Accountant, CurveSampler, Saver, UnfetchedResults, WorkdirRelay)
"""The extensions of every agent. An agent that serves HTTP adds Mesos' APIs to these."""
