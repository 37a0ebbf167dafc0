"""The table of what agents have refused, and until when it is not tried again. master_parts/refusals.py fills it."""

import msgspec

from mesos_actor.protocol.ids import AgentId, FrameworkId

WHOLE_HOST = 0
"""The `port` of a pause that keeps a job from the host, and not everybody from one port."""


class Pause(msgspec.Struct):
    """The refusals in a row of one job by one agent, and the time for which they keep it away."""

    job: FrameworkId
    agent_id: AgentId
    port: int
    since_us: int
    text: str = ""
    """The last refusal."""
    count: int = 0
    is_on: bool = False
    last_number: int = 0
    """The refusal of a task up to this `TaskEntry.number` says nothing new."""


class PauseTable:
    """The pauses of all jobs, including those that are over and would lengthen the next."""

    def __init__(self) -> None:
        self.of_job: dict[FrameworkId, dict[tuple[AgentId, int], Pause]] = {}
        self.avoided: dict[FrameworkId, dict[AgentId, str]] = {}
        """Job -> each host that it is kept from now -> why."""

    def find(self, job: FrameworkId, agent_id: AgentId, port: int = WHOLE_HOST) -> Pause | None:
        return self.of_job.get(job, {}).get((agent_id, port))

    def find_or_add(self, job: FrameworkId, agent_id: AgentId, port: int, now_us: int) -> Pause:
        return self.of_job.setdefault(job, {}).setdefault((agent_id, port), Pause(job, agent_id, port, now_us))

    def switch(self, pause: Pause, *, is_on: bool) -> None:
        pause.is_on = is_on
        if pause.port != WHOLE_HOST:
            return

        hosts = self.avoided.setdefault(pause.job, {})
        hosts[pause.agent_id] = f"the host has refused the job, and is tried again soon: {pause.text}"
        if not is_on:
            del hosts[pause.agent_id]
        if not hosts:
            del self.avoided[pause.job]

    def remove(self, pause: Pause) -> None:
        """Forget a pause that is off."""
        del self.of_job[pause.job][pause.agent_id, pause.port]
        if not self.of_job[pause.job]:
            del self.of_job[pause.job]
