"""Helpers with which the command line and Slurm's commands send instructions to jobs, and parse signal names."""

import signal
import time
from collections.abc import Sequence

from msgspec import Struct

from mesos_actor.features.jobs.summary import START_TIMEOUT_S, away_text, has_ended
from mesos_actor.protocol import instructions, releases
from mesos_actor.protocol.errors import InvalidInput, Unanswered, Unavailable
from mesos_actor.protocol.ids import FrameworkId
from mesos_actor.runtime.client import Client, new_id
lazy from mesos_actor.features.jobs.specs.cron import cron_spec
lazy from mesos_actor.features.jobs.specs.services import service_spec
lazy from mesos_actor.protocol.messages.clients import Instruct
lazy from mesos_actor.protocol.priorities import nice_of

RETRY_INTERVAL_S = 0.2
"""The pause before an instruction that no scheduler took is sent again."""


class JobEnded(Unavailable):
    """The error for an instruction to a job that has ended: no scheduler took the instruction, and none will."""


async def instruct(client: Client, framework_id: str, instruction: Struct) -> bytes:
    """Return the scheduler's answer, waiting for one that the cluster is starting. Raises InvalidInput, Unavailable."""
    addition = _find_addition(instruction)
    release = str(releases.THIS) if addition else ""
    message = Instruct(new_id(), FrameworkId(framework_id), instructions.encode(instruction), addition, release)
    deadline_s = time.monotonic() + START_TIMEOUT_S
    while True:
        try:
            return (await client.request(message)).data
        except Unavailable as error:
            rows = await client.query("frameworks", {"framework_id": framework_id})
            text = str(error)
            if rows and isinstance(error, Unanswered):  # the leader has just sent `rows`
                text = "the scheduler did not answer in time; it is busy or stopped: raise --timeout"
            if not rows or has_ended(rows[0]):
                raise JobEnded(text) from None
            if "job" not in rows[0] or time.monotonic() > deadline_s:
                raise Unavailable(away_text(rows[0]) or text) from None
            await client.sleep(RETRY_INTERVAL_S)


async def move_to_top(client: Client, framework_ids: Sequence[str]) -> None:
    """Give batches, in this order, lower nice values than all other jobs of their owners. Raises like `instruct`."""
    jobs = [job for job in await client.query("frameworks") if not has_ended(job)]
    owners = {job["principal"] for job in jobs if job["framework_id"] in framework_ids}
    others = (job for job in jobs if job["principal"] in owners and job["framework_id"] not in framework_ids)
    lowest = min([0, *(nice_of(job["labels"]) for job in others)])

    for nice, framework_id in enumerate(framework_ids, lowest - len(framework_ids)):
        await instruct(client, framework_id, instructions.Update(nice=nice))


def signal_number(name: str) -> int:
    """Return the number of a signal such as `HUP`, `sigusr1` or `15`. Raises InvalidInput."""
    known = {str(number): number for number in range(1, signal.NSIG)}
    known |= {full.removeprefix("SIG"): int(number) for full, number in signal.Signals.__members__.items()}
    number = known.get(name.upper().removeprefix("SIG"))
    if number is None:
        raise InvalidInput(
            f"signal: {name!r} is no signal; give a name such as HUP, or a number from 1 to {signal.NSIG - 1}"
        )
    return number


def _find_addition(instruction: Struct) -> str:
    """Like `releases.find_addition`, but looks into the job file of an Apply. Raises InvalidInput."""
    if not (releases.ADDITIONS and isinstance(instruction, instructions.Apply)):
        return releases.find_addition(instruction)
    parse = cron_spec if "schedule" in instruction.spec else service_spec
    return releases.find_addition(parse(instruction.spec))
