"""A model of how commands behave in the simulator, where no program really runs."""

import random
import re
import shlex

import msgspec
from msgspec.structs import replace

from mesos_actor.protocol.environment import INDEX, LAUNCH, TASK_ID
from mesos_actor.protocol.messages.containers import ImageFacts, LaunchContainer

_SEPARATORS = (";", "\n", "&&", "||")
_TOKEN = re.compile(r"""#.*|&&|\|\||[;\n]|(?:'[^']*'|"(?:\\.|[^"\\])*"|\\[\s\S]|(?!&&|\|\|)[^\s;])+""")
"""A comment, a separator, or a word with its quotes."""
_COMPOUND = re.compile(r"(if|for|while|until|case|\{)$|[^'\"]*(\(|`|<<)")
"""A word after which the commands of a line no longer simply follow each other."""
_SLEEP_UNITS_S = {"s": 1, "m": 60, "h": 3_600, "d": 86_400}


class Run(msgspec.Struct, frozen=True, kw_only=True):
    """The behaviour of one simulated command: its duration, exit status, output and use of resources.

    Example:
        sim = cluster(runs=lambda launch: Run(duration_us=5 * SECOND_US, exit_status=1))
    """

    duration_us: int | None = 0
    """None: until it is killed."""
    exit_status: int = 0
    """The status with which it exits."""
    signal: int | None = None
    """Set: it is ended by this signal instead."""
    ignores_term: bool = False
    """Whether it survives SIGTERM, so that a kill takes the whole grace period."""
    term_status: int | None = None
    """Exit status on SIGTERM, as for a program that saves its state. None: the signal kills the command."""
    fails: str = ""
    """If not empty, the launch fails with this ContainerFailed reason. With `port`, its lowest port is in use."""
    text: str = ""
    """The text that is reported with its end or its failed launch."""
    stdout: bytes = b""
    """What it prints."""
    result: bytes = b""
    """If not empty, what it writes to the file `result` in its sandbox."""
    dropped_bytes: int = 0
    """Bytes at the start of `stdout` that are already discarded when it is read."""
    copies_input: bool = False
    """Whether the command copies its standard input to `stdout` and exits at the end of input."""
    cpus_milli: int = 1_000
    """The CPU time that it uses, in thousandths of the time that passes."""
    rss_bytes: int = 1 << 20
    """The memory that it uses."""
    image: ImageFacts | None = None
    """Its image's HEALTHCHECK, and the image's VOLUME paths that have no volume."""
    written_bytes: int = 0
    """Bytes that the command writes to its sandbox when it starts."""
    written_files: int = 0
    """Empty files that it creates there."""


def run_of(launch: LaunchContainer) -> Run:
    """What a command does by default: `true`, `false`, `sleep SECONDS`, `echo WORDS`, `exit STATUS`, `no-such-program`,
    and `sim-task SECONDS STATUS`, which writes the file `result` and may be followed by `ignores-term`, `idles`,
    `saves` (exits with 0 on SIGTERM), `varies` (by up to half of its time) and `succeeds-from=INDEX`.

    With any other command, a service's instance runs until
    it is killed, and any other task succeeds at once. An executor runs until it is killed.

    A shell line may join commands with `;`, `&&`, `||` and new lines. A line with a loop, a condition or a subshell
    counts as one unknown command, and so does a pipe, or `sleep $TIME`.

    Example:
        def runs(launch):
            return Run(exit_status=3) if "flaky" in launch.command.argv else run_of(launch)

    Args:
        launch: The agent's request to start a container.
    """
    if launch.executor:
        return Run(duration_us=None)
    argv = list(launch.command.argv)
    steps = _split_line(argv[0]) if launch.command.shell and argv else [(";", argv)]

    whole = Run()
    for separator, words in steps:
        if separator == ("&&" if whole.exit_status else "||"):
            continue
        try:
            run = _run_program(launch, words)
        except ValueError, IndexError, OverflowError:  # only a real shell could tell what these arguments mean
            run = _run_program(launch, [])

        duration_us = None if run.duration_us is None else (whole.duration_us or 0) + run.duration_us
        whole = replace(run, duration_us=duration_us, stdout=whole.stdout + run.stdout)
        if duration_us is None or run.fails or words[:1] == ["exit"]:
            break
    return whole


def _split_line(line: str) -> list[tuple[str, list[str]]]:
    """Return the words of each command, with the separator before it. An unknown command may have no words."""
    steps: list[tuple[str, list[str]]] = [(";", [])]
    for token in _TOKEN.findall(line.replace("\\\n", "")):
        words = steps[-1][1]
        if token in _SEPARATORS:
            if words:
                steps.append((token, []))
        elif token.startswith("#"):
            continue
        elif _COMPOUND.match(token) and not (words and token.isalpha()):
            return [(";", [])]
        else:
            try:
                words += shlex.split(token)
            except ValueError:  # a quote is not closed
                return [(";", [])]
    return [(separator, [] if "|" in words else words) for separator, words in steps if words]


def _parse_sleep_us(text: str) -> int | None:
    if text in ("inf", "infinity"):
        return None
    seconds = float(text.rstrip("smhd")) * _SLEEP_UNITS_S.get(text[-1], 1)
    return max(0, int(seconds * 1_000_000))


def _run_program(launch: LaunchContainer, words: list[str]) -> Run:
    program = words[0].rpartition("/")[2] if words else ""
    if program == "false":
        return Run(exit_status=1)
    if program == "sleep":
        return Run(duration_us=_parse_sleep_us(words[1]))
    if program == "sim-task":
        duration_us = max(0, int(float(words[1]) * 1_000_000))
        if "varies" in words:
            duration_us = int(duration_us * random.Random(launch.container_id).uniform(0.5, 1.5))
        status = 0 if _is_spared(launch, words[-1]) else int(words[2])
        run = Run(duration_us=duration_us, exit_status=status, ignores_term="ignores-term" in words)
        run = replace(run, result=launch.container_id.encode(), term_status=0 if "saves" in words else None)
        return replace(run, cpus_milli=0) if "idles" in words else run
    if program == "exit":
        return Run(exit_status=int(words[1]) % 256)
    if program == "echo":
        return Run(stdout=" ".join(words[1:]).encode() + b"\n")
    if program == "cat" and launch.command.input:
        return Run(duration_us=None, copies_input=True)
    if program == "no-such-program":
        return Run(fails="spawn", text="no such program: 'no-such-program'")
    is_service_instance = LAUNCH in launch.command.env and ":" not in launch.env.get(
        TASK_ID, ""
    )  # a helper's id has a colon
    return Run(duration_us=None) if is_service_instance and program != "true" else Run()


def _is_spared(launch: LaunchContainer, last_word: str) -> bool:
    """Whether a `sim-task` ends with `succeeds-from=INDEX`, and its own index is at least that."""
    key, _, first_index = last_word.partition("=")
    return key == "succeeds-from" and int(launch.command.env.get(INDEX, 0)) >= int(first_index)
