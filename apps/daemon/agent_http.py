"""The ports and the actor of an agent with `--http on`. An agent without it does not import this module."""

from collections.abc import Mapping
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from mesos_actor.actors.agent import Agent
from mesos_actor.actors.settings import AgentSettings
from mesos_actor.apps.daemon.listener import LOOPBACK
from mesos_actor.apps.daemon.process_metrics import of_agent
from mesos_actor.apps.daemon.start_config import StartConfig
from mesos_actor.features.agent_extensions import AGENT_EXTENSIONS
from mesos_actor.features.gateway.shell.agent_server import AgentServer, ExecutorCredentials, KeysOf, executor_token
from mesos_actor.features.gateway.shell.credentials import Credentials
from mesos_actor.features.gateway.shell.fair_queue import FairQueue
from mesos_actor.features.gateway.shell.host import HostLoadPort
from mesos_actor.features.gateway.shell.socket_holders import SocketHolders
from mesos_actor.features.gateway.shell.tls import Tls
from mesos_actor.features.mesos_api.http_agent import AgentApis
from mesos_actor.features.mesos_api.shell.libprocess_port import LibprocessPort
from mesos_actor.isolation.launcher.wire import LOCK_NAME
from mesos_actor.isolation.network.isolator import routed_address
from mesos_actor.isolation.sandbox_browser import SandboxBrowser
from mesos_actor.protocol import environment
from mesos_actor.protocol.errors import ConfigError
from mesos_actor.protocol.ids import ContainerId, Node
from mesos_actor.protocol.known_masters import KnownMasters
from mesos_actor.protocol.messages.access import HttpSecret
from mesos_actor.runtime.loop import Runtime
from mesos_actor.transport.routing.routes import split
from mesos_actor.transport.security import Keys

DEFAULT_PORT = 5051
"""The default port of an agent's HTTP API."""


def http_port_of(config: StartConfig) -> int:
    """Return the port of the agent's HTTP API; 0: any free one. Raises ConfigError if it is also the agent's port."""
    port = config.agent_http_port
    if port is None:
        port = 0 if config.port == 0 else DEFAULT_PORT
    if port and port == config.port:
        raise ConfigError(f"port: {port} is also the agent's HTTP port; change --port or --agent-http-port")
    return port


class AgentHttp:
    """The builder that adds the ports of an agent's HTTP API to `runtime`. `listen` is the agent's ZeroMQ endpoint,
    whose host the server listens on too.
    """

    def __init__(
        self,
        runtime: Runtime,
        config: StartConfig,
        work_dir: Path,
        keys: Keys | None,
        listen: str,
        executor_keys: KeysOf,
    ) -> None:
        #: `host:port` at which clients reach the server; empty until the agent has started.
        self.endpoint = ""
        self._work_dir = work_dir
        self._keys = keys
        self._agent: Agent | None = None
        port = http_port_of(config)
        others = Credentials(
            None if keys is None else keys.authorized,
            config.http_trust,
            (config.hostname, config.advertise),
            self._http_secrets,
        )
        if keys is None:
            self._server = AgentServer(LOOPBACK, port, others, queue=FairQueue())
        else:
            host = split(listen)[0].strip("[]")
            holders = SocketHolders(self._executors, partial(routed_address, work_dir))
            tls = None
            if config.http_tls != "off" and keys.directory is not None:

                def report(error: ConfigError) -> None:
                    runtime.log.event("warning", "certificate_unusable", {"text": f"{error}; the previous one stays"})

                tls = Tls(keys.directory, required=config.http_tls == "on", report_bad=report)
            credentials = ExecutorCredentials(executor_keys, holders, others)
            self._server = AgentServer(host, port, credentials, holders, tls, FairQueue())
        runtime.add_port("http", self._server)
        runtime.add_port("host", HostLoadPort(lambda: of_agent(runtime, work_dir / "launcher" / LOCK_NAME)))
        runtime.add_port("libprocess", LibprocessPort(AgentServer.actor))
        runtime.add_port("files", SandboxBrowser(work_dir))

    def agent(self, settings: AgentSettings, node: Node, masters: KnownMasters | None) -> Agent:
        """Return a new incarnation of the agent, whose process is `node`."""
        self.endpoint = f"{LOOPBACK if self._keys is None else split(node)[0]}:{self._server.port}"
        self._server.disconnect_clients()
        self._agent = Agent(
            replace(settings, http_endpoint=self.endpoint),
            (*AGENT_EXTENSIONS, partial(AgentApis, str(self._work_dir))),
            masters,
        )
        return self._agent

    def executor_environment(self, keys: Keys, container_id: ContainerId) -> dict[str, str]:
        """Return the variable with the token of the executor that has these keys."""
        return {environment.EXECUTOR_TOKEN: executor_token(keys, container_id)}

    def _http_secrets(self) -> tuple[HttpSecret, ...]:
        return () if self._agent is None else self._agent.keys.http_secrets

    def _executors(self) -> Mapping[ContainerId, int]:
        return {} if self._agent is None else self._agent.workload.executor_pids()
