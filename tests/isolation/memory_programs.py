"""Programs that hold a known amount of memory in different ways, beside files that must not count."""

from mesos_actor.protocol.messages.containers import (
    ContainerExited,
    ContainersRecovered,
    ContainerStarted,
    ContainerUsage,
    LaunchContainer,
    MeasureContainers,
    RecoverContainers,
)
from mesos_actor.protocol.messages.values import Command
from mesos_actor.protocol.resources.bundle import MIB, Resources
from tests.isolation.benches import FRAMEWORK, RealBench
from tests.isolation.container_ids import own_id

HELD_MIB = 80
_INTERPRETER_MIB = 4
_PRELUDE = f"""
import mmap, os, sys, time
HELD = {HELD_MIB} << 20
data = open(sys.argv[1], "w+b", buffering=0)
data.truncate(3 * HELD)

def hold(size=HELD):
    return b"x" * size

def read():
    while data.read(1 << 20): pass

def fill(file, size):
    for _ in range(size >> 20): file.write(hold(1 << 20))
    return file

def mapped():
    pages = mmap.mmap(data.fileno(), 0, prot=mmap.PROT_READ)
    pages[::4096]
    return pages

def fork(work):
    for _ in range(4):
        reader, writer = os.pipe()
        if not os.fork():
            kept = work()
            os.write(writer, b".")
            time.sleep(1000)
        os.read(reader, 1)
"""
_WAIT = "print('ready', flush=True)\nwhile not os.path.exists('go'): time.sleep(0.05)"
PROGRAMS = {
    "reads": "kept = hold(); read()",
    "maps": "kept = hold(), mapped()",
    "deletes": "kept = hold(); fill(data, HELD).truncate(0)",
    "spike-first": "hold(); read()",
    "spike-last": "read(); hold()",
    "processes": "fork(lambda: hold(HELD // 4)); read()",
    "forked": "kept = hold(); fork(bool); read()",
    "shared": "kept = fill(mmap.mmap(-1, HELD), HELD); fork(lambda: kept[::4096]); read()",
}


def check_peak(bench: RealBench, program: str, data_path: str, *, is_sampled: bool) -> None:
    """Run one of PROGRAMS. If it is sampled, its agent restarts between the sample and the exit."""
    name = own_id(program)
    source = "\n".join((_PRELUDE, PROGRAMS[program], _WAIT if is_sampled else ""))
    command = Command(("/usr/bin/python3", "-S", "-c", source, data_path))
    bench.send(LaunchContainer(name, FRAMEWORK, command, Resources.of(cpus=1, mem=HELD_MIB * 2.5)))
    bench.expect(ContainerStarted, name)

    if is_sampled:
        bench.wait_for_file(bench.sandbox(name) / "stdout", "ready")
        bench.send(MeasureContainers((name,)))
        (usage,) = bench.expect(ContainerUsage).usages
        _check_near(usage.rss_bytes, 0 if program.startswith("spike") else HELD_MIB)
        _check_near(usage.memory_peak_bytes, HELD_MIB)

        bench.restart_agent()
        bench.send(RecoverContainers((name,)))
        bench.expect(ContainersRecovered)
        (bench.sandbox(name) / "go").touch()

    exited = bench.expect(ContainerExited, name)
    assert exited.exit_status == 0 and exited.statistics is not None, exited
    _check_near(exited.statistics.memory_peak_bytes, HELD_MIB)


def _check_near(found_bytes: int, true_mib: int) -> None:
    assert abs(found_bytes / MIB - _INTERPRETER_MIB - true_mib) <= 0.15 * HELD_MIB
