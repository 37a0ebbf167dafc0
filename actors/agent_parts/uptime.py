"""An agent's periodic liveness record, which shows that its disk hangs, or that its host crashes often or was off for
long.

A message leaves only when the records before it are on disk. So a message to itself tells the agent how long its
records wait. Pings are answered without that wait, and carry the condition to the leader.
"""

from collections import deque

from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.agent_parts.disk_pressure import CONDITION as DISK_FULL
from mesos_actor.actors.agent_parts.registration import IDENTITY_KEY, Registration
from mesos_actor.actors.agent_parts.workload import Workload
from mesos_actor.actors.composition import timer
from mesos_actor.actors.conditions import Conditions
from mesos_actor.actors.settings import AgentSettings
from mesos_actor.protocol.durations import rounded_up
from mesos_actor.protocol.ids import Address, local
from mesos_actor.protocol.messages.health import CRASHES, DISK_HANGS, DISK_SLOW_US, MAX_CRASHES, RecordsWritten, rest_us
from mesos_actor.protocol.senders import Sender

REST_TIMER = "rest"
"""The timer that ends a host's rest: its pause after repeated crashes."""
MARK_US = 60 * SECOND_US
"""How often an agent writes its liveness record. Tasks that wait for the disk cause no records, and neither does an
idle host, so nothing else shows a hang.
"""
DAY_US = 86_400 * SECOND_US
"""Microseconds in a day."""
MAX_HANGS = 100
"""The most past hangs of the disk that are remembered."""


class Uptime:
    """The agent's part that reports a hanging disk and repeated crashes (the conditions `disk-hangs` and `crashes`),
    and pauses the collection of sandboxes after a long absence.
    """

    def __init__(
        self, settings: AgentSettings, registration: Registration, workload: Workload, conditions: Conditions
    ) -> None:
        self._settings = settings
        self._registration = registration
        self._workload = workload
        self._conditions = conditions
        self._marked_us = 0
        #: When the RecordsWritten was sent that has not arrived yet.
        self._unwritten_since_us: int | None = None
        self._past_hangs_us: deque[range] = deque(maxlen=MAX_HANGS)

    def begin(self, ctx: Context) -> None:
        """Go on with a rest, and give the users time to fetch what they could not reach while the host was off."""
        self._marked_us = ctx.now_us
        identity = self._registration.identity
        off_us = ctx.now_us - identity.alive_us
        if identity.alive_us and off_us > DAY_US:
            pause_us = min(off_us, self._settings.gc_delay_ms * 1_000)
            until_us = max(identity.sandboxes_kept_until_us, ctx.now_us + pause_us)
            self._store(ctx, alive_us=ctx.now_us, sandboxes_kept_until_us=until_us)
        self.update_rest(ctx)

    def sandbox_max_age_ms(self, ctx: Context) -> int:
        """Return the age from which a sandbox is collected now."""
        if ctx.now_us < self._registration.identity.sandboxes_kept_until_us:
            return ctx.now_us // 1_000  # nothing is older than the epoch
        return self._settings.gc_delay_ms

    def _store(self, ctx: Context, **changes: object) -> None:
        self._registration.identity = replace(self._registration.identity, **changes)
        ctx.persist(IDENTITY_KEY, self._registration.identity)

    # -- the disk ---------------------------------------------------------------------------------------------------

    def check_disk(self, ctx: Context) -> None:
        """Write the time if that is due, or report that the last write still waits. Call this regularly."""
        if self._unwritten_since_us is not None:
            ctx.send(local(ctx.name), RecordsWritten())  # a full mailbox may have dropped the last one
            if ctx.now_us - self._unwritten_since_us >= DISK_SLOW_US:
                text = "the agent's records wait for the disk of its work directory"
                self._conditions.report(ctx, DISK_HANGS, text, blocks_launches=True)
            return

        if ctx.now_us - self._marked_us < MARK_US:
            return
        self._marked_us = self._unwritten_since_us = ctx.now_us
        # Tasks that do not write can live with a full disk, and this write must not be what moves them.
        if all(condition.kind != DISK_FULL for condition in self._conditions.all):
            self._store(ctx, alive_us=ctx.now_us)
        ctx.send(local(ctx.name), RecordsWritten())

    @handles(RecordsWritten, sender=Sender.PORT)
    def on_written(self, ctx: Context, _sender: Address, _message: RecordsWritten) -> None:
        if hang_us := self._present_hang_us(ctx.now_us):
            self._past_hangs_us.append(hang_us)
        self._unwritten_since_us = None
        self._conditions.clear(ctx, DISK_HANGS)

    def hang_time_us(self, since_us: int, now_us: int) -> int:
        """Return for how long the disk was seen to hang since `since_us`."""
        hangs_us = (*self._past_hangs_us, self._present_hang_us(now_us))
        return sum(max(0, hang_us.stop - max(hang_us.start, since_us)) for hang_us in hangs_us)

    def _present_hang_us(self, now_us: int) -> range:
        since_us = self._unwritten_since_us
        if since_us is not None and now_us - since_us >= DISK_SLOW_US:
            return range(since_us, now_us)
        return range(0)

    # -- crashes ----------------------------------------------------------------------------------------------------

    def note_reboot(self, ctx: Context) -> None:
        """Count a reboot as a crash if it has cut tasks short, or a rest. Call this before the tasks are recovered."""
        identity = self._registration.identity
        if identity.was_stopped or not (self._workload.containers or self._rest_left_us(ctx)):
            return

        recent_us = [time_us for time_us in identity.crashes_us if 0 <= ctx.now_us - time_us < DAY_US]
        self._store(ctx, crashes_us=(*recent_us, ctx.now_us)[-MAX_CRASHES:])
        self.update_rest(ctx)

    def forget_crashes(self, ctx: Context) -> None:
        """End a rest, because an operator says that the host is repaired."""
        if self._registration.identity.crashes_us:
            self._store(ctx, crashes_us=())
            self.update_rest(ctx)

    def _rest_left_us(self, ctx: Context) -> int:
        crashes_us = self._registration.identity.crashes_us
        if not crashes_us or ctx.now_us < crashes_us[-1]:  # a clock that was set back must not prolong the rest
            return 0
        return max(0, crashes_us[-1] + rest_us(crashes_us) - ctx.now_us)

    @timer(REST_TIMER)
    def update_rest(self, ctx: Context, _rest: str = "") -> None:
        """Set or clear the condition `crashes`."""
        left_us = self._rest_left_us(ctx)
        if not left_us:
            self._conditions.clear(ctx, CRASHES)
            return

        crashes_us = self._registration.identity.crashes_us
        within = rounded_up((crashes_us[-1] - crashes_us[0]) / SECOND_US)
        rest = rounded_up(rest_us(crashes_us) / SECOND_US)
        text = f"the host has crashed {len(crashes_us)} times within {within}, and has not stayed up for {rest} yet"
        self._conditions.report(ctx, CRASHES, text, blocks_launches=not self._registration.is_only_host)
        ctx.set_timer(REST_TIMER, left_us)
