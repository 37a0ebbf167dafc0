"""Offer constraints: a framework's conditions on the agents that are offered to each of its roles.

An agent must meet all constraints of at least one group. The gateway declines other offers for the framework.
Source: Mesos include/mesos/v1/scheduler/scheduler.proto, `OfferConstraints`.
"""

from __future__ import annotations

from collections.abc import Callable, Collection

from ....actors.patterns import matcher
from ....protocol.errors import InvalidInput
from ....protocol.messages.values import Offer
from ..conversion.domains import Json, domain_field

MAX_CONSTRAINTS, MAX_PATTERNS = 2_000, 100
"""Limits on one framework's constraints, and on the distinct regular expressions among them."""
EXCLUDED = "the agent does not meet the framework's offer constraints"


class _Constraint:
    """A scheduler.AttributeConstraint. Its regular expression is added to `patterns`. Raises InvalidInput."""

    def __init__(self, constraint: Json, patterns: set[str]) -> None:
        selector, predicate = constraint["selector"], constraint["predicate"]
        if len(selector) != 1:
            raise InvalidInput("Exactly one of 'attribute_name' or 'pseudoattribute_type' must be set")
        self._name, self._pseudoattribute = selector.get("attribute_name"), selector.get("pseudoattribute_type")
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
    """The constraints in the `payload` of a SUBSCRIBE or UPDATE_FRAMEWORK call. Raises InvalidInput."""

    def __init__(self, payload: Json, roles: Collection[str]) -> None:
        self.count = 0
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
                self._groups[role] = [[_Constraint(one, patterns) for one in group] for group in groups]
            except InvalidInput as error:
                raise InvalidInput(f"A role {role} has an invalid 'AttributeConstraint': {error}") from None

    def excludes(self, offer: Offer) -> bool:
        """Return whether the framework must not see the offer."""
        groups = self._groups.get(offer.role)
        return groups is not None and not any(all(one.is_met(offer) for one in group) for group in groups)
