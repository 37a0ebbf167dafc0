"""The JSON row types in which `why` and `show` explain a job, a task or a host. The rows of `why` differ by their
`kind`.
"""

from typing import Literal, NotRequired, TypedDict

from mesos_actor.protocol.rows import JsonObject
from mesos_actor.protocol.rows.hosts import HostRow
from mesos_actor.protocol.rows.jobs import JobRow, ListedJob
from mesos_actor.protocol.rows.tasks import TaskRow


class JobFindings(TypedDict, total=False):
    """The findings of `why` about a job that has not ended."""

    events: list[JsonObject]
    """Its recent events."""
    limit: str
    """The quota that leaves no capacity for a waiting task."""
    declined: list[str]
    """For a framework without a declared demand: sentences on what it has declined, and what its author can do."""
    kept_on: list[str]
    """Some of the hosts on which capacity is kept for a service's instances."""
    unexplained_hosts: int
    """In a large cluster: the hosts that were not looked at. `--all` looks at every host."""


class ExplainedJob(JobRow, JobFindings):
    """The row of `why` that describes the job that was asked about."""

    kind: Literal["framework"]
    """The kind of row."""
    text: str
    """Whether it gets offers, in one sentence."""


class Shortage(TypedDict, total=False):
    """The resources that a host lacks for a job, and who holds them."""

    missing: dict[str, float]
    """What is missing for the waiting task that lacks least."""
    holders: list[JsonObject]
    """Who has most of that: `framework_id`, `name`, `resources`, and `in` (`tasks` or `offers`)."""
    advice: str
    """What would help."""


class HostRefusal(Shortage):
    """A row of `why` that says why a host is not offered to the job."""

    kind: Literal["agent"]
    """The kind of row."""
    agent_id: str
    """The id of the host's agent."""
    hostname: str
    """The host."""
    role: str
    """The role in which it is not offered."""
    reason: str
    """One word, such as `taken`, `quota` or `constraint`."""
    text: str
    """The reason in words."""


class RefusedLaunch(TypedDict):
    """A row of `why` for a launch that was refused. One that a former leader refused also has the keys of its event."""

    kind: Literal["refused-launch"]
    """The kind of row."""
    framework_id: str
    """The job's id."""
    task_id: str
    """The task's id."""
    agent_id: str
    """The agent on which it was to run."""
    time_us: int
    """When it was refused."""
    text: str
    """Why it was refused."""


class TaskUpdate(TypedDict):
    """One status update in a task's history."""

    time_us: int
    """When it occurred."""
    state: str
    """The task's new state."""
    reason: str
    """The `Reason`, or empty."""
    message: str
    """The update's text."""


class ExplainedTask(TaskRow):
    """The row of `why` that describes the task that was asked about."""

    kind: Literal["task"]
    """The kind of row."""
    history: list[TaskUpdate]
    """Its updates, oldest first."""


class ForgottenTask(TypedDict):
    """The row of `why` for a task of which only events are left."""

    kind: Literal["forgotten-task"]
    """The kind of row."""
    task_id: str
    """The task's id."""
    events: list[JsonObject]
    """Its last events."""


class ExplainedHost(HostRow):
    """The row of `why` that describes the host that was asked about."""

    kind: Literal["host"]
    """The kind of row."""
    events: list[JsonObject]
    """Its recent events."""


class HostHolder(TypedDict):
    """A row of `why` for a job that keeps the host busy."""

    kind: Literal["holder"]
    """The kind of row."""
    framework_id: str
    """The job's id."""
    name: str
    """The job's name."""
    tasks: int
    """Its live tasks there."""
    text: str
    """What a drain does with them, or empty."""


class KeptFiles(TypedDict):
    """The retention state of the sandboxes of the ended tasks that `show` has checked."""

    kept_until_us: NotRequired[int]
    """Until when the hosts keep all sandboxes that they still have, unless a disk fills or a host leaves."""
    unfetched: NotRequired[int]
    """The tasks whose hosts keep their sandboxes beyond that, until their output files are fetched."""
    removed: dict[str, str]
    """For each task whose sandbox is gone: when and why."""
    on_former_hosts: int
    """The tasks whose hosts have left."""
    saved_until_us: NotRequired[int]
    """Until when the masters keep what those hosts have saved. Unfetched output files stay beyond that."""
    unknown: int
    """The tasks whose hosts do not answer."""
    sampled: NotRequired[int]
    """Of a large job: the number of tasks that were looked at, which are the first and the last."""


class Description(TypedDict):
    """The output of `show`: the details of a job or a task."""

    job: ListedJob
    """The job's newest attempt, or the attempt that has run the task."""
    report: NotRequired[JsonObject]
    """Of a job: its [JobReport](#jobreport)."""
    tasks: list[TaskRow]
    """The live tasks and the last tasks of the newest instances, with their measured use; or the one asked about."""
    last_crashed: NotRequired[TaskRow]
    """Of a service: the newest instance that has failed."""
    curves: NotRequired[dict[str, JsonObject]]
    """The [curves](../work/watching.md#memory-and-cpu-over-time) that `show` draws, by their tasks' ids."""
    files: NotRequired[KeptFiles]
    """Until when the files of ended tasks are kept, and which are gone."""
    lost_results: NotRequired[int]
    """The instances of a batch whose output files are neither here nor in the cluster."""
    addresses: NotRequired[list[str]]
    """`HOST:PORT` of those that are ready."""
    runs: NotRequired[list[ListedJob]]
    """The last runs of a cron job."""


Explanation = ExplainedJob | HostRefusal | RefusedLaunch | ExplainedTask | ForgottenTask | ExplainedHost | HostHolder
"""A row of the query `why`."""
