"""Times how long the agent's records wait for the disk, and its timers for the processor. The leader compares hosts.

A message leaves only when the records before it are on disk, so a message to itself times a write. A healthy agent only
watches the writes that its tasks cause. It writes for the sake of a sample after a slow one, and when the leader asks.
"""

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.agent_parts.disk_pressure import CONDITION as DISK_FULL
from mesos_actor.actors.agent_parts.file_syncs import FileSyncs
from mesos_actor.actors.agent_parts.registration import IDENTITY_KEY, Registration
from mesos_actor.actors.agent_parts.workload import Workload
from mesos_actor.actors.composition import timer
from mesos_actor.actors.conditions import Conditions
from mesos_actor.protocol.ids import Address, local
from mesos_actor.protocol.messages.health import SLOW_HANDLER_US, SLOW_SYNC_US, WriteTimed
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.slowness import TimingWindow

TIMER = "lateness"
"""The timer whose lateness measures the wait for the processor."""
SAMPLES = 3
"""The number of recent timing samples that are kept."""
SAMPLE_US = 4 * SECOND_US
"""The least time between two samples, however often the leader pings."""
LOST_US = 60 * SECOND_US
"""The time after which a sample is begun anew, because a full mailbox may have dropped its message."""


class Speed:
    """The agent's part that measures its disk's and its processor's latency. `syncs` and `lateness` have the recent
    samples. Both are empty while there is no reason to measure.
    """

    def __init__(
        self, registration: Registration, workload: Workload, files: FileSyncs, conditions: Conditions
    ) -> None:
        self._registration = registration
        self._workload = workload
        self._files = files
        self._conditions = conditions
        self.syncs = TimingWindow(SAMPLES)
        self.lateness = TimingWindow(SAMPLES)
        self._started_us = 0
        self._is_waiting = False
        #: Whether the sample in progress has a write of its own.
        self._writes = False
        self._late_us = 0
        self._was_slow = False
        #: When the newest sample in `syncs` ended.
        self._counted_us = 0

    def measure(self, ctx: Context, is_asked: bool) -> None:
        """Begin a sample if one is due. Call this at each ping."""
        if ctx.now_us - self._started_us < (LOST_US if self._is_waiting else SAMPLE_US):
            return

        has_tasks = bool(self._workload.run_count)
        # Tasks that do not write can live with a full disk, and this write must not be what moves them.
        is_full = any(condition.kind == DISK_FULL for condition in self._conditions.all)
        self._writes = (is_asked or (has_tasks and self._was_slow)) and not is_full
        if self._writes:
            ctx.persist(IDENTITY_KEY, self._registration.identity)
        else:
            self.syncs = TimingWindow(SAMPLES)
            self.lateness = TimingWindow(SAMPLES)
            self._was_slow = False

        if self._writes or (has_tasks and not is_full):
            self._started_us = ctx.now_us
            self._is_waiting = True
            self._late_us = 0
            ctx.set_timer(TIMER, 0)
            ctx.send(local(ctx.name), WriteTimed(ctx.now_us))

    @timer(TIMER)
    def on_timer(self, ctx: Context, _rest: str) -> None:
        self._late_us = ctx.now_us - self._started_us
        self._was_slow |= self._late_us >= SLOW_HANDLER_US
        if self._writes:
            self.lateness.add(self._late_us)

    @handles(WriteTimed, sender=Sender.PORT)
    def on_write_timed(self, ctx: Context, _sender: Address, message: WriteTimed) -> None:
        if message.started_us != self._started_us:
            return

        self._is_waiting = False
        waited_us = ctx.now_us - self._started_us - self._late_us
        is_slow = waited_us >= SLOW_SYNC_US
        self._was_slow = is_slow or self._late_us >= SLOW_HANDLER_US
        # While a task's large file goes to disk, every write waits. That is one slow sync, however long it takes.
        is_same_stall = is_slow and self._files.is_syncing_since(self._counted_us)
        if (self._writes or is_slow) and not is_same_stall:
            self._counted_us = ctx.now_us
            self.syncs.add(waited_us)
