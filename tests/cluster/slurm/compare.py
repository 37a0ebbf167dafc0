"""Runs the scripts of cases.txt on Debian's Slurm and on mesos-actor, and fails on an undeclared difference."""

import argparse
import difflib
import signal
import sys
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from benchmarks.peers.real_slurm import ACCOUNTING_PACKAGES, PACKAGES, real_slurm, unpack
from tests.cluster.real_cluster import ROOT, Cluster
from tests.cluster.slurm.names import RealSlurm, find_unclassified, read_record, write_record
from tests.cluster.slurm.table import CPUS, FIRST_ID, Case, cancel_all, read_table, run_case, start_ours, write_table

SLURM, OURS = "Slurm", "mesos-actor"


def start(side: str, directory: Path, packages: Path, stack: ExitStack) -> dict[str, str]:
    """Start one side's cluster, which ends with `stack`, and return the environment for its commands."""
    if side == OURS:
        cluster = Cluster(directory, directory / "keys")
        stack.callback(cluster.close)
        cluster.all_processes.make_keys()
        return start_ours(cluster)
    if not (packages / "usr/sbin/slurmdbd").exists():
        unpack(packages, [*PACKAGES, *ACCOUNTING_PACKAGES])
    usr = packages / "usr"
    return stack.enter_context(real_slurm(directory, usr, CPUS, nodes=2, first_id=FIRST_ID, accounting=True))


def faults(case: Case, results: dict[str, tuple[str, str]]) -> Iterator[str]:
    """For each side that did not print what the table says, the difference and its errors."""
    for side, (output, errors) in results.items():
        expected = case.slurm if side == SLURM else case.expected
        if output != expected:
            lines = difflib.unified_diff(expected.splitlines(True), output.splitlines(True), "the table", side)
            yield "".join(lines) + errors[-2000:]
    if case.reason and case.ours == case.slurm:
        yield "the declared difference is none\n"


def compare_names(packages: Path, *, records: bool) -> bool:
    """Print what Slurm has and our tables lack. Return whether they are complete, and the record is up to date."""
    with tempfile.TemporaryDirectory(prefix="slurm-") as top, ExitStack() as stack:
        env = start(SLURM, Path(top) / SLURM, packages, stack)
        names = RealSlurm(packages / "usr", env).names()
    if records:
        write_record(names)

    unclassified = find_unclassified(names)
    for subject, words in unclassified.items():
        print(f"{subject}: {' '.join(words)}")
    print(f"{sum(map(len, names.values()))} names, {sum(map(len, unclassified.values()))} not classified")

    is_recorded = names == read_record()
    if not is_recorded:
        print("names.txt differs from this Slurm; add --record")
    return is_recorded and not unclassified


def main() -> None:
    parser = argparse.ArgumentParser("scripts/checks/compare-slurm", description=__doc__)
    parser.add_argument("words", nargs="*", metavar="TEXT", help="only the cases with one of these in their titles")
    parser.add_argument("--only", choices=(SLURM, OURS), help="compare one side with the table")
    parser.add_argument("--names", action="store_true", help="compare options, variables, states and fields instead")
    parser.add_argument("--record", action="store_true", help="write Slurm's output into the table")
    parser.add_argument("--packages", type=Path, default=ROOT / ".venv/peers/debs", help="where Slurm is unpacked")
    options = parser.parse_args()
    functions, cases = read_table()
    chosen = [case for case in cases if any(text in case.title for text in options.words or [""])]
    if not chosen or (options.record and options.only == OURS):
        parser.error("--record needs Slurm" if chosen else "no case has such a title")
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the clusters are ended
    if options.names:
        sys.exit(not compare_names(options.packages.absolute(), records=options.record))

    failed = 0
    with ThreadPoolExecutor() as threads, ExitStack() as stack:
        top = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="slurm-")))
        sides = [options.only] if options.only else [SLURM, OURS]
        envs = {side: start(side, top / side, options.packages.absolute(), stack) for side in sides}
        for number, case in enumerate(chosen):
            runs = {
                side: threads.submit(run_case, functions + case.script, top / side / f"case{number}", env)
                for side, env in envs.items()
            }
            results = {side: run.result() for side, run in runs.items()}
            if options.record:
                case.slurm = results[SLURM][0]
                write_table(functions, cases)
            found = "".join(faults(case, results))
            verdict = "FAILED" if found else f"differs: {case.reason}" if case.reason else "same"
            print(f"{case.title.removesuffix(' (quick)'):<72} {verdict}\n{found}", end="", flush=True)
            failed += bool(found)
            for env in envs.values():
                cancel_all(env)
    print(f"\n{len(chosen)} cases, {sum(bool(case.reason) for case in chosen)} declared differences, {failed} failed")
    sys.exit(failed > 0)


if __name__ == "__main__":
    main()
