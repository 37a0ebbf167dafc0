"""A private Slurm on this host, tuned for throughput. It reads and changes nothing outside its directory.

It needs Debian's packages in `PACKAGES`, installed or only unpacked (`apt-get download`, `dpkg -x`). Unpacking is
better: other programs behave differently once they find `sbatch`.
"""

from __future__ import annotations

import getpass
import os
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from mesos_actor.runtime.local_processes import START_LIMIT_S, ClusterProcesses, LocalProcess, free_ports

PACKAGES = "libhwloc15 liblua5.1-0 libmunge2 munge slurm-client slurm-wlm-basic-plugins slurmctld slurmd".split()  # noqa: SIM905
CONFIG = """
ClusterName=private
SlurmctldHost={host}(127.0.0.1)
SlurmctldPort={port}
SlurmUser={user}
SlurmdUser={user}
PluginDir={plugins}
AuthInfo=socket={directory}/munge.socket
StateSaveLocation={directory}/state
SlurmdSpoolDir={directory}/spool-%n
SlurmctldPidFile={directory}/slurmctld.pid
SlurmdPidFile={directory}/%n.pid
MailProg=/bin/true
MpiDefault=none
ProctrackType=proctrack/linuxproc
TaskPlugin=task/none
SelectType=select/cons_tres
SelectTypeParameters=CR_CPU
ReturnToService=2
SlurmdParameters=config_overrides
MaxArraySize=1000001
MaxJobCount=2000000
SchedulerParameters=sched_min_interval=0,batch_sched_delay=0,default_queue_depth=10000
{nodes}
PartitionName=main Nodes=ALL Default=YES
"""


def find_slurm(*prefixes: Path) -> Path | None:
    """The first of these `usr` folders that has Slurm's daemons, or else the system's, or None."""
    return next((one for one in (*prefixes, Path("/usr")) if (one / "sbin/slurmctld-wlm").exists()), None)


@contextmanager
def real_slurm(directory: Path, usr: Path, cpus: int = 2, nodes: int = 1) -> Iterator[dict[str, str]]:
    """Run the Slurm in `usr` with the nodes n1, n2, ..., and yield the environment for its commands. `directory` must
    be new, and its path short enough for a socket. Raises RuntimeError, with the logs, if the nodes do not come up."""
    processes, plugins = ClusterProcesses(directory), next(usr.glob("lib/*/slurm-wlm"))
    host, (port, *node_ports) = socket.gethostname().partition(".")[0], free_ports(1 + nodes)
    ports = {f"n{number}": node_port for number, node_port in enumerate(node_ports, 1)}
    lines = "\n".join(
        f"NodeName={name} NodeHostname={host} NodeAddr=127.0.0.1 Port={node_port} CPUs={cpus} RealMemory=65536"
        for name, node_port in ports.items()
    )
    config = CONFIG.format(
        host=host, port=port, user=getpass.getuser(), plugins=plugins, directory=directory, nodes=lines
    )
    (directory / "slurm.conf").write_text(config)
    (directory / "munge.key").touch(0o600)
    (directory / "munge.key").write_bytes(os.urandom(64))
    env = {name: value for name, value in processes.environment().items() if not name.startswith(("SLURM_", "SBATCH_"))}
    env |= {
        "SLURM_CONF": str(directory / "slurm.conf"),
        "LD_LIBRARY_PATH": f"{plugins}:{plugins.parent}",
        "PATH": f"{usr}/bin:{env['PATH']}",
    }
    daemons: list[LocalProcess] = []

    def start(name: str, program: str, *arguments: str) -> None:
        daemons.append(LocalProcess(name, directory, [f"{usr}/sbin/{program}", *arguments], env))
        daemons[-1].start()
        stack.callback(daemons[-1].stop)

    def wait_for(is_done: Callable[[], bool]) -> None:
        deadline_s = time.monotonic() + START_LIMIT_S
        while not is_done():
            if time.monotonic() > deadline_s or not all(one.is_alive() for one in daemons):
                raise RuntimeError("Slurm did not start:\n" + "\n".join(one.tail() for one in daemons))
            time.sleep(0.02)

    def is_listening() -> bool:  # a command or node that is refused waits a second before it tries again
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with ExitStack() as stack:
        stack.callback(processes.end)
        files = [f"--{kind}-file={directory}/munge.{kind}" for kind in ("key", "pid", "log", "seed")]
        start("munged", "munged", "--foreground", "--force", f"--socket={directory}/munge.socket", *files)
        wait_for((directory / "munge.socket").exists)
        start("slurmctld", "slurmctld-wlm", "-D", "-c")
        wait_for(is_listening)
        for name in ports:
            start(name, "slurmd-wlm", "-D", "-N", name, "-d", f"{usr}/sbin/slurmstepd-wlm")
        wait_for(
            lambda: subprocess.check_output(["sinfo", "-h", "-o", "%t %D"], env=env, text=True) == f"idle {nodes}\n"
        )
        yield env
