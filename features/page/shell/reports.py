"""The port `reports`: reads a job's report and curves for a page, with the functions of `show`.

Each report is read by a client of its own in a thread, since a large batch would hold up the server's loop. That client
has the server's key. So its questions go to the leader on the viewer's behalf, and it reads only the sandboxes that the
viewer may read. A gateway's client opens no file of its host, where a job's owner could name any path.
"""

import asyncio
import threading
import time
from collections import defaultdict
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import NamedTuple

import msgspec

from mesos_actor.features.curves.shell.reading import choose_drawn, read_curves
from mesos_actor.features.gateway.mirroring.mirror import Mirror
from mesos_actor.features.job_client.shell.finding.lookup import attempts_of, latest_run, without_skipped
from mesos_actor.features.job_client.shell.finding.report import ReadRights, read_batch_logs, read_report
from mesos_actor.features.job_client.shell.finding.tasks import JobTarget, tasks_of_attempt
from mesos_actor.features.jobs.report.instances import newest_instances
from mesos_actor.features.page.budget import Budget
from mesos_actor.features.page.lookups import info_of, on_behalf
from mesos_actor.features.page.visibility import Visibility
from mesos_actor.protocol.curves import Curve
from mesos_actor.protocol.errors import InvalidInput, MesosActorError, NotFound, Unavailable
from mesos_actor.protocol.ids import Address, OperationId, Principal, Role
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import Instruct, OnBehalf
from mesos_actor.protocol.messages.history import QueryHistory
from mesos_actor.protocol.messages.jobs import ReadJob
from mesos_actor.protocol.messages.page import ReadReport
from mesos_actor.protocol.messages.questions import OperationResult, Query
from mesos_actor.protocol.ownership import TRUSTED
from mesos_actor.protocol.ports import Outlet
from mesos_actor.protocol.resources import ranges
from mesos_actor.protocol.senders import Sender, may_send
from mesos_actor.runtime.client import Client
from mesos_actor.transport.key_ring import KeyRing
from mesos_actor.transport.security import Keys
lazy from mesos_actor.protocol.rows import Amounts
lazy from mesos_actor.protocol.rows.jobs import JobRow
lazy from mesos_actor.protocol.rows.tasks import TaskRow

ACCEPTS: dict[type[Message], Sender] = {ReadReport: Sender.PORT}
"""The messages that the port takes, and who may send them."""
THREADS = 4
"""The number of threads that read reports."""
MAX_OPEN = 64
"""Limit on the reports that are being read or wait for that."""
MAX_OPEN_PER_VIEWER = 2
"""Limit on one viewer's reports that are being read or wait for that."""
TIMEOUT_S = 25.0
"""The time limit for reading one report."""
MAX_TASKS = 1_000
"""The number of newest tasks of each attempt among which those with a drawn curve are chosen."""
BUSY = "Many reports are being read; this one will follow."


class _DrawnTask(msgspec.Struct):
    framework_id: str
    task_id: str
    state: str
    requested: Amounts
    curve: Curve


class _Rerun(msgspec.Struct):
    """Instances of one group that the later job `number` has run again, and how they stand there. With the
    job's own number: its finished instances, whose other attempts were made good."""

    number: int
    group: str
    indexes: ranges.Ranges
    state: str


class _Outcome(NamedTuple):
    answer: OperationResult
    cpu_us: int


class _ViewersClient(Client):
    """Asks the leader with the rights of `viewer`. Gives up once `closed` is set, so that the process can exit."""

    def __init__(self, masters: Sequence[Address], keys: Keys | None, viewer: str, closed: threading.Event) -> None:
        super().__init__(masters, keys, TIMEOUT_S)
        self._viewer = viewer
        self._closed = closed

    async def ask(self, to: Address, message: Message, operation_id: OperationId, timeout_s: float) -> Message | None:
        if self._closed.is_set():
            raise MesosActorError("The server of the page is stopping.")
        if isinstance(message, Query | QueryHistory | ReadJob):
            message = on_behalf(self._viewer, message)
        elif isinstance(message, Instruct) and self._viewer not in TRUSTED:  # a service's definition is not for all
            message = OnBehalf(operation_id, Principal(self._viewer), "", message)
        return await super().ask(to, message, operation_id, timeout_s)


class ReportPort:
    """The port that answers each ReadReport with a job's report for the web page. `mirror` has the access table."""

    _outlet: Outlet
    _key_ring: KeyRing | None

    def __init__(self, masters: Sequence[Address], keys: Keys | None, mirror: Mirror) -> None:
        self._masters = masters
        self._mirror = mirror
        self._first_keys = keys
        self._closed = threading.Event()
        self._threads = ThreadPoolExecutor(THREADS, "reports")
        self._budget = Budget()
        self._viewers: dict[asyncio.Future[_Outcome], str] = {}

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet
        self._key_ring = None if self._first_keys is None else KeyRing(self._first_keys, self._warn)

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if not isinstance(message, ReadReport) or not may_send(ACCEPTS, principal, message):
            self._outlet.log("unexpected_message", "warning", kind=type(message).__name__, sender=sender)
            return

        own = sum(viewer == message.viewer for viewer in self._viewers.values())
        is_full = len(self._viewers) >= MAX_OPEN or own >= MAX_OPEN_PER_VIEWER
        if is_full or not self._budget.allows(message.viewer, time.monotonic_ns() // 1_000):
            self._outlet.send(sender, _failure(message, BUSY))
            return

        if self._key_ring is not None:
            self._key_ring.refresh()  # the keys may have been rotated
        visibility = Visibility(self._mirror.state, message.viewer)
        rights = ReadRights(
            may_read_sandbox=lambda job, task: visibility.may_read_sandbox(info_of(job), Role(task["role"])),
            has_local_files=self._mirror.question.as_client,
        )
        reading = asyncio.wrap_future(self._threads.submit(self._read_in_thread, message, rights))
        self._viewers[reading] = message.viewer
        reading.add_done_callback(partial(self._answer, sender, message))

    def _answer(self, sender: Address, request: ReadReport, reading: asyncio.Future[_Outcome]) -> None:
        viewer = self._viewers.pop(reading)
        if reading.cancelled():
            return

        if error := reading.exception():  # a user has written the job's records, and they must not end the gateway
            self._warn(error)
            self._outlet.send(sender, _failure(request, "The report cannot be made; try: mesos-actor show"))
        else:
            self._budget.spend(viewer, reading.result().cpu_us, time.monotonic_ns() // 1_000)
            self._outlet.send(sender, reading.result().answer)

    def _warn(self, error: BaseException) -> None:
        self._outlet.log("page_read_failed", "warning", kind=type(error).__name__)

    def _read_in_thread(self, request: ReadReport, rights: ReadRights) -> _Outcome:
        began_ns = time.thread_time_ns()
        try:
            answer = OperationResult(request.operation_id, ok=True, data=asyncio.run(self._read(request, rights)))
        except MesosActorError as error:
            answer = _failure(request, str(error))
        except TimeoutError:
            answer = _failure(request, f"The report was not ready within {TIMEOUT_S:g} s; try: mesos-actor show")
        return _Outcome(answer, (time.thread_time_ns() - began_ns) // 1_000)

    async def _read(self, request: ReadReport, rights: ReadRights) -> bytes:
        keys = None if self._key_ring is None else self._key_ring.keys
        client = _ViewersClient(self._masters, keys, request.viewer, self._closed)
        async with client, asyncio.timeout(TIMEOUT_S):
            jobs = await client.query("frameworks", {"framework_id": request.framework_id})
            if not jobs:
                raise NotFound("The cluster does not know this job, or you may not see it.")

            job = await latest_run(client, jobs[0])
            report = await read_report(client, job, rights)
            drawn = await _read_drawn(client, job, rights)
            may_have_retried = report.instances.get("finished") and report.totals.finished < report.totals.ended
            reruns = await _read_reruns(client, job) if job["number"] < report.number or may_have_retried else []
        return msgspec.json.encode({"report": report, "heading": report.heading(), "drawn": drawn, "reruns": reruns})

    def close(self) -> None:
        self._closed.set()
        for reading in self._viewers:
            reading.cancel()
        self._threads.shutdown(wait=False, cancel_futures=True)


def _failure(request: ReadReport, text: str) -> OperationResult:
    return OperationResult(request.operation_id, ok=False, text=text)


async def _read_reruns(client: Client, job: JobRow) -> list[_Rerun]:
    try:
        logs = await read_batch_logs(client, without_skipped(await attempts_of(client, job)))
    except InvalidInput, Unavailable:  # a note in the report says so
        return []

    found = defaultdict[tuple[int, str, str], list[tuple[int, int]]](list)
    for part in newest_instances(logs):
        if part.job["number"] > job["number"] or (part.job["number"], part.state) == (job["number"], "finished"):
            found[part.job["number"], part.group.name, part.state] += ((index, index) for index in part.indexes)
    return [_Rerun(number, group, ranges.canonical(spans), state) for (number, group, state), spans in found.items()]


async def _read_drawn(client: Client, job: JobRow, rights: ReadRights) -> list[_DrawnTask]:
    """Tasks that were replaced count too: the instance that has crashed shows a service's leak best."""
    readable: list[TaskRow] = []
    for attempt in await attempts_of(client, job):
        tasks = await tasks_of_attempt(client, JobTarget(attempt), MAX_TASKS)
        readable += [task for task in tasks if rights.may_read_sandbox(attempt, task)]

    drawn = []
    for task in choose_drawn(readable):  # one at a time, since a rerun uses the same ids again
        for task_id, curve in (await read_curves(client, [task])).items():
            drawn.append(_DrawnTask(task["framework_id"], task_id, task["state"].lower(), task["resources"], curve))
    return drawn
