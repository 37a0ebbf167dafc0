"""The `chaos` command: starts its own cluster of real processes and injects faults into it."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Annotated

from msgspec import to_builtins
from typer import BadParameter, Option

from ...protocol.durations import duration_ms
from ...runtime.progress import activity
from ..chaos.hosts import enter
from ..chaos.processes import Kind
from ..chaos.report import lines
from ..chaos.run import Options
from ..chaos.run import chaos as run
from .options import AsJson, number_option
from .output import note

KINDS: dict[str, Kind] = {"masters": "master", "agents": "agent", "frameworks": "framework"}
MAX_DURATION_S = 7 * 24 * 3_600


def _kinds(text: str) -> frozenset[Kind]:
    words = [word.strip() for word in text.split(",") if word.strip()]
    for word in words:
        if word not in KINDS:
            raise BadParameter(f"--kill: {word!r} is not one of {', '.join(KINDS)}; separate several with commas")
    if not words:
        raise BadParameter(f"--kill: nothing is named; write some of {', '.join(KINDS)}, separated by commas")
    return frozenset(KINDS[word] for word in words)


def _duration_s(text: str) -> float:
    seconds = duration_ms(text, "--duration") / 1_000
    if not 1 <= seconds <= MAX_DURATION_S:
        raise BadParameter(f"--duration: {text!r} is not from 1s to 7d")
    return seconds


def chaos(
    duration: Annotated[str, Option(metavar="TIME", help="How long to inject faults, such as 60s or 10m.")] = "60s",
    kill: Annotated[
        str | None,
        Option(metavar="KIND[,…]", help="What to kill with kill -9 and start again: masters, agents, frameworks."),
    ] = None,
    kills: Annotated[int | None, number_option("Stop after this many kills, instead of after --duration.", 1)] = None,
    pause: Annotated[bool, Option("--pause", help="Stop processes for 0.5 to 4 s (SIGSTOP).")] = False,
    cut: Annotated[
        bool, Option("--cut", help="Cut hosts off, each in a network namespace of its own. Needs root.")
    ] = False,
    disk_full: Annotated[
        bool, Option("--disk-full", help="Give masters and agents small disks, and fill the disks. Needs root.")
    ] = False,
    bit_rot: Annotated[
        bool,
        Option("--bit-rot", help="Kill masters and agents, and flip a bit of their files before they start."),
    ] = False,
    flood: Annotated[
        bool, Option("--flood", help="Have a client flood the masters with messages, all the time.")
    ] = False,
    clone: Annotated[
        bool, Option("--clone", help="Start further agents on copies of the agents' work directories.")
    ] = False,
    drain: Annotated[bool, Option("--drain", help="Cordon and drain hosts, and plan maintenance.")] = False,
    masters: Annotated[int, number_option("How many masters, an odd number.", 1)] = 3,
    agents: Annotated[int, number_option("How many agents.", 1)] = 3,
    seed: Annotated[
        int | None, number_option("The seed that chooses the faults and their times. Default: random.", 0)
    ] = None,
    keep: Annotated[
        Path | None,
        Option(metavar="DIR", help="Leave logs, state and report.json in this empty or new directory."),
    ] = None,
    as_json: AsJson = False,
) -> None:
    """Start a cluster of real processes, inject faults under load, let the cluster recover, and check for losses.

    The test cluster runs in a temporary directory; no other cluster or process is touched. Built-in batches, a service,
    and frameworks that remember everything keep the cluster busy. Afterwards the reported task states are compared with
    what the tasks really did: no task may be lost, run twice or be reported wrongly, no acknowledged write may be lost,
    no term may have two leaders. The exit status is 0 if all checks pass, and 1 otherwise. Logs and state are kept
    after a failure, or with --keep. Without any of --kill, --pause, --cut, --disk-full, --bit-rot, --flood, --clone,
    --drain everything is killed.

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
