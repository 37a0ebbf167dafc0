"""Sample access rules."""

from typing import Any

from mesos_actor.protocol.access import Access
from mesos_actor.protocol.messages.access import AccessRule, AccessTable


def rule(name: str, **fields: str) -> AccessRule:
    lists: dict[str, Any] = {field: tuple(text.split()) for field, text in fields.items()}
    return AccessRule(name, **lists)


RULES = (
    rule("@ads", members="alice bob", users="ads", roles="ads *"),
    rule("@web", members="wendy", users="web :agent", roles="eng/web *"),
    rule("bob", users="bob", rights="kill"),
    rule("monitor", rights="view"),
    rule("olga", rights="all"),
)
ACCESS = Access(AccessTable(RULES, enforced=True))
