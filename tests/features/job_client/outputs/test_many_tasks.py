"""What `logs`, `files cp` and `wait` ask for a sweep, whose sandboxes are real directories."""

import asyncio
import json
import random
from collections import Counter
from itertools import groupby
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from mesos_actor.features.job_client.shell.finding.results import ResultTasks
from mesos_actor.features.job_client.shell.finding.tasks import JobTarget
from mesos_actor.features.job_client.shell.outputs import kept_files, logs, output_files, results
from mesos_actor.isolation.sandbox import list_files, read_files
from mesos_actor.protocol.errors import MesosActorError
from mesos_actor.protocol.ids import Address, OperationId
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import FileData, FileList, ListFiles, ReadFile
from mesos_actor.protocol.messages.jobs import OUTPUT_LABEL
from mesos_actor.protocol.shared_reads import read_whole_files
from mesos_actor.runtime.client import Client
from mesos_actor.runtime.fan_out import OUT_OF_TURN_BYTES, TASKS_AT_ONCE

HOSTS = 3
FINISHED = {"framework_id": "f", "state": "FINISHED", "reason": "", "hostname": "h", "launched_us": 1, "updated_us": 2}
COMMANDS = ("logs", "copy", "wait")


class Sweep(Client):
    """A client whose hosts answer out of order. Each command returns the tasks' texts as the user gets them."""

    def __init__(self, top: Path) -> None:
        super().__init__([Address("tcp://m:1/master")], None)
        self.top = top
        self.tasks: list[Any] = []
        self.texts: list[str] = []
        self.requests = self.most_tasks_at_once = self.busy_listings = 0
        self.deep_reads: list[int] = []
        self._open = Counter[str]()
        self._random = random.Random(1)
        self._job: Any = {"framework_id": "f", "number": 7, "state": "removed", "outcome": "finished", "labels": {}}

    def run(self, count: int, size_bytes: int) -> None:
        for index in range(count):
            where = {"container_id": str(index), "agent_address": f"tcp://h{index % HOSTS}:1/agent"}
            self.tasks.append(FINISHED | where | {"task_id": f"t.{index}", "agent_id": f"a{index % HOSTS}"})
            self.texts.append(f"{index:099}\n" * (size_bytes // 100))
            (self.top / str(index)).mkdir()
            for name in ("stdout", "out"):
                (self.top / str(index) / name).write_text(self.texts[-1])

    async def page(self, query: object) -> tuple[list[Any], str]:
        return self.tasks if getattr(query, "what", "") == "tasks" else [], ""

    async def leader(self) -> Address:
        """No master takes the news of a fetch, so only the reads are counted."""
        return Address("")

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(0)

    async def ask(self, to: Address, message: Message, operation_id: OperationId, timeout_s: float) -> Message:
        assert isinstance(message, ReadFile | ListFiles)
        self.requests += 1
        self._open[message.container_id] += 1
        self.most_tasks_at_once = max(self.most_tasks_at_once, len(+self._open))
        for _ in range(self._random.randint(1, 9)):
            await asyncio.sleep(0)
        self._open[message.container_id] -= 1

        if isinstance(message, ReadFile):
            return read_whole_files(message, self._read) if message.whole_files else self._read(message)
        if self.busy_listings:
            self.busy_listings -= 1
            return FileList(operation_id, error="ask again later", problem="busy")
        return list_files(str(self.top / message.container_id), message)

    def _read(self, request: ReadFile) -> FileData:
        if request.offset_bytes >= OUT_OF_TURN_BYTES:
            self.deep_reads.append(int(request.container_id))
        return read_files(str(self.top / request.container_id), request)

    def logs(self) -> list[str]:
        printed = bytearray()
        reader = logs.LogReader(self, JobTarget(self._job), ["stdout"], lambda _, data: printed.extend(data), False)
        asyncio.run(reader.read_once(None))
        lines = (line.split(" ") for line in printed.decode().splitlines(keepends=True))
        return ["".join(text for _, text in group) for _, group in groupby(lines, lambda line: line[0])]

    def copy(self) -> list[str]:
        copies = asyncio.run(results.copy_from_job(self, JobTarget(self._job), "out", str(self.top / "here")))
        return [path.read_text() for path in copies.values()]

    def wait(self) -> list[str]:
        marker = self.top / "here/.mesos-actor-0"
        marker.mkdir(parents=True)
        (marker / "batch").write_text("f")
        groups = {"t": ["", "", len(self.tasks)]}
        plan = {"marker": marker.name, "groups": groups, "fetched": {"t": [["out", f"{marker.parent}/%a/out"]]}}
        assert asyncio.run(output_files.fetch(self, [self._job | {"labels": {OUTPUT_LABEL: json.dumps(plan)}}], None))
        return [(marker.parent / f"{index}/out").read_text() for index in range(len(self.tasks))]


@pytest.fixture
def sweep(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Sweep:
    async def find_results(client: Sweep, _target: object) -> ResultTasks:
        return ResultTasks({row["task_id"]: row for row in client.tasks}, is_single=False)

    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setattr(results, "find_result_tasks", find_results)
    monkeypatch.setattr(logs, "newest_tasks", lambda client, _: client.query("tasks"))
    return Sweep(tmp_path)


@pytest.mark.parametrize("command", COMMANDS)
def test_small_files_take_one_request_for_each_host(sweep: Sweep, command: str) -> None:
    sweep.run(60, 100)

    assert getattr(sweep, command)() == sweep.texts
    assert sweep.requests == sweep.most_tasks_at_once == HOSTS


@pytest.mark.parametrize("command", COMMANDS)
def test_other_files_come_from_many_tasks_at_once_and_keep_their_order(sweep: Sweep, command: str) -> None:
    sweep.run(TASKS_AT_ONCE + 8, 20_000)
    sweep.busy_listings = 10

    assert getattr(sweep, command)() == sweep.texts
    assert sweep.most_tasks_at_once == TASKS_AT_ONCE


@pytest.mark.parametrize("command", COMMANDS)
def test_large_files_have_the_link_to_themselves(sweep: Sweep, command: str) -> None:
    sweep.run(5, 600_000)

    assert getattr(sweep, command)() == sweep.texts
    assert [index for index, _ in groupby(sweep.deep_reads)] == [0, 1, 2, 3, 4]


@pytest.mark.parametrize("size_bytes", [100, 20_000])
def test_a_second_wait_fetches_only_the_file_that_was_changed(sweep: Sweep, size_bytes: int) -> None:
    sweep.run(12, size_bytes)
    sweep.wait()
    (sweep.top / "here/5/out").write_text(sweep.texts[6])
    sweep.requests = 0

    assert sweep.wait() == sweep.texts
    assert sweep.requests == 2


def test_two_names_of_one_target_are_written_in_order(sweep: Sweep) -> None:
    sweep.run(2, 20_000)
    (sweep.top / "here/0").mkdir(parents=True)
    (sweep.top / "here/1").symlink_to("0")

    assert sweep.wait() == [sweep.texts[1]] * 2
    assert (sweep.top / "here/0/.replaced.out").read_text() == sweep.texts[0]


def test_a_shared_request_keeps_modes_and_hides_no_missing_file(sweep: Sweep) -> None:
    sweep.run(6, 100)
    (sweep.top / "0/out").unlink()
    (sweep.top / "3/out").chmod(0o4700)

    with pytest.raises(MesosActorError, match="1 of the 6 tasks is missing"):
        sweep.copy()
    assert not (sweep.top / "here/t.0").exists()
    assert (sweep.top / "here/t.3/out").stat().st_mode & 0o7777 == 0o700


def test_an_interrupt_leaves_no_empty_folders_and_the_copy_goes_on(
    sweep: Sweep, monkeypatch: pytest.MonkeyPatch
) -> None:
    sweep.run(4, 900_000)
    read = sweep._read

    def interrupt(request: ReadFile) -> FileData:
        if request.offset_bytes > 500_000:
            raise asyncio.CancelledError
        return read(request)

    with monkeypatch.context() as patch:
        patch.setattr(sweep, "_read", interrupt)
        with pytest.raises(asyncio.CancelledError):
            sweep.copy()
    assert [path.name for path in (sweep.top / "here").iterdir()] == ["t.0"]
    assert next(sweep.top.glob("here/t.0/.*.part")).stat().st_size > 0

    assert sweep.copy() == sweep.texts
    assert not list(sweep.top.glob("here/*/.*"))


def test_a_question_about_one_task_reads_only_its_host(tmp_path: Path) -> None:
    client = Sweep(tmp_path)
    client.run(1, 100)

    with mock.patch.object(client, "query", wraps=client.query) as query:
        asyncio.run(kept_files.describe_files(client, client.tasks))

    query.assert_called_once_with("agents", {"agent_id": "a0"})
