"""Reads options as getopt_long(3) does, the directives of a script, and Slurm's units.

A table of options is a text of words such as `array|a=`: the long name, perhaps a letter, and `=` if it needs a value,
or `?` if it may have one. Python's `getopt` lacks the latter before 3.14.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Mapping, Sequence

from ...protocol.errors import InvalidInput

Options = dict[str, str]
"""By long name. An option without a value has an empty text."""

OF_JOBS = """account|A= begin|b= chdir|D= clusters|M= comment= constraint|C= cpu-bind= cpu_bind= cpus-per-gpu=
    cpus-per-task|c= dependency|d= distribution|m= error|e= exclude|x= exclusive? export= gpus|G= gpus-per-node=
    gpus-per-task= gres= hold|H input|i= job-name|J= mail-type= mail-user= mem= mem-per-cpu= mem-per-gpu= nodelist|w=
    nodes|N= ntasks|n= ntasks-per-node= tasks-per-node= open-mode= output|o= partition|p= qos|q= quiet|Q signal= time|t=
    wckey="""
SBATCH = f"{OF_JOBS} array|a= get-user-env? ignore-pbs kill-on-invalid-dep= no-requeue parsable requeue wait|W wrap="
SRUN = f"{OF_JOBS} exact jobid= kill-on-bad-exit|K? label|l mpi= overcommit|O overlap pty unbuffered|u"
INSTEAD = {
    word: advice
    for words, advice in {
        "nice? priority=": "use `mesos-actor update JOB --priority N` after submitting",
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
_SAME = {"tasks-per-node": "ntasks-per-node", "cpu_bind": "cpu-bind"}
_LISTS = ("jobs", "job")
"""Options whose repetitions add up."""
_EXCLUSIVE = ({"mem", "mem-per-cpu", "mem-per-gpu"}, {"requeue", "no-requeue"})
_VARIABLES = """ACCOUNT ARRAY_INX:array CONSTRAINT CPUS_PER_GPU DISTRIBUTION ERROR EXCLUSIVE EXPORT GPUS GPUS_PER_NODE
    GPUS_PER_TASK GRES IGNORE_PBS INPUT JOB_NAME MEM_PER_CPU MEM_PER_GPU MEM_PER_NODE:mem NO_REQUEUE OPEN_MODE OUTPUT
    PARTITION REQUEUE RESERVATION SIGNAL TIMELIMIT:time WAIT"""
_FOREIGN = {
    "#PBS": "N:job-name o:output e:error q:partition J:array t:array A:account m:mail-type M:mail-user walltime:time "
    "mem:mem nodes:nodes select:nodes ppn:ntasks-per-node ncpus:cpus-per-task",
    "#BSUB": "J:job-name o:output e:error q:partition n:ntasks P:account M:mem-per-cpu cwd:chdir",
}
"""The directives of other systems that `sbatch` reads, and their meanings."""


class BadOption(InvalidInput):
    """An option or a directive is unknown, not supported, or has an invalid value."""


def parse(table: str, words: Sequence[str], is_for_job: bool = False) -> tuple[Options, list[str]]:
    """Return the options and the other words. For a job, options end at the first other word. Raises BadOption."""
    longs = dict[str, str]()
    shorts = dict[str, str]()
    for word in (*(INSTEAD if is_for_job else ()), "help", "usage", "version|V", *table.split()):
        name, _, letter = word.rstrip("=?").partition("|")
        longs[name] = shorts[letter] = word
    options = Options()
    others = list[str]()
    rest = iter(words)
    for word in rest:
        if word == "--" or word == "-" or not word.startswith("-"):
            others += [word] * (word != "--") + (list(rest) if is_for_job or word == "--" else [])
            continue
        for entry, value in _long(word, longs) if word.startswith("--") else _short(word, shorts):
            name = entry.rstrip("=?").partition("|")[0]
            if entry in INSTEAD and entry not in table.split():
                raise BadOption(f"--{name} is not supported; {INSTEAD[entry]}")
            if (given := next(rest, None) if value is None and entry.endswith("=") else value or "") is None:
                raise BadOption(f"option '--{name}' requires an argument")
            before = f"{options[name]}," if name in _LISTS and name in options else ""
            options[_SAME.get(name, name)] = before + given
    return options, others


def _long(word: str, entries: Mapping[str, str]) -> Iterator[tuple[str, str | None]]:
    name, equals, value = word[2:].partition("=")
    names = [name] if name in entries else [one for one in entries if one.startswith(name)]
    if len(names) != 1:
        import difflib

        near = " or --".join(names or difflib.get_close_matches(name, entries, 1)) or "help"
        raise BadOption(f"{'ambiguous' if names else 'unrecognized'} option '--{name}'; try --{near}")
    if equals and entries[names[0]][-1] not in "=?":
        raise BadOption(f"option '--{names[0]}' doesn't allow an argument")
    yield entries[names[0]], value if equals else None


def _short(word: str, entries: Mapping[str, str]) -> Iterator[tuple[str, str | None]]:
    for at, letter in enumerate(word[1:], 2):
        if letter not in entries:
            raise BadOption(f"invalid option -- '{letter}'; try --help")
        if entries[letter][-1] in "=?":
            yield entries[letter], word[at:] or None
            return
        yield entries[letter], None


def directives(script: str, reads_foreign: bool) -> Options:
    """Return the options in a script's `#SBATCH` lines before its first command, and in `#PBS` and `#BSUB` lines.
    Raises BadOption."""
    own = Options()
    foreign = Options()
    has_begun = False
    for number, line in enumerate(script.split("\n"), 1):
        has_begun |= bool(line.strip()) and not line.lstrip().startswith("#")
        found = re.match(r"(#SBATCH|#PBS|#BSUB)\s(.*)", line)
        if found is None or (has_begun and found[1] != "#PBS") or not (reads_foreign or found[1] == "#SBATCH"):
            continue
        try:
            words = shlex.split(found[2], comments=True)
            if found[1] != "#SBATCH":
                foreign |= _translated(found[1], words)
                continue
            options, others = parse(SBATCH, words, is_for_job=True)
            if others:
                raise BadOption(f"Invalid directive found in batch script: {others[0]}")
        except (BadOption, ValueError) as error:
            raise BadOption(f"line {number}: {error}") from None
        own |= options
    return merged(foreign, own)


def _translated(system: str, words: list[str]) -> Iterator[tuple[str, str]]:
    meanings = dict(pair.split(":") for pair in _FOREIGN[system].split())
    rest = iter(words)
    for word in rest:
        value = "" if word == "-V" else next(rest, "")
        pairs = re.findall(r"(\w+)=([\d:]+(?![^,:])|[^,:]*)", value) if word == "-l" else [(word[1:], value)]
        for key, text in pairs if (word, value) not in (("-V", ""), ("-j", "oe")) else ():  # both are the default
            if key not in meanings:
                raise BadOption(f"{system} {word} {value} is not supported; write #SBATCH, or add --ignore-pbs")
            yield meanings[key], text


def from_variables(env: Mapping[str, str]) -> Options:
    """Return the options that `SBATCH_*` variables give. Raises BadOption."""
    words = []
    for variable, _, name in (word.partition(":") for word in _VARIABLES.split()):
        name = name or variable.lower().replace("_", "-")
        value = env.get(f"SBATCH_{variable}")
        if value is not None and name in ("exclusive", "ignore-pbs", "no-requeue", "requeue", "wait"):
            words += [f"--{name}"] * (value.lower() not in ("0", "no"))
        elif value is not None:
            words.append(f"--{name}={value}")
    return parse(SBATCH, words, is_for_job=True)[0]


def merged(*layers: Options) -> Options:
    """Return the options of all layers. A later one wins, also over options that it excludes. Raises BadOption."""
    options = Options()
    for layer in layers:
        for names in _EXCLUSIVE:
            if len(given := sorted(names & layer.keys())) > 1:
                raise BadOption(f"--{' and --'.join(given)} are mutually exclusive")
            options = {name: value for name, value in options.items() if not (given and name in names)}
        options |= layer
    return options


def count(options: Options, name: str, least: int = 1) -> int:
    """Return an option's whole number, or 0 without it. Raises BadOption."""
    if name in options and not (re.fullmatch(r"[0-9]{1,7}", options[name]) and int(options[name]) >= least):
        raise BadOption(f'Invalid numeric value "{options[name]}" for --{name}; give {least} or more')
    return int(options.get(name, 0))


def one_of(options: Options, name: str, *values: str) -> str:
    """Return an option's value, which must be one of `values`; the first without it. Raises BadOption."""
    if (value := options.get(name, values[0]).lower()) not in values:
        raise BadOption(f"--{name}={value} is not supported; give {' or '.join(filter(None, values)) or 'no value'}")
    return value


def limit_s(text: str) -> int:
    """Return a time limit, rounded up to minutes; 0: none. Raises BadOption."""
    if text.upper() in ("UNLIMITED", "INFINITE", "-1"):
        return 0
    if (found := re.fullmatch(r"(?:(\d{1,4})-)?(\d{1,7}(?::\d{1,7}){0,2})", text, re.ASCII)) is None:
        raise BadOption(f"Invalid --time specification {text!r}; write MINUTES, HH:MM:SS or DAYS-HH[:MM[:SS]]")
    numbers = list(map(int, found[2].split(":")))
    units_s = (3_600, 60, 1) if found[1] or len(numbers) == 3 else (60, 1)
    total_s = int(found[1] or 0) * 86_400 + sum(number * unit for number, unit in zip(numbers, units_s, strict=False))
    return -(-total_s // 60) * 60


def mem_mib(options: Options, name: str) -> int:
    """Return an option's size, rounded up, or 0 without it. Raises BadOption."""
    if (found := re.fullmatch(r"([0-9]{1,12})(?:([KMGT])B?)?", options.get(name, "0").upper())) is None:
        raise BadOption(f"Invalid --{name} specification {options[name]!r}; write a whole number, such as 1500M or 2G")
    return -(-(int(found[1]) << 10 * "KMGT".index(found[2] or "M")) // 1_024)


def node_counts(options: Options) -> tuple[int, int]:
    """Return the least and the most of `--nodes`; zeros without it. Raises BadOption."""
    least, _, most = options.get("nodes", "").partition("-")
    ends = [count({"nodes": text}, "nodes") if "nodes" in options else 0 for text in (least, most or least)]
    return min(ends), max(ends)


def gpus(options: Options, name: str) -> tuple[str, int]:
    """Return the type, or an empty text, and the number of an option such as `--gpus=a100:2`. Raises BadOption."""
    text = options.get(name, "none")
    pattern = (
        r"(?:gres[:/])?gpu(?::([A-Za-z][\w.-]*))?(?::(\d{1,4}))?" if name == "gres" else r"(?:([\w.-]+):)?(\d{1,4})"
    )
    if (found := re.fullmatch(pattern, text)) is None and text.lower() != "none":
        raise BadOption(f"--{name}={text} is not supported; write {'gpu:' * (name == 'gres')}[TYPE:]NUMBER")
    return (found[1] or "", int(found[2] or 1)) if found else ("", 0)


def usage(command: str, table: str) -> str:
    """Return the text of `--help`."""
    import textwrap

    names = (word.rstrip("=?").partition("|") for word in sorted(table.split()))
    listed = ", ".join(f"-{letter}/--{name}" if letter else f"--{name}" for name, _, letter in names)
    text = f"{command} of mesos-actor. Its options mean what they do in Slurm (docs/start/from-slurm.md): {listed}"
    return textwrap.fill(text, 80, break_on_hyphens=False)
