"""Specs of batches, as read from TOML or JSON. Those of services are in `services`.

A spec is fully validated before anything is sent: an unknown field, a cycle or a bad size raises one InvalidInput that
names the field, the value and the fix. Specs are plain data; a scheduler stores its initial spec as JSON.
"""

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from operator import ne
from typing import Any, Literal, NamedTuple

import msgspec

from mesos_actor.actors.constraints import PACK, is_one_per_agent
from mesos_actor.features.jobs.batch.output_names import DISCARD, file_name, mark_columns, name_values, pattern_error
from mesos_actor.features.jobs.specs.conversion import convert
from mesos_actor.features.jobs.specs.dependencies import SAME_INDEX, Dependency, parse_dependency
from mesos_actor.features.jobs.specs.fields import (
    MAX_INSTANCES,
    Duration,
    archives_in,
    check_defaults,
    check_group_count,
    check_instance_count,
    check_name,
    check_plain,
    check_priority,
    check_range,
    check_role,
    check_text,
    count_items,
    nearest,
    parse_indexes,
)
from mesos_actor.features.jobs.specs.mounts import check_mounts, parse_mounts
from mesos_actor.features.jobs.specs.notify import check_notify, notify_labels
from mesos_actor.features.jobs.specs.placeholders import (
    ITEM,
    Item,
    check_filled_size,
    fill,
    fill_uri,
    item_text,
    placeholders_in,
    shell_line,
    values_of,
    variables_of,
)
from mesos_actor.features.jobs.specs.sidecars import GroupShape
from mesos_actor.features.jobs.specs.task_shape import CarriedFile
from mesos_actor.features.jobs.specs.templates import RESTART
from mesos_actor.protocol.durations import duration_ms
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import id_error
from mesos_actor.protocol.labels import MAX_NICE
from mesos_actor.protocol.messages.bounds import MAX_GANG_TASKS
from mesos_actor.protocol.messages.clients import Needs, TimeRequest
from mesos_actor.protocol.messages.jobs import PARENT_LABEL
from mesos_actor.protocol.messages.values import Command, LimitWarning, Uri, VolumeMount
from mesos_actor.protocol.messages.values.commands import HANDED, SIGNALS
from mesos_actor.protocol.resources.text import shown
from mesos_actor.protocol.validation.rules import checkpoint_error, command_error
from mesos_actor.protocol.validation.uris import uri_error
from mesos_actor.protocol.validation.workdirs import workdir_labels
from mesos_actor.protocol.variables import ESCAPE
lazy from mesos_actor.features.jobs.specs.services import ServiceSpec
lazy from mesos_actor.features.jobs.specs.sweep_checks import check_file_placeholders, check_placeholders, check_rows

START_TIMEOUT = "5m"
"""The default of a gang's `start_timeout`."""
CHECKPOINT_WAIT = "24h"
"""The default of `checkpoint_wait`."""
MIN_CHECKPOINT_WAIT_MS = 60_000
"""The shortest `checkpoint_wait`."""
MAX_CHECKPOINTS = 1_000
"""The most instances of a group with a `checkpoint`."""
MAX_CHECKPOINT_RANKS = 64
"""The most ranks of a gang with a `checkpoint`, since each rank gets the files of all."""
MAX_HANDED_FOLDERS = 2_000
"""The most instances of a batch with `hand_on`. Agents report each folder, and a launch names each that it needs."""
MAX_MOUNTED_VOLUMES = 100
"""The most volumes that one batch mounts. Its scheduler keeps asking the leader about each."""
_PROGRAM_KEYS = frozenset(("command", "shell"))


class TaskSpec(GroupShape, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The spec of one task group of a batch: its `instances` are distinguished by MESOS_ACTOR_INDEX (0, 1, …) in their
    environment.
    """

    name: str
    """The name of this group of tasks, for `after`. The ids of its tasks begin with this name."""
    placement: str = PACK
    """`pack`: on the fullest hosts that have free capacity, which keeps other hosts free for large jobs. `spread`: over
    as many zones and hosts as possible."""
    instances: int = 1
    """How many tasks to run. Each finds its number, from 0, in `MESOS_ACTOR_INDEX`."""
    array: str = ""
    """The instances' numbers, in place of `instances`: numbers and ranges with optional steps, joined by commas."""
    each: tuple[str, ...] = ()
    """Run one instance per item. The item is in `MESOS_ACTOR_ITEM`, and replaces `{}` and the other
    [placeholders](../work/batches.md#placeholders). If `command` has no placeholder, the item is appended."""
    table: tuple[dict[str, str], ...] | str | msgspec.UnsetType = msgspec.UNSET
    """Run one instance per row of a CSV or TSV file of the submitting host, or of a list of rows. Each `{NAME}` is
    replaced by the row's cell in [that column](../work/sweeps.md#several-parameters-from-a-table)."""
    item_files: dict[str, CarriedFile] = {}
    """The contents of the relative `uris` that have placeholders, by path, as read on the submitting host."""
    indexes: tuple[int | str, ...] | None = None
    """Run only these instances. The others count as done."""
    after: tuple[str, ...] = ()
    """Groups that must have finished first. `NAME:failed` waits for a failure instead, `NAME:ended` for any end, and
    with `NAME:same-index` instance N waits for instance N of that group alone."""
    retries: int = 0
    """How often one instance is run again after a failure. A lost host does not count: see `max_agent_losses`."""
    max_running: int = 0
    """Limit on instances that run at once; 0: no limit."""
    max_failures: int | None = None
    """How many instances may fail, each after its retries, before the rest of the batch is stopped. By default the
    others [go on](../work/batches.md#failures-and-retries), unless the first ten all fail. A batch that goes on after
    failures still ends as failed."""
    time_limit: Duration = 0
    """An instance that runs longer fails; 0: no limit, or [the default](../operate/quotas.md#time-limits)."""
    idle_limit: Duration = 0
    """An instance that has been [idle](../work/gpus.md#ending-idle-tasks) for this long fails; 0: no limit, or the
    default of its role."""
    kill_grace: Duration = 30
    """The time from the stop signal to SIGKILL, which goes to all processes."""
    warn_before: Duration = 0
    """This long before its time limit the program gets `warn_signal`, so that it can save its work; 0: never. The
    program then gets that signal before a preemption, a drain or a reboot too, with as much time as these allow."""
    warn_signal: str = "USR1"
    """The signal of `warn_before`."""
    requeues: int = 0
    """How often an instance runs again, without using a retry, after its time limit or the exit status 75."""
    checkpoint: str | msgspec.UnsetType = msgspec.UNSET
    """A folder of the sandbox that [each attempt inherits](../work/training.md#checkpoints) from the one before, on any
    host. Each rank of a gang gets the files of all ranks."""
    checkpoint_wait: Duration | msgspec.UnsetType = msgspec.UNSET
    """How long an instance waits while the host with its checkpoint is away, before it fails. The default is 24h."""
    hand_on: str | msgspec.UnsetType = msgspec.UNSET
    """A folder of the sandbox whose files [later groups](../work/batches.md#files-between-steps) can ask for. It is
    empty at the start of each attempt, unless it is the `checkpoint` too."""
    files_from: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    """Groups in `after` whose `hand_on` folders each task finds, read-only, as `from/GROUP/INDEX`. With `same-index` a
    task gets only the folder of its own index."""
    exclusive: bool = False
    """Each task gets a host to itself, with all its cpus, memory and GPUs. The task's requests then give the smallest
    acceptable host."""
    stdout: str = ""
    """The file for standard output, as the submitting host sees it. `%a` is the index, `%4a` the same with four digits,
    `%x` the group, `%j` the job's id, `%t` the task's. By default output stays on the task's host. Not in cron jobs."""
    stderr: str = ""
    """Like `stdout`, for standard error. The same name gives one file with both streams."""
    output_files: tuple[str, ...] = ()
    """Files or directories that each task leaves in its sandbox, and that `wait` fetches: `PATH`, or `PATH=TARGET` for
    another name on the submitting host. Both are patterns like `stdout`."""
    revocable: bool | Literal["cpus"] = False
    """Run on cpus and mem that other tasks hold but do not use. An instance is preempted when those tasks need the
    resources. `"cpus"`: borrow only cpus, and request memory as usual."""
    gang: bool = False
    """All instances start together or not at all. If one instance does not finish, the others are killed, and a retry
    runs all of them again."""
    start_timeout: Duration = START_TIMEOUT
    """A gang whose instances are not all running this long after their launch is killed, and placed again."""
    mounts: tuple[str, ...] = ()
    """Persistent volumes of the job's role, including volumes that a service is using, as `VOLUME:NAME` in the sandbox
    or, with an image, `VOLUME:PATH[:ro]`. The tasks run on the volumes' host."""

    def volume_mounts(self, role: str) -> tuple[VolumeMount, ...]:
        """The group's parsed `mounts`, in a job of `role`. Raises InvalidInput."""
        return parse_mounts(self.mounts, role, "task")

    def check(self, where: str) -> None:
        # Explicit base class: msgspec rebuilds Struct classes, so super() without arguments would not work.
        GroupShape.check(self, where)
        check_name(self.name, where)
        check_range(self.instances, 1, MAX_INSTANCES, f"{where}.instances")
        if self.array and (self.sweep or self.gang or self.instances != len(self.all_indexes(where))):
            raise InvalidInput(
                f"{where}.array: says which instances there are; leave out instances, each, table and gang"
            )

        self.chosen(where)
        self._check_sweep(where)
        check_range(self.retries, 0, 1_000, f"{where}.retries")
        check_range(self.max_running, 0, MAX_INSTANCES, f"{where}.max_running")
        if self.max_failures is not None:
            check_range(self.max_failures, 0, MAX_INSTANCES, f"{where}.max_failures")

        check_range(self.requeues, 0, 100_000, f"{where}.requeues")
        self.warning(where)
        if duration_ms(self.idle_limit, f"{where}.idle_limit") and self.gang:
            raise InvalidInput(f"{where}.idle_limit: a gang's rank may rest while the others work; give a time limit")
        if self.exclusive and (self.revocable or self.limits.keys() & {"cpus", "mem"}):
            raise InvalidInput(
                f"{where}.exclusive: the task gets the whole host; leave out revocable, and limits of cpus and mem"
            )

        self._check_outputs(where)
        self._check_checkpoint(where)
        self._check_handing(where)
        if self.mounts:
            check_mounts(self.mounts, self.to_command(), where)
        if self.revocable and self.members():
            raise InvalidInput(f"{where}.revocable: a task with sidecars cannot be revocable; leave out one of them")
        if any(template.on_change == RESTART for shape in (self, *self.sidecar) for template in shape.template):
            raise InvalidInput(f"{where}.template: only a service has on_change = '{RESTART}'; give a signal, or none")
        if self.gang:
            self._check_gang(where)
        elif self.start_timeout != START_TIMEOUT:
            raise InvalidInput(f"{where}.start_timeout: applies to a gang only; set gang = true, or leave it out")

    def time_request(self, role: str) -> TimeRequest:
        """The request that asks the leader which time limit the tasks of this validated group get or may have."""
        needs = msgspec.structs.replace(self.needs(role), secrets=(), together=self.instances if self.gang else 1)
        return TimeRequest(needs, duration_ms(self.time_limit, "time_limit") or None)

    def warning(self, where: str) -> LimitWarning | None:
        """The signal before its time limit, if any. Raises InvalidInput."""
        limit_ms = duration_ms(self.time_limit, f"{where}.time_limit")
        before_ms = duration_ms(self.warn_before, f"{where}.warn_before")
        number = SIGNALS.get(self.warn_signal.upper().removeprefix("SIG"))
        if number is None:
            raise InvalidInput(f"{where}.warn_signal: {shown(self.warn_signal)} is not one of {', '.join(SIGNALS)}")
        if number != SIGNALS["USR1"] and not before_ms:
            raise InvalidInput(f"{where}.warn_signal: would never be sent; say when with warn_before")
        if before_ms and before_ms >= limit_ms:
            raise InvalidInput(
                f"{where}.warn_before: needs a time limit of more than {shown(self.warn_before)}; set one"
            )
        if not before_ms:
            return None
        return LimitWarning(number, before_ms)

    def checkpoint_wait_ms(self, where: str = "task") -> int:
        """`checkpoint_wait`, or its default. Raises InvalidInput."""
        wait = CHECKPOINT_WAIT if self.checkpoint_wait is msgspec.UNSET else self.checkpoint_wait
        return duration_ms(wait, f"{where}.checkpoint_wait")

    def _check_checkpoint(self, where: str) -> None:
        if self.checkpoint is msgspec.UNSET:
            if self.checkpoint_wait is not msgspec.UNSET:
                raise InvalidInput(f"{where}.checkpoint_wait: applies to a checkpoint only; name one, or leave it out")
            return

        self._check_folder(self.checkpoint, f"{where}.checkpoint")
        if self.checkpoint_wait_ms(where) < MIN_CHECKPOINT_WAIT_MS:
            raise InvalidInput(f"{where}.checkpoint_wait: a host needs time to return; write at least 1m")
        if self.instances > MAX_CHECKPOINTS:
            raise InvalidInput(f"{where}.checkpoint: at most {MAX_CHECKPOINTS:,} instances can have one; split the job")
        if self.gang and self.instances > MAX_CHECKPOINT_RANKS:
            raise InvalidInput(
                f"{where}.checkpoint: each rank gets all files, so a gang may have {MAX_CHECKPOINT_RANKS} ranks; "
                "save to shared storage"
            )

    def _check_handing(self, where: str) -> None:
        if self.files_from:
            self._check_folder(HANDED, f"{where}.files_from")
            if HANDED in (self.hand_on, self.checkpoint):
                raise InvalidInput(f"{where}.files_from: the files arrive in `{HANDED}`; give your folder another name")
        if self.hand_on is msgspec.UNSET or not self.hand_on:  # an empty name undoes a default
            return

        check_plain(self.name, where)
        self._check_folder(self.hand_on, f"{where}.hand_on")
        if self.checkpoint and self.checkpoint != self.hand_on:
            raise InvalidInput(f"{where}.hand_on: a task has one such folder; name its checkpoint, {self.checkpoint}")
        if self.checkpoint and self.gang:
            raise InvalidInput(f"{where}.hand_on: a gang's checkpoint is spread over its hosts; leave out one of them")

    def _check_folder(self, name: str, key: str) -> None:
        """Raise InvalidInput unless the agent can give a task a folder of this name."""
        if problem := checkpoint_error(name):
            raise InvalidInput(f"{key}: {problem}")
        if self.cwd not in ("", "."):
            raise InvalidInput(f"{key}: the folder is in the sandbox, and not in cwd; leave out one of them")

        command = self.to_command()
        taken = (*(volume.path for volume in command.group_volumes), *(use.path for use in command.secret_uses))
        if name in (*taken, *(mount.path for mount in self.volume_mounts("*"))):
            raise InvalidInput(f"{key}: a volume or a secret is also called {name}; rename one")

    @property
    def has_folders(self) -> bool:
        """Whether its tasks have folders that their agents must prepare, so that they cannot wait in a queue there."""
        return bool(self.checkpoint or self.hand_on or self.files_from)

    def _check_gang(self, where: str) -> None:
        if len(self.chosen()) not in (0, self.instances):
            raise InvalidInput(f"{where}.indexes: a gang runs as a whole; leave them out")
        if not duration_ms(self.start_timeout, f"{where}.start_timeout"):
            raise InvalidInput(f"{where}.start_timeout: 0 is too short; write a time such as 5m")

        tasks = self.instances * (1 + len(self.members()))
        if tasks > MAX_GANG_TASKS:
            raise InvalidInput(
                f"{where}.instances: a gang has at most {MAX_GANG_TASKS} tasks, and this gang has {tasks}"
            )
        if self.max_running or self.max_failures or any(text.endswith(f":{SAME_INDEX}") for text in self.after):
            raise InvalidInput(
                f"{where}.gang: a gang runs as a whole; leave out max_running, max_failures, {SAME_INDEX}"
            )

        for constraint in self.parsed_constraints(where):
            if constraint.is_relation and not is_one_per_agent(constraint):
                raise InvalidInput(
                    f"{where}.constraints: a gang cannot have {constraint}; its only relation is hostname:UNIQUE"
                )

    def _check_sweep(self, where: str) -> None:
        """Raise InvalidInput for items or rows with which the group's tasks could not start."""
        if self.table is not msgspec.UNSET:
            if self.each:
                raise InvalidInput(f"{where}.table: a group has either items or rows; leave out each")
            check_rows(self.table, f"{where}.table")
        if not self.sweep:
            return

        key = "table" if self.table else "each"
        if len(self.sweep) != self.instances:
            raise InvalidInput(
                f"{where}.instances: {self.instances} is not the number of items in `{key}`, {len(self.sweep)}; "
                "leave it out"
            )
        texts = [self.item_text(index) for index in range(self.instances)]
        for text in texts:
            check_text(text, f"{where}.{key}")

        filled = (*self.command, *self.env.values(), *self.uris, self.cwd)
        check_filled_size((*filled, self.stdout, self.stderr, *self.output_files), self.sweep, f"{where}.{key}")
        self._check_filled_items(where)

        # A command's size is bounded, and the longest item gives the largest command.
        longest = texts.index(max(texts, key=len))
        problem = command_error(self.with_item(self.to_command(), longest), "a task")
        if problem:
            raise InvalidInput(f"{where}.{key}: {problem}")

    def _check_filled_items(self, where: str) -> None:
        """Refuse items that do not suit the arithmetic or the URIs that they are put into."""
        try:
            _, in_arithmetic = shell_line(self.shell, self.columns)
        except InvalidInput as error:
            raise InvalidInput(f"{where}.shell: {error}") from None
        if not in_arithmetic and self.uris == self.common_uris():
            return

        for index, item in enumerate(self.sweep):
            values = values_of(item, index)
            if not all(re.fullmatch(r"-?[0-9]+", values[name]) for name in in_arithmetic):
                text = shown(self.item_text(index))
                raise InvalidInput(f"{where}.shell: $(( )) needs whole numbers; leave out the item {text}")
            for uri in self.item_uris(values):
                problem = uri_error(uri)
                if problem:
                    raise InvalidInput(f"{where}.uris: for the item {shown(self.item_text(index))}, {problem}")

    def _check_outputs(self, where: str) -> None:
        for source, _ in self.fetched_files():
            self._check_pattern(source, where, "output_files", writers=1)  # each task has a sandbox of its own
        for field, pattern in self.output_patterns():
            self._check_pattern(pattern, where, field, writers=self.instances)

    def _check_pattern(self, pattern: str, where: str, field: str, writers: int) -> None:
        key = f"{where}.{field}"
        check_text(pattern, key)

        check_file_placeholders(pattern, self.columns, key, is_sweep=bool(self.sweep))

        problem = pattern_error(pattern, writers)
        if problem:
            if field == "output_files" and not pattern_error(pattern, 1):
                problem += ", as in: model.pt=out/%a.pt"
            raise InvalidInput(f"{key}: {problem}")

    def needs(self, role: str) -> Needs:
        needs = GroupShape.needs(self, role)
        if self.exclusive:
            needs = msgspec.structs.replace(needs, constraints=(*needs.constraints, "agent:UNIQUE"))
        return msgspec.structs.replace(needs, together=len(self.chosen()) if self.gang else 1)

    @property
    def sweep(self) -> tuple[Item, ...]:
        """The rows of `table`, or else the items of `each`."""
        return self.table if isinstance(self.table, tuple) else self.each

    @property
    def columns(self) -> tuple[str, ...]:
        """The names in the header of `table`."""
        return tuple(self.table[0]) if isinstance(self.table, tuple) and self.table else ()

    def cells(self, index: int) -> Sequence[str]:
        """The item of this index, or the cells of its row."""
        if not self.sweep:
            return ()
        item = self.sweep[index]
        return [item] if isinstance(item, str) else list(item.values())

    def item_text(self, index: int) -> str:
        """The item or the row of this index, as people read it; empty if the group has neither."""
        return item_text(self.sweep[index]) if self.sweep else ""

    def common_uris(self) -> tuple[str, ...]:
        return tuple(text for text in self.uris if not (self.sweep and placeholders_in(text, self.columns)))

    def item_uris(self, values: Mapping[str, str]) -> Iterator[Uri]:
        """Yield those of `uris` that have placeholders, for the instance with these values."""
        for text in self.uris:
            if placeholders_in(text, self.columns):
                carried = self.item_files.get(fill(text, values))
                yield carried.to_uri() if carried else fill_uri(text, values)

    def with_item(self, command: Command, index: int) -> Command:
        """The command of the instance of this index."""
        if not self.sweep:
            return command

        plain = values_of(self.sweep[index], index)
        values = plain
        whole = self.item_text(index)
        if command.expands:  # the agent must not take a part of the item for a variable
            values = {name: value.replace("{{", ESCAPE) for name, value in plain.items()}
            whole = whole.replace("{{", ESCAPE)

        columns = self.columns
        argv = command.argv
        if self.shell:
            line, _ = shell_line(self.shell, columns)
            argv = (*argv[:-1], line)
        elif self.table or any(map(placeholders_in, argv)):
            argv = tuple(fill(word, values) for word in argv)
        elif argv:
            argv = (*argv, whole)

        varying = {name: text for name, text in self.env.items() if placeholders_in(text, columns)}
        env = command.env | {name: fill(text, values) for name, text in varying.items()} | {ITEM: whole}
        env |= {variables_of(columns)[name]: values[name] for name in placeholders_in(self.shell, columns)}
        uris = (*command.uris, *self.item_uris(plain))
        return msgspec.structs.replace(command, argv=argv, env=env, uris=uris, cwd=fill(command.cwd, plain))

    def fetched_files(self) -> list[tuple[str, str]]:
        """For each of `output_files`, the patterns of its path in the sandbox and on the submitting host."""
        files = []
        for text in self.output_files:
            path, _, target = text.partition("=")
            source = path
            if self.cwd and not path.startswith("/"):
                source = f"{mark_columns(self.cwd.replace('%', '%%'), self.columns)}/{path}"
            files.append((source.rstrip("/"), (target or path).rstrip("/")))
        return files

    def output_patterns(self) -> list[tuple[str, str]]:
        """The key and the pattern of each file that an instance leaves on the submitting host."""
        patterns = [("stdout", self.stdout)]
        if self.stderr != self.stdout:
            patterns.append(("stderr", self.stderr))
        patterns += [("output_files", target) for _, target in self.fetched_files()]
        return [(key, pattern) for key, pattern in patterns if pattern not in ("", DISCARD)]

    def joins_streams(self) -> bool:
        """Whether the errors of its tasks go to their standard output."""
        return self.terminal or (self.stderr == self.stdout and self.stderr not in ("", DISCARD))

    def name_values(self, index: int, framework_id: str, task_id: str) -> dict[str, str]:
        """Return what the patterns of output files stand for in one task."""
        return name_values(self.name, index, framework_id, task_id, self.sweep[index] if self.sweep else None)

    def output_paths(self, where: str) -> Iterator[tuple[str, int, str]]:
        """Yield the key, the index and the path of each output file, with `%j` left in it. Raises InvalidInput."""
        patterns = self.output_patterns()
        if not patterns:
            return

        fetched = self.fetched_files()
        for index in self.chosen():
            values = self.name_values(index, "%j", f"{self.name}.{index}")
            for path in (file_name(source, values) for source, _ in fetched):
                if path.startswith("/") or ".." in path.split("/"):
                    raise InvalidInput(
                        f"{where}.output_files: {path!r} is outside the sandbox; use a relative path and cwd, or leave "
                        "it out if the hosts share that directory"
                    )

            for field, pattern in patterns:
                # The user may write `..`, but an item must not add one.
                path = file_name(pattern, values)
                parts = path.split("/")
                if parts.count("..") > pattern.split("/").count("..") or parts[-1] in ("", "."):
                    raise InvalidInput(f"{where}.{field}: {path!r} is no file below its directory; use {{/}} or {{#}}")
                yield field, index, re.sub(r"/(\.?/)+", "/", path)

    def which(self, index: int) -> str:
        """` ('ITEM')`, truncated, to identify an instance in messages; empty without `each` and `table`."""
        if not self.sweep:
            return ""
        return f" ({shown(self.item_text(index))})"

    def all_indexes(self, where: str = "task") -> Sequence[int]:
        """The indexes of its instances, ascending. Raises InvalidInput."""
        if self.array:
            return parse_indexes(tuple(self.array.split(",")), f"{where}.array")
        return range(self.instances)

    def chosen(self, where: str = "task") -> Sequence[int]:
        """The indexes that are to run, ascending. Raises InvalidInput."""
        every = self.all_indexes(where)
        if self.indexes is None:
            return every

        chosen = parse_indexes(self.indexes, f"{where}.indexes")
        if not self.array and (not chosen or chosen[-1] < self.instances):
            return chosen  # without building a set, which may be large

        unknown = set(chosen).difference(every)
        if unknown:
            known = self.array or f"0-{self.instances - 1}"
            raise InvalidInput(
                f"{where}.indexes: {min(unknown)} is not within {known}, the indexes of {self.instances} instances"
            )
        return chosen


class _Writer(NamedTuple):
    """The instance that writes an output file, and the key that names the file."""

    group: TaskSpec
    instance: int
    key: str


def _collision_text(first: _Writer, second: _Writer) -> str:
    """Say whose file it is, and what would tell the two apart."""
    if first.group is not second.group:
        return f"{first.group.name}; put %x, the group's name, into it"

    whose = f"instance {first.instance}{first.group.which(first.instance)}"
    if first.key != second.key or first.instance == second.instance:
        return f"{first.key} of {whose}; put another word into it"
    return f"{whose}; put %a, the index, into it"


def _check_same_indexes(group: TaskSpec, other: TaskSpec, where: str) -> None:
    if other.instances != group.instances:
        raise InvalidInput(
            f"{where}.after: {other.name} has {other.instances} instances and {group.name} {group.instances}; "
            f"with {SAME_INDEX} give both the same number"
        )
    if any(map(ne, other.all_indexes(), group.all_indexes())):  # one by one, since a range never equals a tuple
        raise InvalidInput(f"{where}.after: with {SAME_INDEX}, give it the same `array` as {other.name}")


def _check_files_from(group: TaskSpec, awaited: Mapping[str, TaskSpec], where: str) -> None:
    for name in group.files_from or ():
        if name not in awaited:
            advice = nearest(name, list(awaited)) or "; add it there"
            raise InvalidInput(f"{where}.files_from: {name!r} is not a group in `after`{advice}")
        if not awaited[name].hand_on:
            raise InvalidInput(
                f'{where}.files_from: {name} hands nothing on; name its folder there, as hand_on = "out"'
            )
        if awaited[name].user != group.user:
            raise InvalidInput(f"{where}.files_from: {name} runs as another user; give both the same")


class BatchSpec(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The spec of a batch: groups of tasks with dependencies among them."""

    name: str
    """The job's name."""
    task: tuple[TaskSpec, ...]
    """The groups of tasks, each under a `[[task]]` header."""
    defaults: dict[str, Any] | msgspec.UnsetType = msgspec.UNSET
    """Keys of `[[task]]` that hold for each group that does not set them. Tables such as `env` are merged."""
    role: str = "*"
    """The role whose share and quota the tasks use, usually a team's name. `*`: your default role."""
    priority: int = 0
    """From -1000 to 1000. Waiting tasks preempt tasks of lower priority: your own tasks, and your team's preemptible
    tasks."""
    preemptible: bool = False
    """The job's tasks may be [preempted](../work/queue.md#preemptible-jobs) for users below their fair share, and may
    use idle guarantees."""
    nice: int = 0
    """Among your waiting batches of one role and priority, the lower value starts first. A nice value preempts
    nothing."""
    after: tuple[str, ...] = ()
    """Numbers or ids of other batches that must have finished first; `"12:failed"` waits for a failure, `"12:ended"`
    for any end."""
    parent: str = ""
    """The number or id of a job that [owns](../work/queue.md#drivers-and-workers) this batch. The batch is cancelled
    when that job ends."""
    service: tuple[dict[str, Any], ...] = ()
    """[Workers](../work/queue.md#drivers-and-workers) that start and end with the batch's task, each under
    `[[service]]`."""
    notify: str = ""
    """Addresses, separated by commas, that are [told](../work/watching.md#getting-notified) when the batch has
    ended."""
    hold: bool = False
    """Start nothing until `mesos-actor release`."""
    start_at: int = 0
    """Start nothing before this Unix time. `submit --start-at` also takes a date, a time of day or a delay."""
    failover_timeout: Duration = "1h"
    """How long the tasks keep running if its scheduler keeps failing. The cluster waits at least 10 minutes."""
    output_marker: str = ""
    """Set by `submit`: the subdirectory by which tasks recognize the directories of `stdout` and `stderr`."""

    def check(self) -> None:
        """Raise InvalidInput for the first invalid field."""
        check_name(self.name, "batch")
        check_role(self.role)
        check_priority(self.priority)
        check_range(self.nice, -MAX_NICE, MAX_NICE, "nice")
        duration_ms(self.failover_timeout, "failover_timeout")
        check_text(self.parent, "parent")
        check_notify(self.notify)
        self.others()
        check_range(self.start_at, 0, 1 << 33, "start_at")
        problem = self.output_marker and id_error(self.output_marker)
        if problem:
            raise InvalidInput(f"output_marker: {problem}; leave it out")
        check_group_count(len(self.task))
        # A number that is invalid by itself gets its group's own error.
        check_instance_count(sum(group.instances for group in self.task if 0 < group.instances <= MAX_INSTANCES))

        self._check_groups()
        if (folders := sum(group.instances for group in self.task if group.hand_on)) > MAX_HANDED_FOLDERS:
            raise InvalidInput(
                f"task: at most {MAX_HANDED_FOLDERS:,} instances of a batch can hand on files, and this batch has "
                f"{folders:,}; give each instance more of the work"
            )
        if len(self.mounted_volumes()) > MAX_MOUNTED_VOLUMES:
            raise InvalidInput(f"task: a batch mounts at most {MAX_MOUNTED_VOLUMES} volumes; split it")
        self.order()  # raises for a cycle

    @property
    def parsed_tables(self) -> tuple[GroupShape, ...]:
        """The batch's services, for `releases.find_addition`. Raises InvalidInput."""
        if not self.service:
            return ()
        return tuple(convert(table, ServiceSpec) for table in self.service)

    def labels(self) -> dict[str, str]:
        """The labels with what the master must know of the spec: its parent, whom to notify, and which workdirs to
        keep.
        """
        workdirs = [workdir for group in self.task for workdir in group.workdirs()]
        workdirs += [workdir for workers in self.service for workdir in archives_in(workers)]
        workdirs += [file.stored for group in self.task for file in group.item_files.values()]
        labels = workdir_labels(workdirs) | notify_labels(self.notify)
        if self.parent:
            labels[PARENT_LABEL] = self.parent
        return labels

    def mounted_volumes(self) -> list[str]:
        """The ids of the persistent volumes that its groups mount."""
        groups = (group for group in self.task if group.mounts)
        return sorted({mount.volume_id for group in groups for mount in group.volume_mounts(self.role)})

    def _check_groups(self) -> None:
        groups = {group.name: group for group in self.task}
        dependencies = self.dependencies()
        seen_names = set()
        for number, group in enumerate(self.task):
            where = f"task[{number}] ({group.name})"
            group.check(where)
            if group.name in seen_names:
                raise InvalidInput(f"{where}.name: used twice; give each group its own name")
            seen_names.add(group.name)

            for other, condition in dependencies[group.name]:
                if other not in groups:
                    advice = nearest(other, list(groups)) or "; write the `name` of another [[task]]"
                    raise InvalidInput(f"{where}.after: there is no group {other!r}{advice}")
                if condition == SAME_INDEX:
                    _check_same_indexes(group, groups[other], where)
            if group.files_from:
                _check_files_from(group, {other: groups[other] for other, _ in dependencies[group.name]}, where)

    def check_names(self) -> None:
        """Raise InvalidInput for a group name that would need quotes in a shell, doubtful ports or placeholders, or
        an output file with two writers. Only for new batches: a running batch keeps its names."""
        writers: dict[str, _Writer] = {}
        for number, group in enumerate(self.task):
            check_plain(group.name, f"task[{number}]")
            where = f"task[{number}] ({group.name})"
            group.check_ports(where)
            if group.sweep:
                check_placeholders(group, group.columns, group.mounts, where)

            for field, index, path in group.output_paths(where):
                writer = _Writer(group, index, field)
                if path in writers:
                    text = _collision_text(writers[path], writer)
                    raise InvalidInput(f"{where}.{field}: {path!r} is also the file of {text}")
                writers[path] = writer

    @property
    def saves_output(self) -> bool:
        """Whether a group names an output file on the submitting host."""
        return any(group.output_patterns() for group in self.task)

    def others(self) -> tuple[Dependency, ...]:
        """The batches that must have ended first, by their frameworks' ids. Raises InvalidInput."""
        found = tuple(parse_dependency(text, "after") for text in self.after)
        for name, condition in found:
            if condition == SAME_INDEX:
                raise InvalidInput(f"after: {SAME_INDEX} is for groups of one batch; wait for {name} as a whole")
            problem = id_error(name)
            if problem:
                raise InvalidInput(f"after: {problem}; write what submit has printed")
        return found

    def dependencies(self) -> dict[str, tuple[Dependency, ...]]:
        """The dependencies of each group. Raises InvalidInput."""
        return {
            group.name: tuple(parse_dependency(text, f"task[{number}] ({group.name}).after") for text in group.after)
            for number, group in enumerate(self.task)
        }

    def row(self) -> dict[str, Sequence[int]]:
        """The indexes of each group, in `order`."""
        groups = {group.name: group for group in self.task}
        return {name: groups[name].all_indexes() for name in self.order()}

    def order(self) -> list[str]:
        """The group names by the length of their longest chain of dependencies, and then as written. The ranges in a
        batch's log count on this order. Raises InvalidInput for a cycle."""
        dependencies = self.dependencies()
        numbers = {name: number for number, name in enumerate(dependencies)}
        waits = {name: len(others) for name, others in dependencies.items()}
        dependents = defaultdict[str, list[str]](list)
        for name, others in dependencies.items():
            for other in others:
                dependents[other.name].append(name)

        # Kahn's topological sort, a level at a time.
        ordered: list[str] = []
        free = [name for name, count in waits.items() if not count]
        while free:
            level = sorted(free, key=numbers.__getitem__)
            free = []
            ordered += level
            for name in level:
                for dependent in dependents.get(name, ()):
                    waits[dependent] -= 1
                    if not waits[dependent]:
                        free.append(dependent)

        stuck = [name for name, count in waits.items() if count]
        if stuck:
            names = ", ".join(sorted(stuck[:20]))
            if len(stuck) > 20:
                names += ", …"
            raise InvalidInput(
                f"task[{numbers[stuck[0]]}] ({stuck[0]}).after: these groups wait for one another: "
                f"{names}; take one out of an `after`"
            )
        return ordered


def with_defaults(batch: Any) -> Any:
    """Return a parsed, unvalidated batch whose `defaults` are written into its groups. Raises InvalidInput, also for a
    batch that is too large to be looked at."""
    if not (isinstance(batch, dict) and isinstance(batch.get("task"), list) and batch["task"]):
        return batch
    check_group_count(len(batch["task"]))
    if not isinstance(batch.get("defaults"), dict):
        return batch

    defaults = batch["defaults"]
    if "name" in defaults:
        raise InvalidInput("defaults.name: each group needs a name of its own; leave it out")
    try:
        convert(defaults | {"name": "defaults"}, TaskSpec)
    except InvalidInput as error:
        raise InvalidInput(f"defaults.{error}") from None

    check_defaults(defaults, batch["task"])
    groups = [_merged(defaults, group) for group in batch["task"]]
    check_instance_count(sum(map(count_items, groups)))
    return {key: value for key, value in batch.items() if key != "defaults"} | {"task": groups}


def _merged(default: Any, own: Any) -> Any:
    if not (isinstance(default, dict) and isinstance(own, dict)):
        return own
    if own.keys() & _PROGRAM_KEYS and "name" in own:  # a group's `shell` replaces the default's `command` too
        default = {key: value for key, value in default.items() if key not in _PROGRAM_KEYS}
    return default | {key: _merged(default.get(key), value) for key, value in own.items()}


def batch_spec(data: Any) -> BatchSpec:
    """Build and validate a batch spec from parsed TOML or JSON. Raises InvalidInput."""
    spec = convert(with_defaults(data), BatchSpec)
    groups = []
    listed = 0
    for number, group in enumerate(spec.task):
        if group.instances == 1:  # the default, so `each`, `table` or `array` may say how many there are
            items = group.sweep or group.all_indexes(f"task[{number}] ({group.name})")
            group = msgspec.structs.replace(group, instances=len(items))
            listed += len(items)
            check_instance_count(listed)  # a short `array` stands for many numbers
        groups.append(_with_marked_columns(_with_master_port(group)))

    spec = msgspec.structs.replace(spec, task=tuple(groups))
    spec.check()
    return spec


def _with_marked_columns(group: TaskSpec) -> TaskSpec:
    """Write the columns in the names of output files as `output_names` reads them."""
    if not group.columns:
        return group
    stdout, stderr, *files = (
        mark_columns(pattern, group.columns) for pattern in (group.stdout, group.stderr, *group.output_files)
    )
    return msgspec.structs.replace(group, stdout=stdout, stderr=stderr, output_files=tuple(files))


def _with_master_port(group: TaskSpec) -> TaskSpec:
    """Give the ranks of a gang a port each, unless they have some: MASTER_PORT is that of rank 0."""
    needs_port = group.gang and not group.ports and (group.container is None or group.container.network == "host")
    if needs_port:
        return msgspec.structs.replace(group, ports=1)
    return group
