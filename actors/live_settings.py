"""The settings that a running master or agent can change, and how its parts get the new values.

A part reads a live field from the settings each time, or derives its own values anew in a method
`use_settings(ctx, settings)`. A new value holds for later decisions: a running timer keeps its deadline, and a lower
limit ends no work.
"""

import msgspec

from mesos_actor.actors.actor import Context
from mesos_actor.actors.settings import AgentSettings, MasterSettings
from mesos_actor.protocol.messages.reload import ApplySettings

LIVE = {
    "master": (
        "agent_removal_interval_ms",
        "allocation_interval_ms",
        "ephemeral_timeout_ms",
        "event_write_delay_ms",
        "fair_share_half_life_ms",
        "first_offer_patience_ms",
        "framework_heartbeat_ms",
        "max_agents",
        "max_completed_frameworks",
        "max_completed_tasks_per_framework",
        "max_batches",
        "max_batches_per_principal",
        "max_frameworks",
        "max_frameworks_per_principal",
        "max_missed_pings",
        "max_task_bytes_per_principal",
        "max_offers_per_principal",
        "max_pending_operations",
        "max_registry_bytes_per_principal",
        "max_tasks_per_framework",
        "max_tasks_per_principal",
        "offer_patience_ms",
        "offer_timeout_ms",
        "outage_window_ms",
        "overdue_after_ms",
        "ping_interval_ms",
        "preemption_max_grace_ms",
        "preemption_min_age_ms",
        "quarantine_failures",
        "quarantine_ms",
        "quota_recovery_timeout_ms",
        "recovery_removal_limit_permille",
        "registry_max_age_ms",
        "reregister_window_ms",
        "results_max_age_ms",
    ),
    "agent": (
        "disk_low_bytes",
        "executor_registration_timeout_ms",
        "executor_reregistration_timeout_ms",
        "gc_delay_ms",
        "gc_interval_ms",
        "max_completed_tasks",
        "max_executors",
        "max_queued_tasks",
        "max_tasks",
        "oversubscription_permille",
        "registration_backoff_max_ms",
        "registration_backoff_ms",
        "update_retry_max_ms",
        "update_retry_ms",
    ),
}
"""For each actor, the fields of its settings that can change while it runs."""


def apply_settings(ctx: Context, old: MasterSettings | AgentSettings, message: ApplySettings, *owners: object) -> None:
    """Replace `old` by the changed settings in `owners` and in their parts, and call each one's `use_settings`. A field
    that is not in `LIVE` is logged, and nothing changes."""
    live = LIVE["master" if isinstance(old, MasterSettings) else "agent"]
    if fixed := [name for name, _ in message.values if name not in live]:
        ctx.warn("settings_refused", text=f"{', '.join(fixed)} cannot change without a restart")
        return
    new = msgspec.structs.replace(old, **dict(message.values))
    holders = {id(holder): holder for owner in owners for holder in (owner, *getattr(owner, "__dict__", {}).values())}
    for holder in holders.values():
        for name, value in getattr(holder, "__dict__", {}).items():
            if value is old:
                setattr(holder, name, new)
    for holder in holders.values():
        if use := getattr(holder, "use_settings", None):
            use(ctx, new)
