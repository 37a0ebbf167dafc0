"""A private Slurm on this host, tuned for throughput. It reads and changes nothing outside its directory.

It needs Debian's packages in `PACKAGES`, installed or only unpacked (see `unpack`). Unpacking is
better: other programs behave differently once they find `sbatch`.
"""

import getpass
import os
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from mesos_actor.runtime.local_processes import START_LIMIT_S, ClusterProcesses, LocalProcess, free_ports

PACKAGES = [
    "libhwloc15",
    "liblua5.1-0",
    "libmunge2",
    "munge",
    "slurm-client",
    "slurm-wlm-basic-plugins",
    "slurmctld",
    "slurmd",
]
ACCOUNTING_PACKAGES = ["slurmdbd", "slurm-wlm-mysql-plugin", "mariadb-server-core", "libmariadb3"]
ACCOUNTING_PACKAGES += ["libaio1", "libnuma1", "liburing2"]
PROGRAMS = ("munged", "mariadbd", "slurmdbd", "slurmctld-wlm", "slurmd-wlm", "slurmstepd-wlm")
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
FirstJobId={first_id}
MaxArraySize=1000001
MaxJobCount=2000000
# Only the end of an epilog starts the scheduler at once. Without one, a freed CPU waits for the next full second.
Epilog=/bin/true
SchedulerParameters=sched_min_interval=0,batch_sched_delay=0,default_queue_depth=10000
{nodes}
PartitionName=main Nodes=ALL Default=YES
"""
ACCOUNTING_CONFIG = """
AccountingStorageType=accounting_storage/slurmdbd
AccountingStorageHost=127.0.0.1
AccountingStoragePort={database_port}
AccountingStoragePass={directory}/munge.socket
"""
DATABASE_CONFIG = """
DbdHost={host}
DbdAddr=127.0.0.1
DbdPort={database_port}
SlurmUser={user}
PluginDir={plugins}
AuthInfo=socket={directory}/munge.socket
PidFile={directory}/slurmdbd.pid
StorageType=accounting_storage/mysql
StorageHost=localhost
"""
DATABASE_OPTIONS = "--no-defaults --skip-networking --skip-grant-tables --innodb-flush-log-at-trx-commit=0".split()  # noqa: SIM905


def unpack(directory: Path, packages: list[str]) -> None:
    """Download Debian's packages, and put their files below `directory`. That needs no root."""
    directory.mkdir(parents=True, exist_ok=True)
    subprocess.run(["apt-get", "download", "-qq", *packages], cwd=directory, check=True)
    for package in directory.glob("*.deb"):
        subprocess.run(["dpkg", "-x", package, directory], check=True)
        package.unlink()


def find_slurm(*prefixes: Path) -> Path | None:
    """The first of these `usr` folders that has Slurm's daemons, or else the system's, or None."""
    return next((one for one in (*prefixes, Path("/usr")) if (one / "sbin/slurmctld-wlm").exists()), None)


@contextmanager
def real_slurm(
    directory: Path, usr: Path, cpus: int = 2, nodes: int = 1, *, first_id: int = 1, accounting: bool = False
) -> Iterator[dict[str, str]]:
    """Run the Slurm in `usr` with the nodes n1, n2, ..., and yield the environment for its commands. `directory` must
    be new, and its path short enough for a socket. `accounting` makes `sacct` work, and needs ACCOUNTING_PACKAGES.
    Raises RuntimeError, with the logs, if the nodes do not come up."""
    processes, plugins = ClusterProcesses(directory), next(usr.glob("lib/*/slurm-wlm"))
    host, (port, database_port, *node_ports) = socket.gethostname().partition(".")[0], free_ports(2 + nodes)
    ports = {f"n{number}": node_port for number, node_port in enumerate(node_ports, 1)}
    lines = "\n".join(
        f"NodeName={name} NodeHostname={host} NodeAddr=127.0.0.1 Port={node_port} CPUs={cpus} RealMemory=65536"
        for name, node_port in ports.items()
    )
    values = {"host": host, "user": getpass.getuser(), "plugins": plugins, "directory": directory, "nodes": lines}
    for name, text in (("slurm.conf", CONFIG + ACCOUNTING_CONFIG * accounting), ("slurmdbd.conf", DATABASE_CONFIG)):
        (directory / name).touch(0o600)
        (directory / name).write_text(text.format(port=port, first_id=first_id, database_port=database_port, **values))
    (directory / "munge.key").touch(0o600)
    (directory / "munge.key").write_bytes(os.urandom(64))
    env = {name: value for name, value in processes.environment().items() if not name.startswith(("SLURM_", "SBATCH_"))}
    env |= {
        "SLURM_CONF": str(directory / "slurm.conf"),
        "LD_LIBRARY_PATH": f"{plugins}:{plugins.parent}",
        "MYSQL_UNIX_PORT": str(directory / "database/socket"),
        "PATH": f"{usr}/bin:{env['PATH']}",
    }
    (directory / "sbin").mkdir()
    for program in PROGRAMS:  # they tell by their own names what they are
        (directory / "sbin" / program.removesuffix("-wlm")).symlink_to(usr / "sbin" / program)
    daemons: list[LocalProcess] = []

    def start(name: str, program: str, *arguments: str) -> None:
        daemons.append(LocalProcess(name, directory, [f"{directory}/sbin/{program}", *arguments], env))
        daemons[-1].start()
        stack.callback(daemons[-1].stop)

    def wait_for(is_done: Callable[[], bool]) -> None:
        deadline_s = time.monotonic() + START_LIMIT_S
        while not is_done():
            if time.monotonic() > deadline_s or not all(one.is_alive() for one in daemons):
                raise RuntimeError("Slurm did not start:\n" + "\n".join(one.tail() for one in daemons))
            time.sleep(0.02)

    def is_listening(port: int) -> bool:  # a command or node that is refused waits a second before it tries again
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with ExitStack() as stack:
        stack.callback(processes.end)
        files = [f"--{kind}-file={directory}/munge.{kind}" for kind in ("key", "pid", "log", "seed")]
        start("munged", "munged", "--foreground", "--force", f"--socket={directory}/munge.socket", *files)
        wait_for((directory / "munge.socket").exists)
        if accounting:
            (directory / "database").mkdir(0o700)  # it has no passwords
            start(
                "database", "mariadbd", *DATABASE_OPTIONS, f"--user={values['user']}", f"--datadir={directory}/database"
            )
            wait_for((directory / "database/socket").exists)
            start("slurmdbd", "slurmdbd", "-D")
            wait_for(lambda: is_listening(database_port))
        start("slurmctld", "slurmctld", "-D")
        wait_for(lambda: is_listening(port))
        for name in ports:
            start(name, "slurmd", "-D", "-N", name, "-d", f"{directory}/sbin/slurmstepd")
        wait_for(
            lambda: subprocess.check_output(["sinfo", "-h", "-o", "%t %D"], env=env, text=True) == f"idle {nodes}\n"
        )
        yield env
