"""The leader's authorizer: guards and audits requests, stores the access table, and sends it to the agents."""

from typing import get_args

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.composition import after_commit, recovers
from mesos_actor.actors.master_parts.access.auditor import Auditor
from mesos_actor.actors.master_parts.access.first_table import switch_off_error
from mesos_actor.actors.master_parts.state.registry_client import Operation, RegistryClient, request_of
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.protocol import instructions
from mesos_actor.protocol.access import DEFAULT_ROLE, names_no_role
from mesos_actor.protocol.audit import MAX_ITEMS, request_text, teams_text
from mesos_actor.protocol.ids import Address, FrameworkId, Principal, Role, node_of
from mesos_actor.protocol.job_keys import acting_in, split_limited
from mesos_actor.protocol.messages.access import ApplyTeams, ChangeAccess, PutSecret
from mesos_actor.protocol.messages.agents import RegisterAgent, RegistrationPart
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import Instruct, KillByOperator, OnBehalf, ResolveImage
from mesos_actor.protocol.messages.containers import ListFiles, ReadFile
from mesos_actor.protocol.messages.jobs import PollJobs, ReportWait, SubmitJob
from mesos_actor.protocol.messages.page import AskOnBehalf
from mesos_actor.protocol.messages.registry import AccessRecord, Committed, SetAccess
from mesos_actor.protocol.messages.results import SendWorkdir
from mesos_actor.protocol.messages.scheduler import Subscribe, Teardown
from mesos_actor.protocol.ownership import AGENT_PRINCIPAL, TRUSTED, may_act_for
from mesos_actor.protocol.senders import Sender

MAX_PUSHED_BYTES = 16 << 20
"""The most bytes that the leader sends at once to push a changed access table. The agents beyond that size get the
table with their next launch or after their next ping.
"""
MAX_PARSED_BYTES = 64 << 10
"""The size of the largest instruction that is parsed to find its verb."""
MAX_NAME_CHARS = 64
"""The most characters of a job's name in an audit line."""
CONTROL_VERBS = tuple(kind.verb() for kind in get_args(instructions.Control))
"""The verbs of the instructions that only show, start or stop what a job's owner has specified."""
LEAVER_VERBS = (instructions.Show.verb(), instructions.Remove.verb())
"""The instructions still allowed to the owner of a service or cron job who has lost the job's role."""


class _Verb(msgspec.Struct):
    """The fields of the built-in schedulers' instructions that the audit log may show."""

    do: str
    task: str = ""
    instances: int | None = None


def is_read(instruction: Instruct) -> bool:
    """Whether the instruction only asks a built-in scheduler for its state."""
    verb = _parsed(instruction)
    return verb is not None and verb.do == instructions.Show.verb()


def is_open_to_leaver(instruction: Instruct) -> bool:
    """Whether the instruction only shows or ends a job."""
    verb = _parsed(instruction)
    return verb is not None and verb.do in LEAVER_VERBS


def is_control(instruction: Instruct) -> bool:
    """Whether the instruction has one of CONTROL_VERBS. Any other may run the sender's command as the owner."""
    verb = _parsed(instruction)
    return verb is not None and verb.do in CONTROL_VERBS


class Authorizer(TermPart):
    """The leader's part that authorizes every request against the access table. Keeps `cluster.access` equal to the
    registry's table. `operator` and `owner` are the guards of all requests.
    """

    def __init__(self, tables: TermTables, registry: RegistryClient, auditor: Auditor) -> None:
        super().__init__(tables)
        self.access = tables.cluster.access
        self.registry = registry
        self.auditor = auditor
        self._client = ""
        """The address of the HTTP client whose request is being dispatched."""

    def client(self, ctx: Context, sender: Address, message: Message) -> Address | None:
        """Return the sender unless it has an agent's own key, which must not start tasks on all hosts."""
        if not ctx.principal.startswith(AGENT_PRINCIPAL):
            return sender
        self.replies.refuse(ctx, sender, message, "unauthorized", "An agent's key is only for an agent", fatal=True)
        return None

    def anybody(self, ctx: Context, sender: Address, message: Message) -> Address | None:
        """The guard of `Sender.ANYBODY`. Among teams, it audits the submission of a framework or a job."""
        if self.access.enforced and isinstance(message, Subscribe | SubmitJob):
            self._audit_submission(ctx, sender, message)
        return self.client(ctx, sender, message)

    def _audit_submission(self, ctx: Context, sender: Address, message: Subscribe | SubmitJob) -> None:
        if isinstance(message, Subscribe) and message.framework_id:
            return
        info = message.info
        own = ctx.principal
        kind = f" kind={message.kind}" if isinstance(message, SubmitJob) else ""
        user = f" user={info.user[:MAX_NAME_CHARS]}" if info.user else ""
        roles = ",".join(info.roles[:MAX_ITEMS])[: 2 * MAX_NAME_CHARS]
        text = f"{type(message).__name__}{kind} name={info.name[:MAX_NAME_CHARS]} roles={roles}{user}"
        is_relayed = own in TRUSTED and isinstance(message, Subscribe) and 0 < len(info.principal) <= MAX_NAME_CHARS
        ctx.principal = info.principal if is_relayed else own  # a gateway subscribes for its client
        try:
            self.auditor.begin(ctx, sender, message, text, self._source(ctx, sender), urgent=False)
        finally:
            ctx.principal = own

    def host(self, ctx: Context, sender: Address, message: RegisterAgent | RegistrationPart) -> Address | None:
        """The guard of `Sender.HOST`. The transport has checked that an agent's key is for the sender's host."""
        named = message.info.address if isinstance(message, RegisterAgent) else sender
        if ctx.principal.startswith(AGENT_PRINCIPAL) and sender == named == f"{node_of(sender)}/agent":
            return sender
        return self.replies.key_holder(ctx, sender, message)

    def operator(self, ctx: Context, sender: Address, message: Message) -> Address | None:
        """The guard of `Sender.OPERATOR`: return the sender if it has the request's right; otherwise send a refusal."""
        problem = self.access.request_error(ctx.principal, type(message).__name__)
        self._audit(ctx, sender, message, urgent=problem is None)
        if problem is None:
            return sender
        ctx.warn("unauthorized", sender=sender, principal=ctx.principal, about=type(message).__name__)
        self.replies.refuse(ctx, sender, message, "unauthorized", problem, fatal=True)
        return None

    def owner(self, ctx: Context, sender: Address, message: Message) -> Address | None:
        """The guard of `Sender.OWNER`: audit the request, and leave the decision to its handler. Reads are not audited,
        and neither is a framework's own end.
        """
        framework = self.cluster.framework_at.get(sender) if isinstance(message, Teardown) else None
        if framework is not None and isinstance(message, Teardown) and framework.framework_id == message.framework_id:
            if may_act_for(framework.info.principal, ctx.principal):
                return sender
        elif isinstance(message, Instruct) and (is_read(message) or self._polls_own_job(ctx, message)):
            return self.client(ctx, sender, message)
        self._audit(ctx, sender, message, urgent=self.access.has(ctx.principal, "kill"))
        return self.client(ctx, sender, message)

    def _polls_own_job(self, ctx: Context, message: Instruct) -> bool:
        """Whether this is the question that a job's owner repeats every few seconds, such as where its actors are."""
        framework = self.cluster.frameworks.get(message.framework_id)
        if framework is None or framework.job is None or framework.info.principal != ctx.principal:
            return False

        polled = framework.job.properties.polled_instruction
        if not polled or not message.data.startswith(b'{"do":"%b"' % polled.encode()):
            return False
        verb = _parsed(message)
        return verb is not None and verb.do == polled

    def _audit(self, ctx: Context, sender: Address, message: Message, urgent: bool) -> None:
        self.auditor.begin(ctx, sender, message, self._text(ctx, message), self._source(ctx, sender), urgent)

    def _source(self, ctx: Context, sender: Address) -> str:
        return self._client or ctx.origin_of(node_of(sender)) or node_of(sender)

    def _text(self, ctx: Context, request: Message) -> str:
        """Describe a request; for a built-in scheduler's instruction, such as `Scale job=web instances=3 ...`."""
        # The sender can read its own lines, and the difference would show it the table.
        if isinstance(request, ApplyTeams) and self.access.has(ctx.principal, "all"):
            return teams_text(request, self.access.table)
        if (
            not isinstance(request, Instruct)
            or (verb := _parsed(request)) is None
            or verb.do not in (*CONTROL_VERBS, "apply", "claim", "spawn", "stop", "locate")
        ):
            return request_text(request)
        job = self.cluster.frameworks.get(request.framework_id)
        # The sender can read its own lines, so they must not tell it the names of other teams' jobs.
        name = job.info.name if job is not None and self.access.may_see(ctx.principal, job.info) else ""
        # Lines are truncated, and the sender's long texts must not push out the other fields.
        fields = {
            "job": name[:MAX_NAME_CHARS],
            "instances": verb.instances,
            "framework_id": request.framework_id,
            "task": verb.task,
        }
        shown = (f"{field}={value}" for field, value in fields.items() if value not in ("", None))
        return " ".join((verb.do.capitalize(), *shown))

    @handles(OnBehalf, sender=Sender.KEY_HOLDER)
    def on_behalf(self, ctx: Context, sender: Address, message: OnBehalf) -> None:
        """Handle the request as if the gateway's client had sent it."""
        self._client = f"{message.client} (HTTP)"
        try:
            self._dispatch_as(ctx, sender, message.order, message.principal)
        finally:
            self._client = ""

    @handles(AskOnBehalf, sender=Sender.KEY_HOLDER)
    def on_ask_on_behalf(self, ctx: Context, sender: Address, message: AskOnBehalf) -> None:
        self._dispatch_as(ctx, sender, message.question, message.principal)

    def _dispatch_as(self, ctx: Context, sender: Address, message: Message, principal: Principal) -> None:
        own = ctx.principal
        ctx.principal = principal
        try:
            self.composition.on_message(ctx, sender, message)
        finally:
            ctx.principal = own

    def dispatch_as_owner(self, ctx: Context, sender: Address, message: Message) -> None:
        """Handle a message from a shared scheduler process as if the owner of the sender's job had sent it."""
        owner = self.cluster.scheduler_owners.get((ctx.principal, sender))
        if owner is not None:
            self._dispatch_as(ctx, sender, message, owner)
        elif isinstance(message, PollJobs):
            self.composition.on_message(ctx, sender, message)
        elif not isinstance(message, ReportWait):  # a repetition, from a scheduler that has been stopped since
            self.replies.refuse(ctx, sender, message, "failed-over", "No job is assigned to this scheduler", fatal=True)

    def dispatch_limited(self, ctx: Context, sender: Address, message: Message) -> None:
        """Handle a message of a job's credential as its owner's, if the message stays within the job's role. Any other
        message keeps the limited principal, which the handlers refuse, or show only what is in that role."""
        owner, role = split_limited(ctx.principal)
        assert role is not None
        if not self.access.is_limited(owner, role):
            self._dispatch_as(ctx, sender, message, owner)
            return

        if role:
            message = _with_default_role(message, Role(role))
        roles = list(_named_roles(message))
        # The owner's `*` would become the owner's default role, which may be another team's.
        may_use = DEFAULT_ROLE not in roles or self.access.may_use_role(owner, DEFAULT_ROLE)

        # A kill by a task's name, and a read of saved files, find their job later, and ask `Access` then.
        if not isinstance(message, KillByOperator | ReadFile | ListFiles):
            framework_id = getattr(message, "framework_id", FrameworkId(""))
            framework = self.cluster.frameworks.get(framework_id) or self.cluster.removed.get(framework_id)
            if framework is not None:
                roles += framework.info.roles or ("",)

        principal = acting_in(ctx.principal, roles) if may_use else ctx.principal
        self._dispatch_as(ctx, sender, message, principal)

    @handles(ChangeAccess, sender=Sender.OPERATOR)
    def on_change_access(self, ctx: Context, sender: Address, message: ChangeAccess) -> None:
        if not message.enforced and (problem := switch_off_error(self.cluster, ctx.now_us)):
            self.replies.refuse(ctx, sender, message, "invalid", problem)
            return

        # Without the id, a delayed duplicate could give back a right that a later request has taken.
        request_id = f"{ctx.principal} access {message.operation_id}" if message.operation_id else ""
        command = SetAccess(message.rules, message.removed, message.enforced)
        self.registry.propose(ctx, (command, request_id), command, request_of(ctx, sender, message), request_id)

    @after_commit(SetAccess)
    def access_set(self, ctx: Context, operation: Operation, committed: Committed) -> None:
        record = next(record for record in committed.records if isinstance(record, AccessRecord))
        self.change_table(ctx, record)
        self.registry.answer_done(ctx, operation)

    def change_table(self, ctx: Context, record: AccessRecord) -> None:
        """Apply a committed table, and send it to the agents."""
        self.use_table(ctx, record)
        self.composition.emit("access_changed", ctx)
        connected = [agent for agent in self.cluster.agents.values() if agent.connected]
        for agent in connected[: MAX_PUSHED_BYTES // len(msgspec.msgpack.encode(record))]:
            agent.send_access(ctx, self.term.number, self.access)

    @recovers(AccessRecord)
    def use_table(self, _ctx: Context, record: AccessRecord) -> None:
        self.access.load(record.table)
        self.scheduling.apply_access()
        self.cluster.changes.note(("master",))


def _with_default_role(message: Message, role: Role) -> Message:
    """Return the message with `role`, if it leaves its role to the master."""
    if isinstance(message, Subscribe | SubmitJob) and names_no_role(message.info):
        return replace(message, info=replace(message.info, roles=(role,)))
    if isinstance(message, PutSecret | ResolveImage | SendWorkdir) and message.role == DEFAULT_ROLE:
        return replace(message, role=role)
    return message


def _named_roles(message: Message) -> tuple[str, ...]:
    if isinstance(message, Subscribe | SubmitJob):
        return message.info.roles or (DEFAULT_ROLE,)
    return (message.role,) if isinstance(message, PutSecret | ResolveImage | SendWorkdir) else ()


def _parsed(instruction: Instruct) -> _Verb | None:
    try:
        return msgspec.json.decode(instruction.data, type=_Verb) if len(instruction.data) <= MAX_PARSED_BYTES else None
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return None
