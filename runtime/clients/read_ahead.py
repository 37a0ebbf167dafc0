"""Read-ahead for many tasks' small files, in which the tasks on one host share requests.

Before a round of tasks is worked on, each host is asked for the small files of all its tasks. `SandboxClient` then
finds those files here. Any other file is read by itself, and only that read reports errors.
"""

from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextvars import ContextVar
from typing import NamedTuple

from mesos_actor.protocol.ids import Address, ContainerId, FrameworkId
from mesos_actor.protocol.messages.bounds import MAX_ID_CHARS
from mesos_actor.protocol.messages.containers import MAX_OTHERS, FileData, ReadFile
from mesos_actor.protocol.messages.values import SandboxPath
from mesos_actor.runtime.client import Client, new_id
from mesos_actor.runtime.fan_out import OUT_OF_TURN_BYTES, TASKS_AT_ONCE, crowding_s, fan_out
from mesos_actor.runtime.progress import activity
lazy from mesos_actor.protocol.rows.tasks import LocatedTask

type TaskFiles = tuple[LocatedTask, Sequence[str]]


TASKS_PER_ROUND = 2_000
"""The most tasks whose files are read ahead at once, which bounds the memory."""


class WholeFile(NamedTuple):
    """A small file's content, and its mode as in stat(2)."""

    data: bytes
    mode: int


_files: ContextVar[Mapping[SandboxPath, WholeFile]] = ContextVar("files")


def find_read_ahead(container_id: ContainerId, path: str) -> WholeFile | None:
    """Return a file that has come with a shared request."""
    return _files.get({}).get(SandboxPath(container_id, path))


async def fan_out_reads[Item](
    client: Client,
    items: Sequence[Item],
    files_of: Callable[[Item], TaskFiles],
    work: Callable[[Item], Awaitable[None]],
    at_once: int = TASKS_AT_ONCE,
) -> None:
    """Like `fan_out`, for work that reads the task and the paths that `files_of` returns."""
    files: dict[SandboxPath, WholeFile] = {}
    silent: set[Address] = set()
    done = 0

    async def read(addressed: tuple[Address, ReadFile]) -> None:
        agent, request = addressed
        if agent in silent:
            return
        answer = await client.ask(agent, request, request.operation_id, client.timeout_s + crowding_s())
        if answer is None:
            silent.add(agent)
        elif isinstance(answer, FileData):
            for place, data, mode in zip(request.whole_files, answer.others, answer.other_modes, strict=False):
                if data is not None:
                    files[place] = WholeFile(data, mode)

    async def work_on(item: Item) -> None:
        nonlocal done
        _files.set(files)  # the context is the worker's own, and ends with the round
        await work(item)
        done += 1
        shown.fraction = done / len(items)

    with activity("reading the tasks' files") as shown:
        for first in range(0, len(items), TASKS_PER_ROUND):
            some = items[first : first + TASKS_PER_ROUND]
            await fan_out(list(_shared_requests(map(files_of, some))), read, TASKS_AT_ONCE)
            await fan_out(some, work_on, at_once)
            files.clear()


def _shared_requests(wanted: Iterable[TaskFiles]) -> Iterator[tuple[Address, ReadFile]]:
    """Build the shared requests, one for each host and attempt of a job. A task that is alone on its host has nobody to
    share with.
    """
    by_host: dict[tuple[Address, FrameworkId], list[SandboxPath]] = defaultdict(list)
    for task, paths in wanted:
        if task["agent_address"] and task["container_id"]:
            places = by_host[task["agent_address"], task["framework_id"]]
            places += [SandboxPath(task["container_id"], path) for path in paths if _is_shareable(path)]

    for (agent, job), places in by_host.items():
        if len({place.container_id for place in places}) < 2:
            continue
        for first in range(0, len(places), MAX_OTHERS):
            some = tuple(places[first : first + MAX_OTHERS])
            yield agent, ReadFile(some[0].container_id, job, "", 0, OUT_OF_TURN_BYTES, new_id(), whole_files=some)


def _is_shareable(path: str) -> bool:
    """Whether a path may be in a shared request. One path that cannot be sent must not make the request fail
    for all.
    """
    return len(path) <= MAX_ID_CHARS and path.isprintable()
