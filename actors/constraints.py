"""Placement constraints: conditions that an offer's host name and attributes must meet for a task to run there.

| text               | is met when                                                                          |
|--------------------|--------------------------------------------------------------------------------------|
| `rack==r1`         | the attribute `rack` is there and is `r1`                                            |
| `rack!=r1`         | it is anything else, or is not there                                                 |
| `os=~ubuntu.*`     | it is there and the whole of its text matches the regular expression                 |
| `os!~ubuntu.*`     | its text does not match, or it is not there                                          |
| `gpu_mem>=24576`   | it is there, and is a number that is at least 24576                                  |
| `exists(gpu)`      | it is there, with any value                                                          |
| `!exists(gpu)`     | it is not                                                                            |

Marathon's notation is accepted too: `rack:IS:r1`, `rack:CLUSTER:r1`, `os:LIKE:REGEX`, `os:UNLIKE:REGEX`, and the
*relations* `hostname:UNIQUE`, `rack:MAX_PER:2`, `rack:CLUSTER` and `zone:GROUP_BY[:3]`. A relation depends on where the
other tasks run. This module only checks that the agent has its attribute; scoring.py does the rest.

`hostname`, `agent` (the agent's id) and `isolation` (`cgroups`, `process`) may be used as attribute names. Except by
`>=`, values are compared as text: `3.10` is not `3.1`. Absent attributes are handled as by Mesos' offer constraints
(include/mesos/scheduler/scheduler.proto, `AttributeConstraint`).

`mesos-actor` is the host's release, so `mesos-actor>=0.9` is met by 0.10. Regular expressions have RE2's syntax.
"""

import enum
import re
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from functools import lru_cache

import msgspec
lazy import re2

from mesos_actor.protocol import releases
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.bounds import MAX_DEMAND_CONSTRAINTS
from mesos_actor.protocol.messages.values import Demand, Offer
from mesos_actor.protocol.resources import text as resource_text
from mesos_actor.protocol.resources.bundle import Attribute
lazy from mesos_actor.protocol.rows.hosts import HostRow

RELEASE = "mesos-actor"
"""The name under which constraints find a host's release."""
MAX_PATTERN_CHARS = 256
"""The longest regular expression in a constraint."""
MAX_PROGRAM_SIZE = 300
"""Limit on RE2's instructions, and so on its steps for each byte of text (Mesos: 100)."""
MAX_MEMORY_BYTES = 16 << 10
"""Limit on one compiled expression (Mesos: 4 KiB)."""
MAX_CACHED = 1_000
"""The size of this module's LRU caches."""
MAX_TEXT_CHARS = 1_000
"""The longest text of a constraint; longer ones are refused."""
_COMPARISON = re.compile(r"([^=!~]*)(==|!=|=~|!~)\s*(.*)", re.DOTALL)
_NUMBER = re.compile(r"-?[0-9]+(?:\.[0-9]+)?")
_MINIMUM = re.compile(rf"([^:=!~>]*)>=\s*({_NUMBER.pattern})")
_EXISTENCE = re.compile(r"(!?)\s*exists\s*\((.*)\)", re.DOTALL)
_MARATHON = re.compile(r"([^:=!~]*):(UNIQUE|MAX_PER|GROUP_BY|CLUSTER|IS|LIKE|UNLIKE)(?::(.*))?", re.DOTALL)
_ALIASES = {"IS": "==", "CLUSTER": "==", "LIKE": "=~", "UNLIKE": "!~"}
_FIX = (
    "write NAME==VALUE, NAME!=VALUE, NAME=~REGEX, NAME!~REGEX, NAME>=NUMBER, exists(NAME) or !exists(NAME); or "
    "NAME:UNIQUE, NAME:MAX_PER:N, NAME:GROUP_BY[:N] or NAME:CLUSTER"
)
MAX_CONSTRAINTS = 100
"""Limit on the constraints of one spec."""
SPREAD = "spread"
"""The placement strategy that prefers the zone and the agent with the fewest tasks."""
PACK = "pack"
"""The placement strategy that prefers the fullest agent."""
Site = dict[str, str]
"""A host as constraints see it: its attributes, `hostname`, `agent`, `isolation` and RELEASE."""


@lru_cache(MAX_CACHED)
def matcher(pattern: str) -> Callable[[str], bool]:
    """Return a test of whether a whole text matches. Raises InvalidInput if `pattern` is invalid or too large."""
    if len(pattern) > MAX_PATTERN_CHARS:
        raise InvalidInput(f"pattern longer than {MAX_PATTERN_CHARS} characters")

    try:
        options = re2.Options()
    except ModuleNotFoundError:
        return _matcher_without_re2(pattern)

    options.max_mem = MAX_MEMORY_BYTES
    options.log_errors = False
    options.never_capture = True
    try:
        compiled = re2.compile(pattern.encode(errors="replace"), options)
    except re2.error as error:
        raise InvalidInput(error.args[0].decode(errors="replace")) from None
    if compiled.programsize > MAX_PROGRAM_SIZE:
        raise InvalidInput(f"pattern too large: {compiled.programsize} instructions, at most {MAX_PROGRAM_SIZE}")
    return lambda text: compiled.fullmatch(text.encode(errors="replace")) is not None


def _matcher_without_re2(pattern: str) -> Callable[[str], bool]:
    """Compile a pattern with Python's engine, for a client, which matches only its own patterns. Python's engine can
    take exponential time, so no master starts without RE2. The master still refuses what RE2 does not accept.
    """
    advice = "for all of RE2's syntax, run: pip install google-re2"
    if re.search(r"\[:\^?[a-z]+:\]|\{,", pattern):
        raise InvalidInput(f"Python reads [:class:] and {{,n}} in another way than the masters do; {advice}")

    try:
        compiled = re.compile(pattern, re.ASCII)
    except (re.error, ValueError, OverflowError) as error:
        raise InvalidInput(f"{error}; {advice}") from None
    return lambda text: compiled.fullmatch(text) is not None


def site_of(offer: Offer) -> Site:
    """Return the site of an offer's agent: its attributes for constraints."""
    attributes = {attribute.name: attribute.value for attribute in offer.attributes}
    return attributes | built_in_attributes(offer.hostname, offer.agent_id, offer.isolation, offer.release)


def site_of_row(host: HostRow) -> Site:
    """Return a host's site (its attributes for constraints), given a row of the query `agents`."""
    built_in = built_in_attributes(host["hostname"], host["agent_id"], host["isolation"], host["release"])
    return host["attributes"] | built_in


def built_in_attributes(hostname: str, agent_id: str, isolation: str, release: str) -> Site:
    """Return the part of a site that every host has."""
    return {"hostname": hostname, "agent": agent_id, "isolation": isolation, RELEASE: release}


class Operator(enum.StrEnum):
    """The operators of placement constraints."""

    EQUALS = "=="
    DIFFERS = "!="
    MATCHES = "=~"
    MATCHES_NOT = "!~"
    AT_LEAST = ">="
    EXISTS = "exists"
    EXISTS_NOT = "!exists"
    UNIQUE = "UNIQUE"
    MAX_PER = "MAX_PER"
    GROUP_BY = "GROUP_BY"
    CLUSTER = "CLUSTER"


class Constraint(msgspec.Struct, frozen=True):
    """One placement constraint on a host's attribute; `parse_constraint` makes it."""

    name: str
    """An attribute, or `hostname`, `agent`, `isolation`."""
    operator: Operator
    value: str = ""
    """The canonical value, the regular expression, or a relation's number; empty if there is none."""

    @property
    def is_relation(self) -> bool:
        """Whether the constraint depends on where other tasks run."""
        return self.operator in (Operator.UNIQUE, Operator.MAX_PER, Operator.GROUP_BY, Operator.CLUSTER)

    def __str__(self) -> str:
        if self.is_relation:
            return f"{self.name}:{self.operator}:{self.value}".removesuffix(":")
        if self.operator in (Operator.EXISTS, Operator.EXISTS_NOT):
            return f"{self.operator}({self.name})"
        return f"{self.name}{self.operator}{self.value}"

    def matches(self, offer: Offer) -> str | None:
        """None if the offer's agent meets the constraint; otherwise a human-readable reason."""
        if self._accepts(found := self._value_in(offer)):
            return None
        return self.describe_failure(found)

    def describe_failure(self, found: str | None) -> str:
        """Say that the constraint is not met by a host whose attribute has the value `found`, or is absent."""
        has = f"no {self.name}" if found is None else f"{self.name} {found}"
        who = "the host or its launcher" if self.name == RELEASE else "the host"
        return f"{self}: {who} has {has}"

    def holds_at(self, site: Site) -> bool:
        """Whether an agent meets the constraint; for a relation, whether it has the attribute."""
        return self._accepts(site.get(self.name))

    def _accepts(self, found: str | None) -> bool:
        match self.operator:
            case Operator.EXISTS | Operator.UNIQUE | Operator.MAX_PER | Operator.GROUP_BY | Operator.CLUSTER:
                return found is not None
            case Operator.EXISTS_NOT:
                return found is None
            case Operator.EQUALS:
                return found == self.value
            case Operator.DIFFERS:
                return found != self.value
            case Operator.AT_LEAST if self.name == RELEASE:
                return releases.parse_release(found or "") >= releases.parse_release(self.value)
            case Operator.AT_LEAST:
                return found is not None and bool(_NUMBER.fullmatch(found)) and float(found) >= float(self.value)
            case Operator.MATCHES:
                return found is not None and matcher(self.value)(found)
            case Operator.MATCHES_NOT:
                return found is None or not matcher(self.value)(found)

    def _value_in(self, offer: Offer) -> str | None:
        match self.name:
            case "hostname":
                return offer.hostname
            case "agent":
                return offer.agent_id
            case "isolation":
                return offer.isolation
            case name if name == RELEASE:
                return offer.release
        attribute = offer.attributes.get(self.name)
        return None if attribute is None else attribute.value


def is_one_per_agent(constraint: Constraint) -> bool:
    """Whether the constraint is `hostname:UNIQUE` or `agent:UNIQUE`."""
    return constraint.operator is Operator.UNIQUE and constraint.name in ("hostname", "agent")


UNLIMITED = 1 << 30
"""More tasks than any host holds."""


def count_allowed(relation: Constraint, site: Site, counts: Counter[str]) -> int:
    """How many more tasks the relation allows at the site, if no further task starts anywhere else. `counts` has the
    other tasks, by their value of the relation's attribute."""
    value = site.get(relation.name)
    if value is None:
        return 0
    here = counts[value]
    number = int(relation.value or 1)

    if relation.operator is Operator.CLUSTER:
        return UNLIMITED if here or not counts else 0
    if relation.operator is not Operator.GROUP_BY:
        return number - here

    # Until `number` values are in use, a further value is taken to exist, with no task.
    elsewhere = [count for other, count in counts.items() if other != value]
    if len(elsewhere) + 1 < number:
        return 1 - here
    return min(elsewhere, default=UNLIMITED) + 1 - here


def count_by_value(relation: Constraint, peers: Iterable[Site]) -> Counter[str]:
    """Return the `counts` for `count_allowed`, given the site of each other task."""
    return Counter(peer[relation.name] for peer in peers if relation.name in peer)


def is_too_near(constraint: Constraint, site: Site, peers: Iterable[Site]) -> bool:
    """Whether a task at the site would break UNIQUE or MAX_PER. These also hold for a task that moves or returns."""
    is_distance = constraint.operator in (Operator.UNIQUE, Operator.MAX_PER) and constraint.name in site
    return is_distance and count_allowed(constraint, site, count_by_value(constraint, peers)) <= 0


def check_move_target(service: str, constraints: Iterable[str], site: Site, peers: Sequence[Site]) -> None:
    """Raise InvalidInput unless an instance of the service may move to `site`, while its other instances stay at
    `peers`."""
    for constraint in map(parse_constraint, constraints):
        if not constraint.holds_at(site) or is_too_near(constraint, site, peers):
            raise InvalidInput(
                f"{service} may not run on {site['hostname']}, because of its constraint {constraint}; choose another "
                "host, or change the service first"
            )


def with_constraints(demands: Iterable[tuple[Demand, Iterable[Constraint]]]) -> list[Demand]:
    """The demands with their constraints, as far as a master accepts that many. Relations always stay, since only the
    leader counts them."""
    rules = [(demand, {str(rule): rule.is_relation for rule in constraints}) for demand, constraints in demands]
    known = {text for _, own in rules for text, is_relation in own.items() if is_relation}
    found = []
    for demand, own in rules:
        texts = tuple(text for text in own if len(text) <= MAX_TEXT_CHARS)
        if len(known.union(texts)) > MAX_DEMAND_CONSTRAINTS:
            texts = tuple(filter(own.get, texts))
        known.update(texts)
        found.append(msgspec.structs.replace(demand, constraints=texts) if texts else demand)
    return found


KEEPS_LIMITS = Constraint("isolation", Operator.DIFFERS, "process")
"""The constraint for tasks with limits: the agent must be able to enforce them."""


def release_constraints(spec: object) -> tuple[Constraint, ...]:
    """Return what keeps a task off the hosts of the previous release, if its `spec` has a key that is new."""
    if not releases.find_addition(spec):
        return ()
    return (Constraint(RELEASE, Operator.AT_LEAST, str(releases.THIS)),)


def first_unmet(constraints: Iterable[Constraint], offer: Offer) -> str | None:
    """Why a task with these constraints cannot use the offer, or None."""
    return next((problem for constraint in constraints if (problem := constraint.matches(offer)) is not None), None)


@lru_cache(MAX_CACHED)
def parse_constraint(text: str) -> Constraint:
    """The constraint written in `text`. Raises InvalidInput, naming the value and the fix."""
    if len(text) > MAX_TEXT_CHARS:
        raise resource_text.invalid("constraint", text, f"is longer than {MAX_TEXT_CHARS} characters", "shorten it")
    if existence := _EXISTENCE.fullmatch(text.strip()):
        operator = Operator.EXISTS_NOT if existence[1] else Operator.EXISTS
        return Constraint(_checked_name(text, existence[2].strip()), operator)
    if minimum := _MINIMUM.fullmatch(text.strip()):
        if minimum[1].strip() == RELEASE and not any(releases.parse_release(minimum[2])):
            raise resource_text.invalid("constraint", text, "names no release", f"write {RELEASE}>={releases.THIS}")
        return Constraint(_checked_name(text, minimum[1].strip()), Operator.AT_LEAST, minimum[2])
    written = text
    if marathon := _MARATHON.fullmatch(text.strip().removeprefix("@")):
        name, word, value = marathon.groups("")
        if word not in _ALIASES or (word == Operator.CLUSTER and not value):
            return _relation(text, name, Operator(word), value)
        written = name + _ALIASES[word] + value
    comparison = _COMPARISON.fullmatch(written.strip())
    if not comparison:
        raise resource_text.invalid("constraint", text, "is not a constraint", _FIX)
    name = _checked_name(text, comparison[1].strip())
    operator = Operator(comparison[2])
    value = comparison[3]
    if not value:
        raise resource_text.invalid("constraint", text, "has no value", _FIX)
    if operator in (Operator.MATCHES, Operator.MATCHES_NOT):
        return Constraint(name, operator, _checked_pattern(text, value))
    if name in ("hostname", "agent", "isolation", RELEASE):
        return Constraint(name, operator, value)
    try:
        return Constraint(name, operator, _canonical(name, value))
    except InvalidInput as problem:
        raise resource_text.invalid("constraint", text, "has a value that no attribute has", str(problem)) from None


def _relation(text: str, name: str, operator: Operator, number: str) -> Constraint:
    if number and operator is Operator.UNIQUE:
        raise resource_text.invalid("constraint", text, "has a value after UNIQUE", f"write {name}:MAX_PER:N")
    if (number or operator is Operator.MAX_PER) and not re.fullmatch(r"[1-9][0-9]{0,5}", number):
        raise resource_text.invalid("constraint", text, "needs a number from 1 to 999999", f"write {name}:{operator}:2")
    return Constraint(_checked_name(text, name), operator, number)


def _checked_name(text: str, name: str) -> str:
    if problem := resource_text.name_error(name):
        raise resource_text.invalid("constraint", text, f"names an attribute that {problem}", _FIX)
    return name


def _checked_pattern(text: str, pattern: str) -> str:
    if len(pattern) > MAX_PATTERN_CHARS:
        problem = f"has a regular expression longer than {MAX_PATTERN_CHARS} characters"
        raise resource_text.invalid("constraint", text, problem, "shorten it")
    try:
        matcher(pattern)
    except InvalidInput as problem:
        fix = f"correct it: {problem}"
        raise resource_text.invalid("constraint", text, "has a bad regular expression", fix) from problem
    return pattern


def _canonical(name: str, value: str) -> str:
    """`value` in the canonical text form of an attribute."""
    read = resource_text.parse_attribute(name, value)
    return Attribute(name, read.text, read.scalar, read.ranges).value
