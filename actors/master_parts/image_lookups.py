"""The leader's handling of container images: resolves a tag to its current digest, for a client that pins it in a job;
and pulls a service's next image.

An agent asks the image's registry, since the client may neither reach that nor know the login. Nothing is stored: the
client repeats its request until there is a result, so a new leader simply begins again.
"""

from collections.abc import Iterator
from itertools import islice
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.master_parts.scheduling import ResourceRequest
from mesos_actor.actors.master_parts.state.entries import AgentEntry, FrameworkEntry
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.protocol.access import AGENT_USER
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Address, AgentId, FrameworkId, OperationId, Principal, Role
from mesos_actor.protocol.messages.access import SecretValue
from mesos_actor.protocol.messages.agents import LookUpImage
from mesos_actor.protocol.messages.clients import ResolveImage
from mesos_actor.protocol.messages.containers import FetchState, ImageLookedUp, PullImage
from mesos_actor.protocol.messages.scheduler import OperationResult
from mesos_actor.protocol.messages.values import ContainerSpec, Demand
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.validation.container import container_error
from mesos_actor.protocol.validation.image_reference import is_digest, is_in_sandbox, is_movable, parse_image_reference
from mesos_actor.protocol.validation.mounts import MAX_DATA_PATHS

MAX_LOOKUPS = 1_000
"""The most image lookups and pulls that the leader tracks at a time."""
ANY_TASK = Resources.parse("cpus:0.001")
"""The resources of a minimal task, used to find the hosts that meet a lookup's constraints."""
MAX_HOSTS = 3
"""The most agents that are asked to resolve an image's tag, one after the other, until one has an answer."""
MAX_COMPARISONS = 20_000
"""The most comparisons of hosts with constraints for one request to resolve an image."""
ANSWER_US = 10 * SECOND_US
"""How long an agent has to resolve an image's tag, before the next agent is asked."""
MAX_ASKED = 4
"""The most image lookups of one team that an agent works on at a time. Others wait here, where ANSWER_US does not run
yet.
"""
REPEAT_PULL_US = 4 * SECOND_US
"""The interval at which the request to pull an image is repeated to its agent. Each repeat keeps the pull going, and is
answered with its progress.
"""
FORGET_US = 60 * SECOND_US
"""How long the leader remembers an image lookup after its start, or a pull after it was last polled."""


class _Lookup(msgspec.Struct):
    request: LookUpImage
    agents: list[AgentId]
    """The agents that have not failed to resolve the tag. The first was asked at `asked_us`, unless that is None."""
    began_us: int
    asked_us: int | None = None
    digest: str = ""
    data_paths: tuple[str, ...] = ()
    error: str = "no host that could run the image is connected"
    denial: str = ""
    """The error of a host that was denied the image. It counts only if no other host finds the tag: each agent may have
    logins of its own.
    """

    def give_up_agent(self, error: str) -> None:
        del self.agents[0]
        self.asked_us = None
        self.error = error


class _Pull(msgspec.Struct):
    request: LookUpImage
    agent_id: AgentId
    polled_us: int = 0
    repeat_at_us: int = 0
    answer: ImageLookedUp | None = None
    progress: str = ""
    has_advanced: bool = False
    """Whether the pull has made progress since the scheduler's last request."""


class _PullAnswer(NamedTuple):
    reason: str
    """As PullImage describes it; empty once the host has the image."""
    text: str = ""


class ImageLookups(TermPart):
    """The leader's part that has agents resolve image tags and pull images. It keeps each lookup until the client has
    fetched the result.
    """

    def __init__(self, tables: TermTables) -> None:
        super().__init__(tables)
        self._lookups: dict[tuple[Principal, OperationId], _Lookup] = {}
        self._pulls: dict[tuple[FrameworkId, AgentId, ContainerSpec, str], _Pull] = {}

    @handles(ResolveImage, sender=Sender.ANYBODY)
    def on_resolve(self, ctx: Context, sender: Address, message: ResolveImage) -> None:
        key = (ctx.principal, message.operation_id)
        if key not in self._lookups:
            if self._is_full(ctx):
                self.replies.refuse(ctx, sender, message, "full", "Too many images are being looked up; ask again")
                return
            try:
                self._lookups[key] = self._begin(ctx, message)
            except InvalidInput as error:
                self.replies.refuse(ctx, sender, message, "invalid", str(error))
                return

        lookup = self._lookups[key]
        if not lookup.digest:
            self._ask_next_agent(ctx, lookup)
        if lookup.digest or not lookup.agents:
            del self._lookups[key]

        if lookup.agents:
            paths = () if is_movable(lookup.request.container.image) else lookup.data_paths
            data = "\0".join((lookup.digest, *paths)).encode()
            ctx.send(sender, OperationResult(message.operation_id, ok=True, data=data))
        elif lookup.denial:
            ctx.send(sender, OperationResult(message.operation_id, ok=True, text=lookup.denial))
        else:
            ctx.send(sender, OperationResult(message.operation_id, ok=False, reason="invalid", text=lookup.error))

    def _is_full(self, ctx: Context) -> bool:
        self._lookups = {
            key: lookup for key, lookup in self._lookups.items() if ctx.now_us - lookup.began_us < FORGET_US
        }
        self._pulls = {key: pull for key, pull in self._pulls.items() if ctx.now_us - pull.polled_us < FORGET_US}
        askers = [principal for principal, _ in self._lookups]
        askers += (pull.request.principal for pull in self._pulls.values())
        return self.cluster.access.is_full_for(ctx.principal, len(askers), MAX_LOOKUPS, askers)

    def _begin(self, ctx: Context, message: ResolveImage) -> _Lookup:
        """Begin the lookup of an image's tag. Raises InvalidInput."""
        request = self._make_request(ctx.principal, message.role, message.container)
        if parse_image_reference(message.container.image).is_on_disk:
            raise InvalidInput("image: is in no registry")
        request = replace(request, known_digest=message.known_digest)
        return _Lookup(request, list(islice(self._suitable_agents(message), MAX_HOSTS)), ctx.now_us)

    def _make_request(self, principal: Principal, role: Role, container: ContainerSpec) -> LookUpImage:
        """Return the request for the agent that is to look up or pull an image. Raises InvalidInput unless the asker
        could launch this image in this role.
        """
        names = [container.pull_secret] if container.pull_secret else []
        secrets: dict[str, SecretValue] = {}
        problem = (
            container_error(container)
            or self.cluster.access.roles_error(principal, (role,))
            or self.cluster.secrets.owner_error(principal, role, names)
            or self.cluster.secrets.resolve(role, names, secrets)
        )
        if problem:
            raise InvalidInput(problem)

        lookup_id = f"lookup-{self.term.number}-{self.cluster.next_number()}"
        return LookUpImage(self.term.number, lookup_id, principal, role, container, tuple(secrets.values()))

    def _suitable_agents(self, message: ResolveImage) -> Iterator[AgentId]:
        """Return the agents that may be asked. Only a host that the task could run on gets the image
        registry's login.
        """
        request = ResourceRequest.of(Demand(message.role, ANY_TASK, 1, constraints=message.constraints))
        agents = (
            agent for agent in self.cluster.agents.values() if agent.image_types and agent.connected and agent.ready
        )
        matching = self.scheduling.state.matching
        matching.check(request.conditions)
        for agent in islice(
            matching.select(agents, request.conditions), MAX_COMPARISONS // (1 + len(message.constraints))
        ):
            if agent.fit_when_empty(request):
                yield agent.agent_id

    def _ask_next_agent(self, ctx: Context, lookup: _Lookup) -> None:
        if lookup.asked_us is not None and ctx.now_us - lookup.asked_us > ANSWER_US:
            lookup.give_up_agent(
                f"no host has had an answer from the image's registry within {ANSWER_US // SECOND_US} s"
            )

        while lookup.agents and lookup.asked_us is None:
            agent = self.cluster.agents.get(lookup.agents[0])
            if agent is None or not agent.connected:
                lookup.give_up_agent(lookup.error)
            elif self._count_asked(ctx, lookup) >= MAX_ASKED:
                lookup.began_us = ctx.now_us  # a lookup whose client still asks is not forgotten
                return
            else:
                agent.send_access(ctx, self.term.number, self.cluster.access)
                ctx.send(agent.address, lookup.request)
                lookup.asked_us = ctx.now_us

    def _count_asked(self, ctx: Context, lookup: _Lookup) -> int:
        """Count the open questions of the lookup's team to its next agent. One whose client has gone expires."""
        team_of = self.cluster.access.team_of
        return sum(
            other.agents[0] == lookup.agents[0]
            and team_of(other.request.principal) == team_of(lookup.request.principal)
            for other in self._lookups.values()
            if other.asked_us is not None and not other.digest and ctx.now_us - other.asked_us <= ANSWER_US
        )

    @handles(PullImage, sender=Sender.FRAMEWORK)
    def on_pull(self, ctx: Context, framework: FrameworkEntry, message: PullImage) -> None:
        try:
            reason, text = self._advance_pull(ctx, framework, message)
        except InvalidInput as error:
            reason = "failed"
            text = str(error)
        ctx.send(framework.address, OperationResult(message.operation_id, ok=not reason, reason=reason, text=text))

    def _advance_pull(self, ctx: Context, framework: FrameworkEntry, message: PullImage) -> _PullAnswer:
        """Begin or continue the pull of a service's next image. Raises InvalidInput if the host cannot get
        the image.
        """
        agent = self.cluster.agents.get(message.agent_id)
        if agent is None or not agent.connected:
            return _PullAnswer("pending")
        role = next((role for job, role in agent.used if job == framework.framework_id), None)
        if role is None or not message.container.image:
            raise InvalidInput("name an image, and a host that runs a task of the job")
        if not agent.image_types:
            return _PullAnswer("unsupported")

        key = (framework.framework_id, agent.agent_id, message.container, message.user)
        if key not in self._pulls:
            if self._is_full(ctx):
                return _PullAnswer("pending")
            self._pulls[key] = self._begin_pull(framework, role, message)

        pull = self._pulls[key]
        if pull.answer is not None:
            del self._pulls[key]
            if pull.answer.error:
                raise InvalidInput(f"on {agent.info.hostname}, {pull.answer.error}")
            return _PullAnswer("")

        pull.polled_us = ctx.now_us
        if ctx.now_us >= pull.repeat_at_us:
            pull.repeat_at_us = ctx.now_us + REPEAT_PULL_US
            agent.send_access(ctx, self.term.number, self.cluster.access)
            ctx.send(agent.address, pull.request)

        reason = "advancing" if pull.has_advanced else "pending"
        pull.has_advanced = False
        return _PullAnswer(reason, pull.progress)

    def _begin_pull(self, framework: FrameworkEntry, role: Role, message: PullImage) -> _Pull:
        """Begin the pull of an image on one host. Raises InvalidInput."""
        owner = framework.info.principal
        user = message.user or framework.info.user
        problem = self.cluster.access.user_error(owner, user or AGENT_USER, role)
        if problem:
            raise InvalidInput(problem)

        request = self._make_request(owner, role, message.container)
        if is_in_sandbox(message.container.image):
            raise InvalidInput("image: is in a sandbox, which only a task has")
        return _Pull(replace(request, pulls=True, user=user), message.agent_id)

    @handles(ImageLookedUp, sender=Sender.KNOWN_AGENT)
    def on_looked_up(self, _ctx: Context, agent: AgentEntry, message: ImageLookedUp) -> None:
        for pull in self._pulls.values():
            if (pull.request.lookup_id, pull.agent_id) != (message.lookup_id, agent.agent_id):
                continue
            if message.fetch:
                pull.progress = message.progress
                pull.has_advanced = message.fetch is FetchState.ADVANCING
            else:
                pull.answer = message

        lookup = next(
            (lookup for lookup in self._lookups.values() if lookup.request.lookup_id == message.lookup_id), None
        )
        if lookup is None or lookup.digest or lookup.agents[:1] != [agent.agent_id]:
            return

        if is_digest(message.digest):
            lookup.digest = message.digest
            lookup.data_paths = message.data_paths[:MAX_DATA_PATHS]
        else:
            lookup.give_up_agent(f"on {agent.info.hostname}, {message.error}")
            if message.is_denied:
                lookup.denial = lookup.error
