"""Work directories that fill up, slow down, hang, rot or are copied."""

import contextlib
import errno
import os
import random
import shutil
from collections.abc import Generator, Sequence
from dataclasses import dataclass
from pathlib import Path

from mesos_actor.simulation.judge.record import TroubleKind
from tests.cluster.separate_hosts import wait_until
from tests.rig.nodes import START_LIMIT_S, Node
from tests.rig.premises import COPY_SUFFIX, Premises

SYNC_DELAYS_MS = (150, 350, 1_000)
FILLER = "filler"
NOT_KEPT = ("sandboxes", "empty-sandboxes", "launcher", "images", "history")
"""Subdirectories of a work directory that belong to tasks or to a process that was not killed."""
MADE_ANEW = ("lock", "-shm", ".tmp", ".new")
"""Suffixes of files that a process always writes before it reads them."""


@contextlib.contextmanager
def fill_disk(premises: Premises, node: Node) -> Generator[None]:
    assert node.work_dir.is_mount(), "without Layout.has_small_disks, this would fill the machine's own disk"
    with premises.away(node):
        _fill(node.work_dir)
        yield
        (node.work_dir / FILLER).unlink()


@contextlib.contextmanager
def hang_disk(premises: Premises, agent: Node) -> Generator[None]:
    """Needs `Layout.loop_disk_bytes`."""
    with premises.away(agent), premises.loop_disks[agent.host].hang():
        yield


@contextlib.contextmanager
def slow_disk(premises: Premises, node: Node, delays_ms: Sequence[int] = SYNC_DELAYS_MS) -> Generator[None]:
    """Delay each sync of the daemon, with strace. An agent's slow disk excuses no kill."""
    calls = "fsync,fdatasync,syncfs"
    delay_ms = premises.rng.choice(delays_ms)
    tracer = f"strace -f -qq -o /dev/null -e trace={calls} -e inject={calls}:delay_exit={delay_ms}ms -p $daemon"
    trouble = premises.trouble(TroubleKind.SLOW, node.name) if node.kind == "agent" else premises.away(node)
    with trouble, node.meddled_with(f"exec {tracer}"):
        yield


def _fill(directory: Path) -> None:
    """Fill the directory's disk completely."""
    descriptor = os.open(directory / FILLER, os.O_WRONLY | os.O_CREAT, 0o600)
    size = 0
    step = 1 << 20
    try:
        while step >= 4_096:
            try:
                os.posix_fallocate(descriptor, size, step)
                size += step
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise
                step //= 2
    finally:
        os.close(descriptor)


@dataclass(frozen=True)
class FlippedBit:
    """The bit that was flipped."""

    path: Path
    at_bytes: int
    mask: int

    def flip(self) -> None:
        """Flip the bit; a second call restores it. Raises OSError."""
        with self.path.open("r+b") as file:
            file.seek(self.at_bytes)
            (byte,) = file.read(1)
            file.seek(self.at_bytes)
            file.write(bytes([byte ^ self.mask]))

    def heal(self) -> None:
        """Repair a snapshot after the process started despite the damage. A skipped snapshot is never rewritten, and is
        needed if the next one is damaged. Other files are rewritten, or the bit is unused."""
        if self.path.name.startswith("snapshot-") and self.path.exists():
            self.flip()

    def is_named_in(self, text: str) -> bool:
        """Whether `text` names the file, or the main file that it belongs to."""
        return self.path.name.partition("-wal")[0] in text


def pick_bit(work_dir: Path, rng: random.Random) -> FlippedBit:
    """Pick a random bit in a file under `work_dir` that the process will read."""
    files = [path for path in sorted(work_dir.rglob("*")) if _is_kept(path, work_dir)]
    path = rng.choice(files)
    return FlippedBit(path, rng.randrange(path.stat().st_size), 1 << rng.randrange(8))


def _is_kept(path: Path, work_dir: Path) -> bool:
    inside = path.relative_to(work_dir)
    if not set(NOT_KEPT).isdisjoint(inside.parts) or path.name.endswith(MADE_ANEW):
        return False
    return path.is_file() and path.stat().st_size > 0


@contextlib.contextmanager
def flip_bit(premises: Premises, node: Node) -> Generator[None]:
    """Restart the node with one bit flipped. The node must run unharmed, or exit and name the file."""
    with premises.away(node):
        node.kill()
        yield
        bit = pick_bit(node.work_dir, premises.rng)
        bit.flip()
        try:
            premises.start(node)
        except ChildProcessError as refusal:
            if not bit.is_named_in(str(refusal)):
                raise ChildProcessError(f"{node.name} does not name the file with {bit}") from refusal
            premises.say(f"{node.name} has refused {bit.path.name}, as it should")
            bit.flip()
            premises.start(node)
        else:
            bit.heal()


@contextlib.contextmanager
def clone(premises: Premises, agent: Node) -> Generator[None]:
    """Start a second agent from a copy of the work directory, before or after the original restarts. Both stay."""
    name = agent.name + COPY_SUFFIX
    # The ledger tells the tasks of two agents apart by the host's name.
    renaming = ("unshare", "--uts", "sh", "-ec", 'hostname "$0"; exec "$@"', name)
    copy = Node("agent", name, agent.host, (*renaming, *agent.command))
    premises.add_machine(name)
    with premises.away(agent, copy):
        agent.kill()
        shutil.copytree(agent.work_dir, copy.work_dir, symlinks=True, ignore=_not_copied, dirs_exist_ok=True)
        first, second = premises.rng.sample([agent, copy], 2)
        first.spawn()
        yield
        premises.start(second)
        first.wait_ready()

    def is_registered() -> bool:
        return name in (row["hostname"] for row in premises.operator.rows("agents"))

    wait_until(is_registered, f"{name} registers", START_LIMIT_S, pause_s=1)  # until then, no operator can name it
    premises.nodes.append(copy)


def _not_copied(directory: str, names: list[str]) -> list[str]:
    """Tasks still write to their sandboxes."""
    return [name for name in names if name == "sandboxes" or Path(directory, name).is_socket()]
