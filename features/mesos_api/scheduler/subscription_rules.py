"""Validation of the FrameworkInfo in SUBSCRIBE and UPDATE_FRAMEWORK calls, with Apache Mesos' error texts."""

from collections import Counter
from collections.abc import Callable, Collection
from typing import NamedTuple

from mesos_actor.actors.constraints import matcher
from mesos_actor.features.gateway.answers import CallError
from mesos_actor.features.mesos_api.conversion.translation import Json, capabilities_of, domain_field, framework_info
from mesos_actor.features.mesos_api.scheduler.event_channels import EventChannel
from mesos_actor.features.mesos_api.scheduler.task_sizes import OfferFilters
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Principal, id_error, role_error
from mesos_actor.protocol.messages.bounds import MAX_FEW
from mesos_actor.protocol.messages.values import Offer
from mesos_actor.protocol.ownership import may_act_for
from mesos_actor.protocol.validation.rules import framework_error

MAX_FAILOVER_TIMEOUT_S = 1e9
"""The longest failover timeout, about 32 years (Mesos: 292 years, 64 bits of nanoseconds)."""


class SubscribeRequest(NamedTuple):
    """A validated SUBSCRIBE call, with its principal and the channel for its events."""

    exchange: int
    """Identifies the subscription within the gateway."""
    call: Json
    principal: Principal
    channel: EventChannel
    master: Json
    """The mesos.v1.MasterInfo of this gateway."""
    stream_id: str = ""
    is_known: bool = False
    """Whether the framework is new or was served by this gateway. If not, its earlier tasks get no TASK_STARTING."""
    driver: str = ""
    """The pid of a native driver; empty for a client of the v1 API."""

    @property
    def yields(self) -> bool:
        """Whether another connected scheduler stays. A driver sets `force` only until it has first registered."""
        return bool(self.driver) and not self.call["subscribe"].get("force", False)


def check_owner(owner: Principal, principal: Principal, prefix: str = "") -> None:
    """Raise CallError, whose text starts with `prefix`, unless `principal` may act for `owner`."""
    if not may_act_for(owner, principal):
        text = f"Authenticated principal '{principal}' does not match principal '{owner}' set in `FrameworkInfo`"
        raise CallError(400, prefix + text)


def owner_of(info: Json, principal: Principal) -> Principal:
    """Return the framework's owner. Raises CallError if `principal` may not act for the principal in `info`."""
    named = Principal(info.get("principal", ""))
    if named:
        check_owner(named, principal, "Failed to validate scheduler::Call: ")
    return named or principal


def subscription_error(info: Json, subscribe: Json) -> str:
    """Return the text of the ERROR event with which Mesos refuses this subscription; empty if it is valid."""
    multi_role = capabilities_of(info).multi_role
    if multi_role and "role" in info:
        return "'FrameworkInfo.role' must not be set when the framework is MULTI_ROLE capable"
    if not multi_role and info.get("roles"):
        return "'FrameworkInfo.roles' must not be set when the framework is not MULTI_ROLE capable"
    roles = info.get("roles", []) if multi_role else [info.get("role", "*")]
    if max(len(roles), len(subscribe.get("suppressed_roles", ()))) > MAX_FEW:
        return f"A framework may have at most {MAX_FEW} roles"
    repeated = sorted(role for role, count in Counter(roles).items() if count > 1)
    if repeated:
        return f"'FrameworkInfo.roles' contains duplicate items: {{ {', '.join(repeated)} }}"
    for role in roles:
        if problem := role_error(role):
            return f"'FrameworkInfo.role' is not a valid role: {problem}"
    for role in subscribe.get("suppressed_roles", ()):
        if role not in roles:
            return f"Suppressed role '{role}' is not contained in the list of roles"
    if not info.get("failover_timeout", 0.0) <= MAX_FAILOVER_TIMEOUT_S:
        return f"The framework failover_timeout ({info['failover_timeout']:g}) is invalid"
    framework_id = info.get("id", {}).get("value", "")
    if framework_id and id_error(framework_id):
        return f"'{framework_id}' contains invalid characters"
    try:
        OfferConstraints(subscribe, roles)
    except InvalidInput as error:
        return f"Offer constraints are not valid: {error}"
    try:
        OfferFilters(info, roles)
    except InvalidInput as error:
        return f"'FrameworkInfo.offer_filters' is not valid: {error}"
    return framework_error(framework_info(info, ""), (), Principal("")) or ""


def update_error(before: Json, owner: Principal, framework_id: str, update: Json) -> str:
    """Return why the UPDATE_FRAMEWORK payload `update` is refused; empty if it is valid."""
    info = update["framework_info"]
    if info.get("id", {}).get("value") != framework_id:
        return "Failed to validate scheduler::Call: 'framework_id' differs from 'update_framework.framework_info.id'"
    if problem := subscription_error(info, update):
        return f"Supplied FrameworkInfo is not valid: {problem}"
    if (info.get("principal") or owner) != owner:
        return "FrameworkInfo update is not valid: Changing framework's principal is not allowed."
    for name in ("user", "checkpoint"):
        old, new = (
            version[name] if name == "user" else str(version.get(name, False)).lower() for version in (before, info)
        )
        if old != new:
            return (
                f"FrameworkInfo update is not valid: Updating 'FrameworkInfo.{name}' is unsupported; attempted to "
                f"update from '{old}' to '{new}'"
            )
    return ""


# -- offer constraints: conditions on the agents that are offered to each role -----------------------------------------
# An agent must meet all constraints of at least one group. The gateway declines other offers for the framework. Source:
# Mesos include/mesos/v1/scheduler/scheduler.proto, `OfferConstraints`.

MAX_CONSTRAINTS = 2_000
"""Limit on one framework's offer constraints."""
MAX_PATTERNS = 100
"""Limit on the distinct regular expressions among one framework's offer constraints."""
EXCLUDED = "the agent does not meet the framework's offer constraints"


class _Constraint:
    """A scheduler.AttributeConstraint. Its regular expression is added to `patterns`. Raises InvalidInput."""

    def __init__(self, constraint: Json, patterns: set[str]) -> None:
        selector = constraint["selector"]
        predicate = constraint["predicate"]
        if len(selector) != 1:
            raise InvalidInput("Exactly one of 'attribute_name' or 'pseudoattribute_type' must be set")
        self._name = selector.get("attribute_name")
        self._pseudoattribute = selector.get("pseudoattribute_type")
        if self._pseudoattribute == "UNKNOWN":
            raise InvalidInput("Unknown pseudoattribute type")
        if len(predicate) != 1:
            raise InvalidInput("Unknown predicate type")
        ((kind, operand),) = predicate.items()
        self._is_negated = "not_" in kind
        self._test: Callable[[str], bool] | None = operand["value"].__eq__ if "value" in operand else None
        if (pattern := operand.get("regex")) is not None:
            patterns.add(pattern)
            if len(patterns) > MAX_PATTERNS:
                raise InvalidInput(f"At most {MAX_PATTERNS} distinct regular expressions are accepted")
            try:
                self._test = matcher(pattern)
            except InvalidInput as error:
                raise InvalidInput(f"Failed to construct regex from pattern '{pattern:.300}': {error}") from None

    def is_met(self, offer: Offer) -> bool:
        text: str | None
        if self._pseudoattribute == "HOSTNAME":
            text = offer.hostname
        elif self._pseudoattribute:
            domain = domain_field(offer.attributes)
            text = domain["domain"]["fault_domain"][self._pseudoattribute.lower()]["name"] if domain else None
        elif (attribute := offer.attributes.get(self._name)) is None:
            text = None
        elif self._test is not None and (attribute.scalar is not None or attribute.ranges):
            return True  # Mesos leaves numbers and ranges to the scheduler
        else:
            text = attribute.value
        return (text is not None and (self._test is None or self._test(text))) != self._is_negated


class OfferConstraints:
    """A framework's filter on the attributes of offered agents, from the `payload` of a SUBSCRIBE or UPDATE_FRAMEWORK
    call. Raises InvalidInput.
    """

    def __init__(self, payload: Json, roles: Collection[str]) -> None:
        self.count = 0
        self._sole_role = next(iter(roles)) if len(roles) == 1 else ""
        self._groups: dict[str, list[list[_Constraint]]] = {}
        patterns: set[str] = set()
        for role, given in payload.get("offer_constraints", {}).get("role_constraints", {}).items():
            groups = [group.get("attribute_constraints", ()) for group in given.get("groups", ())]
            self.count += sum(map(len, groups))
            if role not in roles:
                raise InvalidInput(f"Role '{role:.300}' is not contained in the list of roles")
            if not groups or not all(groups):
                raise InvalidInput(f"Role '{role}' has no 'groups' or an empty one; leave the role out")
            if self.count > MAX_CONSTRAINTS:
                raise InvalidInput(f"At most {MAX_CONSTRAINTS} 'attribute_constraints' are accepted")
            try:
                self._groups[role] = [[_Constraint(constraint, patterns) for constraint in group] for group in groups]
            except InvalidInput as error:
                raise InvalidInput(f"A role {role} has an invalid 'AttributeConstraint': {error}") from None

    def excludes(self, offer: Offer) -> bool:
        """Return whether the framework must not see the offer."""
        groups = self._groups.get(self._sole_role or offer.role)  # the master may have replaced `*`
        return groups is not None and not any(all(constraint.is_met(offer) for constraint in group) for group in groups)
