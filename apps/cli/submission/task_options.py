"""The task options and items of `run` and `submit`, which describe a batch on the command line instead of in a file."""

# Annotations are not postponed here: evaluating those of sixty options from their text would delay each command.
import re
from collections.abc import Callable, Sequence
from functools import partial
from inspect import Parameter
from typing import Annotated, Any
lazy import tomllib

from typer import BadParameter, Context, Option

from mesos_actor.apps.cli.options import choice, is_typed, number_option
from mesos_actor.apps.terminal.signatures import parameters_of, set_parameters
from mesos_actor.features.jobs.specs.fields import CHANGEABLE_KEYS, MAX_STEM_CHARS, group_name, program_name
from mesos_actor.features.jobs.specs.placeholders import RUN_ITEM
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import plain_name
lazy from mesos_actor.features.job_client.shell.admitting.configuration import literal_words
lazy from mesos_actor.features.job_client.shell.admitting.own_shell import OwnShell, describe_shell
lazy from mesos_actor.features.job_client.shell.admitting.own_variables import ALL
lazy from mesos_actor.features.job_client.shell.sending.sweep_tables import looks_like_table
lazy from mesos_actor.protocol.validation.limit_text import limit_pairs
lazy from mesos_actor.protocol.variables import VARIABLE, as_typed
lazy from mesos_actor.runtime.own_process import umask
lazy from mesos_actor.runtime.progress import tell
lazy from mesos_actor.runtime.user_text import read_argument

ITEMS = ":::"
"""The separator on a command line after which each word is an item, as in GNU parallel."""

_SETTING = re.compile(
    r"""\{\s*("|\}|$)  # JSON
    | \[{1,2}[\w.-]+\]{1,2}\s*(\#.*)?$  # [[task]]
    | [\w."'-]+\s+=  # name = "x"; a shell allows no blank there
    | [\w."'-]+=\s*([\[{] | ("[^"]*" | '[^']*' | [^\s"']*)\s*(\#.*)?$)  # name="x", and no command after it""",
    re.VERBOSE,
)
_CONTINUED = re.compile(r"(?<!\\)(\\\\)*\\$")


def split_items(words: Sequence[str]) -> tuple[Sequence[str], list[str] | None]:
    """Split into the command before `:::` and the items after it (None without `:::`). Raises InvalidInput if `:::`
    occurs twice."""
    if ITEMS not in words:
        return words, None
    place = list(words).index(ITEMS)
    items = list(words[place + 1 :])
    if ITEMS in items:
        raise InvalidInput(f"--each: {ITEMS} stands there twice; give one list, combined by the shell: {{a,b}}-{{1,2}}")
    return words[:place], items


def is_spec(text: str) -> bool:
    """Guess from the first significant line whether a text is meant as TOML or JSON, even if it is malformed."""
    lines = (line.strip() for line in text.split("\n"))
    first = next((line for line in lines if line and not line.startswith("#")), "")
    return _SETTING.match(first) is not None


def item_lines(text: str) -> list[str]:
    """The lines that are not blank."""
    return [line for line in text.split("\n") if line.strip()]


def command_lines(text: str) -> list[str]:
    """Return one command per line, skipping comments and blank lines. A trailing backslash continues a line. Raises
    InvalidInput for a script, whose lines cannot run separately."""
    if text.startswith("#!"):
        raise InvalidInput(
            'the list of commands begins with #!, as a script does; run that as one command: --shell -- "$(cat FILE)"'
        )
    commands: list[str] = []
    before = ""
    for line in text.split("\n"):
        if not before and (not line.strip() or line.lstrip().startswith("#")):
            continue
        before += line
        if _CONTINUED.search(before):
            before = before[:-1]
        else:
            commands.append(before)
            before = ""
    return [*commands, before] if before.strip() else commands


FROM_INPUT = "-"
"""The word that, in place of a command, means: read one command per line from standard input."""

_SINGULARS = {"limits": "limit", "constraints": "constraint"}
CHANGEABLE = {_SINGULARS.get(key, key): key for key in CHANGEABLE_KEYS}
"""Option that can be changed when a batch is resubmitted -> its task field."""


GivenOptions = partial[dict[str, Any]]
"""`batch_from_options` bound to the user's options. Call it with the command's words to get the batch."""


def with_task_options(command: Callable[..., None]) -> Callable[..., None]:
    """Add the options of `batch_from_options` to `command`, which receives them in its parameter `given`."""
    shared = parameters_of(batch_from_options)[1:]
    parameters: list[Parameter] = []
    for parameter in parameters_of(command):
        parameters += shared if parameter.name == "given" else [parameter]

    def call(**typed: Any) -> None:
        options = {parameter.name: typed.pop(parameter.name) for parameter in shared}
        command(given=partial(batch_from_options, **options), **typed)

    call.__name__ = command.__name__
    call.__doc__ = command.__doc__
    return set_parameters(call, parameters)


def refuse_task_options(line: Context, given: GivenOptions, *, is_rerun: bool) -> None:
    """Raise BadParameter if an option of `batch_from_options` was given that does not go with a file."""
    allowed = ("role", "parent", "indexes") if is_rerun else ("role", "parent")
    for name in _typed(line, given):
        if name not in allowed:
            raise BadParameter(
                f"{_option(name)} is for a command after --; in a job file, set the key in each [[task]]"
            )


def changed_fields(line: Context, given: GivenOptions) -> dict[str, Any]:
    """Return the task fields that the given options change in a resubmitted batch. Raises BadParameter for an option
    that would change the work itself."""
    typed = [name for name in _typed(line, given) if name != "indexes"]
    for name in typed:
        if name not in CHANGEABLE:
            raise BadParameter(
                f"to change {_option(name)} in a rerun, repeat the job's whole command or file, and add --again JOB"
            )
    if not typed:
        return {}

    (group,) = given(["true"])["task"]
    return {CHANGEABLE[name]: group[CHANGEABLE[name]] for name in typed}


def passed_names(given: GivenOptions) -> list[str]:
    """Return the names of the user's variables that the options pass on."""
    names = [text for text in given.keywords["env"] or () if "=" not in text]
    if given.keywords["env_all"]:
        names.append(ALL)
    return names


def shell_of(given: GivenOptions, batch: dict[str, Any]) -> OwnShell | None:
    """Return what a typed command takes along from the user's shell; None if it is to be self-contained."""
    (group,) = batch["task"]
    if given.keywords["no_env"] or group.get("container", {}).get("image"):
        return None

    words = group.get("command") or group.get("shell", "").split()
    named = {*group["env"], *passed_names(given)}
    return describe_shell(
        words[0] if words else "",
        group.get("workdir", ""),
        named,
        has_own_programs="PATH" in named or "packages" in group,
    )


def _typed(line: Context, given: GivenOptions) -> list[str]:
    """The options that were given, except --notify and those that pass on variables: they suit any batch."""
    passing = {"env_all", "notify"}
    if all(text and "=" not in text for text in given.keywords["env"] or ()):
        passing.add("env")
    return [name for name in given.keywords if is_typed(line, name) and name not in passing]


def _option(name: str) -> str:
    return "--" + name.replace("_", "-")


def batch_from_options(
    command: Sequence[str],
    cpus: Annotated[str, Option(metavar="NUMBER", help="Cores for each task.")] = "1",
    mem: Annotated[
        str | None,
        Option(
            metavar="AMOUNT",
            help="Memory for each task, in MB or with a unit: 512MiB. Default: its cpus' share of a host.",
        ),
    ] = None,
    disk: Annotated[str, Option(metavar="AMOUNT", help="Disk for each task, in MB or with a unit.")] = "0",
    gpus: Annotated[str, Option(metavar="[MODEL:]NUMBER", help="GPUs for each task: 2, or a6000:1.")] = "0",
    gpu_mem: Annotated[str, Option(metavar="AMOUNT", help="The minimum memory of each GPU, such as 24GiB.")] = "",
    resource: Annotated[
        str, Option(metavar="AMOUNTS", help="Custom resources for each task: 'licenses:1;network_bandwidth:100'.")
    ] = "",
    limit: Annotated[
        str,
        Option(
            metavar="LIMITS",
            help="Hard limits for each task, separate from its resource request: "
            "'cpus:2;mem:1GiB;pids:100;io_read:10MiB'; none: no limit.",
        ),
    ] = "",
    rlimit: Annotated[
        str,
        Option(metavar="LIMITS", help="Soft and hard limits for each process: 'nofile:1024:4096;core:0'."),
    ] = "",
    output_limit: Annotated[
        str,
        Option(
            metavar="SIZE[:FILES]",
            help="How much of stdout and of stderr to keep, as SIZE or SIZE:FILES: 100MiB:3. Default: the agent's "
            "setting.",
        ),
    ] = "",
    ports: Annotated[int, number_option("Ports for each task; their numbers are in PORT0, PORT1, …", 0, 20)] = 0,
    name: Annotated[
        str, Option(metavar="NAME", help="The job's name, with which its task ids begin. Default: the program's name.")
    ] = "",
    env: Annotated[
        list[str] | None,
        Option(
            metavar="NAME[=VALUE]",
            help="Set an environment variable; may be repeated. NAME alone passes on your own value, as a secret.",
        ),
    ] = None,
    env_all: Annotated[
        bool,
        Option(
            "--env-all",
            help="Pass on all your variables, also credentials, and also to an image.",
        ),
    ] = False,
    no_env: Annotated[
        bool, Option("--no-env", help="Leave your shell's variables, locale, time zone, umask and limits at home.")
    ] = False,
    credential: Annotated[
        bool, Option("--credential", help="Let the task submit and follow work in your name, until the job ends.")
    ] = False,
    secret: Annotated[
        list[str] | None,
        Option(metavar="NAME", help="A secret of the role, as the file $MESOS_ACTOR_SECRETS/NAME; may be repeated."),
    ] = None,
    user: Annotated[str, Option(metavar="NAME", help="The Unix user; by default your first in `access show`.")] = "",
    package: Annotated[
        list[str] | None, Option(metavar="NAME", help="A Python package, requirements file, uv.lock or pyproject.toml.")
    ] = None,
    workdir: Annotated[
        str | None, Option(metavar="DIR", help="Send this folder, without what git ignores, and start in the copy.")
    ] = None,
    cwd: Annotated[
        str,
        Option(
            metavar="DIR",
            help="The task's working directory: absolute on the agent or in its image, relative in the sandbox.",
        ),
    ] = "",
    terminal: Annotated[
        bool,
        Option("--terminal", "-t", help="Run the command on a terminal, for `run -i` or `attach -i` to type into."),
    ] = False,
    uri: Annotated[
        list[str] | None,
        Option(
            metavar="PATH",
            help="Put into the task's sandbox: a file or directory of this host by a relative path, a file of the "
            "agent by an absolute path, or an http(s) URL with options such as #sha256=HEX&extract; may be "
            "repeated.",
        ),
    ] = None,
    stdout: Annotated[
        str,
        Option(
            metavar="FILE",
            help="Save standard output in this file, such as out/%a.txt, where %a is the instance's index; see "
            "docs/reference/output.md.",
        ),
    ] = "",
    stderr: Annotated[
        str, Option(metavar="FILE", help="Save standard error in this file. The same FILE as --stdout gives one log.")
    ] = "",
    output_file: Annotated[
        list[str] | None,
        Option(
            metavar="PATH[=TARGET]",
            help="Fetch this file from the sandbox, also after a failure: model.pt=out/%a.pt; may be repeated.",
        ),
    ] = None,
    array: Annotated[
        str | None, Option(metavar="RANGES", help="One instance for each of these indexes: 1-10, 0-100:5, 3,7.")
    ] = None,
    instances: Annotated[int, number_option("How many tasks to run; each has its number in MESOS_ACTOR_INDEX.", 1)] = 1,
    max_running: Annotated[int, number_option("Run at most this many instances at once; 0: as many as fit.", 0)] = 0,
    max_failures: Annotated[
        int | None,
        number_option(
            "Tolerate this many failed instances; a further failure ends the job. By default the others go on, unless "
            "the first ten all fail.",
            0,
        ),
    ] = None,
    retries: Annotated[int, number_option("Retry a failed instance up to this many times.", 0, 1_000)] = 0,
    role: Annotated[
        str, Option(metavar="ROLE", help="The role whose share and quota the job uses. *: your default.")
    ] = "*",
    priority: Annotated[
        int, Option(metavar="N", help="From -1000 to 1000; the job may preempt your own tasks of lower priority.")
    ] = 0,
    preemptible: Annotated[
        bool,
        Option(
            "--preemptible",
            help="Let the tasks be stopped for users below their fair share. In return, the job may use idle "
            "guarantees.",
        ),
    ] = False,
    parent: Annotated[str, Option(metavar="JOB", help="Cancel the new job when this other job has ended.")] = "",
    notify: Annotated[str, Option(metavar="ADDRESS,…", help="Notify these addresses when the job has ended.")] = "",
    gang: Annotated[bool, Option("--gang", help="Start all instances together, or none.")] = False,
    revocable: Annotated[
        bool,
        Option(
            "--revocable", help="Borrow resources that other tasks hold but do not use, until those tasks need them."
        ),
    ] = False,
    revocable_cpus: Annotated[
        bool, Option("--revocable-cpus", help="Like --revocable, but with regular memory.")
    ] = False,
    constraint: Annotated[
        list[str] | None, Option(metavar="RULE", help="A rule that the host must meet: rack==r1, hostname:UNIQUE.")
    ] = None,
    placement: Annotated[
        str | None,
        Option(
            metavar="spread|pack",
            help="spread: use as many hosts as possible. pack: use the fullest hosts that have free "
            "capacity. Default: pack.",
            parser=choice("spread", "pack"),
        ),
    ] = None,
    each: Annotated[
        bool,
        Option(
            "--each",
            help="Run CMD once for each line of standard input, or for each word after :::. The item replaces {} in "
            "CMD, or comes last, and is also in MESOS_ACTOR_ITEM. {.} {/} {//} {/.} {#} work as in GNU "
            "parallel. Without CMD each item is itself a command for /bin/sh.",
        ),
    ] = False,
    table: Annotated[
        str | None,
        Option(
            metavar="FILE",
            help="Run CMD once for each row of a CSV or TSV file; - reads standard input. The first line names the "
            "columns, and a row's cell replaces each {NAME} in CMD.",
        ),
    ] = None,
    lines: Annotated[bool, Option("--lines", help="Like --each, also for lines that look like a table.")] = False,
    indexes: Annotated[
        str,
        Option(
            metavar="LIST", help="Run only these instances: 3,17,20-29. With --again and several groups: map.3-5,sum.0."
        ),
    ] = "",
    shell: Annotated[bool, Option("--shell", help="CMD is one line for /bin/sh.")] = False,
    time_limit: Annotated[str, Option(metavar="TIME", help="End a task after this long: 30s, 10m.")] = "0",
    idle_limit: Annotated[
        str, Option(metavar="TIME", help="End a task after this long without CPU use, GPU use or traffic in a session.")
    ] = "0",
    warn_before: Annotated[
        str, Option(metavar="TIME", help="Signal a task this long before the cluster stops it.")
    ] = "0",
    warn_signal: Annotated[str, Option(metavar="SIGNAL", help="The signal of --warn-before.")] = "USR1",
    requeues: Annotated[
        int, number_option("How often a task runs again after its time limit or the exit status 75.", 0)
    ] = 0,
    checkpoint: Annotated[
        str, Option(metavar="DIR", help="A folder of the sandbox that each attempt inherits, on any host.")
    ] = "",
    checkpoint_wait: Annotated[
        str, Option(metavar="TIME", help="How long to wait for a host that is away with the checkpoint (24h).")
    ] = "",
    exclusive: Annotated[bool, Option("--exclusive", help="Give each task a whole host.")] = False,
    kill_grace: Annotated[str, Option(metavar="TIME", help="The time from a task's stop signal to SIGKILL.")] = "30s",
    stop_signal: Annotated[
        str, Option(metavar="SIGNAL", help="The signal that stops a task, in place of SIGTERM.")
    ] = "",
    health_cmd: Annotated[
        str, Option(metavar="LINE", help="Health check for /bin/sh, every 2 s; 3 failures in a row kill a task.")
    ] = "",
    image: Annotated[
        str,
        Option(
            metavar="IMAGE",
            help="The container image: python:3.12, or oci:/DIR, docker-archive:/FILE.tar on the agent.",
        ),
    ] = "",
    volume: Annotated[
        list[str] | None,
        Option(
            metavar="HOST:CONTAINER[:ro]",
            help="Mount a path of the agent's host, or a ./FILE of this host, in the container; may be repeated.",
        ),
    ] = None,
    network: Annotated[
        str | None, Option(metavar="host|bridge|own|none", help="The container's network. Default: the host's network.")
    ] = None,
    publish: Annotated[
        list[str] | None,
        Option(
            metavar="HOST:CONTAINER[/udp]",
            help="With --network bridge: forward a port of the host, or PORT0, PORT1, … of --ports, into the "
            "container; may be repeated.",
        ),
    ] = None,
    container_type: Annotated[
        str | None,
        Option(metavar="linux|docker", help="Which runtime creates the container. Default: the agent decides."),
    ] = None,
    pull: Annotated[
        str | None,
        Option(
            metavar="missing|always|never",
            help="When to pull the image. Default: when the host does not have it.",
        ),
    ] = None,
    pull_secret: Annotated[
        str, Option(metavar="NAME", help="The secret with the login for the image's registry.")
    ] = "",
    read_only: Annotated[bool, Option("--read-only", help="Mount the container's root file system read-only.")] = False,
    entrypoint: Annotated[
        str | None,
        Option(
            metavar="PROGRAM",
            help="Replace the image's entrypoint with this program, which gets CMD as arguments; '': run CMD directly.",
        ),
    ] = None,
    no_reuse: Annotated[bool, Option("--no-reuse", help="Give even short tasks a new container each.")] = False,
    key: Annotated[
        list[str] | None,
        Option(
            metavar="KEY=VALUE",
            help="A key of a job file's task that has no option, such as umask=027 or secret_env.TOKEN=hub; may be "
            "repeated.",
        ),
    ] = None,
) -> dict[str, Any]:
    """Build a batch with one group, in the format of a spec file."""
    container: dict[str, Any] = {
        "image": image,
        "volumes": volume,
        "network": network,
        "publish": publish,
        "type": container_type,
        "pull": pull,
        "pull_secret": pull_secret,
        "read_only_root": read_only,
    }
    container = _without_empty(container)
    if entrypoint is not None:
        container["entrypoint"] = [entrypoint] if entrypoint else []

    items = None
    has_items = each or lines or list(command) == [FROM_INPUT]
    if table is not None and (has_items or ITEMS in command):
        raise BadParameter(f"--table says what to run the command for; leave out --each, --lines, - and {ITEMS}")
    if has_items:
        command, items = _items([] if list(command) == [FROM_INPUT] else command, may_be_table=lines)
        if not command:  # each item is a command
            shell = True
            command = [RUN_ITEM]

    if not command and not image:
        raise BadParameter("give what to run after --, or an --image that has its own command")
    if revocable and revocable_cpus:
        raise BadParameter("--revocable borrows memory, and --revocable-cpus does not; give only one of them")
    _check_words(command, shell)

    program = _default_name(command, image)
    group: dict[str, Any] = {
        "name": group_name(name, program),
        "cpus": cpus,
        "disk": disk,
        "limits": limit_pairs(limit, "--limit"),
        "rlimits": limit_pairs(rlimit, "--rlimit"),
        "output": output_limit,
        "ports": ports,
        "env": dict(_variable(text) for text in env or [] if "=" in text or not text),
        "uris": uri or [],
        "cwd": cwd,
        "stdout": stdout,
        "stderr": stderr,
        "instances": instances,
        "max_running": max_running,
        "retries": retries,
        "constraints": constraint or [],
        "time_limit": time_limit,
        "idle_limit": idle_limit,
        "kill_grace": kill_grace,
        "warn_before": warn_before,
        "warn_signal": warn_signal,
        "requeues": requeues,
        "exclusive": exclusive,
    }
    optional = {
        "placement": placement,
        "stop_signal": stop_signal,
        "checkpoint": checkpoint.removeprefix("./").rstrip("/") or checkpoint,
        "checkpoint_wait": checkpoint_wait,
        **_gpu_keys(gpus),
        "gpu_mem": gpu_mem,
        "custom_resources": limit_pairs(resource, "--resource"),
        "secrets": secret,
        "credential": credential,
        "user": user,
        "packages": package,
        "terminal": terminal,
        "gang": gang,
        "revocable": "cpus" if revocable_cpus else revocable,
        "output_files": output_file,
        "array": _ranges(array),
        "container": container,
        "each": items,
    }
    group |= _without_empty(optional)
    if_given = {"table": table, "mem": mem, "max_failures": max_failures}
    group |= {field: value for field, value in if_given.items() if value is not None}
    if no_reuse:
        group["reuse_container"] = False
    if workdir is not None:
        group["workdir"] = _folder(workdir)
    if health_cmd:
        group["health_check"] = {"shell": health_cmd}
    if indexes:
        group["indexes"] = indexes.split(",")
    if shell:
        group["shell"] = as_typed(command[0])
    else:
        group["command"] = literal_words(command)
    if key:
        _add_keys(group, key)
    group |= _shells_keys(group, no_env=no_env, env_all=env_all)

    batch: dict[str, Any] = {"name": name or program, "role": role, "task": [group]}
    return batch | _without_empty(
        {"priority": priority, "preemptible": preemptible, "parent": parent, "notify": notify}
    )


def _shells_keys(group: dict[str, Any], *, no_env: bool, env_all: bool) -> dict[str, str]:
    """Return the keys that a group gets from the user's shell."""
    if no_env and env_all:
        raise BadParameter("--env-all passes on your variables, and --no-env does not; give only one of them")
    is_decided = no_env or "umask" in group or group.get("container", {}).get("image")
    return {} if is_decided or umask() == 0o022 else {"umask": f"{umask():03o}"}


def _add_keys(group: dict[str, Any], texts: list[str]) -> None:
    """Add the keys of `--key`. A value is TOML, or else a text, which so needs no second pair of quotes."""
    for text in texts:
        path, equals, written = text.partition("=")
        if not equals:
            raise BadParameter(f"--key {text}: write KEY=VALUE")
        try:
            value = tomllib.loads(f"value = {written}")["value"]
        except tomllib.TOMLDecodeError:
            value = written

        outer, _, name = path.strip().rpartition(".")
        table = group.setdefault(outer, {}) if outer else group
        if not isinstance(table, dict) or name in table or path in ("role", "priority", "preemptible", "notify"):
            raise BadParameter(f"--key {path}: is set twice, or has an option of its own; use that, see --help")
        is_text = outer in ("env", "secret_env") or name == "umask"
        table[name] = written if is_text and not isinstance(value, str) else value


def _gpu_keys(text: str) -> dict[str, Any]:
    model, _, number = text.rpartition(":")
    if not number.isdecimal():
        raise BadParameter(f"--gpus {text}: give a number of whole GPUs, such as 2, or a model and a number: a6000:1")
    return {"gpus": int(number), "gpu_model": model}


def _without_empty(keys: dict[str, Any]) -> dict[str, Any]:
    return {key: value for key, value in keys.items() if value}


def _default_name(command: Sequence[str], image: str) -> str:
    if not command:
        return _of_image(image)
    if command == [RUN_ITEM]:
        return "run"
    return program_name(command[0])


def _check_words(command: Sequence[str], shell: bool) -> None:
    if shell and len(command) != 1:
        raise BadParameter("with --shell, give the whole line as one word, in quotes")
    if command and not shell and re.search(r"\s", command[0]) and "/" not in command[0]:
        raise BadParameter(
            f"{command[0]!r} is one word, and no program's name; leave out the quotes, or give --shell for one line, "
            f"--each {ITEMS} for a list"
        )


def _items(words: Sequence[str], *, may_be_table: bool) -> tuple[Sequence[str], list[str]]:
    """Return (command, items) from the words after `--`. Without `:::`, items come from standard input. Raises
    InvalidInput if there is nothing to run, or a header would run as an item."""
    command, items = split_items(words)
    if items is None:
        text = read_argument(FROM_INPUT)
        items = item_lines(text) if command else command_lines(text)
        if command and not may_be_table and looks_like_table(items, command):
            raise InvalidInput(
                "--each: standard input looks like a table, whose header would run too; to name its columns as in "
                "{NAME}, write `--table -` in place of --each; to run every line as it is, write --lines"
            )
    if not items:
        raise InvalidInput(f"nothing to run: there is no word after {ITEMS}, and no line on standard input")
    return command, items


def without_spec_location(error: InvalidInput, batch: dict[str, Any], word: str) -> InvalidInput:
    """Replace the spec location in the error with the option, or else `word`: the user wrote no keys."""
    name = batch["task"][0]["name"]
    text = str(error).replace(f"task[0] ({name})", word).removeprefix("task[0].")
    others = {key: key for key in ("array", "table", "shell", "stdout", "stderr", "stop_signal", "gpu_mem")} | {
        "output_file": "output_files",
        "gpus": "gpu_model",
    }
    for option, key in (CHANGEABLE | others).items():
        text = re.sub(rf"^{word}\.{key}: ({option}: )?", f"{_option(option)}: ", text)
    return InvalidInput(text)


def _folder(text: str) -> str:
    if not text:
        raise BadParameter("--workdir is empty; name a folder, such as .")
    return text


def _ranges(text: str | None) -> str | None:
    if text == "":
        raise BadParameter("--array is empty; write a range such as 1-10")
    return text


def _of_image(image: str) -> str:
    """Derive a display name from an image: `python` for `docker.io/library/python:3.12`."""
    last = image.rstrip("/").rpartition("/")[2]
    return plain_name(re.split("[:@]", last)[0][:MAX_STEM_CHARS], "run")


def _variable(text: str) -> tuple[str, str]:
    name, _, value = text.partition("=")
    if not name:
        raise BadParameter(f"--env {text}: write NAME=VALUE, or NAME")
    if VARIABLE.search(value):
        tell(f"--env {name}: the task gets {{{{ … }}}} as you have typed it; to have it filled, use --key env.{name}=…")
    return name, literal_words([value])[0]
