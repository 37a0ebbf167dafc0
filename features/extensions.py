"""The parts that features add to a master. The daemon and the simulator use the same list."""

from mesos_actor.features.history.ended_jobs import EndedJobs
from mesos_actor.features.history.recorder import Recorder
from mesos_actor.features.jobs.hosting.dormancy import DormantJobs
from mesos_actor.features.jobs.hosting.edit_relay import EditRelay
from mesos_actor.features.jobs.hosting.parents import Parents
from mesos_actor.features.jobs.hosting.processes import SchedulerProcesses
from mesos_actor.features.jobs.hosting.release import RestoreRelease
from mesos_actor.features.jobs.hosting.requests import Jobs
from mesos_actor.features.jobs.hosting.sampling import Sampling
from mesos_actor.features.jobs.hosting.takeover import Takeovers
from mesos_actor.features.pools.autoscaler import Autoscaler
from mesos_actor.features.results.access import ResultsAccess
from mesos_actor.features.results.reminders import Reminders
from mesos_actor.features.results.workdirs import Workdirs
from mesos_actor.features.slurm.query import JobQuery
from mesos_actor.features.slurm.trial import TrialQuery
from mesos_actor.features.workers.outdated_executors import OutdatedExecutors

MASTER_EXTENSIONS: tuple[type, ...] = (
    SchedulerProcesses,
    Jobs,
    DormantJobs,
    Takeovers,
    RestoreRelease,
    Parents,
    Sampling,
    EditRelay,
    Autoscaler,
    ResultsAccess,
    Reminders,
    Workdirs,
    OutdatedExecutors,
    Recorder,
    EndedJobs,
    JobQuery,
    TrialQuery,
)
"""The parts that features add to a master, for `Master(extensions=)`. A part may use those before it."""
