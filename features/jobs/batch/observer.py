"""How a program follows the instances of an engine, and has its say in their retries."""

from __future__ import annotations

from collections.abc import Sequence

from mesos_actor.features.jobs.batch.attempts import AttemptEnd, InstanceRecord
from mesos_actor.features.jobs.batch.records import Instance
from mesos_actor.protocol.messages.values import Offer, Status, Task


class Observer:
    """Is called in the midst of the state's changes. These defaults are those of a batch, which nobody follows."""

    def tasks_launched(self, tasks: Sequence[Task], offer: Offer) -> None:
        """These tasks were sent to the agent of `offer`."""

    def attempt_ended(self, instance: Instance, status: Status, end: AttemptEnd) -> AttemptEnd:
        """An attempt has ended or is lost. Returns what that counts as; `end` is what it would be in a batch."""
        return end

    def attempt_away(self, instance: Instance) -> None:
        """The attempt's host has become unreachable. The attempt has not ended: the host may return with it."""

    def may_replace(self, instance: Instance) -> bool:
        """Whether another attempt could follow one that is lost. This question must change nothing."""
        return True

    def may_run_again(self, instance: Instance, end: AttemptEnd) -> bool:
        """Whether to allow a retry that the spec allows. For a gang it is asked once, with the decisive rank."""
        return True

    def instance_requeued(self, instance: Instance) -> None:
        """The instance waits for its next attempt."""

    def instance_ended(self, instance: Instance, record: InstanceRecord, why: str) -> None:
        """No further attempt follows. `why` explains a failure. Not called for what waits when a batch is aborted."""
