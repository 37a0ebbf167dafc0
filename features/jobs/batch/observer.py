"""Callbacks with which `run` and `Commands` watch a batch's tasks, and can veto a retry."""

from collections.abc import Sequence

from mesos_actor.features.jobs.batch.attempts import InstanceRecord
from mesos_actor.features.jobs.batch.records import Instance
from mesos_actor.features.jobs.ends import AttemptEnd
from mesos_actor.protocol.messages.values import Offer, Status, Task


class Observer:
    """Callbacks that the batch engine calls on launches, ends and retries, while it updates its state. A submitted
    batch uses the defaults, which change nothing.
    """

    def tasks_launched(self, tasks: Sequence[Task], offer: Offer) -> None:
        """Called when these tasks were sent to the agent of `offer`."""

    def attempt_ended(self, instance: Instance, status: Status, end: AttemptEnd) -> AttemptEnd:
        """Called when an attempt has ended or is lost. Returns the kind of end to count; `end` is what a submitted
        batch would count.
        """
        return end

    def attempt_away(self, instance: Instance) -> None:
        """Called when the attempt's host has become unreachable. The attempt has not ended: the host may return with
        it.
        """

    def may_replace(self, instance: Instance) -> bool:
        """Whether another attempt could follow one that is lost. This question must change nothing."""
        return True

    def may_run_again(self, instance: Instance, end: AttemptEnd) -> bool:
        """Whether to allow a retry that the spec allows. For a gang it is asked once, with the decisive rank."""
        return True

    def instance_requeued(self, instance: Instance) -> None:
        """Called when the instance begins to wait for its next attempt."""

    def instance_ended(self, instance: Instance, record: InstanceRecord, why: str) -> None:
        """Called when no further attempt of the instance follows. `why` explains a failure. Not called for what waits
        when a batch is aborted.
        """
