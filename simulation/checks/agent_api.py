"""Invariants of the agent's HTTP executor API and of exec sessions."""

from mesos_actor.features.mesos_api.encoding.codec import READERS
from mesos_actor.protocol.ids import Address, Principal, node_of
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.exec_sessions import OpenAttachment, OpenForward, SendSignal, SpawnExec
from mesos_actor.protocol.messages.http import HttpRequest, HttpResponse
from mesos_actor.protocol.ownership import TRUSTED
from mesos_actor.simulation.checks.access import KnowsTheRules
from mesos_actor.simulation.checks.base import ClusterInvariant
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.simulation.world.trace import Event


class ExecutorsSpeakForThemselves(ClusterInvariant):
    """Invariant: an agent accepts a call of the executor API only from the container of the executor that the call
    names.
    """

    name = "executors-speak-for-themselves"
    looks_at = (HttpRequest, HttpResponse)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._requests: dict[tuple[str, int], HttpRequest] = {}

    def look(self, event: Event) -> None:
        message = event.message
        agent = self.agent_on(event.host)
        if agent is None or node_of(Address(event.sender)):
            return
        if isinstance(message, HttpRequest):
            self._requests[event.host, message.exchange] = message
        elif isinstance(message, HttpResponse):
            request = self._requests.pop((event.host, message.exchange))
            if "/api/v1/executor" in request.path and message.status < 300 and request.principal != "anonymous":
                call = READERS[request.headers["content-type"]]("executor.Call", request.body)
                named = (call["framework_id"]["value"], call["executor_id"]["value"])
                if agent.executor_principals.get(request.principal) != named:
                    self.fail(f"{event.host} accepted {call['type']} for executor {named} from {request.principal!r}")


class ExecStaysWithinTask(KnowsTheRules):
    """Invariant: sessions and signals are only for a container's owner, its executor or an operator, with the task's
    user and limits.
    """

    name = "exec-stays-within-task"
    looks_at = (*KnowsTheRules.looks_at, SpawnExec, OpenAttachment, OpenForward, SendSignal)

    def look(self, event: Event) -> None:
        super().look(event)
        spawn = event.message
        agent = self.agent_on(event.host)
        if not isinstance(spawn, SpawnExec | OpenAttachment | OpenForward | SendSignal):
            return
        if agent is None or event.sender != "/agent" or not agent.up:
            return
        container = agent.survivors.containers.get(spawn.launch.container_id)
        framework = agent.actor.workload.frameworks.get(spawn.launch.framework_id)
        if container is None or framework is None:
            return
        if isinstance(spawn, SendSignal):
            principal = agent.actor.sessions.signals[spawn.operation_id][0]
        else:
            principal = agent.actor.sessions.find(Principal("local"), spawn.session).principal
        allowed = {*TRUSTED, framework.info.principal, f"executor:{spawn.launch.container_id}"}
        if principal not in allowed and not self.has(principal, "exec"):
            self.fail(f"{principal!r} acts in a task of {framework.info.principal!r}")
        task = container.launch.command
        session = spawn.launch.command
        if (session.user, session.rlimits, session.container) != (task.user, task.rlimits, task.container):
            self.fail(f"a session runs as {session}, and its task as {task}")


class VolumesAreGranted(ClusterInvariant):
    """Invariant: a container gets a named Docker volume only if its agent grants the volume to the framework's
    principal.
    """

    name = "volumes-are-granted"
    looks_at = (LaunchContainer,)

    def look(self, event: Event) -> None:
        launch = event.message
        if not isinstance(launch, LaunchContainer) or launch.command.container is None or event.sender != "/agent":
            return
        agent = self.agent_on(event.host)
        if agent is None or not agent.up or launch.framework_id not in agent.actor.workload.frameworks:
            return
        principal = agent.actor.workload.frameworks[launch.framework_id].info.principal
        for volume in launch.command.container.volumes:
            if volume.name and f"{principal}={volume.name}" not in agent.actor.settings.docker_volumes:
                self.fail(f"{event.host} mounts the volume {volume.name!r} for {principal!r}")
