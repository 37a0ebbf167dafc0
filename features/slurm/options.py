"""Parsers for the options of Slurm's commands (as getopt_long(3) reads them), for a script's directives, and for
Slurm's units.

The options are in `known_options`. Some may have a value or not, which Python's `getopt` lacks before 3.14.
"""

import math
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple
lazy import difflib
lazy import textwrap

from mesos_actor.features.slurm.known_options.jobs import SBATCH
from mesos_actor.features.slurm.known_options.rows import Option, Table
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.priorities import nice_error

Options = dict[str, str]
"""The values of a command's options, by long name. An option without a value has an empty text."""

INVALID_GRES = "Invalid generic resource (gres) specification"
_LISTS = ("jobs", "mail-type")
"""Options whose repetitions add up."""
_EXCLUSIVE = ({"mem", "mem-per-cpu", "mem-per-gpu"}, {"requeue", "no-requeue"})
_OPPOSITES = {"requeue": "no-requeue", "no-requeue": "requeue"}
_LAYOUTS = {"format", "Format", "long", "brief", "start", "steps", "summarize", "list-reasons"}
"""Options that choose the columns. Any of them on the command line overrides a format in a variable."""
_NEUTRAL_HINTS = ("none", "no", "off", "q", "quiet")
"""With these values a hint asks for nothing, as in the `--cpu-bind=none` of `mpirun`."""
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
_PBS_MAIL_TYPES = {"a": "FAIL", "b": "BEGIN", "e": "END", "n": "NONE"}
_DIRECTIVE_PIECE = r"""'(?:\\.|[^'\\])*'|"(?:\\.|[^"\\])*"|#.*|\\.(?!$)|[\w=-]+|."""
"""A quoted text, a comment, an escaped character, or plain ones."""
_KIB_PER_UNIT = {"K": 1, "M": 1 << 10, "G": 1 << 20, "T": 1 << 30}


class BadOption(InvalidInput):
    """The error for a Slurm option or directive that is unknown, not supported, or has an invalid value."""


class Gres(NamedTuple):
    """The type and amount of a generic resource that an option such as `--gpus=a100:2` asks for. An empty `kind` is
    any.
    """

    kind: str
    number: int


def parse(table: Table, words: Sequence[str], is_for_job: bool = False) -> tuple[Options, list[str]]:
    """Return the options and the other words. For a job, options end at the first other word. Raises BadOption."""
    options: Options = {}
    arguments: list[str] = []
    rest = iter(words)
    for word in rest:
        if word == "--":
            arguments.extend(rest)
        elif word.startswith("--"):
            option, value = _read_long(word, table.by_name)
            _store(options, option, value, rest)
        elif word.startswith("-") and word != "-":
            for option, value in _read_short(word, table.by_letter):
                _store(options, option, value, rest)
        else:
            arguments.append(word)
            if is_for_job:
                arguments.extend(rest)
    return options, arguments


def _store(options: Options, option: Option, value: str | None, rest: Iterator[str]) -> None:
    """Add an option to `options`. If it needs a value and its own word had none, take the next word of `rest`."""
    name = option.name
    if option.row.support == "refused":
        raise BadOption(f"--{name} is not supported; {option.row.note}")

    if value is None and option.needs_value:
        value = next(rest, None)
        if value is None:
            raise BadOption(f"option '--{name}' requires an argument")

    _add_value(options, name, value or "")


def _add_value(options: Options, name: str, value: str) -> None:
    if name in _LISTS and name in options:
        value = f"{options[name]},{value}"
    if name in _OPPOSITES:
        options.pop(_OPPOSITES[name], None)
    options[name] = value


def _read_long(word: str, by_name: Mapping[str, Option]) -> tuple[Option, str | None]:
    """Return the option and the value in `--name` or `--name=value`."""
    name, equals, value = word.removeprefix("--").partition("=")
    option = by_name.get(name) or _find_abbreviated(name, by_name)
    if not equals:
        return option, None
    if not option.takes_value:
        raise BadOption(f"option '--{option.name}' doesn't allow an argument")
    return option, value


def _find_abbreviated(prefix: str, by_name: Mapping[str, Option]) -> Option:
    names = sorted({option.name for name, option in by_name.items() if name.startswith(prefix)})
    if len(names) == 1:
        return by_name[names[0]]
    if names:
        raise BadOption(f"ambiguous option '--{prefix}'; try --{' or --'.join(names)}")

    (nearest,) = difflib.get_close_matches(prefix, by_name, n=1) or ["help"]
    raise BadOption(f"unrecognized option '--{prefix}'; try --{nearest}")


def _read_short(word: str, by_letter: Mapping[str, Option]) -> Iterator[tuple[Option, str | None]]:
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

        # No space is needed after `#SBATCH`, whose old name is `#SLURM`.
        match = re.match(r"(#SBATCH|#SLURM(?=\s*-\S*\w)|#PBS(?=[\s-])|#BSUB(?=[\s-]))(.*)", line)
        if match is None:
            continue
        system, text = match.groups()
        if has_seen_command and system != "#PBS":
            continue

        try:
            if system not in _FOREIGN:
                _add_directive(native, text)
            elif reads_foreign:
                foreign.update(_translate_directive(system, text))
        except BadOption as error:
            raise BadOption(f"line {number}: {error}") from None
    return merged(foreign, native)


def _split_directive(text: str) -> list[str]:
    """Return the words before any comment. Unlike in a shell, a backslash escapes within both kinds of quotes."""
    words = []
    pieces: list[str] = []
    for piece in re.findall(_DIRECTIVE_PIECE, f"{text} "):
        if piece in ("'", '"'):
            raise BadOption(f"Unmatched `{piece}` in [{text}]")

        if not piece.isspace() and not piece.startswith("#"):
            unquoted = piece[1:-1] if piece.startswith(("'", '"')) else piece
            pieces.append(re.sub(r"\\(.?)", r"\1", unquoted))
        elif pieces:
            words.append("".join(pieces))
            pieces = []
    return words


def _add_directive(options: Options, text: str) -> None:
    added, arguments = parse(SBATCH, _split_directive(text), is_for_job=True)
    if arguments:
        raise BadOption(f"Invalid directive found in batch script: {arguments[0]}")

    for name, value in added.items():
        _add_value(options, name, value)


def _translate_directive(system: str, text: str) -> Options:
    """Return the options of `sbatch` that mean the same as a `#PBS` or `#BSUB` line."""
    meanings = _FOREIGN[system]
    options: Options = {}
    words = iter(_split_directive(text))
    for flag in words:
        if flag == "-V":  # exports all variables, which is the default
            continue
        value = next(words, "")
        if flag == "-j" and value == "oe":  # joins output and errors, which is the default too
            continue
        if (system, flag) == ("#PBS", "-S"):  # names the shell; as in Slurm, the script's first line decides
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

    if "mail-type" in options:
        options["mail-type"] = ",".join(_PBS_MAIL_TYPES.get(letter, letter) for letter in options["mail-type"])
    return options


def with_variables(table: Table, env: Mapping[str, str], command_line: Options) -> Options:
    """Return the options of the command line, and beneath them those that variables give. Raises BadOption."""
    options: Options = {}
    for variable, option in table.by_variable.items():
        value = _read_variable(option, env.get(variable))
        if value is None:
            continue
        if option.name in _LAYOUTS and not _LAYOUTS.isdisjoint(command_line):
            continue

        try:
            _store(options, option, value, rest=iter(()))
        except BadOption as error:
            raise BadOption(f"{variable} is set, but {error}") from None
    return merged(options, command_line)


def _read_variable(option: Option, text: str | None) -> str | None:
    """Return the value that a variable gives its option; None if it does not give the option."""
    if text is None or option.needs_value:
        return text or None
    if text.lower() in ("0", "no"):
        return None
    if not option.takes_value or text.lower() in ("1", "yes", option.name):
        return ""
    return text


def hint_warnings(table: Table, options: Options) -> list[str]:
    """Return a line for each reason why some of these options have no effect."""
    if "quiet" in options:
        return []

    names_by_reason: dict[str, list[str]] = {}
    for name, value in options.items():
        row = table.by_name[name].row
        if row.support == "hint" and value.lower() not in _NEUTRAL_HINTS:
            names_by_reason.setdefault(row.note, []).append(f"--{name}")
    return [f"ignoring {', '.join(names)}: {reason}" for reason, names in names_by_reason.items()]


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


def check_distribution(options: Options, layout: Sequence[int]) -> None:
    """Raise BadOption if `--distribution` would put the tasks on other nodes than blocks do. What follows a colon is
    about sockets and cores, to which tasks are not bound."""
    text = options.get("distribution", "block")
    methods, _, packing = text.lower().partition(",")
    over_nodes, _, _ = methods.partition(":")

    allowed = ["block", "*"]
    if len(layout) == 1 or max(layout) == 1:
        allowed.append("cyclic")
    if over_nodes not in allowed or packing not in ("", "nopack"):
        raise BadOption(f"--distribution={text} is not supported; give block")


def split_gres(text: str) -> list[str]:
    """Return the items of a value of `--gres`, without their optional prefix."""
    if text.lower() == "none":
        return []
    return [re.sub("^gres[:/]", "", item) for item in text.split(",") if item]


def read_gres(options: Options) -> dict[str, Gres]:
    """Return the generic resources of `--gres` by name, without those of which it asks for none. Raises BadOption."""
    text = options.get("gres", "")
    resources = {}
    for item in split_gres(text):
        name, _, amount = item.partition(":")
        gres = _parse_gres(amount or "1")
        if gres is None or name in resources:
            raise BadOption(f"{INVALID_GRES} {text!r}; write NAME[:TYPE][:NUMBER], and each name once")
        resources[name] = gres
    return {name: gres for name, gres in resources.items() if gres.number}


def _parse_gres(text: str) -> Gres | None:
    """Read `TYPE`, `NUMBER` or `TYPE:NUMBER`. A type may begin with a digit, and a number may end in K, M or G."""
    match = re.fullmatch(r"(?:(\w[\w.+-]*):)?([0-9]{1,9})([KMGkmg]?)", text)
    if match:
        kind, number, unit = match.groups(default="")
        factor = 1_024 * _KIB_PER_UNIT[unit.upper()] if unit else 1
        return Gres(kind, int(number) * factor)

    if re.fullmatch(r"\w[\w.+-]*", text) and re.search("[A-Za-z]", text):
        return Gres(text, 1)
    return None


def read_gpus(options: Options, name: str) -> Gres:
    """Return the GPUs that an option asks for; none without it. Raises BadOption."""
    text = options.get(name, "none")
    if text.lower() == "none":
        return Gres("", 0)
    if name == "gres":
        return read_gres(options).get("gpu", Gres("", 0))

    gpus = _parse_gres(text)
    if gpus is None:
        raise BadOption(f"--{name}={text} is not supported; write [TYPE:]NUMBER")
    return gpus


def read_gpus_per_node(options: Options, nodes: int) -> int:
    """Return how many GPUs each of `nodes` nodes needs, apart from `--gpus-per-task`. Raises BadOption."""
    return max(
        read_gpus(options, "gres").number,
        read_gpus(options, "gpus-per-node").number,
        math.ceil(read_gpus(options, "gpus").number / nodes),
    )


def read_gpu_binding(options: Options) -> tuple[str, int]:
    """Return `none`, `single` with the tasks of a GPU, or `per_task` with the GPUs of a task; without an option that
    binds, an empty text. Raises BadOption."""
    if "gpu-bind" not in options and "ntasks-per-gpu" in options:
        return "single", read_count(options, "ntasks-per-gpu")

    text = options.get("gpu-bind", "").removeprefix("verbose").removeprefix(",")
    method, _, number = text.partition(":")
    if not text:
        return "", 0
    if text in ("none", "closest"):  # all of a node's GPUs count as equally close
        return "none", 0
    if method in ("single", "per_task"):
        return method, parse_count(number, "gpu-bind")
    raise BadOption(f"--gpu-bind={text} is not supported; give none, closest, single:TASKS or per_task:GPUS")


def usage(command: str, table: Table) -> str:
    """Return the text of `--help`."""
    spellings = []
    for option in sorted(table.options, key=lambda option: option.name):
        if option.row.support != "done":
            continue
        if option.letter:
            spellings.append(f"-{option.letter}/--{option.name}")
        else:
            spellings.append(f"--{option.name}")

    listed = ", ".join(spellings)
    text = (
        f"{command} of mesos-actor. These options work as in Slurm (for others see docs/reference/slurm.md): {listed}"
    )
    return textwrap.fill(text, 80, break_on_hyphens=False)
