"""Holds a task's launch until its init steps have finished, no stopping task writes to a volume that it borrows, the
services that it names are known, and its templates are rendered; checkpoints.py may hold it further. Then keeps the
files of its templates up to date, and reports when the task must be replaced.

A held launch is only in memory: a restarted agent drops the task like any other that has not started. The task is
persisted again with its variables replaced, and with the digests and endpoints that it was given. So exec sessions and
checks see the same values, and a restarted agent notices exactly the changes that it has missed. The leader keeps
those endpoints' ports from other jobs for as long as this agent reports them (master_parts/given_ports.py).
"""

from collections.abc import Iterator, Sequence
from functools import partial
from typing import Any

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.agent_parts.checkpoints import Checkpoints
from mesos_actor.actors.agent_parts.exec_sessions import ExecSessions
from mesos_actor.actors.agent_parts.registration import Registration
from mesos_actor.actors.agent_parts.status_updates import StatusUpdates
from mesos_actor.actors.agent_parts.workload import TaskRun, Workload
from mesos_actor.actors.composition import timer
from mesos_actor.actors.endpoint_list import Endpoint, EndpointList, addresses_in
from mesos_actor.protocol import variables
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Address, ContainerId, FrameworkId, TaskId, host_of, local
from mesos_actor.protocol.messages.agents import AskEndpoints, AskKnownPorts, KnownPorts, ServiceEndpoints
from mesos_actor.protocol.messages.bounds import MAX_ID_CHARS, MAX_MANY
from mesos_actor.protocol.messages.containers import (
    ContainerFailed,
    LaunchContainer,
    RenderTemplates,
    TemplatesRendered,
)
from mesos_actor.protocol.messages.exec_sessions import ExecResult
from mesos_actor.protocol.messages.scheduler import EditTaskTemplates, TemplatesEdited
from mesos_actor.protocol.messages.values import Command, Task, Uri, VolumeMount
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.suggestions import command
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.protocol.validation.mounts import mounts_of
from mesos_actor.protocol.validation.rules import command_error

TEMPLATES = local("templates")
"""The address of the port that renders templates."""
POLL_TIMER = "endpoints"
"""The timer that asks the leader for services' endpoints."""
POLL_US = SECOND_US // 2
"""The interval at which an agent polls a service's endpoints. Well below a service's shutdown delay, within which a
proxy must have dropped an instance.
"""
POLL_PER_ENDPOINT_US = 1_000
"""The poll interval for each endpoint in a list. A long list is asked for less often, which bounds an agent's share of
the leader's time.
"""
SLOW_POLL_US = 5 * SECOND_US
"""The interval at which endpoints are polled for tasks that can only be replaced, and after a failed rendering."""
WAIT_US = 30 * SECOND_US
"""How long a launch waits for a service. It then fails, which frees its resources and shows the reason."""
SETTLE_US = SECOND_US
"""The time that a program gets to install its signal handlers."""
REMIND_US = 30 * SECOND_US
"""The interval at which `Status.outdated` is repeated: a scheduler may be busy with an update, or be restarted."""


class _Entry(msgspec.Struct, eq=False):
    run: TaskRun
    #: None once it has been sent.
    launch: LaunchContainer | None
    #: The init steps that must still finish.
    after: set[TaskId]
    #: Service -> whether it needs a ready instance.
    services: dict[str, bool]
    #: When it began to wait for them.
    since_us: int
    #: The endpoints of the latest rendering.
    seen: dict[str, tuple[Endpoint, ...]] | None = None
    awaits_volume: bool = False
    is_rendering: bool = False
    has_old_file: bool = False
    #: A place that has been listed since that file was rendered.
    added_place: str = ""
    error: str = ""
    render_at_us: int = 0
    remind_at_us: int = 0
    #: The term and the time of the latest EditTemplates.
    last_edit: tuple[int, int] = (0, 0)

    @property
    def command(self) -> Command:
        assert self.run.task.command is not None
        return self.run.task.command


class Configuration:
    """The agent's part that holds launches until their services and templates are ready, and tracks the running tasks
    that name services.
    """

    def __init__(
        self,
        hostname: str,
        registration: Registration,
        reports: StatusUpdates,
        sessions: ExecSessions,
        workload: Workload,
        checkpoints: Checkpoints,
    ) -> None:
        self._checkpoints = checkpoints
        self._hostname = hostname
        self._registration = registration
        self._reports = reports
        self._sessions = sessions
        self._workload = workload
        self._entries: dict[ContainerId, _Entry] = {}
        #: (framework, service) -> its endpoints, and when they arrived.
        self._lists: dict[tuple[FrameworkId, str], tuple[EndpointList, int]] = {}
        self._is_polling = False
        #: The term and the round of the latest AskKnownPorts.
        self._answered_round = (0, 0)

    # -- before the launch ------------------------------------------------------------------------------------------

    def hold(self, ctx: Context, run: TaskRun, launch: LaunchContainer, group: Sequence[Task]) -> None:
        """Send `launch` when all is ready for it. `group` are the tasks that were requested with it."""
        steps = [member.task_id for member in group if member.init and member.group == run.task.group]
        after = set(steps[: steps.index(run.task.task_id)] if run.task.task_id in steps else steps)
        services = variables.services_in_templates(launch.command) | dict.fromkeys(_in_variables(run.task), True)
        self._entries[run.container_id] = entry = _Entry(run, launch, after, services, ctx.now_us)
        if len(services) > variables.MAX_SERVICES:
            self._fail(ctx, entry, f"The task names {len(services)} services; name at most {variables.MAX_SERVICES}")
        else:
            self._prepare(ctx, entry)

    def on_ended(self, ctx: Context, run: TaskRun, has_finished: bool) -> None:
        """Forget a task, and go on with the launches that wait for its volumes. If it is an init step that has
        finished, go on with its group."""
        self._entries.pop(run.container_id, None)
        if _written_volumes(run):
            for waiting in [entry for entry in self._entries.values() if entry.awaits_volume]:
                waiting.since_us = ctx.now_us
                self._prepare(ctx, waiting)
        if run.task.init and has_finished and (framework := self._workload.frameworks.get(run.framework_id)):
            for other in list(framework.groups.get(run.task.group, {}).values()):
                if (entry := self._entries.get(other.container_id)) is not None and entry.after:
                    entry.after.discard(run.task.task_id)
                    entry.since_us = ctx.now_us
                    self._prepare(ctx, entry)

    def _prepare(self, ctx: Context, entry: _Entry) -> None:
        if entry.after or entry.is_rendering or self._is_ending(entry.run):
            return
        entry.awaits_volume = self._has_stopping_writer(entry.run)
        if entry.awaits_volume:
            return
        if problem := next(filter(None, (self._lack(entry, name) for name in entry.services)), None):
            if ctx.now_us - entry.since_us >= WAIT_US:
                self._fail(ctx, entry, f"The task has waited {WAIT_US // SECOND_US} s for {problem}")
            elif not self._is_polling:
                self._poll_in(ctx, 0)
            return
        assert entry.launch is not None
        entry.seen = {name: self._lists[entry.run.framework_id, name][0].endpoints for name in entry.services}
        if entry.command.expands and (problem := self._expand(ctx, entry, entry.seen)):
            self._fail(ctx, entry, problem)
        elif entry.command.templates:
            self._render(ctx, entry, entry.seen)
        else:
            self._release(ctx, entry, ())

    def _has_stopping_writer(self, borrower: TaskRun) -> bool:
        """Whether another job's task is being stopped, and may still write to a volume that this task borrows. A copy
        or a restore after `service scale db 0` must find the files closed. The stop's grace period bounds the wait."""
        borrowed = {(mount.role, mount.volume_id) for mount in _mounts_of(borrower) if mount.borrowed}
        if not borrowed:
            return False
        others = (run for run in self._workload.runs() if run.framework_id != borrower.framework_id)
        stopping = (run for run in others if run.executor is None and not run.stream.terminal and self._is_ending(run))
        return any(borrowed & _written_volumes(run) for run in stopping)

    def _lack(self, entry: _Entry, name: str) -> str:
        known, since_us = self._lists.get((entry.run.framework_id, name), (None, 0))
        if known is None or since_us < entry.since_us:
            return f"the leader to tell where {name!r} is"
        if not known.exists:
            return f"the service {name!r}, which does not exist or is another team's; see: mesos-actor service list"
        if known.is_withheld:
            return f"every instance in {name!r} to get a host; see: {command('why', name.partition('.')[2])}"
        if entry.services[name] and not known.endpoints:
            return f"a ready instance of {name!r}; see: {command('why', name)}"
        return ""

    def _expand(self, ctx: Context, entry: _Entry, lists: dict[str, tuple[Endpoint, ...]]) -> str | None:
        """Replace the task's variables. Returns why that is impossible."""
        facts = self._facts(ctx, entry)
        chosen = {name: lists[name][facts["copy"] % len(lists[name])] for name in _in_variables(entry.run.task)}
        facts["service"] = {name: endpoint.facts() for name, endpoint in chosen.items()}
        try:
            entry.run.task = variables.with_texts(entry.run.task, partial(variables.expand, facts=facts))
        except InvalidInput as error:
            return str(error)
        _change(
            entry, expands=False, given_endpoints=tuple((name, endpoint.place) for name, endpoint in chosen.items())
        )
        return command_error(entry.command, "With its variables replaced, the task")

    def _release(self, ctx: Context, entry: _Entry, texts: Sequence[str]) -> None:
        launch = entry.launch
        entry.launch = None
        run = entry.run
        assert launch is not None
        pairs = list(zip(entry.command.templates, texts, strict=True))
        _change(entry, templates=tuple(template.with_digest_of(text) for template, text in pairs))
        run.save(ctx)
        files = (Uri(template.path.rpartition("/")[2], template.path, data=text.encode()) for template, text in pairs)
        uris = (*launch.command.uris, *files)
        command = replace(launch.command, argv=entry.command.argv, env=entry.command.env, uris=uris, templates=())
        self._checkpoints.launch(ctx, run, replace(launch, command=command))
        if not entry.services:
            del self._entries[run.container_id]

    def _fail(self, ctx: Context, entry: _Entry, text: str) -> None:
        """Fail a held task. It ends in a later turn, when the rest of its group is known and can end with it."""
        del self._entries[entry.run.container_id]
        ctx.send(local(ctx.name), ContainerFailed(entry.run.container_id, "sandbox", text))

    def _is_ending(self, run: TaskRun) -> bool:
        return run.kill_grace_ms is not None or self._workload.frameworks[run.framework_id].leaving

    # -- endpoints --------------------------------------------------------------------------------------------------

    def resume(self, ctx: Context, run: TaskRun) -> None:
        """Follow the services of a running task, if it is not known yet: the agent was restarted."""
        if run.container_id not in self._entries and (command := run.task.command) is not None:
            services = _followed_by(command)
            if services:
                self._entries[run.container_id] = _Entry(run, None, set(), services, ctx.now_us)
                self._poll_in(ctx, 0)

    def _poll_in(self, ctx: Context, delay_us: int) -> None:
        self._is_polling = True
        ctx.set_timer(POLL_TIMER, delay_us)

    @timer(POLL_TIMER)
    def on_poll(self, ctx: Context, _rest: str) -> None:
        """Ask for the lists that are due, and forget those that no task needs."""
        intervals_us: dict[tuple[FrameworkId, str], int] = {}
        for entry in self._entries.values():
            is_urgent = entry.launch is not None or not all(template.restarts for template in entry.command.templates)
            for key in ((entry.run.framework_id, name) for name in entry.services):
                intervals_us[key] = 0 if is_urgent else intervals_us.get(key, SLOW_POLL_US)
        self._lists = {key: known for key, known in self._lists.items() if key in intervals_us}
        for key, interval_us in intervals_us.items() if self._registration.connected else ():
            known, since_us = self._lists.get(key, (EndpointList(), 0))
            if ctx.now_us - since_us >= max(interval_us, POLL_PER_ENDPOINT_US * len(known.endpoints)):
                ctx.send(self._registration.master, AskEndpoints(*key))
        self._is_polling = False
        if intervals_us:
            self._poll_in(ctx, POLL_US)
        self._advance(ctx, list(self._entries.values()))

    @handles(ServiceEndpoints, sender=Sender.LEADER)
    def on_endpoints(self, ctx: Context, _sender: Address, message: ServiceEndpoints) -> None:
        if (message.term, message.round) < self._answered_round:
            return  # the leader has heard that these ports are unknown here, and may have given them away

        key = message.framework_id, message.service
        before = self._lists.get(key, (None, 0))[0]
        try:
            known = (before or EndpointList()).updated(msgspec.json.decode(message.rows, type=list[dict[str, Any]]))
        except (msgspec.DecodeError, KeyError, TypeError) as error:
            ctx.warn("bad_endpoints", service=message.service, text=repr(error))
            return
        if before is None and known.recovering_agents and not known.endpoints:
            return  # a new leader may not have heard of the instances yet
        self._lists[key] = known, ctx.now_us
        if known != before or any(entry.launch is not None for entry in self._entries.values()):
            self._advance(ctx, [entry for entry in self._entries.values() if entry.run.framework_id == key[0]])

    @handles(AskKnownPorts, sender=Sender.LEADER)
    def on_ask_known_ports(self, ctx: Context, sender: Address, message: AskKnownPorts) -> None:
        self._answered_round = max(self._answered_round, (message.term, message.round))
        known = {address for place in set(self._known_places()) for address in addresses_in(place)}
        addresses = tuple(address for address in message.addresses if address in known)
        ctx.send(sender, KnownPorts(message.term, message.round, message.owner, addresses))

    def _known_places(self) -> Iterator[str]:
        """Yield the endpoints that tasks have, or may still get without another answer of the leader."""
        for known, _ in self._lists.values():
            yield from (endpoint.place for endpoint in known.endpoints)

        for run in self._workload.runs():
            command = run.task.command
            if command is not None and not run.stream.terminal:
                yield from (place for _, place in command.given_endpoints)
                yield from command.rendered_endpoints

    def _advance(self, ctx: Context, entries: list[_Entry]) -> None:
        for entry in entries:
            (self._follow if entry.launch is None else self._prepare)(ctx, entry)

    def _follow(self, ctx: Context, entry: _Entry) -> None:
        run = entry.run
        lists = dict(entry.seen or {})
        if not run.pid or ctx.now_us < run.stream.running_since_us + SETTLE_US or run.stream.terminal:
            return
        for name, needs_an_instance in entry.services.items():
            known = self._lists.get((run.framework_id, name), (None, 0))[0]
            if known is not None and not known.is_withheld and (known.endpoints or not needs_an_instance):
                lists[name] = known.endpoints
        is_due = not entry.is_rendering and ctx.now_us >= entry.render_at_us and len(lists) == len(entry.services)
        if entry.command.templates and is_due and (lists != entry.seen or entry.error):
            added = set(_places_in(lists)).difference(entry.command.rendered_endpoints)
            entry.added_place = min(added, default=entry.added_place)
            entry.seen = lists
            self._render(ctx, entry, lists)

        if ctx.now_us >= entry.remind_at_us and self._may_report(run) and (why := self._why_outdated(entry, lists)):
            entry.remind_at_us = ctx.now_us + REMIND_US
            self._reports.send_outdated(ctx, run, why)

    def _why_outdated(self, entry: _Entry, lists: dict[str, tuple[Endpoint, ...]]) -> str:
        """Why the task must be replaced; empty if it need not. An instance that is down at its address has not
        moved."""
        framework_id = entry.run.framework_id
        known = {name: self._lists.get((framework_id, name), (EndpointList(), 0))[0] for name in lists}
        for name, place in entry.command.given_endpoints:
            if name in known and known[name].endpoints and known[name].has_lost(place):
                return f"{name} is no longer at {addresses_in(place)[0]}"

        if not entry.has_old_file or entry.is_rendering:
            return ""
        if entry.added_place:
            return f"its template has gained the address {addresses_in(entry.added_place)[0]}"

        unlisted = sorted(set(entry.command.rendered_endpoints).difference(_places_in(entry.seen or {})))
        for place in unlisted:
            if all(service.has_lost(place) for service in known.values()):
                return f"its template has lost the address {addresses_in(place)[0]}"
        return "" if unlisted else "its template has changed"

    def _may_report(self, run: TaskRun) -> bool:
        return run.stream.state is TaskState.RUNNING and not run.stream.pending and not self._is_ending(run)

    # -- templates --------------------------------------------------------------------------------------------------

    def _facts(self, ctx: Context, entry: _Entry) -> dict[str, Any]:
        return variables.facts_of(entry.command.env, host_of(Address(f"{ctx.node}/agent")), self._hostname)

    def _render(self, ctx: Context, entry: _Entry, lists: dict[str, tuple[Endpoint, ...]]) -> None:
        services = {name: [endpoint.facts() for endpoint in endpoints] for name, endpoints in lists.items()}
        facts = self._facts(ctx, entry) | {"service": services, "env": entry.command.env}
        owner = self._workload.frameworks[entry.run.framework_id].info.principal
        team = self._workload.access.team_in_role(owner, entry.run.role)
        launch = replace(self._sessions.launch_of(entry.run), principal=owner, team_name=team)
        entry.is_rendering = True
        earlier = entry.command.rendered_endpoints if entry.launch is None else ()
        _set_rendered(ctx, entry, [*earlier, *_places_in(lists)])
        ctx.send(TEMPLATES, RenderTemplates(launch, msgspec.json.encode(facts), entry.launch is None))

    @handles(TemplatesRendered, sender=Sender.PORT)
    def on_rendered(self, ctx: Context, _sender: Address, message: TemplatesRendered) -> None:
        entry = self._entries.get(message.container_id)
        if entry is None or not entry.is_rendering:
            return
        entry.is_rendering = False
        if entry.launch is None:
            self._on_rewritten(ctx, entry, message)
        elif message.error:
            self._fail(ctx, entry, message.error)
        elif not self._is_ending(entry.run):
            self._release(ctx, entry, message.texts)

    def _on_rewritten(self, ctx: Context, entry: _Entry, message: TemplatesRendered) -> None:
        run = entry.run
        before = entry.command.templates
        is_new = message.error != entry.error
        entry.error = message.error
        if message.error:
            entry.render_at_us = ctx.now_us + SLOW_POLL_US
            if is_new:
                self._complain(ctx, run, f"The task's files stay as they are: {message.error}")
            return
        rendered = [choice.with_digest_of(text) for choice, text in zip(before, message.texts, strict=True)]
        changed = [new for new in rendered if new not in before]
        entry.has_old_file = any(template.restarts for template in changed)
        if not entry.has_old_file:
            entry.added_place = ""
            _set_rendered(ctx, entry, _places_in(entry.seen or {}))
        if not all(template.restarts for template in changed):
            kept = (old if old.restarts else new for old, new in zip(before, rendered, strict=True))
            _change(entry, templates=tuple(kept))
            run.save(ctx)

        def on_signalled(ctx: Context, result: ExecResult) -> None:
            if result.error and run.container_id in self._entries:
                self._complain(ctx, run, f"The task could not be told of its new files: {result.error}")

        for number in sorted({template.signal for template in changed} - {0}):
            self._sessions.send_signal(ctx, run, number, on_signalled)
        self._follow(ctx, entry)

    @handles(EditTaskTemplates, sender=Sender.LEADER)
    def on_edit(self, ctx: Context, sender: Address, message: EditTaskTemplates) -> None:
        text = ""
        try:
            reason = "" if self._advance_edit(ctx, message) else "pending"
        except InvalidInput as error:
            reason = "failed"
            text = str(error)[:MAX_ID_CHARS]
        request = message.request
        ctx.send(sender, TemplatesEdited(request.operation_id, request.framework_id, request.task_id, reason, text))

    def _advance_edit(self, ctx: Context, message: EditTaskTemplates) -> bool:
        """Returns whether the task has its new files, or has ended. Raises InvalidInput if they cannot be made."""
        request = message.request
        run = self._workload.run(request.framework_id, request.task_id)
        if run is None or run.task.command is None or run.stream.terminal:
            return True

        entry = self._entries.setdefault(run.container_id, _Entry(run, None, set(), {}, ctx.now_us))
        if entry.launch is not None or entry.is_rendering or (message.term, request.sent_us) < entry.last_edit:
            return False
        entry.last_edit = (message.term, request.sent_us)
        self._set_texts(ctx, entry, dict(request.texts))
        if entry.error:
            raise InvalidInput(entry.error)

        # The next launch would fail for a lacking service, although the running task can do without.
        self._follow(ctx, entry)
        lack = next(filter(None, (self._lack(entry, name) for name in entry.services)), "")
        if lack and ctx.now_us - entry.since_us >= WAIT_US:
            raise InvalidInput(f"it has waited {WAIT_US // SECOND_US} s for {lack}")
        return not (lack or entry.seen is None or entry.is_rendering)

    def _set_texts(self, ctx: Context, entry: _Entry, texts: dict[str, str]) -> None:
        templates = tuple(replace(old, text=texts.get(old.path, old.text)) for old in entry.command.templates)
        if templates == entry.command.templates:
            return
        services = _followed_by(replace(entry.command, templates=templates))
        if len(services) > variables.MAX_SERVICES:
            raise InvalidInput(f"it names {len(services)} services; name at most {variables.MAX_SERVICES}")

        # Without a digest, the file is written even if a crash has kept the agent from noting its last change.
        _change(entry, templates=tuple(replace(new, sha256="") if new.path in texts else new for new in templates))
        entry.run.save(ctx)
        entry.services = services
        entry.seen = None
        entry.error = ""
        entry.since_us = entry.render_at_us = ctx.now_us
        self._poll_in(ctx, 0)

    def _complain(self, ctx: Context, run: TaskRun, text: str) -> None:
        ctx.warn("template_failed", task=run.task.task_id, framework=run.framework_id, text=text)
        if self._may_report(run):
            self._reports.send_state(ctx, run, TaskState.RUNNING, message=text)


def _followed_by(command: Command) -> dict[str, bool]:
    return variables.services_in_templates(command) | {name: True for name, _ in command.given_endpoints}


def _in_variables(task: Task) -> list[str]:
    texts = variables.texts_of(task) if task.command is not None and task.command.expands else ()
    return list(dict.fromkeys(name for text in texts for name in variables.services_in_variables(text)))


def _places_in(lists: dict[str, tuple[Endpoint, ...]]) -> list[str]:
    return [endpoint.place for endpoints in lists.values() for endpoint in endpoints]


def _set_rendered(ctx: Context, entry: _Entry, places: list[str]) -> None:
    rendered = tuple(dict.fromkeys(places))[:MAX_MANY]
    if rendered != entry.command.rendered_endpoints:
        _change(entry, rendered_endpoints=rendered)
        if entry.launch is None:  # a held launch is saved when it is released
            entry.run.save(ctx)


def _change(entry: _Entry, **fields: Any) -> None:
    entry.run.task = replace(entry.run.task, command=replace(entry.command, **fields))


def _mounts_of(run: TaskRun) -> Sequence[VolumeMount]:
    return () if run.task.command is None else mounts_of(run.task.command, run.task.resources)


def _written_volumes(run: TaskRun) -> set[tuple[str, str]]:
    return {(mount.role, mount.volume_id) for mount in _mounts_of(run) if not mount.read_only}
