"""Reads options as getopt_long(3) does, the directives of a script, and Slurm's units.

A table of options is a text of words such as `array|a=`: the long name, perhaps a letter, and `=` if it needs a value,
or `?` if it may have one. Python's `getopt` lacks the latter before 3.14.
"""

from __future__ import annotations

import math
import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from ...protocol.errors import InvalidInput
from ...protocol.priorities import nice_error

Options = dict[str, str]
"""By long name. An option without a value has an empty text."""

JOB_OPTIONS = """account|A= begin|b= chdir|D= clusters|M= comment= constraint|C= cpu-bind= cpu_bind= cpus-per-gpu=
    cpus-per-task|c= dependency|d= distribution|m= error|e= exclude|x= exclusive? export= gpus|G= gpus-per-node=
    gpus-per-task= gres= hold|H input|i= job-name|J= mail-type= mail-user= mem= mem-per-cpu= mem-per-gpu= nodelist|w=
    nodes|N= ntasks|n= ntasks-per-node= tasks-per-node= open-mode= output|o= partition|p= qos|q= quiet|Q signal= time|t=
    nice? wckey="""
SBATCH = (
    f"{JOB_OPTIONS} array|a= get-user-env? ignore-pbs kill-on-invalid-dep= no-requeue parsable requeue wait|W wrap="
)
SRUN = f"{JOB_OPTIONS} exact jobid= kill-on-bad-exit|K? label|l mpi= overcommit|O overlap pty unbuffered|u"
UNSUPPORTED = {
    word: advice
    for words, advice in {
        "priority=": "use --nice, or `mesos-actor update JOB --priority N` after submitting",
        "cores-per-socket= extra-node-info|B= hint= mincpus= ntasks-per-core= ntasks-per-socket= sockets-per-node= "
        "threads-per-core= mem-bind= core-spec|S=": "processors are not told apart; ask for --cpus-per-task",
        "gpu-bind= gpus-per-socket= gres-flags= ntasks-per-gpu=": "use --gpus-per-task",
        "oversubscribe|s overcommit|O": "ask for fewer CPUs, and start more tasks with `srun --overcommit`",
        "deadline= time-min=": "use --time",
        "reservation= nodefile|F= prefer= contiguous switches=": "use --partition, --nodelist or --constraint",
        "licenses|L= tmp=": "use `mesos-actor submit`, which has custom resources and --disk",
        "container= container-image=": "use `mesos-actor submit --image`",
        "test-only": "use --hold, and `mesos-actor why JOB`",
        "export-file=": "use --export",
        "verbose|v": "see `scontrol show job` and `mesos-actor why JOB`",
        "wait|W=": "use --kill-on-bad-exit or --time",
        "multi-prog": "start one `srun … &` for each program",
    }.items()
    for word in words.split()
}
"""Options of jobs that are not supported, each with the nearest thing that works."""
_ALIASES = {"tasks-per-node": "ntasks-per-node", "cpu_bind": "cpu-bind"}
_LISTS = ("jobs", "job")
"""Options whose repetitions add up."""
_EXCLUSIVE = ({"mem", "mem-per-cpu", "mem-per-gpu"}, {"requeue", "no-requeue"})
_VARIABLES = """ACCOUNT ARRAY_INX:array CONSTRAINT CPUS_PER_GPU DISTRIBUTION ERROR EXCLUSIVE EXPORT GPUS GPUS_PER_NODE
    GPUS_PER_TASK GRES IGNORE_PBS INPUT JOB_NAME MEM_PER_CPU MEM_PER_GPU MEM_PER_NODE:mem NO_REQUEUE OPEN_MODE OUTPUT
    PARTITION REQUEUE RESERVATION SIGNAL TIMELIMIT:time WAIT"""
"""The `SBATCH_*` variables. After a colon stands the option, where its name is not the variable's."""
_SWITCHES = ("exclusive", "ignore-pbs", "no-requeue", "requeue", "wait")
"""Options whose variable says yes or no, instead of giving a value."""
_FOREIGN = {
    "#PBS": {
        "N": "job-name",
        "o": "output",
        "e": "error",
        "q": "partition",
        "J": "array",
        "t": "array",
        "A": "account",
        "m": "mail-type",
        "M": "mail-user",
        "walltime": "time",
        "mem": "mem",
        "nodes": "nodes",
        "select": "nodes",
        "ppn": "ntasks-per-node",
        "ncpus": "cpus-per-task",
    },
    "#BSUB": {
        "J": "job-name",
        "o": "output",
        "e": "error",
        "q": "partition",
        "n": "ntasks",
        "P": "account",
        "M": "mem-per-cpu",
        "cwd": "chdir",
    },
}
"""The directives of other systems that `sbatch` reads, and their meanings."""
_KIB_PER_UNIT = {"K": 1, "M": 1 << 10, "G": 1 << 20, "T": 1 << 30}


class BadOption(InvalidInput):
    """An option or a directive is unknown, not supported, or has an invalid value."""


class Gpus(NamedTuple):
    """What an option such as `--gpus=a100:2` asks for. An empty `kind` is any."""

    kind: str
    number: int


class _Option:
    """One word of a table. An option that is not supported has `advice`."""

    def __init__(self, word: str, advice: str = "") -> None:
        self.name, _, self.letter = word.rstrip("=?").partition("|")
        self.needs_value = word.endswith("=")
        self.takes_value = word.endswith(("=", "?"))
        self.advice = advice


def parse(table: str, words: Sequence[str], is_for_job: bool = False) -> tuple[Options, list[str]]:
    """Return the options and the other words. For a job, options end at the first other word. Raises BadOption."""
    # The command's own options come last, to replace unsupported ones with the same name or letter.
    known = []
    if is_for_job:
        known += [_Option(word, advice) for word, advice in UNSUPPORTED.items()]
    known += [_Option(word) for word in ("help", "usage", "version|V", *table.split())]
    by_name = {option.name: option for option in known}
    by_letter = {option.letter: option for option in known}

    options: Options = {}
    arguments: list[str] = []
    rest = iter(words)
    for word in rest:
        if word == "--":
            arguments.extend(rest)
        elif word.startswith("--"):
            option, value = _read_long(word, by_name)
            _store(options, option, value, rest)
        elif word.startswith("-") and word != "-":
            for option, value in _read_short(word, by_letter):
                _store(options, option, value, rest)
        else:
            arguments.append(word)
            if is_for_job:
                arguments.extend(rest)
    return options, arguments


def _store(options: Options, option: _Option, value: str | None, rest: Iterator[str]) -> None:
    """Add an option to `options`. If it needs a value and its own word had none, take the next word of `rest`."""
    name = option.name
    if option.advice:
        raise BadOption(f"--{name} is not supported; {option.advice}")

    if value is None and option.needs_value:
        value = next(rest, None)
        if value is None:
            raise BadOption(f"option '--{name}' requires an argument")

    value = value or ""
    if name in _LISTS and name in options:
        value = f"{options[name]},{value}"
    options[_ALIASES.get(name, name)] = value


def _read_long(word: str, by_name: Mapping[str, _Option]) -> tuple[_Option, str | None]:
    """Return the option and the value in `--name` or `--name=value`."""
    name, equals, value = word.removeprefix("--").partition("=")
    option = by_name.get(name) or _find_abbreviated(name, by_name)
    if not equals:
        return option, None
    if not option.takes_value:
        raise BadOption(f"option '--{option.name}' doesn't allow an argument")
    return option, value


def _find_abbreviated(prefix: str, by_name: Mapping[str, _Option]) -> _Option:
    names = [name for name in by_name if name.startswith(prefix)]
    if len(names) == 1:
        return by_name[names[0]]
    if names:
        raise BadOption(f"ambiguous option '--{prefix}'; try --{' or --'.join(names)}")

    import difflib

    (nearest,) = difflib.get_close_matches(prefix, by_name, n=1) or ["help"]
    raise BadOption(f"unrecognized option '--{prefix}'; try --{nearest}")


def _read_short(word: str, by_letter: Mapping[str, _Option]) -> Iterator[tuple[_Option, str | None]]:
    """Yield the options and values in a word such as `-Hn4`. An option that takes a value gets the rest of the word."""
    for position, letter in enumerate(word[1:], start=1):
        option = by_letter.get(letter)
        if option is None:
            raise BadOption(f"invalid option -- '{letter}'; try --help")
        if option.takes_value:
            yield option, word[position + 1 :] or None
            return
        yield option, None


def directives(script: str, reads_foreign: bool) -> Options:
    """Return the options in a script's `#SBATCH` lines before its first command, and in `#PBS` and `#BSUB` lines.
    Raises BadOption."""
    native: Options = {}
    foreign: Options = {}
    has_seen_command = False
    for number, line in enumerate(script.split("\n"), start=1):
        if line.strip() and not line.lstrip().startswith("#"):
            has_seen_command = True

        match = re.match(r"(#SBATCH|#PBS|#BSUB)\s(.*)", line)
        if match is None:
            continue
        system, text = match.groups()
        if has_seen_command and system != "#PBS":
            continue

        try:
            if system == "#SBATCH":
                native.update(_parse_directive(text))
            elif reads_foreign:
                foreign.update(_translate_directive(system, text))
        except (BadOption, ValueError) as error:  # the latter is shlex's, for an open quote
            raise BadOption(f"line {number}: {error}") from None
    return merged(foreign, native)


def _parse_directive(text: str) -> Options:
    options, arguments = parse(SBATCH, shlex.split(text, comments=True), is_for_job=True)
    if arguments:
        raise BadOption(f"Invalid directive found in batch script: {arguments[0]}")
    return options


def _translate_directive(system: str, text: str) -> Options:
    """Return the options of `sbatch` that mean the same as a `#PBS` or `#BSUB` line."""
    meanings = _FOREIGN[system]
    options: Options = {}
    words = iter(shlex.split(text, comments=True))
    for flag in words:
        if flag == "-V":  # exports all variables, which is the default
            continue
        value = next(words, "")
        if flag == "-j" and value == "oe":  # joins output and errors, which is the default too
            continue

        if flag == "-l":
            # As in `nodes=2:ppn=4,walltime=1:00:00`, where a colon separates both resources and the parts of a time.
            settings = re.findall(r"(\w+)=([\d:]+(?![^,:])|[^,:]*)", value)
        else:
            settings = [(flag[1:], value)]

        for key, setting in settings:
            if key not in meanings:
                raise BadOption(f"{system} {flag} {value} is not supported; write #SBATCH, or add --ignore-pbs")
            options[meanings[key]] = setting
    return options


def from_variables(env: Mapping[str, str]) -> Options:
    """Return the options that `SBATCH_*` variables give. Raises BadOption."""
    words = []
    for item in _VARIABLES.split():
        variable, _, name = item.partition(":")
        value = env.get(f"SBATCH_{variable}")
        if value is None:
            continue

        name = name or variable.lower().replace("_", "-")
        if name not in _SWITCHES:
            words.append(f"--{name}={value}")
        elif value.lower() not in ("0", "no"):
            words.append(f"--{name}")

    options, _arguments = parse(SBATCH, words, is_for_job=True)
    return options


def merged(*layers: Options) -> Options:
    """Return the options of all layers. A later one wins, also over options that it excludes. Raises BadOption."""
    options: Options = {}
    for layer in layers:
        for rivals in _EXCLUSIVE:
            given = sorted(rivals & layer.keys())
            if len(given) > 1:
                raise BadOption(f"--{' and --'.join(given)} are mutually exclusive")
            if given:
                options = {name: value for name, value in options.items() if name not in rivals}
        options.update(layer)
    return options


def read_count(options: Options, name: str, least: int = 1) -> int:
    """Return an option's whole number, or 0 without it. Raises BadOption."""
    if name not in options:
        return 0
    return parse_count(options[name], name, least)


def read_nice(options: Options) -> int:
    """Return the nice value: 0 without the option, and 100 if it has no value. Raises BadOption."""
    text = options.get("nice", "0").removeprefix("+") or "100"
    problem = nice_error(text)
    if problem:
        raise BadOption(f"Invalid --{problem}; write it like --nice=100")
    return int(text)


def parse_count(text: str, option: str, least: int = 1) -> int:
    """Return the whole number in `text`. Raises BadOption, which names `option`."""
    if not re.fullmatch(r"[0-9]{1,7}", text) or int(text) < least:
        raise BadOption(f'Invalid numeric value "{text}" for --{option}; give {least} or more')
    return int(text)


def read_choice(options: Options, name: str, *values: str) -> str:
    """Return an option's value, which must be one of `values`; the first without it. Raises BadOption."""
    value = options.get(name, values[0]).lower()
    if value not in values:
        choices = " or ".join(filter(None, values)) or "no value"
        raise BadOption(f"--{name}={value} is not supported; give {choices}")
    return value


def parse_time_limit(text: str) -> int:
    """Return a time limit in seconds, rounded up to whole minutes; 0: none. Raises BadOption."""
    if text.upper() in ("UNLIMITED", "INFINITE", "-1"):
        return 0

    match = re.fullmatch(r"(?:(\d{1,4})-)?(\d{1,7}(?::\d{1,7}){0,2})", text, re.ASCII)
    if match is None:
        raise BadOption(f"Invalid --time specification {text!r}; write MINUTES, HH:MM:SS or DAYS-HH[:MM[:SS]]")
    days, clock = match.groups()
    numbers = [int(part) for part in clock.split(":")]

    # `1:30` is minutes and seconds, but `0-1:30` is hours and minutes.
    if days or len(numbers) == 3:
        units_s = [3_600, 60, 1]
    else:
        units_s = [60, 1]

    total_s = int(days or 0) * 86_400
    total_s += sum(number * unit_s for number, unit_s in zip(numbers, units_s, strict=False))
    return math.ceil(total_s / 60) * 60


def read_mem_mib(options: Options, name: str) -> int:
    """Return an option's size, rounded up, or 0 without it. Raises BadOption."""
    match = re.fullmatch(r"([0-9]{1,12})(?:([KMGT])B?)?", options.get(name, "0").upper())
    if match is None:
        raise BadOption(f"Invalid --{name} specification {options[name]!r}; write a whole number, such as 1500M or 2G")

    number, unit = match.groups()
    size_kib = int(number) * _KIB_PER_UNIT[unit or "M"]
    return math.ceil(size_kib / 1_024)


def read_node_range(options: Options) -> tuple[int, int]:
    """Return the least and the most of `--nodes`; zeros without it. Raises BadOption."""
    if "nodes" not in options:
        return 0, 0

    first, _, last = options["nodes"].partition("-")
    bounds = [parse_count(first, "nodes"), parse_count(last or first, "nodes")]
    return min(bounds), max(bounds)


def read_gpus(options: Options, name: str) -> Gpus:
    """Return the GPUs that an option asks for; none without it. Raises BadOption."""
    text = options.get(name, "none")
    if text.lower() == "none":
        return Gpus("", 0)

    if name == "gres":
        match = re.fullmatch(r"(?:gres[:/])?gpu(?::([A-Za-z][\w.-]*))?(?::(\d{1,4}))?", text)
        syntax = "gpu:[TYPE:]NUMBER"
    else:
        match = re.fullmatch(r"(?:([\w.-]+):)?(\d{1,4})", text)
        syntax = "[TYPE:]NUMBER"
    if match is None:
        raise BadOption(f"--{name}={text} is not supported; write {syntax}")

    kind, number = match.groups()
    return Gpus(kind or "", int(number or 1))


def read_gpus_per_node(options: Options, nodes: int) -> int:
    """Return how many GPUs each of `nodes` nodes needs, apart from `--gpus-per-task`. Raises BadOption."""
    return max(
        read_gpus(options, "gres").number,
        read_gpus(options, "gpus-per-node").number,
        math.ceil(read_gpus(options, "gpus").number / nodes),
    )


def usage(command: str, table: str) -> str:
    """Return the text of `--help`."""
    import textwrap

    spellings = []
    for option in map(_Option, sorted(table.split())):
        if option.letter:
            spellings.append(f"-{option.letter}/--{option.name}")
        else:
            spellings.append(f"--{option.name}")

    listed = ", ".join(spellings)
    text = f"{command} of mesos-actor. Its options mean what they do in Slurm (docs/start/from-slurm.md): {listed}"
    return textwrap.fill(text, 80, break_on_hyphens=False)
