"""The scheduler of a batch with worker services: submits the services, and asks for capacity for their minimum together
with the batch's task.

The master does the rest (hosting/parents.py). An operation id names each service, so none is created twice.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from mesos_actor.actors.constraints import Constraint, is_one_per_agent, with_constraints
from mesos_actor.features.jobs.batch.pending import PendingQueue
from mesos_actor.features.jobs.batch.scheduler import Batch
from mesos_actor.features.jobs.hosting.submission import Submission
from mesos_actor.features.jobs.service.scheduler import Service
from mesos_actor.features.jobs.specs.jobs import BatchSpec
from mesos_actor.features.jobs.specs.services import service_spec
from mesos_actor.features.jobs.specs.workers import worker_specs, worker_table
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import FrameworkId
from mesos_actor.protocol.messages.jobs import WORKERS_LABEL
from mesos_actor.protocol.messages.scheduler import OperationResult
from mesos_actor.protocol.messages.values import Demand
from mesos_actor.protocol.resources.bundle import port_resources

SERVICES = "services"
"""The timer that repeats a submission, and the key of the ids of the services that exist."""
SUBMIT_AGAIN_S = 5.0
"""The pause before the submission of a worker service is repeated."""


def _least_choice_first(part: tuple[Demand, tuple[Constraint, ...]]) -> tuple[bool, int]:
    """Return the sort key of a gang's part. A gang is placed first fit, so its parts with constraints go first, and
    then the largest.
    """
    demand, constraints = part
    return not constraints, -demand.shape.millicpus()


class Driver(Batch):
    """The scheduler of a batch whose task drives worker services. Raises InvalidInput for an invalid service."""

    def __init__(self, spec: BatchSpec) -> None:
        self._services = worker_specs(spec)  # first, because its errors say which service is meant
        super().__init__(spec)
        self._service_ids: list[FrameworkId] = []
        self._is_submitting = False
        self._refusal = ""

    @property
    def _has_all_services(self) -> bool:
        return len(self._service_ids) == len(self._services)

    def on_start(self) -> None:
        self._service_ids = [FrameworkId(text) for text in self.kept.get(SERVICES, b"").decode().split()]
        super().on_start()

    def on_registered(self, framework_id: FrameworkId) -> None:
        super().on_registered(framework_id)
        self._submit_next()

    def on_timer(self, name: str) -> None:
        if name == SERVICES:
            self._submit_next()
        else:
            super().on_timer(name)

    def _submit_next(self) -> None:
        if self._has_all_services or self._is_submitting or self.state.outcome or not self.connected:
            return

        number = len(self._service_ids)
        table = worker_table(self.spec.service[number], self.framework_id, self.roles[0], self.priority)
        submission = Submission("service", table, {WORKERS_LABEL: "true"})
        try:
            request = submission.message(f"{SERVICES}-{self.framework_id}-{number}", Service(service_spec(table)))
        except InvalidInput as error:  # the job's number has made the name too long
            self.state.abandon(f"failed: {error}")
            self._proceed()
            return

        self._is_submitting = True
        self.send_request(request)

    def on_operation(self, result: OperationResult) -> None:
        if not result.operation_id.startswith(SERVICES):
            return

        self._is_submitting = False
        if result.reason in ("exists", "invalid", "unauthorized"):
            name = self._services[len(self._service_ids)].name
            self.state.abandon(f"failed: its service {name} was refused: {result.text or 'the name is in use'}")
        elif result.ok:
            self._service_ids.append(FrameworkId(result.data.decode()))
            self.persist(SERVICES, " ".join(self._service_ids).encode())
            self._submit_next()
        else:
            self._refusal = result.text
            self.set_timer(SERVICES, SUBMIT_AGAIN_S)

        self._update_pause()
        self._proceed()

    def _update_pause(self) -> None:
        super()._update_pause()
        self.state.is_paused |= not self._has_all_services

    def pause_reason(self) -> str:
        if self._has_all_services:
            return super().pause_reason()
        return self._refusal or "submits its services"

    def idle_demands(self) -> list[Demand] | None:
        return super().idle_demands() if self._has_all_services else None

    def _demands_of(self, waiting: Sequence[PendingQueue]) -> list[Demand]:
        if not waiting:
            return []

        (queue,) = waiting
        own = replace(self._demand_of(queue), gang=True)
        demands = [(own, queue.head.constraints), *self._minimums(own)]

        demands.sort(key=_least_choice_first)
        return with_constraints(demands)

    def _minimums(self, own: Demand) -> Iterator[tuple[Demand, tuple[Constraint, ...]]]:
        for spec, service_id in zip(self._services, self._service_ids, strict=True):
            constraints = spec.parsed_constraints("service")
            demand = replace(
                own,
                shape=spec.total_resources("service") + port_resources(spec.fixed_ports()),
                count=spec.instances if spec.scale is None else spec.scale.min,
                spread=bool(spec.fixed_ports()) or any(map(is_one_per_agent, constraints)),
                picked_ports=spec.picked_ports,
                needs_ports=bool(spec.picked_ports),
                for_workers=service_id,
                group="",
                ignored_tasks=(),
                absent_peers=(),
                key=service_id,
                preferred=(),
            )
            if demand.count:
                yield demand, constraints
