"""A registry's state and sample commands."""

from typing import Any

from mesos_actor.protocol.ids import Address, AgentId, ClusterId, FrameworkId
from mesos_actor.protocol.messages.registry import (
    FoundCluster,
)
from mesos_actor.protocol.messages.values import AgentInfo, FrameworkInfo
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.raft.rules.registry_records import Applied, NotApplied, RegistryState
from mesos_actor.raft.rules.registry_state import apply

INFO, OTHER = (AgentInfo(name, Address(f"tcp://{name}:1/agent"), Resources.parse("cpus:1")) for name in ("a", "b"))
FRAMEWORK, CHANGED = FrameworkInfo("f"), FrameworkInfo("g")
FOUND = FoundCluster(ClusterId("c"), (("h1:5050", "a"), ("h2:5050", "b")), "key", 5)
S0, S1, F0 = AgentId("c-S0"), AgentId("c-S1"), FrameworkId("c-0000")


def state(**limits: int) -> RegistryState:
    new = RegistryState(**limits)
    apply(new, FOUND)
    return new


def done(outcome: Applied | NotApplied) -> Any:
    """The first record of what was applied."""
    assert isinstance(outcome, Applied)
    return outcome.records[0]


def denied(outcome: Applied | NotApplied) -> tuple[str, str]:
    assert isinstance(outcome, NotApplied)
    return outcome.reason, outcome.text
