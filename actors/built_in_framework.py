"""The base class of the project's own schedulers, with what they need beyond `Framework`. None of it is public, so
authors can use these names.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, ClassVar

from mesos_actor.actors.framework import Framework, info_of
from mesos_actor.protocol.ids import OperationId, TaskId
from mesos_actor.protocol.messages.clients import QueryResult
from mesos_actor.protocol.messages.containers import PullImage, SampleJob
from mesos_actor.protocol.messages.jobs import SubmitJob
from mesos_actor.protocol.messages.scheduler import (
    EditTemplates,
    Identities,
    InstanceCapacity,
    Instruction,
    RequestStops,
    Teardown,
)
from mesos_actor.protocol.messages.values import Demand, FrameworkInfo


class BuiltInFramework(Framework):
    """The base of the schedulers of batches, services, cron jobs, commands, calls and actors."""

    awaits_unreachable_ranks: ClassVar[bool] = False
    """True: an unreachable task does not end its gang. The framework decides how long the other tasks wait for it."""
    is_attended: ClassVar[bool] = False
    """True for a framework that runs in a person's program, perhaps on a laptop. When it has had no master for
    `failover_timeout_s`, it gets `on_expired` and starts over, instead of ending with an error."""
    times_first_contact: ClassVar[bool] = False
    """True for a framework that decides by itself how long to wait for its first leader, and tells its user."""
    #: If it has left after `hurry` without a master's answer: the seconds until the cluster ends its tasks.
    left_for_s: float | None = None
    extra_post_capacity: int = 0
    """How many more values than usual may wait after `post`, for a class that has its own limit on them."""
    addition: str = ""
    """A key of the framework's job that is new in this release. The leader then refuses it until the upgrade is
    finished.
    """

    @property
    def is_away(self) -> bool:
        """Whether the leader was lost, perhaps with the whole network. Then an agent's silence says nothing."""
        return bool(self.framework_id) and not self.connected

    def on_fetching(self, task_ids: Sequence[TaskId], text: str, is_advancing: bool) -> None:
        """Called when tasks have waited some seconds for their image, a download or their workdir, and again while they
        wait.

        Args:
            task_ids: The tasks, which are on one host and still STAGING.
            text: The progress, such as `pulling the image web:3: 12.0 of 80.5 MiB`.
            is_advancing: Whether bytes arrive. If not, the host keeps trying for `fetcher_stall_timeout`.
        """

    def on_rows(self, result: QueryResult) -> None:
        """Called with the result of `query`; each of `result.rows` is a JSON object."""

    def on_instruction(self, instruction: Instruction) -> None:
        """Called with a framework-specific request from an operator; reply with `answer`. The default refuses it.

        Args:
            instruction: The operator's request.
        """
        self.answer(instruction, ok=False, reason="invalid", text=no_instructions_text(self))

    def on_expired(self) -> None:
        """The failover timeout of a framework with `is_attended` is over.

        Unless this stops the run, its tasks are then reported as GONE, and it subscribes as a new framework.
        """

    def query(self, what: str, match: Mapping[str, str], operation_id: str = "", after: str = "") -> None:
        """Query the leading master like any client. `on_rows` gets a thousand rows at a time, at most once.

        There is no callback if no master leads or the reply is lost, so the caller must retry. While the reply is
        missing, fewer and fewer of those retries are sent.

        Example:
            self.query("tasks", {"framework_id": self.framework_id})

        Args:
            what: Which rows, such as `frameworks` or `tasks`. They are those of the commands' `--json`.
            match: The values that a row's fields must have.
            operation_id: An id of your choice, which the result carries.
            after: The `next` of the page before. Empty: the first page.
        """
        self._driving().query(what, match, OperationId(operation_id), after)

    def answer(
        self, instruction: Instruction, ok: bool = True, reason: str = "", text: str = "", data: bytes = b""
    ) -> None:
        """Reply to an operator's instruction, once.

        Args:
            instruction: The operator's request.
            ok: Whether it was carried out.
            reason: The cause of a refusal, as a word for programs.
            text: The same for people.
            data: The answer's content, in a format of the framework's choice.
        """
        self._driving().answer(instruction, ok, reason, text, data)

    def hurry(self) -> None:
        """From now on, end the run as soon as the masters are silent for 2 s, also during `stop`.

        Call it when the user has pressed Ctrl-C. If the run ends that way, `left_for_s` is set.
        """
        self._driving().hurry()

    def set_time_limits(self, limits_ms: Mapping[TaskId, int]) -> None:
        """Change the time limits of launched tasks. The request is sent at most once, so repeat it while they run.

        Example:
            self.set_time_limits({status.task_id: 3_600_000})

        Args:
            limits_ms: The new `Task.max_completion_ms` of each task, in milliseconds; 0: no limit.
        """
        self._driving().set_time_limits(limits_ms)

    def update_info(self) -> None:
        """Tell the master of attributes that have changed during the run.

        Example:
            self.priority = 10
            self.update_info()

        Raises:
            ConfigError: An attribute is invalid.
        """
        self._driving().update_info()

    def send_request(
        self, request: SubmitJob | Teardown | SampleJob | PullImage | RequestStops | EditTemplates
    ) -> None:
        """Submit a job or remove another framework, with this framework's rights. A cron job's scheduler does that.

        Args:
            request: The message for the leader. It is sent at most once, and `on_operation` gets the result.
        """
        self._driving().request(request)

    def request_demand(
        self,
        demands: Iterable[Demand],
        kept_rooms: Iterable[InstanceCapacity] = (),
        identities: Identities | None = None,
    ) -> None:
        """Declare the demand, and also the capacity of instances that are down and the instances' identities. Only a
        submitted service can.
        """
        self._driving().request_demand(tuple(demands), tuple(kept_rooms), identities)

    def post_beyond_limit(self, value: Any) -> None:
        """Like `post`, for a value that must not be lost and whose sender has its own bound. Raises nothing."""
        self._queue_posted(value)

    def info(self) -> FrameworkInfo:
        """Return what the framework subscribes with. Raises ConfigError for invalid attributes."""
        return info_of(self)

    def _post_capacity(self) -> int:
        return super()._post_capacity() + self.extra_post_capacity


def no_instructions_text(framework: Framework) -> str:
    """Return the refusal of an instruction."""
    return f"{framework.name or type(framework).__name__} takes no instructions"
