"""Settings of the master and the agent. Names end in their unit; each default cites its Mesos counterpart.

Pure data: `apps/daemon/config.py` loads the values from file, environment and options.
"""

import msgspec

from mesos_actor.protocol.container_settings import ContainerSettings
from mesos_actor.protocol.ids import Address
from mesos_actor.protocol.messages.containers import ReportCondition
from mesos_actor.protocol.messages.health import GpusCounted
from mesos_actor.protocol.messages.records import Location
from mesos_actor.protocol.resources.bundle import Attributes, Resources


class MasterSettings(msgspec.Struct, frozen=True, kw_only=True):
    """Settings of the master. Durations are in milliseconds."""

    allocation_interval_ms: int = 1_000
    """Interval of batch allocation, for expired filters; events allocate at once (Mesos: --allocation_interval, 1
    s)."""
    offer_timeout_ms: int = 30_000
    """An unanswered offer is rescinded after this time (Mesos: --offer_timeout, unset)."""
    ping_interval_ms: int = 5_000
    """Interval between pings to an agent (Mesos: --agent_ping_timeout, 15 s)."""
    max_missed_pings: int = 5
    """Missed pings after which an agent is marked unreachable (Mesos: --max_agent_ping_timeouts, 5)."""
    framework_heartbeat_ms: int = 15_000
    """A framework's driver probes a leader that was silent for this long, and looks for another after the same time
    again. It reconciles all its tasks at 60 times this interval. Not for Mesos' APIs (Mesos: a fixed 15 s)."""
    outage_window_ms: int = 300_000
    """When most agents fall silent at once, none is marked unreachable for this long. Work that cannot start anew also
    waits this long for an unreachable agent. 0: neither waits (Slurm: SlurmdTimeout, 5 min)."""
    reregister_window_ms: int = 600_000
    """The longest time for an agent to register again after a master's start or a broken link, before it is marked
    unreachable. Once half of the agents are back, a new leader waits only as long as for missed pings, except after an
    upgrade or a restore (Mesos: --agent_reregister_timeout, 10 min)."""
    ephemeral_timeout_ms: int = 60_000
    """Replaces `reregister_window` for an ephemeral agent, if this time is shorter. An ephemeral agent that has been
    unreachable for this long is removed."""
    recovery_removal_limit_permille: int = 1_000
    """If more than this share of the agents known at a leader's start miss their re-registration window, none of them
    is removed, because a network fault is more likely. The master reports this and waits until enough have returned
    (Mesos: --recovery_agent_removal_limit, 100 %; its master exits instead)."""
    agent_removal_interval_ms: int = 0
    """Minimum interval between marking two agents unreachable, so that an operator can intervene when a network fault
    affects many. An agent that answers meanwhile stays. 0 means no limit; otherwise at most one is marked per tenth of
    a ping interval (Mesos: --agent_removal_rate_limit, unset)."""
    offer_patience_ms: int = 5_000
    """An offer unanswered for this long is rescinded if another framework is waiting for its resources."""
    first_offer_patience_ms: int = 400
    """Replaces `offer_patience` for a framework that has not answered any offer yet, if a framework of another
    principal is waiting."""
    quota_recovery_timeout_ms: int = 10_000
    """How long a new leader waits for all agents to report their tasks before it makes offers to roles with a limit,
    or preempts (Mesos: 10 min or 80 % of the agents, for all roles)."""
    preemption_max_grace_ms: int = 30_000
    """A preempted task has its own grace period between TERM and KILL, but at most this long."""
    preemption_min_age_ms: int = 60_000
    """A preemptible task runs at least this long before it can be preempted for fair share (Slurm:
    PreemptExemptTime)."""
    fair_share_half_life_ms: int = 7 * 24 * 3600 * 1000
    """After this time, past use counts half in the order of roles and users. 0: only present holdings count, as in
    Mesos (Slurm: PriorityDecayHalfLife, 7 days)."""
    overdue_after_ms: int = 24 * 3600 * 1000
    """A user's next job goes first once it has waited for this long, whatever the user's share."""
    max_agents: int = 100_000
    """At this many agents, new agents are refused. An unreachable agent does not count, and may always return."""
    max_frameworks: int = 10_000
    """At this many frameworks, new frameworks are refused. Services and cron jobs count; submitted batches do not."""
    max_frameworks_per_principal: int = 2_000
    """Limit on concurrent frameworks per client key. The limit does not apply to the cluster key."""
    max_batches: int = 50_000
    """At this many submitted batches that wait or run, new batches are refused. The registry takes at most 100,000."""
    max_batches_per_principal: int = 20_000
    """Limit on waiting and running batches per client key. The limit does not apply to the cluster key."""
    max_registry_bytes_per_principal: int = 96 << 20
    """Limit on the size of one client key's framework records in the registry. Records of removed frameworks are
    deleted to make space."""
    max_tasks_per_principal: int = 200_000
    """Limit on the tasks of one client key's frameworks. At the limit they get no offers, and launches are DROPPED. 0:
    no limit."""
    max_offers_per_principal: int = 0
    """Limit on the unanswered offers of one client key's frameworks; the offers for a gang may exceed it. 0: no
    limit."""
    max_task_bytes_per_principal: int = 256 << 20
    """Limit on the leader's memory for the labels, long messages and executors of one client key's tasks.
    Unacknowledged updates may take as much again, and then wait at their agents. Ended tasks get a quarter of the
    limit. 0: no limit."""
    max_tasks_per_framework: int = 1_000_000
    max_completed_frameworks: int = 50
    """Limit on remembered frameworks that have ended (Mesos: --max_completed_frameworks)."""
    max_completed_tasks_per_framework: int = 1_000
    """Limit on remembered ended tasks, and separately on unreachable ones (Mesos: --max_completed_tasks_per_framework,
    1,000)."""
    max_pending_operations: int = 10_000
    disk_low_bytes: int = 256 << 20
    """Minimum free space on the work directory's file system (on a small file system, a twentieth of its size). With
    less free space, a master admits no new agents or frameworks and transfers leadership. The condition clears at twice
    this value."""
    registry_max_age_ms: int = 14 * 24 * 3600 * 1000
    """Removed frameworks are forgotten after this (Mesos: 2 weeks). A permanent host stays until it is marked gone."""
    quarantine_failures: int = 5
    """The fewest quick failures in a row after which a host may be quarantined, if the same work succeeds elsewhere. 0:
    hosts are never quarantined."""
    quarantine_ms: int = 60_000
    """How long a failing host is quarantined at first. The time doubles up to five times while the host keeps
    failing."""
    history_max_age_ms: int = 400 * 24 * 3600 * 1000
    """How long `mesos-actor history` keeps ended tasks, frameworks and daily usage. 0: no history is recorded."""
    history_max_bytes: int = 1 << 30
    """Limit on a master's history file. Above the limit, the oldest ended tasks are deleted; their usage stays."""
    max_backups: int = 7
    """How many daily backups are kept in `backup_dir`."""
    results_max_age_ms: int = 7 * 24 * 3600 * 1000
    """How long the masters keep the files and logs that leaving hosts have saved. Unfetched output files stay
    longer."""
    results_max_bytes: int = 10 << 30
    """Limit on saved output files, logs and workdirs, on each master; a team may take half. A leaving host whose files
    do not fit is not removed."""
    event_write_delay_ms: int = 1_000
    """How long events of frameworks, and floods of other events, are collected for one registry write.
    0: events and audit lines are not written, and are lost with the leader."""
    election_timeout_ms: int = 0
    """How long the leader may be silent before the masters elect another, from 500 ms to 10 s. A killed leader is
    replaced at once. Give all masters the same value. 0: 500 ms, or 5 s while the leader's host accepts connections.
    Any other value holds for a busy leader too, even if it is less than 5 s."""

    @property
    def ping_timeout_ms(self) -> int:
        """How long an agent may be silent before it is marked unreachable."""
        return self.ping_interval_ms * self.max_missed_pings

    def chore_interval_us(self, usual_us: int) -> int:
        """Return the interval of a regular chore. None is more frequent than the pings, which a replay of weeks makes
        rare."""
        return max(usual_us, self.ping_interval_ms * 1_000)


class AgentSettings(ContainerSettings, frozen=True, kw_only=True):
    """Settings of the agent. Durations are in milliseconds. The containerizer's settings are in ContainerSettings."""

    hostname: str
    masters: tuple[Address, ...]
    """Addresses of the masters; the first that leads is used."""
    resources: Resources
    attributes: Attributes = Attributes()
    version: str = ""
    isolation: str = ""
    """How the agent's tasks are isolated (AgentInfo.isolation)."""
    isolation_warning: str = ""
    has_release_file: bool = False
    """Whether the process has the port `release`."""
    has_keys: bool = False
    """Whether the agent's process has the port `keys`, which admits users."""
    unenforced: tuple[str, ...] = ()
    """What the agent's host lacks to enforce the limits between teams (AgentInfo.unenforced)."""
    location: Location = Location()
    """Where the work directory is."""
    boot_id: str = ""
    """The host's boot id, which the daemon fills in."""
    visible_gpus: tuple[str, ...] = ()
    """The GPUs that the agent's own environment names, which the daemon fills in; empty: those from 0 on."""
    assigns_gpus: bool = False
    """Whether the agent's containerizer gives tasks the devices of their GPUs, so that a GPU without a device is of no
    use."""
    findings: tuple[ReportCondition | GpusCounted, ...] = ()
    """What the port `health` knows when the agent starts, which the daemon fills in."""
    env: dict[str, str] = {}
    """The variables that every task gets, unless it sets them itself."""
    image_types: tuple[str, ...] = ()
    """The built-in containerizers that the agent has for images, the preferred one first. The daemon fills them in."""
    ephemeral: bool = False
    """Whether the agent is ephemeral, as in AgentInfo."""
    ends_us: int = 0
    """When an ephemeral agent must have left; 0: no end."""
    idle_exit_ms: int = 0
    """An ephemeral agent leaves after this long without a task; 0: never."""
    moved: bool = False
    """The work directory was moved here from another machine or disk, and is no longer used there."""
    docker_volumes: tuple[str, ...] = ()
    """The named Docker volumes that tasks may mount, each as `PRINCIPAL=VOLUME`."""
    http_endpoint: str = ""
    """`host:port` of the agent's HTTP API; empty: it has none. Follows from `--http` and `--agent-http-port`."""
    registration_backoff_ms: int = 1_000
    """An agent retries its registration after a random delay of up to this time, which then doubles (Mesos:
    --registration_backoff_factor, 1 s)."""
    registration_backoff_max_ms: int = 60_000
    leave_timeout_ms: int = 25_000
    """How long an ephemeral agent takes at most to leave after SIGTERM. Slurm and Kubernetes allow 30 s by default."""
    orphan_timeout_ms: int = 600_000
    """An ephemeral agent that has had no master for this long ends its tasks and exits."""
    executor_registration_timeout_ms: int = 60_000
    executor_reregistration_timeout_ms: int = 60_000
    """A restarted agent kills an executor, such as an actor's process, that has not come back within this time
    (Mesos: 2 s, which a busy host misses). A kill of that executor's tasks waits that long too; other work does not."""
    update_retry_ms: int = 10_000
    """The first retry interval of an unacknowledged update, then doubled (Mesos: 10 s)."""
    update_retry_max_ms: int = 600_000
    gc_delay_ms: int = 7 * 24 * 3600 * 1000
    """How long a sandbox stays after its task has ended. Only a full disk ends this time early. A sandbox with
    unfetched output files stays longer."""
    gc_interval_ms: int = 60_000
    max_tasks: int = 100_000
    max_completed_tasks: int = 1_000
    """Limit on ended tasks remembered for the next leader, while their sandboxes exist (Mesos:
    --max_completed_executors_per_framework)."""
    max_executors: int = 1_000
    """Limit on concurrent custom executors; a task that needs one more is DROPPED."""
    max_queued_tasks: int = 10_000
    """Limit on tasks that wait for one executor to register; further ones are DROPPED."""
    disk_low_bytes: int = 1 << 30
    """Minimum free space on the work directory's file system (on a small file system, a twentieth of its size). With
    less free space, an agent accepts no tasks and makes space: caches go first, then a task that fills the disk beyond
    its share, then old sandboxes, and last unfetched results or other tasks. The condition clears at twice this
    value."""
    health_check_interval_ms: int = 60_000
    """The pause between two runs of the program `health_check`."""
    health_check_timeout_ms: int = 60_000
    """A run of the program `health_check` is killed after this time, and has failed (Slurm: 60 s)."""
    oversubscription_permille: int = 0
    """The share of its cpus and mem up to which the agent lends unused resources to revocable tasks, such as 800. Above
    this real usage the agent preempts the revocable tasks. 0: nothing is lent."""

    @property
    def http_port(self) -> int:
        """The port of `http_endpoint`; 0: the agent has no HTTP API."""
        return int(self.http_endpoint.rpartition(":")[2] or 0)
