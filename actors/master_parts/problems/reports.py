"""The leader's handling of the progress reports that jobs' schedulers send."""

from collections.abc import Callable

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.master_parts.state.disruption_budget import DisruptionBudget, minimum_of
from mesos_actor.actors.master_parts.state.entries import FrameworkEntry
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.protocol.messages.jobs import Progress, ReportProgress
from mesos_actor.protocol.senders import Sender


class ProgressReports(TermPart):
    """The leader's part that keeps the latest progress report of each job in memory. Only that of a dormant job
    outlives the leader.
    """

    def __init__(self, tables: TermTables, on_stored: Callable[[FrameworkEntry], None]) -> None:
        super().__init__(tables)
        self._on_stored = on_stored

    @handles(ReportProgress, sender=Sender.FRAMEWORK)
    def on_report(self, ctx: Context, framework: FrameworkEntry, message: ReportProgress) -> None:
        """Store a progress report, if it comes from a built-in scheduler."""
        if framework.job is None:
            ctx.warn("unexpected_message", kind="ReportProgress", sender=framework.address)
            return
        framework.awaited = message.awaited
        self.store(ctx, framework, message.progress)

    def store(self, ctx: Context, framework: FrameworkEntry, new: Progress) -> None:
        """Store a job's progress, and note since when each kind of fault has lasted."""
        assert framework.job is not None
        if (
            framework.job.properties.has_service_instances
            and framework.progress
            and (text := _change(framework.progress, new))
        ):
            self.journal.add(ctx, "service-changed", text, framework_id=framework.framework_id)
        if new.running and not framework.first_report[0]:
            framework.first_report = (ctx.now_us, new.done + new.failed + new.skipped)
        before = framework.faults_since_us
        framework.progress = new
        if framework.minimum_broken_us:
            budget = DisruptionBudget(self.cluster, framework, ctx.now_us)
            if budget.ready >= minimum_of(self.cluster, framework):
                framework.minimum_broken_us = 0
        framework.faults_since_us = {fault.kind: before.get(fault.kind, ctx.now_us) for fault in new.faults}
        self.cluster.changes.note(("framework", framework.framework_id))
        self._on_stored(framework)


def _change(old: Progress, new: Progress) -> str:
    """What has changed in a service's goal, in words; empty if nothing."""
    changes = []
    if old.version != new.version:
        changes.append(f"from version {old.version} to {new.version}")
    if old.wanted != new.wanted:
        changes.append(f"from {old.wanted} to {new.wanted} instances")
    return ", ".join(changes)
