"""Apache Mesos' HTTP APIs of an agent: the executor API, the operator API and the older endpoints.

The APIs are parts of the agent's own actor, so they read its tables directly and need no copy of its state. Paths are
those of Mesos; the prefix `/slave(1)` and a trailing slash are optional.
"""

from functools import partial

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.agent import Agent
from mesos_actor.actors.composition import on_event
from mesos_actor.features.gateway.answers import CallError
from mesos_actor.features.gateway.routes import Route, dispatch
from mesos_actor.features.mesos_api.agent.endpoints import AgentEndpoints
from mesos_actor.features.mesos_api.agent.executor_api import ExecutorApi
from mesos_actor.features.mesos_api.agent.files import FileServer
from mesos_actor.features.mesos_api.agent.measurements import FAMILIES, Measurements
from mesos_actor.features.mesos_api.agent.native_executors import RECEIVED, NativeExecutors
from mesos_actor.features.mesos_api.agent.nested_containers import RECORDIO, NestedContainers
from mesos_actor.features.mesos_api.agent.operator_api import AgentOperatorApi
from mesos_actor.features.mesos_api.agent.view import AgentView
from mesos_actor.features.mesos_api.master.process_endpoints import ProcessEndpoints
from mesos_actor.protocol.ids import Address
from mesos_actor.protocol.messages.http import HttpDrained, HttpGone, HttpRequest
from mesos_actor.protocol.ownership import EXECUTOR_PRINCIPAL
from mesos_actor.protocol.senders import Sender

READONLY = "mesos-agent-readonly"
"""Mesos' HTTP authentication realm for the agent's endpoints that only read."""
READWRITE = "mesos-agent-readwrite"
"""Mesos' HTTP authentication realm for the agent's endpoints that can change something."""


class AgentApis:
    """The agent's extension that serves Mesos' HTTP APIs; it comes after `Accountant`. The process needs the ports
    `http`, `host`, `files` and `libprocess`. `work_dir` holds the sandboxes.
    """

    def __init__(self, work_dir: str, agent: Agent) -> None:
        self._view = view = AgentView(agent, work_dir)
        self._executor_api = ExecutorApi(view, agent.executors)
        self._native = NativeExecutors(view, agent.executors, self._executor_api)
        self._files = files = FileServer(view)
        self._nested = NestedContainers(agent.sessions)
        measurements = Measurements(view, agent)
        endpoints = AgentEndpoints(view, measurements)
        self._process = process = ProcessEndpoints(view.flags, measurements.metrics, "slave", FAMILIES)
        operator_api = AgentOperatorApi(view, process, files, measurements, self._nested)
        for_clients = {
            **process.routes(READONLY, READWRITE),
            "/containers": Route(endpoints.containers, READONLY, reads_body=False),
            "/monitor/statistics": Route(partial(endpoints.containers, with_status=False), READONLY, reads_body=False),
            "/mesos.internal.FrameworkToExecutorMessage": Route(self._executor_api.on_driver_message, READWRITE),
        }
        self.routes = {path: _closed_to_executors(route) for path, route in for_clients.items()}
        # These show an executor only what is its own.
        self.routes["/api/v1/executor"] = Route(self._executor_api.on_request, realm="")
        for kind in RECEIVED:
            self.routes[f"/mesos.internal.{kind}Message"] = Route(partial(self._native.on_request, kind), READWRITE)
        self.routes["/api/v1"] = Route(operator_api.on_request, READWRITE)
        self.routes["/state"] = Route(endpoints.state, READONLY)
        for do in (files.browse, files.read, files.download, files.debug):
            self.routes[f"/files/{do.__name__}"] = Route(do, READONLY, of_master=False, reads_body=False)
        self._streamed_routes = {path: route._replace(do=_refuse_stream) for path, route in self.routes.items()}
        self._streamed_routes["/api/v1"] = self.routes["/api/v1"]
        agent.extensions.add(self._executor_api, files, measurements, self._native, self._nested)

    @on_event("agent_started")
    def on_start(self, ctx: Context) -> None:
        self._view.started_us = ctx.now_us
        ctx.log("http", address=self._view.settings.http_endpoint)
        self._native.recover(ctx)

    @handles(HttpRequest, sender=Sender.PORT)
    def on_http_request(self, ctx: Context, _sender: Address, request: HttpRequest) -> None:
        self._process.verbosity.note(ctx, request)
        # A request whose body is streamed has not waited for its principal's turn.
        dispatch(ctx, self._streamed_routes if request.more else self.routes, request, "/slave(1)")

    @handles(HttpDrained, sender=Sender.PORT)
    def on_http_drained(self, ctx: Context, _sender: Address, message: HttpDrained) -> None:
        for part in (self._executor_api, self._files, self._nested):
            part.on_drained(ctx, message.exchange)

    @handles(HttpGone, sender=Sender.PORT)
    def on_http_gone(self, ctx: Context, _sender: Address, message: HttpGone) -> None:
        self._executor_api.on_gone(ctx, message.exchange)
        self._nested.on_gone(ctx, message.exchange)
        self._files.on_gone(message.exchange)


PARTS = (AgentApis, ExecutorApi, FileServer, Measurements, NestedContainers, NativeExecutors)
"""The parts of the agent's HTTP APIs that have message handlers."""


def _refuse_stream(_ctx: Context, request: HttpRequest) -> None:
    raise CallError(415, f"{request.path} takes no streamed body; send another Content-Type than {RECORDIO}")


def _closed_to_executors(route: Route) -> Route:
    def do(ctx: Context, request: HttpRequest) -> None:
        if request.principal.startswith(EXECUTOR_PRINCIPAL):
            raise CallError(403)
        route.do(ctx, request)

    return route._replace(do=do) if route.realm else route
