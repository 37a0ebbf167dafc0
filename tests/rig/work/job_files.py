"""A service and one batch after another, whose every process the judge of the promises sees."""

from typing import Any

from mesos_actor.simulation.judge.record import (
    JobRequest,
)
from tests.rig.checks import Claim
from tests.rig.premises import Person, Premises
from tests.rig.work.routines import Routine, Routines


def make_batch(name: str, line: str, **keys: Any) -> dict[str, Any]:
    return {"name": name, "task": [{"name": "t", "command": ["sh", "-c", line], "time_limit": "1m", **keys}]}


def run_batch(member: Person, file: dict[str, Any]) -> None:
    ended = member.wait(member.apply(file))
    assert ended.returncode == 0, f"status {ended.returncode}: {ended.stderr}"


def _run_sweep(person: Person, name: str) -> None:
    line = "exec sleep $((MESOS_ACTOR_INDEX % 3 * 3))"
    # A full disk fails launches, and no task here is to blame for a lost host.
    run_batch(person, make_batch(name, line, instances=9, max_running=4, cpus=0.1, retries=100, max_agent_losses=0))


class JobFiles:
    def __init__(self, premises: Premises) -> None:
        self._premises = premises
        service = {"name": "web", "instances": 2, "cpus": 0.1, "command": ["sleep", "infinity"], "max_agent_losses": 0}
        self._service = premises.operator.apply(service)
        self._sweeps = Routines(premises, [Routine("operator", "sweep", _run_sweep)])

    def finish(self) -> list[Claim]:
        claims = self._sweeps.finish()
        request = JobRequest(sent_s=self._premises.now_s(), verb="cancel")
        self._service.requests.append(request)
        self._premises.operator.run("mesos-actor cancel web --timeout 3m")
        request.done_s = self._premises.now_s()
        return claims
