"""A user's program. It works until `$RIG_SHARED/stop` exists, and writes the file `requests`.

Each line there is `KIND NUMBER STATE [TEXT]`. Work is `asked` before it is handed over, and then ends as `ok`, `wrong`
or `failed`. Independently, whatever runs on an agent adds `effect KIND NUMBER` to the ledger.
"""

import itertools
import os
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path

from mesos_actor import Actor, Cluster, ClusterExecutor, Commands

SHARED = Path(os.environ.get("RIG_SHARED", ""))
LEDGER = SHARED / "results/ledger"
LINES, INSTANCES, PAGE = 20, 3, 100
COUNTED = "".join(f"{line}\n" for line in range(1, LINES + 1))
SMALL = ("--cpus", "0.1", "--mem", "32MiB")


class Journal(Actor):
    """Keeps the numbers that it is given."""

    def add(self, number: int) -> None:
        key = f"page{number // PAGE}"
        self.persist(key, [*self.persisted(key, list[int]()), number])

    def page(self, number: int) -> list[int]:
        return list(self.persisted(f"page{number}", list[int]()))


def square(ledger: Path, number: int) -> int:
    with ledger.open("a") as file:
        file.write(f"effect call {number}\n")
    time.sleep(0.1)
    return number * number


def counting(kind: str, number: int) -> str:
    return f"echo effect {kind} {number} >>{LEDGER}; for line in $(seq {LINES}); do echo $line; sleep 0.3; done"


def cli(*arguments: str) -> str:
    command = (sys.executable, "-m", "mesos_actor", *arguments)
    ended = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    sys.stderr.write(ended.stderr)
    if ended.returncode:
        raise ChildProcessError(f"status {ended.returncode}: {ended.stderr[-400:]}")
    return ended.stdout


def enter(kind: str, number: int, state: str, text: str = "") -> None:
    with (SHARED / "results/requests").open("a") as file:
        file.write(" ".join((kind, str(number), state, *text.split())) + "\n")


def repeat(kind: str, pause_s: float, work: Callable[[int], object], wanted: Callable[[int], object]) -> None:
    for number in itertools.count():
        if (SHARED / "stop").exists():
            return
        enter(kind, number, "asked")
        try:
            result = work(number)
        except Exception as error:  # noqa: BLE001 whatever it is, the audit judges it
            enter(kind, number, "failed", f"{time.strftime('%T')} {type(error).__name__}: {error}")
            time.sleep(1)
        else:
            enter(kind, number, *(("ok",) if result == wanted(number) else ("wrong", repr(result))))
        time.sleep(pause_s)


def run(number: int) -> str:
    return cli("run", *SMALL, "--shell", "--", counting("run", number))


def batch(number: int) -> None:
    line = f"echo effect batch {number}.$MESOS_ACTOR_INDEX >>{LEDGER}; sleep 3"
    cli("submit", *SMALL, "--instances", str(INSTANCES), "--max-running", "1", "--shell", "--", line)


def main() -> None:
    with Commands() as commands, ClusterExecutor(cpus=0.1, max_workers=2) as pool, Cluster() as cluster:
        journal = cluster.spawn(Journal)
        writes = [0]

        def command(number: int) -> str:
            output = bytearray()
            job = commands.start(counting("command", number), cpus=0.1, mem=32)
            for chunk in job.output():
                output += chunk
            job.done.result().check()
            return output.decode()

        def write(number: int) -> None:
            writes[0] = number
            journal.options(retry=True).ask(Journal.add, number).result()

        streams = (
            ("run", 0.5, run, lambda _: COUNTED),
            ("command", 0.5, command, lambda _: COUNTED),
            ("call", 0.1, lambda number: pool.submit(square, LEDGER, number).result(), lambda n: n * n),
            ("batch", 8, batch, lambda _: None),
            ("write", 0.3, write, lambda _: None),
        )
        threads = [threading.Thread(target=repeat, args=stream) for stream in streams]
        for thread in threads:
            thread.start()
        for thread in threads[::-1]:
            thread.join()
            if thread is threads[-1]:  # at once, so that other work which hangs does not make the writes look lost
                pages = [journal.ask(Journal.page, page).result() for page in range(writes[0] // PAGE + 1)]
                with LEDGER.open("a", buffering=1) as ledger:  # whole lines, since tasks append too
                    ledger.writelines(f"effect write {number}\n" for page in pages for number in page)


if __name__ == "__main__":
    main()
