"""The `chaos` command: starts its own cluster of real processes and injects faults into it."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Annotated

from msgspec import to_builtins

from ...protocol.durations import duration_ms
from ...runtime.progress import activity
from ..chaos.hosts import enter
from ..chaos.processes import Kind
from ..chaos.report import lines
from ..chaos.run import Options
from ..chaos.run import chaos as run
from ..terminal.parameters import BadParameter, Option
from .options import AsJson, number_option
from .output import note

KINDS: dict[str, Kind] = {"masters": "master", "agents": "agent", "frameworks": "framework"}
MAX_DURATION_S = 7 * 24 * 3_600


def _kinds(text: str) -> frozenset[Kind]:
    words = [word.strip() for word in text.split(",") if word.strip()]
    for word in words:
        if word not in KINDS:
            raise BadParameter(f"--kill: {word!r} is not one of {', '.join(KINDS)}; write some, commas between")
    if not words:
        raise BadParameter(f"--kill: nothing is named; write some of {', '.join(KINDS)}, commas between")
    return frozenset(KINDS[word] for word in words)


def _duration_s(text: str) -> float:
    seconds = duration_ms(text, "--duration") / 1_000
    if not 1 <= seconds <= MAX_DURATION_S:
        raise BadParameter(f"--duration: {text!r} is not from 1s to 7d")
    return seconds


def chaos(
    duration: Annotated[str, Option(metavar="TIME", help="How long to do harm: 60s, 10m.")] = "60s",
    kill: Annotated[
        str | None,
        Option(metavar="KIND[,…]", help="Kill these with kill -9 and start them again: masters, agents, frameworks."),
    ] = None,
    kills: Annotated[int | None, number_option("Do harm until so many were killed, instead of for a time.", 1)] = None,
    pause: Annotated[bool, Option("--pause", help="Stop processes for 0.5 to 4 s (SIGSTOP).")] = False,
    cut: Annotated[
        bool, Option("--cut", help="Cut hosts off, each in a network namespace of its own. Needs root.")
    ] = False,
    disk_full: Annotated[
        bool, Option("--disk-full", help="Fill the disks of masters and agents, small ones. Needs root.")
    ] = False,
    bit_rot: Annotated[
        bool,
        Option("--bit-rot", help="Kill masters and agents, and flip a bit of their files before they start."),
    ] = False,
    flood: Annotated[
        bool, Option("--flood", help="Have a client flood the masters with messages, all the time.")
    ] = False,
    clone: Annotated[
        bool, Option("--clone", help="Have copies of agents' work directories begin beside them.")
    ] = False,
    drain: Annotated[bool, Option("--drain", help="Cordon and drain hosts, and plan maintenance.")] = False,
    masters: Annotated[int, number_option("How many masters, an odd number.", 1)] = 3,
    agents: Annotated[int, number_option("How many agents.", 1)] = 3,
    seed: Annotated[int | None, number_option("Of what is done when; without it another each time.", 0)] = None,
    keep: Annotated[
        Path | None,
        Option(metavar="DIR", help="Leave logs, state and report.json in this empty or new directory."),
    ] = None,
    as_json: AsJson = False,
) -> None:
    """Start a cluster of real processes, do it harm under load, let it heal, and judge what was lost.

    Touches no cluster but its own, in a temporary directory, and no process that it did not start. Built-in batches, a
    service, and frameworks that remember everything keep it busy meanwhile. Afterwards what they were told is compared
    with what their tasks did: no task may be lost, run twice or be told wrongly, no acknowledged write may be lost, no
    term may have two leaders. The exit status is 0 when all is well, 1 when something is not. Logs and state are kept
    then, or with --keep. Without any of --kill, --pause, --cut, --disk-full, --bit-rot, --flood, --clone, --drain
    everything is killed.

    \b
    Examples:
      mesos-actor chaos --duration 60s --kill agents,masters,frameworks
      mesos-actor chaos --duration 10m --kill masters --pause --cut --disk-full --seed 7
      mesos-actor chaos --kills 100 --kill agents,masters,frameworks --pause
    """
    has_other_fault = pause or cut or disk_full or bit_rot or flood or clone or drain
    killed = frozenset(() if has_other_fault else KINDS.values())
    if kill is not None:
        killed = _kinds(kill)
    options = Options(
        _duration_s(duration), kills or 0, killed, pause, cut, disk_full, bit_rot, flood, clone, masters, agents
    )
    options.keep = keep
    options.drain = drain
    if seed is not None:
        options.seed = seed
    options.check()
    enter(cut, disk_full)
    with activity("the chaos test runs"):
        report = run(options, note)
    if as_json:
        print(json.dumps(to_builtins(report), indent=2))
    else:
        print("\n".join(lines(report)))
    raise SystemExit(0 if report.passed else 1)
