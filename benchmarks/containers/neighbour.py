"""A well-behaved neighbour: repeats a small piece of work and records its latency.

    python -m benchmarks.containers.neighbour ROUNDS PERIOD_MS [MEMORY_MIB]

A piece is due every PERIOD_MS. Each output line has its due time and the delay until it was done, both in microseconds
of the monotonic clock. The latency thus includes waiting for a CPU, as a server's client would see it. The process
holds MEMORY_MIB of memory and touches all of it periodically.
"""

import statistics
import sys
import time
from pathlib import Path

PAGE_BYTES = 4096
LINES_A_WRITE = 10


def work(rounds: int) -> int:
    """The same amount of computing each time."""
    total = 0
    for number in range(rounds):
        total += number * number % 7
    return total


def calibrated(target_ms: float) -> int:
    """Return the number of rounds that take `target_ms` on an idle machine, from the fastest of several tries."""
    rounds = 1_000
    quickest_s = min(_timed(rounds) for _ in range(50))
    return max(100, round(rounds * target_ms / 1_000 / quickest_s))


def _timed(rounds: int) -> float:
    begin = time.perf_counter()
    work(rounds)
    return time.perf_counter() - begin


def latencies_ms(output: Path, begin_us: int, end_us: int) -> list[float]:
    """Return the sorted latencies of the pieces that were due in this window."""
    found = []
    for line in output.read_text().splitlines()[:-1]:  # the last may be half written
        due_us, took_us = line.split()
        if begin_us <= int(due_us) < end_us:
            found.append(int(took_us) / 1_000)
    return sorted(found)


def percentiles(values: list[float]) -> tuple[float, float, float]:
    """Median, 95th, 99th."""
    if len(values) < 20:
        raise SystemExit(f"only {len(values)} pieces of work were done in the window: make it longer by --window")
    cuts = statistics.quantiles(values, n=100)
    return cuts[49], cuts[94], cuts[98]


def main(rounds: int, period_ms: float, memory_mib: int) -> None:
    memory = bytearray(memory_mib << 20)
    for at in range(0, len(memory), PAGE_BYTES):
        memory[at] = 1
    period_s = period_ms / 1_000
    due = time.monotonic()
    lines = []
    while True:
        time.sleep(max(0.0, due - time.monotonic()))
        work(rounds)
        done = time.monotonic()
        lines.append(f"{int(due * 1e6)} {int((done - due) * 1e6)}\n")
        if len(lines) >= LINES_A_WRITE or done - due > period_s:
            sys.stdout.write("".join(lines))
            sys.stdout.flush()
            lines = []
        due = max(due, done) + period_s  # a late piece delays the next, so no backlog builds up


if __name__ == "__main__":
    main(int(sys.argv[1]), float(sys.argv[2]), int(sys.argv[3]) if len(sys.argv) > 3 else 0)
