"""Injects faults into a real cluster on separate hosts, and judges what its tasks wrote to the ledger.

Needs root. tests/rig/README.md describes the scenarios.
"""

import argparse
import contextlib
import ctypes
import os
import pickle
import random
import shutil
import subprocess
import sys
import tempfile
import traceback
from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

from mesos_actor.simulation.judge.record import (
    NEVER,
)
from tests.cluster.separate_hosts import Network, wait_until, why_impossible
from tests.rig import stores, trainings
from tests.rig.checks import Claim, check_cluster, check_promises, complete_record
from tests.rig.faults.disks import FILLER
from tests.rig.premises import Layout, Premises
from tests.rig.scenarios import SCENARIOS, Scenario
from tests.rig.schedules import overlapping
from tests.rig.user import waves
from tests.rig.user.stories import Story, draw_stories

CANNOT_RUN_HERE = 3
CLONE_NEWNS = 0x20000
TOO_LARGE_TO_KEEP = ("sandboxes", "images", "*.ext4", "*.pt", FILLER)
STORIES = 100

Play = Callable[[Premises], Iterator[Claim]]
SCRIPTED: dict[str, tuple[Layout, Play, Callable[[], str]]] = {
    "stores": (stores.LAYOUT, stores.play_stores, stores.missing_program),
    "trainings": (trainings.LAYOUT, trainings.play_trainings, trainings.missing_program),
}
"""The scenarios whose steps are fixed, each with the function that says which outside program is missing."""


def play_faults(premises: Premises, scenario: Scenario, plants_loss: bool) -> Iterator[Claim]:
    premises.set_up()
    running = [begin(premises) for begin in scenario.work]
    if plants_loss:
        wait_until(lambda: " end 0" in premises.ledger.read_text(), "a task has succeeded")
        premises.ledger.write_text("")

    scenario.schedule(premises, scenario.faults, 60 * scenario.minutes)
    injected = Counter(mark.name for mark in premises.marks)
    counts = ", ".join(f"{name} {count}" for name, count in sorted(injected.items()))
    yield Claim(set(injected) == {fault.name for fault in scenario.faults}, f"{injected.total()} faults: {counts}")
    yield from premises.claims

    premises.say("no more faults; the open work ends")
    premises.begin_evening()
    for work in running:
        yield from work.finish()
    yield from check_cluster(premises)
    yield from check_promises(complete_record(premises))


def keep_records(premises: Premises, output: Path, has_passed: bool) -> None:
    """Keep what is needed to look into a failure without another run."""
    (output / "record.pickle").write_bytes(pickle.dumps(premises.record))
    for host in premises.network.hosts.values():
        shutil.copy(host.log, output / f"{host.name}.log")
    for result in premises.shared.glob("results/[!.]*"):
        shutil.copyfile(result, output / result.name)
    if has_passed:
        return

    since = f"--since {premises.start_time}"
    for listing in ("status", f"jobs --all {since}", "tasks", f"history --limit 0 {since}"):
        ended = premises.operator.attempt(f"mesos-actor {listing}")
        (output / f"{listing.split()[0]}.txt").write_text(ended.stdout + ended.stderr)
    # tar fails when a daemon writes meanwhile, but the archive is of use all the same.
    archive = ["tar", "--warning=none", "-czf", str(output / "disks.tar.gz")]
    exclusions = [f"--exclude={pattern}" for pattern in TOO_LARGE_TO_KEEP]
    subprocess.run([*archive, *exclusions, "-C", premises.network.directory, "."], check=False)


def make_mounts_private() -> None:
    """Give this process mounts of its own, which go with it however it ends."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNS):
        raise OSError(ctypes.get_errno(), "no mount namespace")
    subprocess.run(["mount", "--make-rprivate", "/"], check=True)


def run(layout: Layout, play: Play, options: argparse.Namespace) -> list[Claim]:
    claims: list[Claim] = []
    with (
        tempfile.TemporaryDirectory(prefix="rig-", dir="/var/cache") as shared,  # a team's task has its own /tmp
        Network() as network,
        contextlib.ExitStack() as mounts,
    ):
        premises = Premises(layout, network, Path(shared), mounts, options.seed)
        try:
            claims.extend(play(premises))
        except Exception, KeyboardInterrupt:  # noqa: BLE001 the claims so far and the logs help to explain it
            claims.append(Claim(holds=False, text=f"the run broke off: {traceback.format_exc()}"))
        premises.begin_evening()
        premises.is_over.set()
        keep_records(premises, options.output, all(claim.holds for claim in claims))
    return claims


def choose_scenario(options: argparse.Namespace) -> Scenario:
    """Raises ValueError, which names the option that does not fit."""
    scenario = SCENARIOS[options.scenario]
    if options.minutes is not None:
        if not 0 <= options.minutes < NEVER:
            raise ValueError("--minutes: give 0 or more")
        scenario = scenario._replace(minutes=options.minutes)

    if options.faults:
        known = {fault.name for fault in scenario.faults}
        if not known.issuperset(options.faults):
            raise ValueError(f"--faults: {options.scenario} has only {' '.join(sorted(known))}")
        scenario = scenario._replace(faults=[fault for fault in scenario.faults if fault.name in options.faults])

    if (options.masters or options.agents) and scenario.schedule is not overlapping:
        raise ValueError(f"--masters and --agents: the faults of {options.scenario} need that scenario's own hosts")
    layout = scenario.layout
    layout = layout._replace(masters=options.masters or layout.masters, agents=options.agents or layout.agents)
    return scenario._replace(layout=layout)


def choose_play(options: argparse.Namespace) -> tuple[Layout, Play]:
    """Raises ValueError, which names the option that does not fit."""
    shapes_faults = options.minutes is not None or options.faults or options.masters or options.agents
    if options.scenario in SCRIPTED:
        layout, play, missing_program = SCRIPTED[options.scenario]
        if shapes_faults or options.plant_loss or options.story or options.stories is not None:
            raise ValueError(f"{options.scenario} takes only --output")
        if reason := missing_program():
            raise ValueError(f"{options.scenario} {reason}")
        return layout, play

    if options.scenario != "user":
        if options.story or options.stories is not None:
            raise ValueError("--story and --stories: only the scenario user has stories")
        scenario = choose_scenario(options)
        return scenario.layout, partial(play_faults, scenario=scenario, plants_loss=options.plant_loss)

    if shapes_faults or options.plant_loss:
        raise ValueError("user takes only --story, --stories, --seed and --output")
    if options.story:
        stories = [Story.parse(text) for text in options.story]
    else:
        stories = draw_stories(options.seed, STORIES if options.stories is None else options.stories)
    if not stories:
        raise ValueError("--stories: give 1 or more")
    return waves.LAYOUT, partial(waves.play_stories, stories=stories, output=options.output)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.rig", description=__doc__)
    parser.add_argument("scenario", choices=[*SCENARIOS, "user", *SCRIPTED])
    parser.add_argument("--minutes", type=float, help="go on for at least this long; with 0, each fault occurs once")
    parser.add_argument("--faults", nargs="+", metavar="NAME", help="only these of the scenario's faults")
    parser.add_argument("--seed", type=int, default=random.randrange(10**6), help="draws the faults (a random one)")
    parser.add_argument("--masters", type=int, choices=range(1, 10, 2), help="for short and storm (3)")
    parser.add_argument("--agents", type=int, choices=range(2, 51), metavar="2..50", help="for short and storm (3)")
    parser.add_argument("--output", type=Path, help="for the ledger and the logs (build/rig/SCENARIO)")
    parser.add_argument("--plant-loss", action="store_true", help="erase the first tasks' work, to see the checks fail")
    stories = parser.add_mutually_exclusive_group()
    stories.add_argument("--stories", type=int, metavar="N", help=f"for user: draw so many stories ({STORIES})")
    stories.add_argument(
        "--story", nargs="+", action="extend", metavar="VALUE,...", help="for user: play these stories"
    )
    options = parser.parse_args()
    options.output = options.output or Path("build/rig", options.scenario)
    try:
        layout, play = choose_play(options)
    except ValueError as error:
        parser.error(str(error))
    if reason := why_impossible():
        parser.exit(CANNOT_RUN_HERE, f"{reason}\n")

    os.umask(0o022)
    make_mounts_private()
    options.output.mkdir(parents=True, exist_ok=True)
    print(f"seed {options.seed}; starting the hosts, whose logs go to {options.output}", flush=True)
    claims = run(layout, play, options)

    for claim in sorted(claims, key=lambda claim: not claim.holds):
        print(f"{'correct' if claim.holds else 'WRONG'}: {claim.text}")
    return 0 if all(claim.holds for claim in claims) else 1


if __name__ == "__main__":
    sys.exit(main())
