"""The fault plan of one run: faults as plain data, looked up during the run.

    Plan.of([Drop("master0", "framework0", 2), Crash("agent1", 4_000_000, 30_000_000)])

Counted faults are kept in two tables:

| key                        | `fates`                                                          |
|----------------------------|------------------------------------------------------------------|
| `(source, destination, n)` | microseconds late, for each copy: `()` lost, `(0, 500)` doubled  |
| `("disk", host, n)`        | `()` the host dies before the sync, `(200000,)` a slow one       |

| key                        | `words`                                                          |
|----------------------------|------------------------------------------------------------------|
| `(source, destination, n)` | `overtaken`: those behind a late message do not wait for it      |
| `("disk", host, n)`        | `fail`: the disk refuses the sync                                |
| `("isolation", host, n)`   | a word for the fake containerizer                                |
| `("sometimes", site, n)`   | `yes`: the rare branch is taken                                  |

Keys count from 0 per link and per disk, not by time or across the run. Removing one fault does not move the others, so
a failing plan can be shrunk one fault at a time. `faults()` returns the faults as a list.
"""

import random
from collections import Counter
from collections.abc import Callable, Iterable, Mapping

import msgspec

from mesos_actor.protocol.errors import ConfigError, InvalidInput
from mesos_actor.simulation.world.faults import (
    DISK,
    FAILS,
    HOST_FIELDS,
    ISOLATION,
    LAUNCH_FATES,
    OVERTAKEN,
    SITES,
    SOMETIMES,
    TAKEN,
    AnyFault,
    Counted,
    Fate,
    Key,
    Sometimes,
    Timed,
    entry_of,
    fault_at,
    key_of,
    place_of,
)

NORMAL: Fate = (0,)
"""The fate of a message that arrives once, without extra delay."""
FAILED: Fate = (-1,)
"""The fate of a sync that fails."""

RESERVED = frozenset({DISK, ISOLATION, SOMETIMES})
"""First elements of keys that are not links. They cannot be used as host names."""


_FAULTS = msgspec.json.Decoder(list[AnyFault])


class Plan:
    """The fault plan of a simulation: an explicit set of faults, beside which everything behaves normally. It counts
    lookups, so each plan serves only one run.

    Raises ConfigError for an invalid fault.

    Example:
        sim = cluster(plan=Plan.of([faults.Crash("agent0", at_us=5 * SECOND_US)]))

    Args:
        fates: What happens to the message or sync at each key.
        words: The kind of fault at each key for which a fate does not say it, such as a launch.
        timed: The faults that start at a time.
    """

    def __init__(
        self,
        fates: Mapping[Key, Fate] | None = None,
        words: Mapping[Key, str] | None = None,
        timed: Iterable[Timed] = (),
    ) -> None:
        self.fates: dict[Key, Fate] = dict(fates or {})
        self.words: dict[Key, str] = dict(words or {})
        self.timed: list[Timed] = []
        """Timed faults in the order added. The world schedules them."""
        self.calm = False
        """If true, no more faults occur. Set for the recovery phase."""
        self.met: dict[Key | Timed, None] = {}
        """The faults that have occurred: keys of counted faults, and timed faults."""
        self.sites: dict[str, list[int]] = {}
        """Rare branch -> how often it was reached and taken."""
        self.before_lookup: list[Callable[[Key], None]] = []
        """Called with each key just before it is looked up, so that a fault which they add there is sure to strike."""
        self.must_strike = True
        """Whether a cluster raises ConfigError for a fault that cannot strike. Shrinking and replays switch it off."""
        #: (source, destination) -> number of lookups
        self._asked: dict[tuple[str, str], int] = {}
        for key, fate in self.fates.items():
            _check_fate(key, fate)
        for fault in timed:
            self.add(fault)

    @classmethod
    def of(cls, faults: Iterable[AnyFault]) -> Plan:
        """Build a plan from faults. Raises ConfigError if one is invalid or two have the same key.

        Args:
            faults: Values of `mesos_actor.testing.faults`.
        """
        plan = Plan()
        for fault in faults:
            plan.add(fault)
        return plan

    def add(self, fault: AnyFault) -> None:
        """Add a fault. Raises ConfigError like `of`.

        Args:
            fault: A value of `mesos_actor.testing.faults`.
        """
        if not isinstance(fault, Counted):
            _check_times(fault)
            self.timed.append(fault)
            return
        key = key_of(fault)
        if key in self.fates or key in self.words:
            raise ConfigError(f"fault {fault}: {self.fault_at(key)} strikes the same place already; leave one out")
        if isinstance(fault, Sometimes) and fault.site not in SITES:
            raise ConfigError(f"site {fault.site!r}: must be one of {', '.join(SITES)}")
        if key[2] < 0:
            raise ConfigError(f"nth {key[2]} of {fault}: counts begin at 0")
        fate, word = entry_of(fault)
        if fate is not None:
            _check_fate(key, fate)
            self.fates[key] = fate
        if word:
            self.words[key] = word

    def rename_hosts(self, rename: Callable[[str], str]) -> None:
        """Replace each host's name in the faults by `rename(name)`. Call this before the run."""

        def renamed(key: Key) -> Key:
            first, second, nth = key
            return rename(first), rename(second), nth

        self.fates = {renamed(key): fate for key, fate in self.fates.items()}
        self.words = {renamed(key): word for key, word in self.words.items()}
        self.timed = [with_hosts(fault, rename) for fault in self.timed]

    # -- as data --------------------------------------------------------------------------------------------------

    def faults(self) -> tuple[AnyFault, ...]:
        """Return all faults: counted ones by key, then timed ones by time."""
        keys = sorted({*self.fates, *self.words}, key=lambda key: (key[0] in RESERVED, key))
        timed = sorted(self.timed, key=lambda fault: fault.at_us)
        return (*map(self.fault_at, keys), *timed)

    def unmet(self) -> tuple[AnyFault, ...]:
        """Return the faults that did not occur, because the run ended first or their host did not exist."""
        return tuple(fault for fault in self.faults() if place_of(fault) not in self.met)

    def coverage(self) -> Counter[str]:
        """How often each kind of fault has occurred."""
        return Counter((self.fault_at(what) if isinstance(what, tuple) else what).kind for what in self.met)

    def to_json(self) -> str:
        """A JSON array, one fault a line."""
        lines = [msgspec.json.encode(fault).decode() for fault in self.faults()]
        return "[\n" + ",\n".join(f"  {line}" for line in lines) + "\n]\n" if lines else "[]\n"

    @classmethod
    def from_json(cls, text: str | bytes) -> Plan:
        """The inverse of `to_json`. Raises InvalidInput, saying where it is wrong, or ConfigError.

        Args:
            text: What `to_json` has returned.
        """
        try:
            return cls.of(_FAULTS.decode(text))
        except msgspec.MsgspecError as error:
            raise InvalidInput(f"faults: {error}; write them as `Plan.to_json` does") from error

    def copy(self) -> Plan:
        """The same faults, for another run."""
        return Plan(self.fates, self.words, self.timed)

    def __repr__(self) -> str:
        return f"Plan.of({list(self.faults())})"

    def fault_at(self, key: Key) -> Counted:
        """The counted fault at `key`, which the plan has."""
        return fault_at(key, self.fates, self.words)

    # -- asked by the world ---------------------------------------------------------------------------------------

    def fate(self, source: str, destination: str) -> Fate:
        """What happens to the next message of this link; `fate("disk", host)`: to the next sync, FAILED if it fails.

        Args:
            source: The host that sends.
            destination: The host that receives.
        """
        link = (source, destination)
        n = self._asked.get(link, 0)
        self._asked[link] = n + 1
        if self.calm:
            return NORMAL
        for listener in self.before_lookup:
            listener((source, destination, n))
        fate = self._fate((source, destination, n))
        if fate != NORMAL:
            self.met[source, destination, n] = None
        return fate

    def last(self, source: str, destination: str) -> Key:
        """Return the key of the last lookup on this link.

        Args:
            source: The host that sends.
            destination: The host that receives.
        """
        return (source, destination, self._asked[source, destination] - 1)

    def asked(self, fault: Counted) -> int:
        """Return the number of lookups so far on the link, disk or site of `fault`."""
        return self._asked.get(key_of(fault)[:2], 0)

    def overtaken(self, source: str, destination: str) -> bool:
        """Whether later messages may overtake the message that was looked up last.

        Args:
            source: The host that sends.
            destination: The host that receives.
        """
        return self.words.get(self.last(source, destination)) == OVERTAKEN

    def word(self, kind: str, who: str) -> str:
        """Return the `words` entry for the next lookup of this kind, or an empty string if there is no fault.

        Args:
            kind: What is counted, such as `launch`.
            who: The host or site at which it is counted.
        """
        n = self._asked.get((kind, who), 0)
        self._asked[kind, who] = n + 1
        if self.calm:
            return ""
        for listener in self.before_lookup:
            listener((kind, who, n))
        word = self._word((kind, who, n))
        if word:
            self.met[kind, who, n] = None
        return word

    def sometimes(self, site: str) -> bool:
        """Whether the rare branch `site` is taken this time (FoundationDB's BUGGIFY, flow/Buggify.h)."""
        taken = self.word(SOMETIMES, site) == TAKEN
        counts = self.sites.setdefault(site, [0, 0])
        counts[0] += 1
        counts[1] += taken
        return taken

    def _fate(self, key: Key) -> Fate:
        if not self.fates and not self.words:
            return NORMAL
        fate = self.fates.get(key, NORMAL)
        if fate == NORMAL and key[0] == DISK and self.words.get(key) == FAILS:
            return FAILED
        return fate

    def _word(self, key: Key) -> str:
        return self.words.get(key, "")


def with_hosts[F: AnyFault](fault: F, rename: Callable[[str], str]) -> F:
    """Return the fault with `rename(name)` for each host that it names."""
    names = {field: rename(getattr(fault, field)) for field in HOST_FIELDS if hasattr(fault, field)}
    return msgspec.structs.replace(fault, **names)


def _check_fate(key: Key, fate: Fate) -> None:
    if any(extra_us < 0 for extra_us in fate):
        raise ConfigError(f"fate {fate} of {key}: extra delays are microseconds, not less than 0")


def _check_times(fault: Timed) -> None:
    if not isinstance(fault, msgspec.Struct):
        raise ConfigError(f"fault {fault!r}: must be one of simulation/world/faults.py")
    for name in ("at_us", "lasts_us", "restart_after_us"):
        value = getattr(fault, name, None)
        if value is not None and value < 0:
            raise ConfigError(f"{name} {value} of {fault}: times are microseconds, not less than 0")


class Chances(msgspec.Struct, frozen=True, kw_only=True):
    """Fault rates of a SeededPlan: probabilities from 0 to 1, times in microseconds."""

    drop: float = 0.02
    """Probability that a message is lost."""
    double: float = 0.02
    """Probability that a message arrives twice."""
    delay: float = 0.1
    """Probability that a message is late."""
    delay_max_us: int = 200_000
    """The longest such delay."""
    reorder: float = 0.0
    """Probability that a late message is overtaken."""
    disk_death: float = 0.005
    """Probability that a host crashes during a sync."""
    slow_disk: float = 0.02
    """Probability that a sync is slow."""
    disk_failure: float = 0.0
    """Probability that a sync fails."""
    launch: float = 0.0
    """Probability that a container launch gets a fault."""
    site_active: float = 0.0
    """Probability that a `sometimes` site is active in this run."""
    site_taken: float = 0.25
    """Probability that an active site's branch is taken at one call."""


class SeededPlan(Plan):
    """A fault plan that draws its faults from a seed during the run. It records them in `fates` and `words`, so that
    `Plan.of(plan.faults())` repeats the run without the seed.

    Args:
        seed: Determines every random choice.
        chances: How likely each kind of fault is.
        timed: The faults that start at a time.
    """

    def __init__(self, seed: int, chances: Chances | None = None, timed: Iterable[Timed] = ()) -> None:
        super().__init__(timed=timed)
        self.chances = chances or Chances()
        self._rng = random.Random(seed)
        self._word_rng = random.Random(f"{seed}/words")
        #: site -> whether it is active in this run
        self._sites: dict[str, bool] = {}

    def _fate(self, key: Key) -> Fate:
        if (key in self.fates or key in self.words) and (known := super()._fate(key)) != NORMAL:
            return known  # an explicit fault takes precedence
        if key[0] == DISK:
            return self._disk_fate(key)
        fate = self._link_fate()
        if fate != NORMAL:
            self.fates[key] = fate
            if len(fate) == 1 and self.chances.reorder and self._word_rng.random() < self.chances.reorder:
                self.words[key] = OVERTAKEN
        return fate

    def _link_fate(self) -> Fate:
        chances = self.chances
        roll = self._rng.random()
        extra_us = self._rng.randrange(chances.delay_max_us + 1)
        if roll < chances.drop:
            return ()
        if roll < chances.drop + chances.double:
            return (0, extra_us)
        if roll < chances.drop + chances.double + chances.delay:
            return (extra_us,)
        return NORMAL

    def _disk_fate(self, key: Key) -> Fate:
        chances = self.chances
        roll = self._rng.random()
        extra_us = self._rng.randrange(chances.delay_max_us + 1)
        if chances.disk_failure and self._word_rng.random() < chances.disk_failure:
            self.words[key] = FAILS
            return FAILED
        if roll < chances.disk_death:
            self.fates[key] = ()
            return ()
        if roll < chances.disk_death + chances.slow_disk:
            self.fates[key] = (extra_us,)
            return (extra_us,)
        return NORMAL

    def _word(self, key: Key) -> str:
        known = super()._word(key)
        if known:
            return known
        kind, site, _ = key
        rng = self._word_rng
        chances = self.chances
        word = ""
        if kind == ISOLATION and chances.launch and rng.random() < chances.launch:
            word = rng.choice(LAUNCH_FATES)
        elif kind == SOMETIMES and chances.site_active:
            if site not in self._sites:
                self._sites[site] = rng.random() < chances.site_active
            if self._sites[site] and rng.random() < chances.site_taken:
                word = TAKEN
        if word:
            self.words[key] = word
        return word
