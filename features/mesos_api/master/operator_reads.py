"""Read calls of the operator API: encodes `mesos.v1.master.Response` messages from the mirror."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from ....protocol.ids import Principal, Role
from ....protocol.messages.watching import TaskRow
from ....protocol.resources.bundle import MILLI, Resources, total
from ...gateway.mirroring.mirror import Mirror
from ...gateway.mirroring.mirrored_state import MirroredAgent, MirroredState
from ..conversion.terms import RECOVERING, executors_for, is_listed
from ..conversion.translation import Json
from .message_parts import KeptTexts, PartWriter
from .operator_messages import agent_info, agent_message, executor_message, framework_message, plain, task_message

GETS = "master.Response.Get"
STATE_PARTS = ("GET_AGENTS", "GET_TASKS", "GET_FRAMEWORKS", "GET_EXECUTORS")
MAX_KEPT_BYTES = 24 << 20
"""Size of the cache of encoded tasks, about 1 kB each, for each media type."""


class OperatorReads:
    """Encodes the responses to read calls in one media type."""

    def __init__(self, mirror: Mirror, writer: PartWriter) -> None:
        self._mirror = mirror
        self.writer = writer
        self._tasks = KeptTexts(
            lambda row: writer.write("Task", task_message(row, mirror.state.address_of(row))), MAX_KEPT_BYTES
        )
        self.calls: dict[str, Callable[[Principal], bytes]] = {
            "GET_STATE": self.state,
            "GET_AGENTS": lambda _reader: self.agents(),
            "GET_TASKS": lambda _reader: self.tasks(),
            "GET_FRAMEWORKS": lambda _reader: self.frameworks(),
            "GET_EXECUTORS": self.executors,
            "GET_ROLES": lambda _reader: self.roles(),
        }

    def response(self, kind: str, reader: Principal) -> bytes:
        """Return the Response to the call `kind`, a key of `calls`."""
        return self.writer.joined("master.Response", {kind.lower(): self.calls[kind](reader)}, type=kind)

    def state(self, reader: Principal) -> bytes:
        """A GetState: agents, tasks, frameworks and executors."""
        return self.writer.joined(f"{GETS}State", {name.lower(): self.calls[name](reader) for name in STATE_PARTS})

    def roles(self) -> bytes:
        """A GetRoles."""
        return self.writer.write(f"{GETS}Roles", roles_message(self._mirror.state))

    def agents(self) -> bytes:
        """A GetAgents."""
        agents = self._mirror.state.agents.values()
        recovered = (agent_info(agent.row) for agent in agents if agent.row.state == RECOVERING)
        parts = {
            "agents": (self._agent(agent) for agent in agents if is_listed(agent.row)),
            "recovered_agents": (self.writer.write("AgentInfo", info) for info in recovered),
        }
        return self.writer.joined(f"{GETS}Agents", parts)

    def _agent(self, agent: MirroredAgent) -> bytes:
        made = agent.made.get(self.writer.media_type)
        if made is None:
            made = self.writer.write(f"{GETS}Agents.Agent", agent_message(agent))
            agent.made[self.writer.media_type] = made
        return made

    def tasks(self) -> bytes:
        """A GetTasks."""
        state = self._mirror.state
        self._tasks.keep(state.tasks)
        frameworks = state.frameworks.values()
        parts = {
            "tasks": self._written(row for framework in frameworks for row in framework.tasks.values()),
            "unreachable_tasks": self._written(row for one in frameworks for row in one.unreachable.values()),
            "completed_tasks": self._written(row for framework in frameworks for row in framework.ended.values()),
        }
        return self.writer.joined(f"{GETS}Tasks", parts)

    def _written(self, rows: Iterable[TaskRow]) -> Iterable[bytes]:
        return (self._tasks.text(row.number, row) for row in rows)

    def frameworks(self) -> bytes:
        """A GetFrameworks."""
        state = self._mirror.state

        def written(is_completed: bool) -> Iterable[bytes]:
            found = (one for one in state.frameworks.values() if bool(one.row.unregistered_us) == is_completed)
            return (
                self.writer.write(f"{GETS}Frameworks.Framework", framework_message(one, state.agents)) for one in found
            )

        return self.writer.joined(
            f"{GETS}Frameworks", {"frameworks": written(False), "completed_frameworks": written(True)}
        )

    def executors(self, reader: Principal) -> bytes:
        """A GetExecutors."""
        rows = (row for one in self._mirror.state.frameworks.values() for row in executors_for(one, reader))
        written = (self.writer.write(f"{GETS}Executors.Executor", executor_message(row)) for row in rows)
        return self.writer.joined(f"{GETS}Executors", {"executors": written})


def roles_of(state: MirroredState) -> dict[Role, list[str]]:
    """Return the framework ids of each role that has a framework, weight, quota or reservation, sorted by role."""
    found: dict[Role, list[str]] = {role: [] for role in (*state.weights, *state.quotas)}
    for agent in state.agents.values():
        found |= {Role(one.role): [] for one in agent.row.total if one.role not in ("*", *found)}
    for framework in state.frameworks.values():
        if not framework.row.unregistered_us:
            for role in framework.row.info.roles:
                found.setdefault(role, []).append(framework.row.framework_id)
    return dict(sorted(found.items()))


def held_by_role(state: MirroredState) -> dict[Role, tuple[Resources, Resources]]:
    """Return the allocated and the offered resources of each role."""
    held: dict[Role, tuple[list[Resources], list[Resources]]] = {}
    for framework in state.frameworks.values():
        for place, resources in enumerate((framework.allocated(), framework.offered())):
            for role, own in resources.items():
                held.setdefault(role, ([], []))[place].append(own)
    return {role: (total(allocated), total(offered)) for role, (allocated, offered) in held.items()}


def roles_message(state: MirroredState) -> Json:
    """A GetRoles."""
    held, found = held_by_role(state), []
    for role, frameworks in roles_of(state).items():
        message: Json = {"name": role, "weight": weight_of(state, role)}
        if frameworks:
            message["frameworks"] = [{"value": framework_id} for framework_id in frameworks]
        if role in held:
            message["resources"] = plain(total(held[role]))
        found.append(message)
    return {"roles": found} if found else {}


def weight_of(state: MirroredState, role: Role) -> float:
    return state.weights.get(role, MILLI) / MILLI


def weights_message(state: MirroredState) -> Json:
    """A GetWeights."""
    found = [{"role": role, "weight": milli / MILLI} for role, milli in state.weights.items()]
    return {"weight_infos": found} if found else {}
