"""Fault types as frozen values. Tests add them, seeds generate them, and replay files store them.

A *counted* fault applies to the n-th message of a link, sync of a disk, launch on a machine or visit of a rare branch,
counting from 0. Removing one does not move the others, which allows shrinking. A *timed* fault starts at a time since
the start of the simulation. A duration of `None` means until `calm`; for a crash it means that the host never returns.

All times are whole microseconds of true (virtual) time. Hosts have their names in the world: `master0`, `agent1`, ….
"""

from collections.abc import Mapping
from typing import Literal

import msgspec

from mesos_actor.protocol.errors import ConfigError

Fate = tuple[int, ...]
"""What happens to one message: for each copy that arrives, its extra delay in microseconds. Empty: it is lost."""
Key = tuple[str, str, int]
"""Where a counted fault strikes. For a message: the sender's host, the receiver's host, its number on that link."""

DISK = "disk"
"""The first element of the key of a fault that strikes a sync."""
ISOLATION = "isolation"
"""The first element of the key of a fault that strikes a container's launch."""
SOMETIMES = "sometimes"
"""The first element of the key of a fault that forces a rare branch."""

OVERTAKEN = "overtaken"
"""Marks a delayed message that later ones may overtake."""
FAILS = "fail"
"""Marks a sync that fails."""
TAKEN = "yes"
"""Marks a rare branch that is taken."""

HOST_FIELDS = ("source", "destination", "host", "one", "other")
"""The fields in which faults name hosts."""

LaunchFate = Literal["fail", "oom", "lost_exit", "unknown_exit", "hang", "die"]
LAUNCH_FATES: tuple[LaunchFate, ...] = ("fail", "oom", "lost_exit", "unknown_exit", "hang", "die")
"""The names of the faults that can strike a container's launch."""
SITES = {
    "agent-registers-again": "an agent that is registered asks to be once more",
    "allocation-late": "the master allocates a while after it could",
    "executor-update-sent-twice": "an executor sends an update twice",
    "framework-reconciles-soon": "a framework asks about all its tasks after a second, not a quarter of an hour",
    "launches-one-a-turn": "the master launches one task of an accept a turn",
    "tasks-one-a-portion": "the master takes in, loses or removes one task of many at a time",
    "offers-rescinded-at-once": "the master takes back offers that it has just made",
    "update-sent-twice": "an agent sends an update twice",
}
"""The rare branches of our own code that a plan can force (`Context.sometimes`)."""
_LAUNCHES = {
    "fail": "cannot be started",
    "oom": "is killed by the kernel for want of memory, half-way",
    "lost_exit": "ends, and the first notice of it is lost",
    "unknown_exit": "ends, and nobody can tell how",
    "hang": "never ends by itself, and ignores SIGTERM",
    "die": "dies half-way by SIGSEGV",
}


class Fault(msgspec.Struct, frozen=True, tag_field="fault", tag=lambda name: name.lower(), forbid_unknown_fields=True):
    """The base class of the faults that the simulator injects."""

    @property
    def kind(self) -> str:
        """`drop`, `crash`, …: the name used in replay files and in the coverage."""
        return str(type(self).__struct_config__.tag)


# -- counted: links -------------------------------------------------------------------------------------------------


class LinkFault(Fault, frozen=True):
    """Base class of the faults that strike the `nth` message from one host to another.

    Args:
        source: The host that sends.
        destination: The host that receives.
        nth: Which one, counted from 0.
    """

    source: str
    destination: str
    nth: int

    @property
    def place(self) -> str:
        return f"{_nth(self.nth)} message from {self.source} to {self.destination}"


class Drop(LinkFault, frozen=True):
    """A fault that drops one message.

    Args:
        source: The host that sends.
        destination: The host that receives.
        nth: Which one, counted from 0.
    """

    def text(self) -> str:
        return f"{self.place} is lost"


class Duplicate(LinkFault, frozen=True):
    """A fault that duplicates one message: it arrives once for each entry of `late_us`, delayed by that entry.

    Args:
        source: The host that sends.
        destination: The host that receives.
        nth: Which one, counted from 0.
        late_us: The delay of each copy, in microseconds.
    """

    late_us: Fate = (0, 0)

    def text(self) -> str:
        return f"{self.place} arrives {len(self.late_us)} times"


class Delay(LinkFault, frozen=True):
    """A fault that delays one message, which holds up later messages.

    Args:
        source: The host that sends.
        destination: The host that receives.
        nth: Which one, counted from 0.
        by_us: By how many microseconds.
    """

    by_us: int

    def text(self) -> str:
        return f"{self.place} is {_span(self.by_us)} late"


class Reorder(LinkFault, frozen=True):
    """A fault that delays one message, and lets later messages overtake it.

    Args:
        source: The host that sends.
        destination: The host that receives.
        nth: Which one, counted from 0.
        by_us: By how many microseconds.
    """

    by_us: int

    def text(self) -> str:
        return f"{self.place} is {_span(self.by_us)} late and overtaken"


# -- counted: disks, launches, rare branches ------------------------------------------------------------------------


class DieAtSync(Fault, frozen=True):
    """A fault that crashes a host before its `nth` sync completes. The host loses the unsynced data, and restarts at
    once.

    Args:
        host: The host that it strikes.
        nth: Which one, counted from 0.
    """

    host: str
    nth: int

    def text(self) -> str:
        return f"{self.host} dies before its {_nth(self.nth, '')} sync is done"


class SlowSync(Fault, frozen=True):
    """A fault that delays a host's `nth` disk sync.

    Args:
        host: The host that it strikes.
        nth: Which one, counted from 0.
        by_us: By how many microseconds.
    """

    host: str
    nth: int
    by_us: int

    def text(self) -> str:
        return f"the {_nth(self.nth, '')} sync of {self.host} takes {_span(self.by_us)} longer"


class FailSync(Fault, frozen=True):
    """A fault that makes a disk sync fail (EIO) and persist nothing. The process exits, as in production, and is
    restarted.

    Args:
        host: The host that it strikes.
        nth: Which one, counted from 0.
    """

    host: str
    nth: int

    def text(self) -> str:
        return f"the {_nth(self.nth, '')} sync of {self.host} fails"


class Launch(Fault, frozen=True):
    """A fault that sets the fate of the `nth` container on an agent's machine, such as a failed start or an OOM kill.

    Args:
        host: The host that it strikes.
        nth: Which one, counted from 0.
        fate: What happens to the container.
    """

    host: str
    nth: int
    fate: LaunchFate

    def text(self) -> str:
        return f"the {_nth(self.nth, '')} container on {self.host} {_LAUNCHES[self.fate]}"


class Sometimes(Fault, frozen=True):
    """A fault that forces the rare branch `site` of our own code when it is reached for the `nth` time."""

    site: str
    nth: int

    def text(self) -> str:
        return f"the rare branch {self.site!r} is taken the {_nth(self.nth, '')} time it is asked for"


# -- timed ----------------------------------------------------------------------------------------------------------


class Cut(Fault, frozen=True):
    """A fault that partitions the network between two hosts. With `one_way`, only messages from `one` to `other` are
    lost.

    Args:
        one: The first host.
        other: The second host.
        at_us: When, in microseconds since the start.
        lasts_us: For how many microseconds. None: until `calm`.
        one_way: Whether only one direction is cut.
    """

    one: str
    other: str
    at_us: int
    lasts_us: int | None = None
    one_way: bool = False

    def text(self) -> str:
        how = f"{self.other} does not hear {self.one}" if self.one_way else f"{self.one} and {self.other} are cut off"
        return f"{how} from {_moment(self.at_us)} {_until(self.lasts_us)}"


class Isolate(Fault, frozen=True):
    """A fault that partitions one host from all others. With `one_way`, only its incoming messages are lost.

    Args:
        host: The host that it strikes.
        at_us: When, in microseconds since the start.
        lasts_us: For how many microseconds. None: until `calm`.
        one_way: Whether only one direction is cut.
    """

    host: str
    at_us: int
    lasts_us: int | None = None
    one_way: bool = False

    def text(self) -> str:
        how = "hears nobody" if self.one_way else "is cut off from everybody"
        return f"{self.host} {how} from {_moment(self.at_us)} {_until(self.lasts_us)}"


class Stall(Fault, frozen=True):
    """A fault that holds the messages from one host to another, and then delivers all in order, as TCP does on a bad
    connection. A stall longer than `silence_us` closes the link and loses the messages in flight.

    Args:
        source: The host that sends.
        destination: The host that receives.
        at_us: When, in microseconds since the start.
        lasts_us: For how many microseconds. None: until `calm`.
    """

    source: str
    destination: str
    at_us: int
    lasts_us: int | None = None

    def text(self) -> str:
        line = f"the line from {self.source} to {self.destination}"
        return f"{line} stalls from {_moment(self.at_us)} {_until(self.lasts_us)}"


class Break(Fault, frozen=True):
    """A fault that resets the connections between two hosts.

    Args:
        one: The first host.
        other: The second host.
        at_us: When, in microseconds since the start.
    """

    one: str
    other: str
    at_us: int

    def text(self) -> str:
        return f"the connections of {self.one} and {self.other} are reset at {_moment(self.at_us)}"


class Crash(Fault, frozen=True):
    """A fault that kills a host's process with SIGKILL or, with `machine`, cuts the power, which also ends the
    containers. The first `keep_unsynced` unsynced batches survive. Without `restart_after_us` the host never returns,
    even after `calm`.

    Args:
        host: The host that it strikes.
        at_us: When, in microseconds since the start.
        restart_after_us: Microseconds until a new process starts.
        machine: Whether the whole machine loses its power.
        keep_unsynced: How many batches of writes survive although they were not synced.
    """

    host: str
    at_us: int
    restart_after_us: int | None = None
    machine: bool = False
    keep_unsynced: int = 0

    def text(self) -> str:
        how = "loses power" if self.machine else "is killed"
        back = "never returns" if self.restart_after_us is None else f"returns after {_span(self.restart_after_us)}"
        return f"{self.host} {how} at {_moment(self.at_us)} and {back}"


class Stop(Fault, frozen=True):
    """A fault that stops a host's process with SIGTERM, and starts a new process later.

    Args:
        host: The host that it strikes.
        at_us: When, in microseconds since the start.
        restart_after_us: Microseconds until a new process starts.
    """

    host: str
    at_us: int
    restart_after_us: int

    def text(self) -> str:
        return f"{self.host} is stopped at {_moment(self.at_us)} and returns after {_span(self.restart_after_us)}"


class Pause(Fault, frozen=True):
    """A fault that freezes a process with its connections open, like a long garbage collection, a stopped virtual
    machine, or a framework that no longer answers.

    Args:
        host: The host that it strikes.
        at_us: When, in microseconds since the start.
        lasts_us: For how many microseconds. None: until `calm`.
    """

    host: str
    at_us: int
    lasts_us: int | None = None

    def text(self) -> str:
        return f"{self.host} stands still from {_moment(self.at_us)} {_until(self.lasts_us)}"


class Slow(Fault, frozen=True):
    """A fault that slows a host down, like a worn disk or a throttled processor.

    Args:
        host: The host that it strikes.
        at_us: When, in microseconds since the start.
        lasts_us: For how many microseconds. None: until `calm`.
        sync_us: How many microseconds longer each sync takes.
        handler_us: For how many microseconds each message keeps the process busy.
    """

    host: str
    at_us: int
    lasts_us: int | None = None
    sync_us: int = 0
    handler_us: int = 0

    def __post_init__(self) -> None:
        if min(self.sync_us, self.handler_us) < 0 or not (self.sync_us or self.handler_us):
            raise ConfigError(f"slowness of {self.host}: give a positive time for its syncs, its handlers, or both")

    def text(self) -> str:
        costs = {"sync": self.sync_us, "message": self.handler_us}
        needs = " and ".join(f"{_span(cost_us)} for each {what}" for what, cost_us in costs.items() if cost_us)
        return f"{self.host} needs {needs} from {_moment(self.at_us)} {_until(self.lasts_us)}"


class FullDisk(Fault, frozen=True):
    """A fault that fills a host's disk. A reserve covers a few writes; after that, writes and everything that depends
    on them wait.

    Args:
        host: The host that it strikes.
        at_us: When, in microseconds since the start.
        lasts_us: For how many microseconds. None: until `calm`.
    """

    host: str
    at_us: int
    lasts_us: int | None = None

    def text(self) -> str:
        return f"the disk of {self.host} is full from {_moment(self.at_us)} {_until(self.lasts_us)}"


class BitRot(Fault, frozen=True):
    """A fault that kills a master, and flips one bit of its registry, chosen by `place`. The next process either runs
    normally or refuses to start; then the bit is restored.

    Args:
        host: The host that it strikes.
        at_us: When, in microseconds since the start.
        restart_after_us: Microseconds until a new process starts.
        place: Any number; it chooses the bit.
    """

    host: str
    at_us: int
    restart_after_us: int
    place: int = 0

    def text(self) -> str:
        back = f"returns after {_span(self.restart_after_us)} to a disk with a flipped bit"
        return f"{self.host} is killed at {_moment(self.at_us)} and {back}"


class Clock(Fault, frozen=True):
    """A fault that skews a host's clock: it is offset by `offset_us` from true time, and then gains `drift_ppm` parts
    per million. A backward step is deferred until the process restarts.

    Args:
        host: The host that it strikes.
        at_us: When, in microseconds since the start.
        offset_us: Microseconds that the clock is ahead; negative: behind.
        drift_ppm: Microseconds that it gains each second.
    """

    host: str
    at_us: int
    offset_us: int = 0
    drift_ppm: int = 0

    def text(self) -> str:
        drift = f" and gains {self.drift_ppm} ppm" if self.drift_ppm else ""
        return f"the clock of {self.host} is {_span(self.offset_us)} off{drift} from {_moment(self.at_us)}"


class Copy(Fault, frozen=True):
    """A fault that starts another machine from a copy of an agent's disk, as when a virtual machine is cloned.

    Args:
        host: The host that it strikes.
        at_us: When, in microseconds since the start.
    """

    host: str
    at_us: int

    def text(self) -> str:
        return f"a copy of the disk of {self.host} begins on another machine at {_moment(self.at_us)}"


class Stuck(Fault, frozen=True):
    """A fault that freezes an agent's launcher, which then launches nothing and reports no exits. The agent wakes it
    after two minutes.

    Args:
        host: The host that it strikes.
        at_us: When, in microseconds since the start.
        lasts_us: For how many microseconds. None: until `calm`.
        waits_for_disk: The launcher waits for a disk other than the work directory's, so the agent cannot wake it.
    """

    host: str
    at_us: int
    lasts_us: int | None = None
    waits_for_disk: bool = False

    def text(self) -> str:
        does = "waits for a disk" if self.waits_for_disk else "stands still"
        return f"the launcher of {self.host} {does} from {_moment(self.at_us)} {_until(self.lasts_us)}"


class Kill(Fault, frozen=True):
    """A fault in which an operator kills one of the tasks that run on an agent's host.

    Args:
        host: The host that it strikes.
        at_us: When, in microseconds since the start.
        nth: Any number; it chooses the task.
    """

    host: str
    at_us: int
    nth: int = 0

    def text(self) -> str:
        return f"an operator kills a task on {self.host} at {_moment(self.at_us)}"


class Drain(Fault, frozen=True):
    """A fault in which an operator drains an agent's host by force and at once, and uncordons the host later.

    Args:
        host: The host that it strikes.
        at_us: When, in microseconds since the start.
        lasts_us: For how many microseconds.
    """

    host: str
    at_us: int
    lasts_us: int

    def text(self) -> str:
        return f"{self.host} is drained from {_moment(self.at_us)} {_until(self.lasts_us)}"


class Maintain(Fault, frozen=True):
    """A fault in which an operator announces maintenance of an agent's host, which brings inverse offers. After the
    notice, the host is drained without force. In the end it is uncordoned, and the announcement is withdrawn.

    Args:
        host: The host that it strikes.
        at_us: When, in microseconds since the start.
        lasts_us: For how many microseconds the host is drained.
        notice_us: Microseconds from the announcement to the drain. 0: the drain is not announced.
    """

    host: str
    at_us: int
    lasts_us: int
    notice_us: int = 0

    def text(self) -> str:
        drain = f"{self.host} is drained politely from {_moment(self.at_us + self.notice_us)} {_until(self.lasts_us)}"
        return f"{drain}, as announced at {_moment(self.at_us)}" if self.notice_us else drain


class Unreserve(Fault, frozen=True):
    """A fault in which an operator drains an agent's host by force for some seconds, and releases what the test's
    frameworks have reserved there.

    Args:
        host: The host that it strikes.
        at_us: When, in microseconds since the start.
        destroys_volumes: Whether their volumes are destroyed too. The disk of a volume stays reserved.
    """

    host: str
    at_us: int
    destroys_volumes: bool = False

    def text(self) -> str:
        what = "reservations and volumes" if self.destroys_volumes else "reservations"
        return f"an operator clears {self.host} of its tasks and {what} at {_moment(self.at_us)}"


class Preempt(Fault, frozen=True):
    """A fault in which another team gets a guarantee, and submits a job that needs all cpus of an agent's host. The
    leader preempts the tasks there. Later the job is cancelled, and the guarantee ends.

    Args:
        host: The host that it strikes.
        at_us: When, in microseconds since the start.
        lasts_us: For how many microseconds.
    """

    host: str
    at_us: int
    lasts_us: int

    def text(self) -> str:
        return f"a job with a guarantee claims {self.host} from {_moment(self.at_us)} {_until(self.lasts_us)}"


BREAKDOWNS = (
    *("drop", "duplicate", "delay", "reorder", "sync", "launch"),
    *("cut", "isolate", "stall", "break", "crash", "lose", "stop", "pause", "full", "clock", "copy", "stuck"),
)
"""The kinds of fault in which something breaks. `crash` includes power cuts; `lose` is a crash for good."""
EVICTIONS = ("kill", "drain", "preempt", "maintain", "unreserve")
"""The kinds of fault in which other people take a task away."""
KINDS = (*BREAKDOWNS, *EVICTIONS)
"""The kinds of fault that `RandomFaults` can draw."""


class RandomFaults(Fault, frozen=True):
    """Faults that are drawn during the run, for the hosts, links and timeouts that the cluster really has.

    `cluster` takes this value out of its plan, and adds each fault as it strikes. Afterwards `plan.faults()` repeats
    the run without the seed.

    Args:
        seed: Determines every choice.
        kinds: The kinds to draw from; see `fault_plans`.
        max_faults: The most faults that are drawn.
        at_us: When the first may strike, in microseconds since the start.
        lasts_us: For how many microseconds from then on faults are drawn, unless `calm` comes first.
        masters: Only the first so many masters are struck. None: all.
        agents: The same for agents.
        frameworks: The same for frameworks.
        strands_a_task: Whether one fault cuts off a host that has just got a task, until that is unreachable.
    """

    seed: int
    """Determines every choice."""
    kinds: tuple[str, ...] = KINDS
    """The kinds to draw from; see `fault_plans`."""
    max_faults: int = 12
    """The most faults that are drawn."""
    at_us: int = 0
    """When the first may strike, in microseconds since the start."""
    lasts_us: int = 60_000_000
    """For how many microseconds from then on faults are drawn, unless `calm` comes first."""
    masters: int | None = None
    """Only the first so many masters are struck. None: all."""
    agents: int | None = None
    """The same for agents."""
    frameworks: int | None = None
    """The same for frameworks."""
    strands_a_task: bool = False
    """Whether one fault cuts off a host that has just got a task, until that is unreachable."""

    def __post_init__(self) -> None:
        if not self.kinds or not set(self.kinds) <= set(KINDS):
            raise ConfigError(f"kinds {self.kinds!r}: give some of {', '.join(KINDS)}")

    def text(self) -> str:
        """Return the fault in words, for a report."""
        return f"faults are drawn from the seed {self.seed}, from {_moment(self.at_us)} {_until(self.lasts_us)}"


Counted = Drop | Duplicate | Delay | Reorder | DieAtSync | SlowSync | FailSync | Launch | Sometimes
Eviction = Kill | Drain | Preempt | Maintain | Unreserve
Breakdown = Cut | Isolate | Stall | Break | Crash | Stop | Pause | Slow | FullDisk | BitRot | Clock | Copy | Stuck
Timed = Breakdown | Eviction | RandomFaults
AnyFault = Counted | Timed


def key_of(fault: Counted) -> Key:
    """Return a counted fault's key in the plan.

    Args:
        fault: A value of `mesos_actor.testing.faults`.
    """
    if isinstance(fault, LinkFault):
        return (fault.source, fault.destination, fault.nth)
    if isinstance(fault, Launch):
        return (ISOLATION, fault.host, fault.nth)
    if isinstance(fault, Sometimes):
        return (SOMETIMES, fault.site, fault.nth)
    return (DISK, fault.host, fault.nth)


def place_of(fault: AnyFault) -> Key | Timed:
    """What no two faults of a plan may share: a counted fault's key, or a timed fault itself.

    Args:
        fault: A value of `mesos_actor.testing.faults`.
    """
    return key_of(fault) if isinstance(fault, Counted) else fault


def entry_of(fault: Counted) -> tuple[Fate | None, str]:
    """Return a counted fault's entries for the plan's `fates` (or None) and `words`.

    Args:
        fault: A value of `mesos_actor.testing.faults`.
    """
    if isinstance(fault, Drop | DieAtSync):
        return (), ""
    if isinstance(fault, Duplicate):
        return fault.late_us, ""
    if isinstance(fault, Delay | SlowSync):
        return (fault.by_us,), ""
    if isinstance(fault, Reorder):
        return (fault.by_us,), OVERTAKEN
    if isinstance(fault, FailSync):
        return None, FAILS
    return None, fault.fate if isinstance(fault, Launch) else TAKEN


def fault_at(key: Key, fates: Mapping[Key, Fate], words: Mapping[Key, str]) -> Counted:
    """The fault that these tables hold at `key`; the inverse of `entry_of`.

    Args:
        key: Where the fault strikes.
        fates: What happens to the message or sync at each key.
        words: The kind of fault at each key for which a fate does not say it, such as a launch.
    """
    first, second, nth = key
    fate = fates.get(key)
    word = words.get(key, "")
    if first == SOMETIMES:
        return Sometimes(second, nth)
    if first == ISOLATION:
        return Launch(second, nth, word)  # type: ignore[arg-type]
    if first == DISK:
        if word == FAILS:
            return FailSync(second, nth)
        return SlowSync(second, nth, max(fate)) if fate else DieAtSync(second, nth)
    if not fate:
        return Drop(first, second, nth)
    if len(fate) > 1:
        return Duplicate(first, second, nth, fate)
    return (Reorder if word == OVERTAKEN else Delay)(first, second, nth, max(fate))


def hosts_of(fault: AnyFault) -> tuple[str, ...]:
    """The hosts that it names.

    Args:
        fault: A value of `mesos_actor.testing.faults`.
    """
    return tuple(getattr(fault, name) for name in HOST_FIELDS if hasattr(fault, name))


def _nth(number: int, article: str = "the ") -> str:
    count = number + 1
    suffix = "th" if count % 100 in (11, 12, 13) else {1: "st", 2: "nd", 3: "rd"}.get(count % 10, "th")
    return f"{article}{count}{suffix}"


def _span(us: int) -> str:
    return f"{us / 1_000_000:g} s" if abs(us) >= 1_000_000 else f"{us / 1_000:g} ms"


def _moment(us: int) -> str:
    return f"{us / 1_000_000:g} s"


def _until(lasts_us: int | None) -> str:
    return "until it is calm" if lasts_us is None else f"for {_span(lasts_us)}"
