"""A deployment's side of optimistic locking: it changes a job only as long as nobody else has (jobs/deployed.py)."""

from mesos_actor.features.job_client.shell import jobs
from mesos_actor.features.job_client.shell.job_requests import JobEnded
from mesos_actor.features.jobs.deployed import source_labels
from mesos_actor.protocol import instructions
from mesos_actor.protocol.errors import InvalidInput, MesosActorError
from mesos_actor.runtime.connection import Connection, new_id
lazy from mesos_actor.protocol.rows import JsonObject
lazy from mesos_actor.protocol.rows.jobs import JobRow


class Superseded(MesosActorError):
    """The error of a deployment whose plan is outdated."""

    def __init__(self, name: str, verb: str) -> None:
        super().__init__(f"{name} has been {verb} since this deployment's plan, by another deployment or by hand")


class Claim:
    """The version of a job that a deployment has seen last. Its methods raise Superseded if that version has moved."""

    def __init__(self, framework_id: str, name: str, state: JsonObject, source: instructions.Source | None) -> None:
        self._framework_id = framework_id
        self._name = name
        #: None for a scheduler of release 0.8, which takes no guard.
        self._stamp: str | None = state.get("stamp")
        #: A service that is being removed may end at any moment.
        self._may_end = bool(state.get("removing"))
        #: The file that the job is to name as its own, until it does.
        self._source = source

    @classmethod
    def of(cls, job: JobRow, state: JsonObject, source: instructions.Source | None = None) -> Claim:
        """Return the claim on a job whose scheduler has answered with this state."""
        is_known = source_labels(source).items() <= job["labels"].items()
        return cls(job["framework_id"], job["name"], state, None if is_known else source)

    @classmethod
    def of_new(cls, framework_id: str, name: str) -> Claim:
        """Return the claim on a job that the deployment has just created."""
        return cls(framework_id, name, {"stamp": ""}, None)

    def take(self, cluster: Connection) -> None:
        """Outdate the plans of earlier deployments. The cluster checks the rights to change the job."""
        if guard := self._new_guard():
            self._send(cluster, instructions.Claim(guard), guard)

    def adopt(self, cluster: Connection) -> None:
        """Tell the job which file has made it, unless it knows."""
        if self._source is not None:
            self.take(cluster)

    def apply(self, cluster: Connection, spec: JsonObject) -> JsonObject | None:
        """Give the job a definition, and return its state; None if its removal has ended meanwhile."""
        guard = self._new_guard()
        state = self._send(cluster, instructions.Apply(spec, guard), guard)
        self._may_end = state is None
        return state

    def verify(self, cluster: Connection) -> None:
        """Only check the version."""
        state = self._send(cluster, instructions.Show(brief=True), None)
        if state is not None and state.get("stamp", self._stamp) != self._stamp and self._stamp is not None:
            raise Superseded(self._name, "changed")

    def _new_guard(self) -> instructions.Guard | None:
        return None if self._stamp is None else instructions.Guard(self._stamp, new_id(), self._source)

    def _send(
        self, cluster: Connection, instruction: instructions.AnyInstruction, guard: instructions.Guard | None
    ) -> JsonObject | None:
        try:
            state = jobs.instruct(cluster, self._framework_id, instruction)
        except JobEnded:
            if self._may_end:
                return None
            raise Superseded(self._name, "removed") from None
        except InvalidInput:
            if guard is not None:
                self.verify(cluster)
            raise

        if guard is not None:
            self._stamp = guard.stamp
            self._source = None
        return state
